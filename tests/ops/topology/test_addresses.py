"""Tools tell a restart from another server at the same address, also behind NAT, and follow a service without IDs."""

import re
from contextlib import closing

import pytest

from gossamer.ops.browse.source import DataSource
from gossamer.ops.browse.text import BrowseError
from gossamer.ops.common.client import Connection, Unreachable
from gossamer.ops.common.discovery import discover
from gossamer.ops.common.targets import parse_target
from gossamer.ops.data.dataset import MARKER
from gossamer.ops.topology.tracking import tracked
from sim.tools.kit import KitWorld
from sim.tools.scenarios.copies import CountingModel, shorten_waits
from sim.tools.sites import keys_of
from sim.tools.systems import Cluster, Replicated, keys_in

pytestmark = pytest.mark.slow
SETTINGS = {"hz": 2, "repl_diskless_sync_delay": 0, "appendonly": "yes"}
PUBLIC_PORT = 9000
PUBLIC = f"127.0.0.1:{PUBLIC_PORT}"
OTHER = "not part of the system"


@pytest.fixture
def world():
    with KitWorld() as world:
        yield world


def lone(world, name):
    server = Replicated(world, 0, name, **SETTINGS).servers[0]
    server.value("SET", name, 1)
    return server


def forward_to(server):
    """Let the public address lead to a server that does not know of it."""
    world = server.world
    world.server_at = lambda port: server if port == PUBLIC_PORT else KitWorld.server_at(world, port)


def hide_fields(monkeypatch, names, port=None):
    call = Connection.call

    def call_and_hide(connection, *words):
        reply = call(connection, *words)
        hides = words[0] == "INFO" and port in (None, connection.address.port)
        return re.sub(rb"(?m)^(%b):.*\n" % names, b"", reply) if hides else reply

    monkeypatch.setattr(Connection, "call", call_and_hide)


def test_an_archive_continues_after_a_restart_but_not_with_another_server(world):
    forward_to(ours := lone(world, "ours"))
    run = world.start(f"backup follow {PUBLIC} store")
    assert run.wait_for_text("every write is archived")
    ours.restart()
    assert run.wait_for_text("every write is archived", start=len(run.text))
    theirs = lone(world, "theirs")
    world.sleep(15)
    ours.kill()
    forward_to(theirs)
    assert run.wait_for_text(OTHER)
    assert "cmdstat_psync" not in theirs.info("commandstats")


def test_a_server_that_ran_beside_the_old_one_is_used_only_if_it_is_empty(world):
    ours, theirs = lone(world, "ours"), lone(world, "theirs")
    world.sleep(5)
    forward_to(ours)
    discover(target := tracked(parse_target(PUBLIC)))
    forward_to(theirs)
    with pytest.raises(Unreachable, match=OTHER):
        discover(target)
    theirs.value("FLUSHALL")
    discover(target)


def test_the_browser_asks_once_after_a_restart_and_never_changes_another_server(world):
    def write():
        with source.changing(), source.key(0, b"new") as key:
            key.call("SET", 1)

    forward_to(ours := lone(world, "ours"))
    with closing(DataSource("", "live", 1000)) as source:
        source.attach(parse_target(PUBLIC))
        ours.restart()
        with pytest.raises(BrowseError, match="has restarted"):
            write()
        write()
        assert ours.value("GET", "new") == b"1"
        theirs = lone(world, "theirs")
        world.sleep(5)
        write()
        ours.kill()
        forward_to(theirs)
        with pytest.raises(Exception, match=OTHER):
            write()
    assert theirs.value("KEYS", "*") == [b"theirs"]


@pytest.mark.parametrize("kind", ["pair", "cluster"])
def test_a_copy_continues_if_its_public_address_is_given_to_another_system(world, kind):
    ours, theirs = (
        Replicated(world, 1, name, **SETTINGS) if kind == "pair" else Cluster(world, [16384], 1, name)
        for name in ("ours", "theirs")
    )
    source, (named, successor) = lone(world, "source"), ours.servers
    theirs.call("SET", "theirs", 1)
    forward_to(named)
    run = world.start(f"restore {source} {PUBLIC} --follow")
    assert run.wait_for_text(" follows ")
    ours.fail_over(named)
    assert world.until(lambda: successor.info()["role"] == "master")
    named.kill()
    forward_to(theirs.servers[0])
    source.value("SET", "later", 1)
    assert world.until(lambda: successor.call("GET", "later") == b"1")
    run.signal("SIGUSR1")
    assert run.wait().status == 0
    assert theirs.servers[0].value("KEYS", "*") == [b"theirs"]


