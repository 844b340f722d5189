"""Backups and restores from and into a shard with `durability quorum`."""

import pytest

from gossamer.ops.common import runtime
from gossamer.ops.common.targets import parse_target
from gossamer.ops.data.router import Interrupted, Request, SystemRouter
from support.systems.quorum import QUORUM, Servers, await_group, restart
from support.tools.archiving import archived_until, bring, following, now_ms
from support.tools.data_path import at, data, do, fails, succeeds

pytestmark = pytest.mark.processes


@pytest.fixture
def servers():
    with Servers() as started:
        yield started


def write_unconfirmed(primary, others):
    """Stop the others, and leave a write on the primary that no majority has."""
    for server in others:
        server.crash()
    with pytest.raises(ConnectionError):
        primary.value("SET", "undone", 1)
    primary.wait_for_info(quorum_state="stalled")


def test_an_archive_continues_through_a_failover_without_the_undone_write(servers, tmp_path):
    primary, first, second, third, fourth = group = servers.group(members=5)
    do(primary, "SET before 1")
    store = tmp_path / "store"
    with following(primary.port, store) as lines:
        do(primary, "SET archived 1")
        early_ms = archived_until(store, now_ms() + 1000)
        archived_until(store, early_ms + 1)
        source = next(each for each in group if ",port=0," in "".join(each.info().values()))
        majority = [each for each in (first, second, third, fourth) if each is not source]
        write_unconfirmed(primary, majority)
        assert source.value("GET", "undone") == b"1"
        for method in ([], ["--scan"]):
            assert "no quorum" in fails("backup", primary, tmp_path / "refused", *method)
        for server in (primary, source):
            server.crash()
        for server in majority:
            restart(server, primary)
        succeeds("failover", majority[0], "--to", majority[0], "--yes")
        do(majority[0], "SET after 1")
        late_ms = archived_until(store, now_ms() + 1000)
    assert not any("a new backup begins" in line for line in lines), lines
    target, *replicas = servers.group()
    bring(store, target, to_ms=early_ms)
    assert sorted(target.value("KEYS", "*")) == [b"archived", b"before"]
    do(target, "FLUSHALL")
    bring(store, target, to_ms=late_ms)
    assert data(target) == data(majority[0]) and len(data(target)) == 3


@pytest.mark.usefixtures("mainly_simulated")
def test_a_backup_is_made_by_either_method_and_seeds_a_new_group(servers, tmp_path):
    primary, *_ = servers.group()
    do(primary, *(f"RPUSH list:{number} a b" for number in range(50)))
    for method in ([], ["--scan"]):
        store = tmp_path / f"store{len(method)}"
        succeeds("backup", primary, store, *method)
        succeeds("compare", store, primary)
    seed = servers.start([])
    succeeds("restore", tmp_path / "store0", seed.directory / "dump.rdb")
    seed.crash()
    seed.start()
    do(seed, "CONFIG SET appendonly yes", "CONFIG SET durability quorum")
    for _ in range(2):
        servers.start(QUORUM, seed)
    await_group(seed)
    assert data(seed) == data(primary)


@pytest.mark.usefixtures("mainly_simulated")
def test_a_refused_write_is_sent_again_and_one_of_unknown_outcome_is_not(servers):
    primary, first, second = servers.group()
    primary.value("CONFIG", "SET", "quorum-timeout", 3)
    with SystemRouter(parse_target(at(primary))) as router:
        first.crash()
        second.crash()
        with pytest.raises(Interrupted):
            router.run([Request(0, b"n", [["INCR", "n"]])], is_repeatable=False)
        primary.wait_for_info(quorum_state="stalled")
        starting = runtime.new_thread(target=restart, args=(first, primary))
        starting.start()
        request = Request(0, b"n", [["INCR", "n"]])
        router.run([request], is_repeatable=False)
        starting.join()
    assert request.replies == [2]
