"""Slot moves on simulated time: the cases and messages that the tools' sweep does not check."""

import json
from unittest import mock

import pytest

from gossamer.ops.cluster.slot_mover import Mover
from gossamer.ops.cluster.view import Member
from sim.tools.histories import check
from sim.tools.kit import KitWorld
from sim.tools.scenarios.members import JoinWithoutReplicas, list_in_dns
from sim.tools.systems import Cluster, keys_in, own_row
from sim.tools.world import HOST

pytestmark = pytest.mark.slow

MOVED, WAITING = KEYS = keys_in([0], 2)


class TwoShards(Cluster):
    def __init__(self, world, keys=KEYS, replicas=0, sizes=(8192, 8192), **settings):
        super().__init__(world, sizes, replicas, **settings)
        self.source, self.target = (shard[0] for shard in self.shards)
        self.keys = keys
        self.fill()

    def fill(self):
        self.route([["SET", key, key] for key in self.keys])

    def reshard(self, options="--slots 1"):
        ends = f"--from {self.source.id} --to {self.target.id}"
        return self.world.run(f"cluster reshard {self.target} {ends} --yes --no-atomic {options}")

    def fix(self, options=""):
        return self.world.run(f"cluster fix {self} --yes {options}")

    def fix_elsewhere(self):
        return self.fix("--journal elsewhere")

    def join(self):
        list_in_dns(self.world, self.servers)
        layout = f"--shards 2 --replicas {self.replicas}"
        with mock.patch("gossamer.ops.cluster.joining.OPEN_FOR_S", 0):
            return self.world.run(f"cluster join --dns nodes {layout} --once --journal none")

    def interrupt_reshard(self):
        """Leave the slot open, with a key on each side, and the run's journal."""
        self.world.before_request.append(lambda sock, data: b"\nMIGRATE\r" in data and sock.process.kill())
        assert self.reshard().status == 137
        self.world.before_request.pop()
        self.source.value("MIGRATE", HOST, self.target.port, MOVED, 0, 5000)

    def crash(self, server):
        server.kill()
        server.start()
        self.world.sleep(3)

    def assert_keys(self):
        assert [self.call("GET", key) for key in self.keys] == [key.encode() for key in self.keys]

    def assert_whole(self, run):
        assert run.status == 0 and not self.settle(), run
        assert not list(self.world.directory.rglob(f"{run.words[1]}-*.json"))
        self.assert_keys()


@pytest.mark.parametrize("slot", [0, 1], ids=["the slot that moves", "another slot"])
def test_no_slot_is_opened_at_a_target_that_cannot_serve_it(slot, monkeypatch):
    def forget_first(mover, *arguments):
        cluster.target.isolate()
        cluster.target.value("CLUSTER", "DELSLOTS", slot)
        world.sleep(0.2)
        move_between(mover, *arguments)

    with KitWorld() as world:
        cluster, move_between = TwoShards(world), Mover.move_between
        monkeypatch.setattr(Mover, "move_between", forget_first)
        monkeypatch.setattr("gossamer.ops.cluster.known_owners.GOSSIP_S", 0.2)
        run = cluster.reshard()
        assert run.status == 1 and ("has not heard", "is down")[slot] in run.text
        assert not any(own_row(server).open_slots for server in cluster.servers)
        assert cluster.source.value("MGET", *KEYS) == [key.encode() for key in KEYS]


@pytest.mark.parametrize("repair", [TwoShards.reshard, TwoShards.fix])
def test_a_value_that_was_written_while_its_moved_key_was_hidden_wins(repair):
    with KitWorld() as world:
        cluster = TwoShards(world)
        cluster.call("SET", MOVED, "old")
        cluster.interrupt_reshard()
        cluster.source.value("CLUSTER", "SETSLOT", 0, "STABLE")  # as on a promoted replica
        cluster.fill()
        cluster.assert_whole(repair(cluster))
        assert MOVED in next(world.directory.rglob("kept-keys.jsonl")).read_text()