def test_an_interrupted_copy_continues_from_its_source_under_another_name(world):
    forward_to(source := lone(world, "source"))
    target = Replicated(world, 0, "target", **SETTINGS)
    run = world.start(f"restore {PUBLIC} {target} --follow")
    assert run.wait_for_text(" follows ")
    world.sleep(1)
    run.kill()
    refused = world.run(f"restore {lone(world, 'other')} {target} --follow --replace")
    assert f"finish the copy of {PUBLIC}" in refused.text
    source.value("INCR", "source")
    assert world.start(f"restore {source} {target} --follow").wait_for_text(" follows ")
    assert target.call("GET", "source") == b"2"


def test_a_restore_continues_after_a_restart_of_a_service_without_ids(world, monkeypatch):
    def restart_once(sock, data):
        if sock.server is target and b"\r\nsource\r\n" in data and not restarts:
            restarts.append(world.spawn(target.restart).join())

    source, target, restarts = lone(world, "source"), lone(world, "target"), []
    hide_fields(monkeypatch, b"run_id|master_replid2?|executable|config_file")
    world.before_request.append(restart_once)
    world.succeed(f"restore {source} {target} --scan --exact")
    assert restarts and target.value("KEYS", "*") == [b"source"]


@pytest.mark.parametrize("option", ["--scan --exact", "--follow --replace"])
def test_a_service_without_ids_is_told_from_another_by_the_marker(world, monkeypatch, option):
    def redirect_once(sock, data):
        if sock.server is target and b"\r\nsource\r\n" in data and target.is_running:
            if target.call("KEYS", "*gossamer*"):
                forward_to(other)
                target.kill()

    source, target, other = lone(world, "source"), lone(world, "target"), lone(world, "other")
    target.value("FLUSHALL")
    forward_to(target)
    hide_fields(monkeypatch, b"run_id|master_replid2?|executable|config_file", PUBLIC_PORT)
    world.before_request.append(redirect_once)
    run = world.run(f"restore {source} {PUBLIC} {option}")
    assert other.value("KEYS", "*") == [b"other"]
    assert run.status == 1 and OTHER in run.text


@pytest.mark.parametrize("option", ["--scan --exact", "--follow"])
@pytest.mark.parametrize("has_our_keys", [False, True])
def test_a_managed_cluster_with_new_nodes_is_recognized_by_the_marker(
    world, monkeypatch, option, has_our_keys
):
    def replace_nodes(sock, data):
        if (
            sock.server in old.answering()
            and b"\r\nsource\r\n" in data
            and (marker := old.call("GET", MARKER))
        ):
            if has_our_keys:
                new.call("SET", MARKER, marker)
            forward_to(new.servers[0])
            for server in old.servers:
                server.kill()

    shorten_waits(world)
    source = lone(world, "source")
    old, new = (Cluster(world, [8192, 8192], 0, name) for name in ("old", "new"))
    keys = keys_in([0, 16383])
    new.route([["SET", key, 1] for key in keys])
    forward_to(old.servers[0])
    hide_fields(monkeypatch, b"executable")
    world.before_request.append(replace_nodes)
    run = world.start(f"restore {source} {PUBLIC} {option}")
    if run.wait_for_text(" follows "):
        run.signal("SIGUSR1")
    assert (run.wait().status, keys_of(new)) == ((0, {"source"}) if has_our_keys else (1, set(keys)))


def test_a_copy_between_clusters_continues_while_both_move_to_new_nodes(world):
    source, target = (Cluster(world, [16384], 0, name) for name in "st")
    clients = CountingModel(source, keys_in([0, 9000], 2))
    run = world.start(f"restore {source} {target} --follow")
    assert run.wait_for_text(" follows ")
    clients.start()
    for cluster in (source, target):
        (old,) = cluster.servers
        world.succeed(f"cluster move {old} --to {cluster.add_spare(f'new-{old.name}')} --yes")
        old.kill()
    clients.stop()
    run.signal("SIGUSR1")
    clients.system = target
    assert run.wait().status == 0 and not clients.differences()
