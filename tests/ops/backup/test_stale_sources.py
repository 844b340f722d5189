"""The data of a disconnected replica or a stopped standby never counts as a fresh backup."""

import re
from contextlib import ExitStack

import pytest

from gossamer.ops.common import runtime
from ops.backup.pairs import names
from support.servers import ServerProcess, wait_until
from support.systems.clusters import ClusterOfProcesses
from support.tools.archiving import archived_until, following, now_ms
from support.tools.data_path import AT_ONCE, at, do, fails, succeeds
from support.tools.standby_pairs import Run, user_data, wait_until_healthy

pytestmark = pytest.mark.peers
KEEP = ("--keep", "last=1", "--system", "orders")


@pytest.fixture
def chain(mainly_simulated, source):
    """A primary, its replica, and a replica of that one."""
    do(source, "MSET a 1 b 2")
    servers = [source]
    with ExitStack() as stack:
        for _ in range(2):
            options = [*AT_ONCE, "--replicaof", "127.0.0.1", str(servers[-1].port)]
            servers.append(stack.enter_context(ServerProcess(source.kind, options)))
            servers[-1].wait_for_info(master_link_status="up")
        yield servers


def disconnect(replica):
    do(replica, "CONFIG SET masterauth wrong", "CLIENT KILL TYPE master")


def write(servers, value):
    do(servers[0], f"SET a {value}")
    wait_until(lambda: all(do(each, "GET a") == value.encode() for each in servers), 60)


def restored(store, target, *options):
    do(target, "FLUSHALL")
    succeeds("restore", store, target, *options)
    return user_data(target)


def fresh_since(store):
    lines = succeeds("backup", "list", store, "--metrics").splitlines()
    return next(line.split()[-1] for line in lines if line.startswith("gossamer_backup_last_timestamp"))


def login(server, *subcommand):
    rule = succeeds("acl", *subcommand).split()
    do(server, rule)
    return f"redis://{rule[2]}:{rule[4][1:]}@{at(server)}"


@pytest.mark.parametrize("depth", [1, 2])
def test_the_primary_is_read_in_place_of_a_disconnected_replica(chain, target, tmp_path, depth):
    assert "warning" not in succeeds("backup", chain[depth], tmp_path, *KEEP)
    disconnect(chain[1])
    do(chain[0], "SET a new", "DEL b")
    succeeds("backup", chain[depth], tmp_path, *KEEP)
    assert restored(tmp_path, target) == user_data(chain[0])
    succeeds("restore", chain[depth], tmp_path / "own.rdb")
    assert restored(tmp_path / "own.rdb", target) == user_data(chain[depth])


@pytest.mark.parametrize("depth", [1, 2])
def test_the_survivor_of_a_dead_primary_is_saved_but_replaces_nothing(chain, target, tmp_path, depth):
    replica, store = chain[depth], tmp_path / "store"
    succeeds("backup", replica, store, *KEEP)
    (first,), since = names(store), fresh_since(store)
    write(chain, "last")
    chain[0].crash()
    chain[1].wait_for_info(master_link_status="down")
    for options in (KEEP, KEEP[2:], [*KEEP, "--dry-run"]):
        fails("backup", replica, store, *options, status=3)
    fails("backup", "check", replica, store, status=3)
    fails("backup", "follow", replica, store, *KEEP)
    fails("backup", "prune", store, *KEEP)
    assert len(names(store)) == 3 and fresh_since(store) == since
    assert restored(store, target) == user_data(replica)

    do(replica, "REPLICAOF NO ONE")
    succeeds("backup", replica, store, "--keep", "last=2", *KEEP[2:])
    assert first in names(store) and fresh_since(store) != since


def test_the_advised_user_can_save_the_survivor(chain, target, tmp_path):
    chain[0].crash()
    chain[1].wait_for_info(master_link_status="down")
    [advice] = re.findall("`gossamer acl (.*?)`", fails("backup", login(chain[1], "backup"), tmp_path))
    succeeds("backup", login(chain[1], *advice.split()), tmp_path)
    assert restored(tmp_path, target) == user_data(chain[1])