@pytest.mark.parametrize("event", ["a deletion", "a restart that loses nothing"])
def test_a_resumed_move_reports_no_loss_after(event):
    with KitWorld() as world:
        cluster = TwoShards(world, save='""')
        cluster.interrupt_reshard()
        if event == "a deletion":
            assert cluster.call("DEL", WAITING) == 1
        else:
            cluster.target.value("SAVE")
            cluster.crash(cluster.target)
        run = cluster.reshard()
        assert run.status == 0 and "fewer" not in run.text
        assert cluster.target.value("GET", MOVED) == MOVED.encode()
        assert event != "a deletion" or not list(cluster.target.directory.glob("*.rdb"))


def test_a_mass_deletion_after_a_clean_restart_is_no_sign_of_an_old_snapshot():
    with KitWorld() as world:
        cluster = TwoShards(world, keys_in([0], 40))
        world.before_request.append(lambda sock, data: b"BGSAVE" in data and sock.process.kill())
        assert cluster.reshard().status == 137
        world.before_request.pop()
        cluster.target.restart()
        world.sleep(3)
        assert cluster.call("DEL", *cluster.keys) == 40
        cluster.keys = []
        cluster.assert_whole(cluster.reshard())


def test_a_count_of_missing_keys_is_not_presented_as_complete_after_new_keys():
    with KitWorld() as world:
        cluster = TwoShards(world, keys_in([0], 4))
        world.before_request.append(lambda sock, data: b"BGSAVE" in data and sock.process.kill())
        assert cluster.reshard().status == 137
        world.before_request.pop()
        cluster.crash(cluster.target)
        assert cluster.call("SET", f"{MOVED}:new", 1) == b"OK"
        run = cluster.reshard()
        assert run.status == 1 and "3 keys fewer" in run.text and "cannot tell how many" in run.text


def test_a_new_key_does_not_conceal_a_lost_one():
    with KitWorld() as world:
        cluster = TwoShards(world)
        cluster.interrupt_reshard()
        cluster.crash(cluster.target)
        assert cluster.call("SET", f"{MOVED}:new", 1) == b"OK"
        run = cluster.reshard()
        assert run.status == 1 and "may have lost keys" in run.text
        assert cluster.reshard().status == 0


@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_successor_that_undoes_a_write_at_the_target_is_reported(is_deleted):
    with KitWorld(compat="valkey:9.1") as world:
        cluster = TwoShards(world, replicas=1)
        cluster.interrupt_reshard()
        cluster.source.isolate()
        cluster.source.value("DEL", WAITING)
        assert cluster.call("SET", WAITING, "new") == b"OK"
        assert not is_deleted or cluster.call("DEL", WAITING) == 1
        cluster.source.kill()
        cluster.shards[0][1].value("CLUSTER", "FAILOVER", "TAKEOVER")
        world.sleep(1)
        run = cluster.reshard()
        assert run.status == 1 and ("come back" if is_deleted else "may be the newer ones") in run.text
        assert is_deleted or WAITING in next(world.directory.rglob("kept-keys.jsonl")).read_text()


def test_a_slow_replica_of_valkey_does_not_end_a_move():
    def delay(_, data):
        if b"IMPORTING" in data:
            world.before_request.remove(delay)
            cluster.shards[1][1].freeze()
            world.later(2.5, lambda: cluster.shards[1][1].freeze(False))

    with KitWorld(compat="valkey:9.1") as world:
        cluster = TwoShards(world, replicas=1)
        world.before_request.append(delay)
        cluster.assert_whole(cluster.reshard())


