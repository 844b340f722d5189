"""Clients of a site that has become read-only lose their connections, and its readers are otherwise left alone."""

import pytest

from gossamer.resp.pipelines import requests_bytes
from sim.tools.kit import KitWorld
from sim.tools.processes import BlockingSocket
from sim.tools.systems import Group, Replicated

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
