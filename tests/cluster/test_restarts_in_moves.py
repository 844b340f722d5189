"""A primary that restarts in the middle of a slot move neither loses keys nor brings deleted ones back."""

import pytest

from gossamer.base.errors import CommandError
from gossamer.cluster.migration.record import CLAIMED
from gossamer.testing.cluster import Cluster
from support.systems.cluster_load import tag_of

MOVED, WAITING = KEYS = [f"{{{tag_of(0)}}}{name}".encode() for name in ("moved", "waiting")]
SOURCE, TARGET, SUCCESSOR, HEIR = 0, 1, 4, 5


class Layout(Cluster):
    """Four shards with one replica each. The first two have the given slots."""

    def __init__(self, source, target, seed=1, **options):
        super().__init__(4, 1, seed=seed, real_time=False, **options)
        self.ranges = [source, target, "100-8000", "8001-16383"]
        self.source, self.target = self.nodes[SOURCE], self.nodes[TARGET]
        self.successor, self.heir = self.nodes[SUCCESSOR], self.nodes[HEIR]

    def line_of(self, number, node, is_myself):
        line = super().line_of(number, node, is_myself)
        return f"{line.rpartition(' ')[0]} {self.ranges[number]}".strip() if number < self.shards else line

    def fill(self):
        for key in KEYS:
            self.source.execute("SET", key, "old")
        self.clock.shift(0.3)

    def migrate(self, source, target, key):
        call(target, "CLUSTER", "SETSLOT", 0, "IMPORTING", source.node_id)
        call(source, "CLUSTER", "SETSLOT", 0, "MIGRATING", target.node_id)
        call(source, "MIGRATE", "127.0.0.1", target.port, key, 0, 5000)
        self.clock.shift(0.3)

    def finish(self, source, target):
        self.migrate(source, target, WAITING)
        call(target, "CLUSTER", "SETSLOT", 0, "NODE", target.node_id)
        self.clock.shift(1)


def call(node, *words):
    """For commands that wait for another node."""
    with node.client() as client:
        client.execute_command(*words)


def state_of(node):
    return node.running().server.cluster.state


def keys_on(node):
    return sorted(node.execute("KEYS", "*"))


def crash(node):
    node.kill()
    node.restart()


@pytest.mark.parametrize("options", [{}, {"compat": "valkey:9.1"}, {"safe_start_guard": True}], ids=str)
def test_the_replica_takes_over_from_a_primary_that_lost_its_first_imported_keys(options):
    with Layout("0-99", "", **options) as cluster:
        cluster.fill()
        cluster.migrate(cluster.source, cluster.target, MOVED)
        crash(cluster.target)
        cluster.clock.shift(8)
        assert keys_on(cluster.heir) == keys_on(cluster.target) == [MOVED]
        cluster.finish(cluster.source, cluster.heir)
        assert cluster.heir.execute("MGET", *KEYS) == [b"old", b"old"]
        assert keys_on(cluster.target) == KEYS


def test_an_empty_primary_that_imports_nothing_restarts_without_a_failover():
    with Layout("0-99", "") as cluster:
        cluster.target.execute("FLUSHALL")  # gives the replica an offset
        cluster.fill()
        crash(cluster.target)
        cluster.wait_until_ok()
        cluster.migrate(cluster.source, cluster.target, MOVED)
        assert keys_on(cluster.heir) == [MOVED] and not cluster.heir.is_primary


@pytest.mark.parametrize("no_failover", [False, True])
def test_a_crash_at_the_first_claim_of_a_new_shard_loses_no_later_write(no_failover):
    def move():
        target = next(node for node in (cluster.target, cluster.heir) if node.is_primary)
        argv = [b"CLUSTER", b"MIGRATESLOTS", b"SLOTSRANGE", b"0", b"0", b"NODE", target.node_id.encode()]
        instance = cluster.source.running()
        instance.run(lambda: instance.execute(argv))

    def run_until_claimed():
        for _ in range(200):
            for node in cluster.nodes:
                node.running().iterate()
                if any(record.stage == CLAIMED for record in state_of(cluster.target).handovers.values()):
                    return
        raise AssertionError("no claim")

    with Layout("0-99", "", cluster_replica_no_failover=no_failover) as cluster:
        cluster.fill()
        move()
        run_until_claimed()
        cluster.target.kill()
        cluster.clock.shift(0.2)
        cluster.target.restart()
        cluster.clock.shift(8)
        if no_failover:  # as the manual advises
            cluster.heir.execute("CLUSTER", "FAILOVER", "TAKEOVER")
            cluster.clock.shift(3)
        cluster.get_node_from_key(MOVED).execute("SET", MOVED, "new")
        if cluster.get_node_from_key(MOVED) is cluster.source:
            move()
        cluster.clock.shift(8)
        assert cluster.get_node_from_key(MOVED).execute("MGET", *KEYS) == [b"new", b"old"]
        assert keys_on(cluster.heir) == keys_on(cluster.target) == KEYS