def test_a_resumed_move_does_not_undo_a_later_job():
    with KitWorld() as world:
        cluster = Cluster(world, replicas=0)
        a, b, c = cluster.servers
        line = f"cluster reshard {a} --yes --from {a.id} --to"
        world.before_request.append(lambda sock, data: b"SLOTSRANGE" in data and sock.process.kill())
        assert world.run(f"{line} {b.id} --slots 3").status == 137
        world.before_request.pop()
        world.succeed(f"{line} {c.id} --slots 1")
        assert "2 of 2 slots are left" in world.succeed(f"{line} {b.id} --slots 3 --dry-run").text
        world.succeed(f"{line} {b.id} --slots 3")
        assert [own_row(each).slot_count for each in cluster.servers] == [5458, 5464, 5462]


def test_fix_promotes_no_replica_that_has_only_the_keys_of_its_former_shard():
    with KitWorld() as world:
        cluster = TwoShards(world, replicas=1)
        moved = cluster.shards[0][1]
        world.sleep(0.1)
        for server in cluster.shards[1]:
            server.kill()
        moved.value("CLUSTER", "REPLICATE", cluster.target.id)
        run = world.run(f"cluster fix {cluster.source} --yes")
        assert run.status == 1 and "has received nothing" in run.text and not own_row(moved).ranges


def test_an_agent_that_cannot_write_its_journal_still_reports_a_loss(monkeypatch):
    monkeypatch.setattr(JoinWithoutReplicas, "options", "--scale-in --no-atomic --journal a0/nodes.conf/x")
    transcript = check("join-no-replicas", "crash:b0@b0 BGSAVE#1").transcript
    assert "no journal" in transcript and "ADMITTED lost" in transcript


def test_a_failover_after_the_last_move_counts_as_no_loss():
    assert "may be missing" not in check("reshard-keys", "kill:b0@b0 BGSAVE#1").transcript


def test_a_move_is_not_complete_before_a_replica_has_its_keys():
    with KitWorld() as world:
        cluster = TwoShards(world, replicas=1)
        replica = cluster.shards[1][1]
        replica.value("CONFIG", "SET", "masteruser", "nobody", "masterauth", "wrong")
        replica.value("CLIENT", "KILL", "TYPE", "master")
        run = cluster.reshard("--slots 1 --timeout 500")
        assert run.status == 1 and "No replica" in run.text
        replica.value("CONFIG", "SET", "masteruser", "", "masterauth", "")
        cluster.assert_whole(cluster.reshard())
        assert replica.value("DBSIZE") == len(KEYS)


@pytest.mark.parametrize("settings", [{"save": '""'}, {"appendonly": "yes"}], ids=str)
def test_a_removed_replica_restarts_without_the_keys_of_its_full_sync(settings):
    with KitWorld() as world:
        cluster = TwoShards(world, **settings)
        replica = cluster.add_spare("n0")
        world.succeed(f"cluster add-node {replica} {cluster} --replica --primary-id {cluster.source.id}")
        assert world.until(lambda: replica.call("DBSIZE") == len(KEYS))
        assert "old keys" not in world.succeed(f"cluster del-node {cluster.source} {replica.id}").text
        cluster.crash(replica)
        assert replica.value("DBSIZE") == 0


def test_a_replica_that_was_down_while_its_slots_were_closed_closes_them():
    check("reshard-valkey", "kill:b1@a0 MIGRATE#1")


def test_a_journal_without_shards_and_method_resumes():
    with KitWorld() as world:
        cluster = TwoShards(world)
        cluster.interrupt_reshard()
        path = next(world.directory.rglob("reshard-*.json"))
        path.write_text(json.dumps({"begun": "", "moves": json.loads(path.read_text())["moves"]}))
        cluster.assert_whole(cluster.reshard())
        assert own_row(cluster.target).slot_count == 8193


@pytest.mark.parametrize("repair", [TwoShards.reshard, TwoShards.fix])
def test_a_finished_move_survives_a_crash_of_both_nodes(repair):
    with KitWorld() as world:
        cluster = TwoShards(world)
        cluster.save()
        cluster.interrupt_reshard()
        run = repair(cluster)
        for server in cluster.servers:
            cluster.crash(server)
        assert cluster.source.value("DBSIZE") == 0
        cluster.assert_whole(run)