def test_a_replica_that_missed_a_flush_is_saved_itself(chain, target, tmp_path):
    disconnect(chain[1])
    do(chain[0], "FLUSHALL")
    fails("backup", chain[1], tmp_path, *KEEP, status=3)
    assert restored(tmp_path, target) == user_data(chain[1])


@pytest.mark.parametrize("method", [[], ["--scan"]])
def test_stale_data_does_not_hide_a_better_backup(chain, target, tmp_path, method):
    (primary, replica, _), store = chain, tmp_path / "store"
    disconnect(replica)
    runtime.sleep(2)  # INFO has the age of a lost link in seconds
    do(primary, "SET a new")
    wanted = user_data(primary)
    succeeds("backup", primary, store, *KEEP, *method)
    primary.crash()
    assert "name a new store" in fails("backup", replica, store, *KEEP)
    assert len(list(store.iterdir())) == 1 and restored(store, target) == wanted
    succeeds("backup", replica, tmp_path / "new")
    assert restored(tmp_path / "new", target) == user_data(replica)
    fails("backup", "list", tmp_path / "new", "--max-age", "1h", status=3)


@pytest.mark.usefixtures("mainly_simulated")
def test_a_replica_that_stands_in_for_a_dead_cluster_primary_is_stale(target, tmp_path):
    with ClusterOfProcesses(["redis-server"], 2, 1, AT_ONCE) as cluster:
        primary, other, replica, _ = cluster.nodes
        do(primary, "SET b 1")
        succeeds("backup", other, tmp_path, *KEEP)
        do(primary, "SET b 2", "WAIT 1 50000")
        primary.crash()
        replica.wait_for_info(master_link_status="down")
        fails("backup", other, tmp_path, *KEEP, "--scan", status=3)
    assert len(names(tmp_path)) == 2 and restored(tmp_path, target) == {(0, b"b"): (b"2", False)}


@pytest.mark.usefixtures("mainly_simulated")
def test_a_standby_is_current_only_while_it_is_copied_or_after_its_promotion(source, target, tmp_path):
    do(source, "MSET a 1 b 2")
    with ServerProcess(source.kind, AT_ONCE) as standby:
        restricted = login(standby, "backup")
        with Run(source, standby) as run:
            run.wait_for("follows")
            wait_until_healthy(standby)
            for site in (standby, restricted):
                assert "warning" not in succeeds("backup", site, tmp_path, *KEEP)
                succeeds("backup", "check", site, tmp_path)
            write([source, standby], "last")
            runtime.sleep(3)
        count, since = len(names(tmp_path)), fresh_since(tmp_path)
        for site, method in ((standby, ["--scan"]), (restricted, [])):
            assert "has stopped" in fails("backup", site, tmp_path, *KEEP, *method, status=3)
            assert "has stopped" in fails("backup", "check", site, tmp_path, status=3)
        assert len(names(tmp_path)) == count + 2 and fresh_since(tmp_path) == since
        assert restored(tmp_path, target) == user_data(standby) and b"hgetall" not in sum(
            do(standby, "ACL LOG"), []
        )
        succeeds("backup", source, tmp_path / "active")
        succeeds("standby", "promote", standby)
        succeeds("backup", restricted, tmp_path, *KEEP)


@pytest.mark.usefixtures("simulated")
def test_the_archive_of_a_standby_advances_only_with_its_copy(source, tmp_path):
    limit_s = 60
    do(source, "MSET a 1 b 2")
    store = tmp_path / "store"
    with ServerProcess(source.kind, AT_ONCE) as standby, ExitStack() as archiving:
        with Run(source, standby) as run:
            run.wait_for("follows")
            wait_until_healthy(standby)
            lines = archiving.enter_context(following(standby.port, store, every_s=2))
            runtime.sleep(limit_s + 8)
            succeeds("backup", "list", store, "--max-age", "5s")
        runtime.sleep(limit_s + 14)
        fails("backup", "list", store, "--max-age", "10s", status=3)
        assert any("behind" in line for line in lines)
        for site in (standby, login(standby, "backup", "follow")):
            assert "behind" in fails("backup", "follow", site, tmp_path / "second")
        succeeds("standby", "promote", standby)
        do(standby, "SET a new")
        archived_until(store, now_ms() + 1000)
        succeeds("backup", "list", store, "--max-age", "10s")
