"""Clients of a site that has become read-only lose their connections, and its readers are otherwise left alone."""

from contextlib import ExitStack

import pytest

from gossamer.resp.pipelines import requests_bytes
from sim.tools.kit import KitWorld
from sim.tools.processes import BlockingSocket
from sim.tools.systems import Group, Replicated
from support.servers import ServerProcess, wait_until
from support.tools.data_path import AT_ONCE
from support.tools.standby_pairs import Run, follow

pytestmark = pytest.mark.slow

PROTECTION = "REPLCONF WRITE-PROTECTION"
READERS = ["GET k", "MULTI;GET k;EXEC", "SUBSCRIBE news", "PUBLISH other x", "XREAD BLOCK 0 STREAMS s $"]
WRITERS = ["SET k 1;GET k", "MULTI;INCR k;EXEC", "EVAL return(redis.call('del','k')) 0", "BLPOP list 0"]


class Application:
    """A connection that has sent some requests."""

    def __init__(self, server, requests):
        self.requests, self.received = requests, b""
        self.sock = BlockingSocket(server.world.scheduler, server.connect(), 1)
        self.sock.sendall(requests_bytes([each.split() for each in requests.split(";")]))

    def is_connected(self):
        while self.sock.is_readable():
            if not (data := self.sock.recv(4096)):
                return False
            self.received += data
        return True


def connect(server, lines):
    applications = [Application(server, each) for each in lines]
    server.world.sleep(0.2)
    return applications


def connected(applications):
    return [each.requests for each in applications if each.is_connected()]


def site_and_entrance(world, is_group):
    """A group's clients connect to a member that forwards them."""
    site = Group(world) if is_group else Replicated(world, 0, "a")
    return site, max(site.servers, key=lambda server: server is not site.primary())


@pytest.mark.parametrize("is_group", [False, True])
def test_the_server_answers_readonly_and_then_closes_only_the_writers(is_group):
    with KitWorld() as world:
        site, server = site_and_entrance(world, is_group)
        writers = connect(server, ["BLPOP list 0"])
        site.primary().value(*PROTECTION.split(), "ON")
        writers += connect(server, [*WRITERS, "DEL k;SUBSCRIBE news", "DEL k;XREAD BLOCK 0 STREAMS s $"])
        others = connect(server, [*READERS, f"DEL k;{PROTECTION} ADMIT;DEL k"])
        assert all(each.is_connected() and b"-READONLY " in each.received for each in writers)
        world.sleep(2.2)
        assert not connected(writers) and len(connected(others)) == len(others)


def test_a_switchover_and_its_repetition_close_all_clients_but_no_link_between_members():
    def links():
        lines = [line for member in old.servers for line in member.text("CLIENT", "LIST").splitlines()]
        return {line.split()[0] for line in lines if " flags=e " in line or " flags=M " in line}

    with KitWorld() as world:
        (old, entrance), new = site_and_entrance(world, True), Replicated(world, 0, "b")
        follow(world, old, new)
        staying = connect(new.primary(), READERS)
        for is_repeated in (False, True):
            leaving = [*connect(entrance, [*READERS, "READONLY;GET k"]), *connect(old.primary(), READERS)]
            if is_repeated:
                world.sleep(2)
            else:
                world.succeed(f"standby switchover {old} {new} --to {old}")
            world.succeed(f"standby switchover {old} {new} --to {new} --dry-run")
            assert len(connected(leaving)) == len(leaving)
            before = links()
            world.succeed(f"standby switchover {old} {new} --to {new}")
            world.sleep(0.2)
            assert not connected(leaving) and connected(staying) == READERS and before <= links()
        new.call("SET", "k", "copied")
        assert world.until(lambda: old.call("GET", "k") == b"copied", 3)


def test_the_clients_of_a_replaced_site_are_closed_once_by_run_and_again_by_rejoin():
    with KitWorld() as world:
        old, new = (Replicated(world, 0, name).primary() for name in "ab")
        follow(world, old, new)
        clients = connect(old, READERS)
        world.succeed(f"standby promote {new}")
        assert world.until(lambda: not connected(clients), 5)
        clients = connect(old, READERS)
        world.sleep(2.5)
        assert connected(clients) == READERS
        world.succeed(f"standby rejoin {old} {new}")
        assert not connected(clients)


@pytest.mark.processes
@pytest.mark.peers
@pytest.mark.parametrize("kind", ["redis-server-8.8", "valkey-server-9", "redis-server-6.2"])
def test_run_closes_only_the_refused_writers_of_a_server_that_answers_noperm(kind):
    def open_clients(name, lines):
        for line in lines:
            requests = [["CLIENT", "SETNAME", name], *(each.split() for each in line.split(";"))]
            stack.enter_context(b.client()).send_raw(requests_bytes(requests))

    def count(name):
        return b.value("CLIENT", "LIST").count(b" name=%b " % name)

    with ServerProcess(kind, AT_ONCE) as a, ServerProcess(kind, AT_ONCE) as b, ExitStack() as stack:
        stack.enter_context(Run(a, b)).wait_for("follows")
        b.call("ACL", "SETUSER", "reader", "on", ">r", "~*", "&*", "+@all", "-@write")
        open_clients("reader", ["GET k", *(f"AUTH reader r;{each}" for each in READERS)])
        open_clients("writer", [*WRITERS, *WRITERS[1:]])
        wait_until(lambda: len(b.value("ACL", "LOG")) == len(WRITERS) and not count(b"writer"))
        assert count(b"reader") == len(READERS) + 1