def test_fix_closes_a_slot_that_only_a_replica_has_open():
    with KitWorld(compat="valkey:9.1") as world:
        cluster = TwoShards(world, replicas=1)
        replica = cluster.shards[1][1]
        replica.freeze()
        cluster.target.call("CLUSTER", "SETSLOT", 0, "IMPORTING", cluster.source.id, "TIMEOUT", 10)
        replica.freeze(False)
        world.sleep(0.1)
        assert own_row(replica).open_slots and not own_row(cluster.target).open_slots
        cluster.assert_whole(cluster.fix())


def test_small_slots_move_together_and_one_with_a_conflict_loses_no_copy():
    with KitWorld() as world:
        cluster = TwoShards(world, keys_in(range(30), 3))
        target, key = cluster.target, cluster.keys[21]
        target.value("CLUSTER", "SETSLOT", 7, "IMPORTING", cluster.source.id)
        target.call_each([["ASKING"], ["SET", key, "other"], ["CLUSTER", "SETSLOT", 7, "STABLE"]])
        run = cluster.reshard("--slots 30 --pipeline 30")
        assert run.status == 1 and key in run.text and cluster.source.value("DBSIZE") >= 1
        assert target.call_each([["ASKING"], ["GET", key]])[1] == b"other"
        cluster.assert_whole(cluster.fix("--replace"))
        assert target.value("DBSIZE") == 90


def test_small_slots_share_their_round_trips():
    with KitWorld() as world:
        cluster, sent = TwoShards(world, keys_in(range(30), 3)), []
        world.before_request.append(lambda _, data: sent.append(data))
        cluster.assert_whole(cluster.reshard("--slots 30 --pipeline 30"))
        assert cluster.target.value("DBSIZE") == 90
    assert [data.count(b"\nMIGRATE\r") for data in sent if b"\nMIGRATE\r" in data] == [10, 10, 10]
    assert sum(b"GETKEYSINSLOT" in data for data in sent) == 4  # one more for the estimate


def test_a_quorum_member_that_has_synchronized_during_a_move_keeps_no_slot_open():
    check("reshard-quorum", "freeze:b0@b0 CLUSTER SETSLOT NODE#1")


def test_a_drained_source_that_died_before_the_handover_brings_no_old_key_back():
    check("rebalance-drain-keys", "kill:a0@c0 CLUSTER SETSLOT NODE#1")


@pytest.mark.parametrize("repair", [TwoShards.fix_elsewhere, TwoShards.join])
@pytest.mark.parametrize("crashed", ["source", "target", None])
def test_a_restart_during_a_move_is_reported_without_its_journal(crashed, repair):
    with KitWorld() as world:
        cluster = TwoShards(world)
        cluster.save()
        cluster.crash(cluster.target)  # before the move, so it does not count
        cluster.interrupt_reshard()
        assert cluster.call("SET", MOVED, "new") == b"OK"
        if crashed:
            cluster.crash(getattr(cluster, crashed))
            run = repair(cluster)
            assert cluster.call("GET", MOVED) != b"new"
            assert run.status == 1 and "has restarted from a snapshot" in run.text
        assert repair(cluster).status == 0 and not cluster.settle()


@pytest.mark.parametrize("repair", [TwoShards.fix, TwoShards.fix_elsewhere])
def test_fix_reports_the_keys_that_the_successor_of_a_target_never_got(repair):
    with KitWorld() as world:
        cluster = TwoShards(world, replicas=1)
        replica = cluster.shards[1][1]
        assert cluster.call("SET", *keys_in([9000]), 1) == b"OK"
        world.sleep(0.1)
        replica.value("CONFIG", "SET", "masteruser", "nobody", "masterauth", "wrong")
        replica.value("CLIENT", "KILL", "TYPE", "master")
        cluster.interrupt_reshard()
        cluster.target.kill()
        run = repair(cluster)
        assert cluster.call("GET", MOVED) is None
        assert run.status == 1 and "has replaced the target" in run.text
        assert repair(cluster).status == 0