@pytest.mark.parametrize("timeout_ms", [15_000, 1000], ids=["silent", "failed"])
def test_no_slot_moves_from_or_to_a_restarted_primary_before_its_replica_has_reported(timeout_ms):
    with Layout("0-49", "50-99", cluster_node_timeout=timeout_ms) as cluster:
        source, target = cluster.source, cluster.target
        cluster.fill()
        cluster.successor.pause()
        crash(source)
        cluster.clock.shift(3)
        for words in (
            ("SETSLOT", 0, "MIGRATING", target.node_id),
            ("SETSLOT", 0, "NODE", target.node_id),
            ("SETSLOT", 50, "IMPORTING", target.node_id),
            ("MIGRATESLOTS", "SLOTSRANGE", 0, 0, "NODE", target.node_id),
        ):
            with pytest.raises(CommandError, match="TRYAGAIN"):
                source.execute("CLUSTER", *words)
        target.execute("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 50, 50, "NODE", source.node_id)
        cluster.clock.shift(0.5)
        assert b"failed" in target.execute("CLUSTER", "GETSLOTMIGRATIONS")[0]
        cluster.successor.resume()
        cluster.clock.shift(8)
        assert cluster.successor.execute("MGET", *KEYS) == [b"old", b"old"]


@pytest.mark.parametrize("event", ["primary dies", "both restart", "replica keeps its history"])
def test_a_replica_from_another_shard_does_not_take_over_before_its_sync(event):
    with Layout("0-49", "50-99", cluster_node_timeout=1000, cluster_replica_validity_factor=0) as cluster:
        primary, moved = cluster.source, cluster.heir
        cluster.target.execute("SET", f"{{{tag_of(50)}}}", "x" * 5000)
        cluster.fill()
        cluster.successor.kill()
        primary.execute("SAVE")
        moved.execute("SAVE")
        primary.execute("CONFIG", "SET", "repl-diskless-sync", "yes", "repl-diskless-sync-delay", 100)
        moved.execute("CLUSTER", "REPLICATE", primary.node_id)
        cluster.clock.shift(1.5)
        assert keys_on(moved) != KEYS
        primary.kill()
        if event == "replica keeps its history":  # as Redis does
            state_of(moved).unsynced.clear()
            moved.execute("CLUSTER", "SAVECONFIG")
        if event == "primary dies":
            cluster.clock.shift(5)
        else:
            crash(moved)
        primary.restart()
        cluster.clock.shift(8)
        assert keys_on(primary) == keys_on(moved) == KEYS
        assert not state_of(primary).unsynced and not state_of(moved).unsynced


def test_slots_move_again_once_a_restarted_primary_has_its_replica_back():
    with Layout("0-49", "50-99") as cluster:
        cluster.fill()
        cluster.source.execute("SAVE")
        crash(cluster.source)
        cluster.wait_until_ok()
        cluster.migrate(cluster.source, cluster.target, MOVED)
        assert keys_on(cluster.heir) == [MOVED]


@pytest.mark.parametrize("late", [TARGET, SUCCESSOR], ids=["successor first", "target first"])
@pytest.mark.parametrize("slots", [("0-49", "50-99"), ("0", "1-99")], ids=["resharded", "drained"])
def test_a_replaced_source_returns_as_a_replica_without_its_old_keys(slots, late):
    with Layout(*slots, appendonly=True) as cluster:
        source, target = cluster.source, cluster.target
        cluster.fill()
        cluster.migrate(source, target, MOVED)
        source.kill()
        cluster.wait_for_failover()
        cluster.finish(cluster.successor, target)
        assert target.execute("DEL", *KEYS) == 2
        first = cluster.nodes[TARGET + SUCCESSOR - late]
        others = [node for node in cluster.nodes if node not in (source, first)]
        for node in others:
            node.pause()
        source.restart()
        cluster.clock.shift(0.3)
        for node in others:
            node.resume()
        cluster.clock.shift(8)
        assert keys_on(source) == [] and not state_of(source).importing
        primary = cluster.successor if cluster.successor.is_primary else target
        assert state_of(source).myself.primary.node_id == primary.node_id.encode()


def test_a_replaced_target_without_slots_returns_as_a_replica_without_its_old_keys():
    with Layout("0-99", "", appendonly=True) as cluster:
        cluster.fill()
        cluster.migrate(cluster.source, cluster.target, MOVED)
        cluster.target.kill()
        cluster.heir.execute("CLUSTER", "FAILOVER", "TAKEOVER")  # as `fix` does
        cluster.clock.shift(1)
        cluster.finish(cluster.source, cluster.heir)
        cluster.heir.execute("DEL", MOVED)
        cluster.target.restart()
        cluster.clock.shift(8)
        assert keys_on(cluster.target) == [WAITING]


@pytest.mark.parametrize("slots", [("0-49", "50-99"), ("0-99", "")], ids=["old shard", "new shard"])
def test_a_source_that_was_not_replaced_keeps_the_keys_of_a_slot_that_was_claimed_too_early(slots):
    with Layout(*slots, appendonly=True, cluster_node_timeout=15_000) as cluster:
        cluster.fill()
        cluster.migrate(cluster.source, cluster.target, MOVED)
        cluster.source.kill()
        cluster.target.execute("CLUSTER", "SETSLOT", 0, "NODE", cluster.target.node_id)
        cluster.source.restart()
        cluster.clock.shift(3)
        assert keys_on(cluster.source) == [WAITING] and 0 in state_of(cluster.source).importing


def test_a_primary_that_was_replaced_before_its_shard_got_slots_returns_as_a_replica():
    with Layout("0-99", "") as cluster:
        cluster.source.execute("SET", WAITING, "old")
        cluster.target.kill()
        cluster.heir.execute("CLUSTER", "FAILOVER", "TAKEOVER")
        cluster.clock.shift(1)
        cluster.finish(cluster.source, cluster.heir)
        cluster.target.restart()
        cluster.clock.shift(8)
        assert keys_on(cluster.target) == [WAITING]