@pytest.mark.parametrize("end", ["source", "target"])
def test_fix_reports_no_loss_after_a_planned_failover(end):
    with KitWorld() as world:
        cluster = TwoShards(world, replicas=1)
        cluster.interrupt_reshard()
        cluster.fill()
        assert cluster.fail_over(getattr(cluster, end))
        world.sleep(2)
        cluster.shards[0][1].value("CONFIG", "RESETSTAT")  # MIGRATE has reached it as a deletion
        cluster.assert_whole(cluster.fix_elsewhere())


@pytest.mark.parametrize("repair", [TwoShards.reshard, TwoShards.fix_elsewhere])
def test_a_successor_of_the_source_with_an_old_snapshot_is_reported(repair):
    with KitWorld() as world:
        cluster = TwoShards(world, replicas=1)
        world.sleep(0.1)
        cluster.save()
        cluster.interrupt_reshard()
        assert cluster.call("SET", MOVED, "new") == b"OK"
        cluster.source.kill()
        cluster.crash(cluster.shards[0][1])
        cluster.shards[0][1].value("CLUSTER", "FAILOVER", "TAKEOVER")
        world.sleep(3)
        run = repair(cluster)
        assert cluster.call("GET", MOVED) != b"new"
        assert run.status == 1 and "has replaced the source" in run.text
        assert repair(cluster).status == 0


@pytest.mark.parametrize("repair", [TwoShards.fix, TwoShards.fix_elsewhere])
def test_fix_does_not_silently_restore_the_old_snapshot_of_a_source_shard(repair):
    with KitWorld() as world:
        cluster = TwoShards(world, replicas=1)
        world.sleep(0.1)
        cluster.save()
        assert cluster.call("DEL", MOVED) == 1
        world.before_request.append(lambda sock, data: b"BGSAVE" in data and sock.process.kill())
        assert cluster.reshard().status == 137
        world.before_request.pop()
        for action in ("kill", "start"):
            for server in cluster.shards[0]:
                getattr(server, action)()
        world.sleep(4)
        run = repair(cluster)
        if repair is TwoShards.fix:
            assert cluster.call("GET", MOVED) is None and run.status == 0
        else:
            assert run.status == 1 and "has restarted from a snapshot" in run.text
        assert not cluster.settle() and cluster.call("GET", WAITING)


def test_the_agent_moves_no_key_that_a_replica_of_the_target_would_miss():
    with KitWorld() as world:
        cluster = Cluster(world, (2, 16382), appendonly="yes")
        (source, _), (target, replica) = cluster.shards
        assert cluster.call("SET", MOVED, 1) == b"OK"
        list_in_dns(world, cluster.servers)
        replica.kill()
        world.sleep(4)
        line = "cluster join --dns nodes --shards 1 --replicas 1 --scale-in --once --journal none"
        assert world.run(f"{line} --wait 1").status == 1 and source.value("DBSIZE") == 1
        world.succeed(f"{line} --grace 1")
        assert target.value("GET", MOVED) == b"1"


def test_the_agent_leaves_it_to_gossip_to_introduce_a_node_that_can_leave():
    check("join-departure", "departure:a2@n1 CLUSTER MEET#1")


@pytest.mark.parametrize(
    "options, advice", [("", "same command again"), ("--journal none", "cluster fix 127")]
)
def test_ctrl_c_says_how_to_continue(options, advice):
    with KitWorld() as world:
        cluster = TwoShards(world)
        world.before_request.append(lambda sock, data: b"\nMIGRATE\r" in data and sock.process.interrupt())
        run = cluster.reshard(f"--slots 1 {options}")
        world.before_request.pop()
        assert run.status == 130 and advice in run.text
        cluster.assert_whole(cluster.fix() if options else cluster.reshard())


def test_a_redis_target_that_dies_while_it_takes_slots_is_reported(monkeypatch):
    monkeypatch.setattr(Member, "is_gossamer", lambda _: False)
    with KitWorld() as world:
        cluster = TwoShards(world, replicas=1)
        world.before_request.append(lambda _, data: b"\nNODE\r" in data and cluster.target.kill())
        run = cluster.reshard()
        assert run.status == 1 and "win its slots back" in run.text


def test_a_crash_during_a_reset_is_reported():
    with KitWorld() as world:
        cluster = TwoShards(world, replicas=1, appendonly="yes")
        replica = cluster.shards[0][1]
        world.before_request.append(lambda _, data: b"BGREWRITEAOF" in data and replica.kill())
        run = world.run(f"cluster del-node {cluster.source} {replica.id}")
        assert run.status == 1 and "delete its snapshot and AOF" in run.text


def test_a_redis_replica_has_no_validity_factor_of_0_before_its_sync_in_a_new_shard(monkeypatch):
    def state():
        factor = replica.value("CONFIG", "GET", "cluster-replica-validity-factor")[1]
        return factor, replica.info().get("master_link_status")

    monkeypatch.setattr(Member, "is_gossamer", lambda _: False)
    with KitWorld() as world:
        cluster, states = Cluster(world, (16384, 0), cluster_replica_validity_factor=0), []
        empty, replica = cluster.shards[1]
        world.before_request.append(
            lambda _, data: (b"REPLICATE" in data or b"\nSET\r" in data) and states.append(state())
        )
        world.succeed(f"cluster del-node {cluster} {empty.id}")
        assert [*states, state()] == [(b"0", None), (b"10", None), (b"10", "up"), (b"0", "up")]


def test_a_move_that_ends_without_its_replaced_source_warns_of_its_files():
    check("join-in", "kill:b0@b0 after BGSAVE#1", "kill:a0@iteration#2", seed=20033)


def test_fix_through_a_new_node_gives_no_slot_of_a_dead_primary_away():
    with KitWorld() as world:
        cluster = Cluster(world, (16384,))
        primary, replica = cluster.servers
        assert primary.call_each([["SET", MOVED, 1], ["WAIT", 1, 1000]])[1] == 1
        primary.kill()
        new = cluster.add_spare("n0")
        new.value("CLUSTER", "MEET", HOST, replica.port)
        world.sleep(3)
        world.succeed(f"cluster fix {new} --yes")
        assert own_row(replica).slot_count == 16384 and replica.value("DBSIZE") == 1


@pytest.mark.parametrize(("slots", "is_killed"), [(6, True), (100, False)], ids=["resumed", "all slots"])
def test_an_atomic_move_hands_over_a_bounded_number_of_keys_at_a_time(slots, is_killed, monkeypatch):
    def watch(sock, data):
        pipelines.append(data.count(b"COUNTKEYSINSLOT"))
        if b"\nMIGRATESLOTS\r" in data:
            left.append(cluster.source.value("DBSIZE"))
            if is_killed and len(left) == 2:
                sock.process.kill()

    monkeypatch.setattr("gossamer.ops.cluster.atomic_mover.KEYS_AT_ONCE", 4, raising=False)
    monkeypatch.setattr("gossamer.ops.cluster.view.MANY_KEYS", -1, raising=False)
    with KitWorld() as world:
        left, pipelines = [], []
        keys = [key for slot in range(6) for key in keys_in([slot], 2)]
        cluster = TwoShards(world, keys, replicas=1, sizes=(100, 16284))
        world.before_request.append(watch)
        ends = f"--from {cluster.source.id} --to {cluster.target.id}"
        command = f"cluster reshard {cluster.target} {ends} --yes --slots {slots}"
        if is_killed:
            assert world.run(command).status == 137
        cluster.assert_whole(world.run(command))
        assert sorted(set(left)) == [4, 8, 12] and max(pipelines) <= 64
        assert cluster.target.value("DBSIZE") == 12


@pytest.mark.sample(2)
@pytest.mark.parametrize("method", ["--atomic", "--no-atomic"])
@pytest.mark.parametrize("shard", [0, 1], ids=["source", "target"])
def test_a_reshard_waits_while_a_restarted_primary_expects_its_replica(shard, method):
    with KitWorld() as world:
        cluster = TwoShards(world, replicas=1, cluster_node_timeout=15_000)
        primary, replica = cluster.shards[shard]
        cluster.save()
        replica.kill()
        cluster.crash(primary)
        world.later(3, replica.start)
        cluster.assert_whole(cluster.reshard(f"--slots 1 {method}"))
        assert "errorstat_TRYAGAIN" in primary.info("errorstats")
        assert own_row(cluster.target).slot_count == 8193


@pytest.mark.parametrize("ends", ["restart", "crash", "crash restart", "restart crash"])
def test_keys_that_were_deleted_before_a_clean_restart_are_no_sign_of_a_crash(ends):
    def kill_at_save(sock, data):
        if b"BGSAVE" in data:
            sock.process.kill()

    with KitWorld() as world:
        cluster = TwoShards(world, keys_in([0], 40))
        cluster.save()
        if ends == "restart crash":  # the keys move to a process that has started from a final snapshot
            cluster.interrupt_reshard()
            cluster.target.restart()
            world.sleep(3)
        world.before_request.append(kill_at_save)
        assert cluster.reshard().status == 137
        world.before_request.pop()
        if "crash" in ends:
            cluster.crash(cluster.target)
        else:
            assert cluster.call("DEL", *cluster.keys) == 40
        if ends.endswith("restart"):
            cluster.target.restart()
            world.sleep(3)
        assert cluster.reshard().status == ("crash" in ends)


@pytest.mark.parametrize("crashes", [True, False])
@pytest.mark.parametrize("sender", [TwoShards.reshard, TwoShards.fix])
def test_the_loss_of_a_key_that_moved_after_a_clean_restart_is_reported(sender, crashes):
    with KitWorld() as world:
        cluster = TwoShards(world)
        cluster.interrupt_reshard()
        cluster.target.restart()
        world.sleep(3)
        world.before_request.append(lambda sock, data: b"BGSAVE" in data and sock.process.kill())
        assert sender(cluster).status == 137
        world.before_request.pop()
        if crashes:
            cluster.crash(cluster.target)
            run = cluster.reshard()
            assert run.status == 1 and "1 key fewer" in run.text and cluster.call("GET", WAITING) is None, run
        else:
            cluster.target.restart()
            world.sleep(3)
            cluster.assert_whole(cluster.reshard())


def test_a_running_move_sends_no_key_to_a_process_that_it_has_not_recorded():
    def restart_once(sock, data):
        if b"\nMIGRATE\r" in data:
            world.before_request.remove(restart_once)
            cluster.target.restart()

    with KitWorld() as world:
        cluster = TwoShards(world)
        world.before_request.append(restart_once)
        assert cluster.reshard().status == 1
        cluster.crash(cluster.target)
        cluster.assert_whole(cluster.reshard())


@pytest.mark.parametrize(
    ("scenario", "fault"),
    [
        ("join-in", "kill:b0@b0 logs Slot handover electing claimed#1"),  # its replica has the aborted import
        ("join-out", "kill:a0@a0 logs Slot handover fenced released#1"),  # its replica inherits the handover
        ("join-no-replicas", "kill:b0@a0 CLUSTER SETSLOT MIGRATING#1"),  # all keys move after the crash
    ],
)
def test_a_fix_between_two_runs_causes_no_false_alarm(scenario, fault):
    check(scenario, fault)
