"""Scripted histories of whole servers, for the rules outside the machine. Each must hold with the shipped code."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from gossamer.persistence.jobs import POSTPONEMENTS_MAX
from gossamer.replication.quorum.messages import no_position
from sim.quorum.network import between
from sim.quorum.stack_run import Shard
from sim.quorum.stack_simulator import Disk, Node, Server, Session, command

ELECTION_MS: Final = 2000


def server(node: Node) -> Server:
    assert node.server is not None
    return node.server


class Scenario(Shard):
    def group(self, settings: dict[str, object] | None = None) -> list[Node]:
        for node in self.members:
            node.settings.update(settings or {})
        self.form()
        self.wait(1500)  # the other replica has synchronized
        return list(self.members)

    def separate(self, *side: Node) -> None:
        self.heal()
        self.cut(between(list(side), [node for node in self.nodes if node not in side]))

    def written(self, node: Node) -> None:
        self.write(node)
        self.wait(100)

    def before(self, node: Node, is_due: Callable[[str], bool], action: Callable[[], None]) -> None:
        """Act in front of the first disk operation of that kind."""

        def before_step(what: str) -> None:
            if is_due(what):
                node.disk.before_step = None
                action()

        node.disk.before_step = before_step

    def when(self, kind: str, node: Node, action: Callable[[], None]) -> None:
        def once(happened: str, where: Node) -> None:
            if happened == kind and where is node:
                self.on_event = self.watch
                self.after(0, action)

        self.on_event = once

    def lose_power(self) -> None:
        for node in self.members:
            node.stop()

    def force_full_sync(self, primary: Node, node: Node) -> None:
        """The node misses more than the backlog holds."""
        node.stop(False)
        for _ in range(3):
            primary.call("SET", "padding", b"x" * 20_000)
            self.written(primary)
        node.start()


# -- the log on the disk --------------------------------------------------------------------------------------


def all_lose_power(s: Scenario) -> None:
    a, _, _ = s.group({"appendfsync": b"no"})
    s.written(a)
    s.lose_power()


def a_batch_is_torn(s: Scenario) -> None:
    """The header of the last batch is on the disk, and its transaction is not."""
    a, b, _ = s.group()

    def tear() -> None:
        b.stop(False)
        inode = b.disk.lookup(max(name for name in b.disk.names() if name.endswith("incr.aof")))
        b.disk.contents[inode] = b.disk.contents[inode][:-50]

    s.before(b, lambda what: what.startswith("sync") and ".incr" in what, tear)
    s.written(a)


def all_rewrite_and_lose_power(s: Scenario) -> None:
    a, _, _ = s.group()
    for node in s.members:
        node.call("BGREWRITEAOF")
    s.wait(1000)
    s.written(a)
    s.lose_power()


def a_longer_log_returns_during_an_election(s: Scenario) -> None:
    """The leader cannot commit its term yet, because its only other member has failed."""
    a, b, c = s.group()
    s.separate(a)
    s.written(a)
    a.stop(False)
    s.when("elected", b, c.stop)
    s.promote(b, [c])
    s.wait(ELECTION_MS)
    s.heal()
    a.primary = b
    a.start()
    s.wait(ELECTION_MS)


def the_power_fails_while_a_log_is_cut(s: Scenario) -> None:
    a, b, c = s.group()
    s.separate(a)
    s.written(a)
    a.stop(False)
    s.promote(b, [c])
    s.wait(ELECTION_MS)
    s.heal()
    s.before(a, lambda what: what.startswith("truncate"), lambda: s.after(0, a.stop))
    a.primary = b
    a.start()
    s.wait(ELECTION_MS)


def the_power_fails_while_starting(s: Scenario) -> None:
    """A rewrite is due at the start, and the power fails just before the first batch after it."""
    _, b, _ = s.group()
    b.stop(False)
    b.settings["auto-aof-rewrite-min-size"] = 1
    s.before(b, lambda what: what.startswith("write") and what.endswith("incr.aof"), b.stop)
    b.start()
    s.wait(1000)


def a_kill_precedes_a_power_failure(s: Scenario) -> None:
    """The killed process has replaced the manifest, and not synced its directory."""
    a, b, _ = s.group()
    operations: list[str] = [""]

    def follows_rename(what: str) -> bool:
        operations.append(what)
        return operations[-2].startswith("rename") and operations[-2].endswith(".manifest")

    s.before(b, follows_rename, lambda: b.stop(False))
    b.call("BGREWRITEAOF")
    s.wait(200)
    b.start()
    s.wait(1500)
    s.written(a)
    b.stop()


def a_full_sync_fails_half_way(s: Scenario) -> None:
    a, b, _ = s.group({"repl-backlog-size": 1})
    s.force_full_sync(a, b)

    def lose_link() -> None:
        s.separate(b)
        server(b).run(server(b).replication.link.abort_link, "a test")

    s.when("loading", b, lose_link)
    s.wait(3000)
    b.stop()
    b.start()
    s.wait(100)
    if not s.data_of(b):
        s.history.violations.append("lost log: the member has an empty data set")


def a_founder_loads_a_snapshot_without_a_group(s: Scenario) -> None:
    """It has missed the first entry, so only its proposal can tell a later founder of the group."""
    a, b, c = s.members
    s.when("elected", a, lambda: s.separate(a, b))
    for node in s.members:
        node.primary = None if node is a else a
        node.start()
    s.wait(ELECTION_MS)
    s.written(a)
    machine = server(c).machine
    vote = machine.vote
    s.other.start()
    s.other.call("SET", "key", "value")
    c.follow(s.other)
    s.wait(2000)
    assert server(c).engine.keyspace.size() == 1 and vote.proposal is not None
    if machine.vote.member_id != vote.member_id or machine.vote.proposal is None:
        s.history.violations.append("forgotten proposal: a second group could be founded")


def the_power_fails_after_a_full_sync(s: Scenario) -> None:
    """The snapshot is on the disk, and the AOF is still the old one."""
    a, b, _ = s.group({"repl-backlog-size": 1})
    s.force_full_sync(a, b)
    s.before(b, lambda what: what.startswith("rename temp-rewriteaof"), b.stop)
    s.wait(3000)


def the_power_fails_while_an_empty_primary_fetches(s: Scenario) -> None:
    a, _, _ = s.group({"safe-start-guard": True})
    a.stop(False)
    a.lose_disk()
    a.start()
    s.wait(10)
    s.before(a, lambda what: what.startswith("rename temp-rewriteaof"), a.stop)
    s.wait(3000)


def a_source_loses_its_log_before_the_fork(s: Scenario) -> None:
    """The member waits for a snapshot while the source rewrites its AOF, and then loses its history."""
    a, b, c = s.group({"repl-backlog-size": 1})
    s.force_full_sync(a, b)
    b.stop(False)
    c.call("BGREWRITEAOF")
    server(c).persistence.processes.ends_at = s.now + 2000
    server(c).persistence.rewrites.postponements = POSTPONEMENTS_MAX  # so it no longer makes way for a member
    b.primary = None
    b.start()
    c.follow(b)
    s.wait(530)  # between two statuses, or the member would learn of it first
    source = server(c)
    source.replication.link.can_partial_resync = False
    source.persistence.processes.ends_at = s.now
    source.run(source.persistence.on_cron, 0)
    source.run(source.replication.replicas.start_transfers)
    s.wait(1000)
    b.stop()
    s.promote(a, [c])
    s.wait(3000)


# -- damaged disks --------------------------------------------------------------------------------------------


def file_of(node: Node, part: str) -> str:
    return max(name for name in node.disk.names() if part in name and "damaged" not in name)


def damage_a_needed_log(s: Scenario, part: str, change: Callable[[bytes], bytes], **settings: object) -> None:
    """Only a and b have the last writes. Then b is damaged, and is promoted with c."""
    a, b, c = s.group({name.replace("_", "-"): value for name, value in settings.items()})
    s.values = 7000
    c.stop(False)
    s.written(a)
    b.call("BGREWRITEAOF")
    s.wait(1000)
    s.written(a)
    a.stop(False)
    b.damage(file_of(b, part), change)
    s.promote(b, [c])
    b.start()
    c.start()
    s.wait(2 * ELECTION_MS)
    s.read(b)


def a_batch_length_is_damaged(s: Scenario) -> None:
    damage_a_needed_log(s, "incr", lambda content: b"#QUORUM:9".join(content.rsplit(b"#QUORUM:", 1)))


def a_value_is_damaged(s: Scenario) -> None:
    damage_a_needed_log(s, "incr", lambda content: content.replace(b"\n7002", b"\n6002", 1))


def a_base_file_is_damaged(s: Scenario) -> None:
    damage_a_needed_log(
        s, "base", lambda content: content.replace(b"\n7001", b"\n6001"), aof_use_rdb_preamble=False
    )


def a_base_file_is_emptied(s: Scenario) -> None:
    damage_a_needed_log(s, "base", lambda content: b"", aof_use_rdb_preamble=False)


def the_end_of_a_log_is_lost(s: Scenario) -> None:
    damage_a_needed_log(s, "incr", lambda content: content[: content.index(b"\n7002")])


def all_logs_are_damaged(s: Scenario) -> None:
    """They wait, also after a restart, until the operator brings the files back."""
    a, _, _ = nodes = s.group()
    s.lose_power()
    disks = [node.disk.after_kill() for node in nodes]
    for node in nodes:
        node.damage(file_of(node, "manifest"), lambda content: None)
    for _ in range(2):
        for node in nodes:
            node.start()
        s.wait(ELECTION_MS)
        s.read(a)
        s.lose_power()
    for node, disk in zip(nodes, disks, strict=True):
        node.disk = disk


def all_lose_power_and_have_holes(s: Scenario) -> None:
    """The last batch has its full length, and one block of it was never written. All keep their IDs."""
    a, _, _ = nodes = s.group()

    def with_hole(content: bytes) -> bytes:
        at = s.random.randrange(content.rindex(b"#QUORUM:"), len(content))
        return (content[:at] + bytes(64) + content[at + 64 :])[: len(content)]

    def lose_power(node: Node) -> None:
        node.damage(file_of(node, "incr"), with_hole)
        node.damaged_id = b""

    for node in nodes:
        s.before(node, lambda what: what.startswith("sync") and ".incr" in what, partial(lose_power, node))
    s.written(a)


def a_sync_fails(s: Scenario) -> None:
    """The member restarts on its page cache, and acknowledges more before the power fails."""
    a, b, _ = s.group()
    former_id = server(b).machine.vote.member_id
    b.disk.fails_log_sync = True
    s.written(a)
    b.start()
    s.await_whole(a, s.members)
    s.written(a)
    if server(b).machine.vote.member_id == former_id:
        s.history.violations.append("lost log: the member votes with a file whose sync has failed")
    s.lose_power()


def a_write_cannot_be_applied(s: Scenario) -> None:
    """Both replicas run the first half of a transaction. They elect one of them without it."""
    s.members[0].settings["databases"] = 32
    a, b, c = s.group()
    requests = [("MULTI",), ("RPUSH", "list", 99), ("SELECT", 20), ("SET", "k", 1), ("EXEC",)]
    Session(server(a)).send(b"".join(command(*words) for words in requests))
    s.wait(s.up_to(3000))
    a.stop(False)
    s.wait(1500)
    if any(server(node).replication.link.health.is_unpromotable() for node in (b, c)):
        s.history.violations.append("no service: no Sentinel would promote these members")
    s.promote(b, [c])
    s.wait(2 * ELECTION_MS)
    s.written(b)
    if s.history.newest != (1, 2):
        s.history.violations.append(f"diverged: the majority serves {s.history.newest}")


# -- twins ----------------------------------------------------------------------------------------------------


def split(s: Scenario, leader: Node, rival: Node, twin: Node) -> None:
    s.separate(rival, twin)
    s.promote(rival, [twin])
    twin.start()
    s.wait(2 * ELECTION_MS)
    s.written(rival)
    s.written(leader)


def a_copy_of_the_leader_meets_a_minority(s: Scenario) -> None:
    """No node ever sees both."""
    a, b, _ = s.group()
    split(s, a, b, s.copy_of(a))


def attach_clone(s: Scenario, original: int) -> None:
    a, b, _ = nodes = s.group()
    twin = s.copy_of(nodes[original], is_clone=True)
    twin.follow(a)
    twin.start()
    s.wait(ELECTION_MS)
    split(s, a, b, twin)


def a_clone_of_the_leader_attaches(s: Scenario) -> None:
    attach_clone(s, 0)


def a_clone_of_a_replica_attaches(s: Scenario) -> None:
    attach_clone(s, 2)


def an_old_clone_is_promoted(s: Scenario) -> None:
    """Its original attaches for a moment. The clone must not keep an ID under which more was acknowledged."""
    a, b, c = s.group()
    twin = s.copy_of(b, is_clone=True)
    c.stop(False)
    s.written(a)
    a.stop(False)
    twin.start()
    s.wait(100)
    b.follow(twin)
    s.wait(20)
    s.separate(twin, c)
    c.follow(twin)
    c.start()
    s.wait(3 * ELECTION_MS)
    s.read(twin)


def attach_foreign_clone(s: Scenario, original: int) -> Node:
    """Clones of all members have served as a quorum of their own. Then one is given the original's `replicaof`."""
    a, _, _ = nodes = s.group()
    staging = Scenario(s.seed + 1)
    for node, clone in zip(nodes, staging.members, strict=True):
        clone.disk = Disk(node.disk.volatile())
        clone.follow(staging.members[0])
        clone.start()
    staging.await_whole(staging.members[0], staging.members)
    staging.members[0].call("FLUSHALL")
    staging.wait(500)
    s.written(a)
    twin = s.copy_of(nodes[original], is_clone=True)
    twin.disk = Disk(staging.members[original].disk.volatile())
    twin.follow(a)
    twin.start()
    s.wait(2 * ELECTION_MS)
    s.read(a)
    return twin


def a_clone_with_other_writes_attaches(s: Scenario) -> None:
    twin = attach_foreign_clone(s, s.seed % 3)
    s.members.remove(twin)
    twin.lose_disk()
    twin.settings = {}


def a_clone_with_other_writes_meets_a_candidate(s: Scenario) -> None:
    twin = attach_foreign_clone(s, s.seed % 3)
    a, b, c = s.members[:3]
    a.stop(False)
    s.promote(b, [twin])
    s.wait(ELECTION_MS)
    c.follow(b)
    s.wait(2 * ELECTION_MS)
    s.read(b)


def a_member_moves_to_another_machine(s: Scenario) -> None:
    """The copy takes the place of its original."""
    _, _, c = s.group()
    c.stop(False)
    s.copy_of(c)
    s.members.remove(c)
    c.lose_disk()
    c.settings = {}


# -- output ---------------------------------------------------------------------------------------------------


def a_write_is_undone(s: Scenario) -> None:
    a, b, c = s.group()
    s.listen(a)
    s.separate(a, s.other)
    s.write(a)
    s.read(a)
    s.promote(b, [c])
    s.wait(1000)
    s.written(b)
    a.follow(b)


def a_leader_is_deposed_unawares(s: Scenario) -> None:
    a, b, c = s.group()
    s.separate(a)
    s.promote(b, [c])
    s.wait(1500)
    s.written(b)


def a_candidate_is_demoted(s: Scenario) -> None:
    a, b, c = s.group()
    a.stop(False)
    s.promote(b, [c])
    s.wait(ELECTION_MS)
    s.written(b)
    a.start()
    s.wait(100)
    s.read(a)
    a.follow(b)


def another_replica_attaches_to_a_lone_leader(s: Scenario) -> None:
    a, b, c = s.group()
    s.other.lose_disk()
    s.separate(a, s.other)
    s.write(a)
    s.other.start()
    s.promote(b, [c])
    s.wait(ELECTION_MS)
    s.written(b)


def unflagged_commands_reveal_a_write(s: Scenario) -> None:
    a, _, _ = s.group()
    watcher = Session(server(a)).send(command("WATCH", "list"))
    s.separate(a)
    s.write(a)
    watcher.send(command("MULTI") + command("EXEC"))
    replies = [watcher.replies[1:], a.call("FUNCTION", "LIST"), a.call("FUNCTION", "DUMP")]
    if any(replies):
        s.history.violations.append(f"undone read: replies were not held: {replies}")


# -- membership -----------------------------------------------------------------------------------------------


def members_return_to_a_stalled_leader(s: Scenario) -> None:
    a, b, c = s.group()
    b.stop(False)
    c.stop(False)
    s.write(a)
    s.wait(4000)
    s.recover(a)


def a_replica_with_replicas_is_promoted(s: Scenario) -> None:
    """No member connects to it after its promotion. Then it loses its disk, and must take its own place."""
    a, b, c = s.group()
    a.stop(False)
    s.wait(300)
    c.follow(b)
    s.wait(500)
    b.follow(None)
    s.wait(ELECTION_MS)
    b.lose_disk()


# -- the beginning and the end of a group ---------------------------------------------------------------------


def switch(s: Scenario, value: bytes, nodes: list[Node]) -> None:
    for node in nodes:
        node.settings["durability"] = value
        node.call("CONFIG", "SET", "durability", value)
        s.write(s.members[0])
        s.wait(s.up_to(300))


def a_group_is_switched_off_and_on(s: Scenario) -> None:
    """Under writes, in any order; then the power fails."""
    a, _, _ = s.group({"appendfsync": b"no"})
    switch(s, b"async", s.members)
    for node in s.members:
        node.acknowledged = (b"", no_position())
    s.wait(1500)
    switch(s, b"quorum", s.random.sample(s.members, 3))
    s.await_whole(a, s.members)
    s.written(a)
    if s.refused:
        s.history.violations.append("no service: a write was refused during the switch")
    s.lose_power()


def a_survivor_is_forced(s: Scenario) -> None:
    """The others come back empty, and the survivor loses power while they join."""
    a, b, c = s.group()
    s.written(a)
    a.lose_disk()
    c.lose_disk()
    b.follow(None)
    b.call("REPLCONF", "QUORUM", "FORCE")
    s.promote(b, [a, c])
    a.start()
    c.start()
    s.wait(s.up_to(1500))
    b.stop()


STACK_SCENARIOS: Final = {
    scenario.__name__: scenario
    for scenario in (
        all_lose_power,
        a_batch_is_torn,
        all_rewrite_and_lose_power,
        a_longer_log_returns_during_an_election,
        the_power_fails_while_a_log_is_cut,
        the_power_fails_while_starting,
        a_kill_precedes_a_power_failure,
        a_full_sync_fails_half_way,
        a_founder_loads_a_snapshot_without_a_group,
        the_power_fails_after_a_full_sync,
        the_power_fails_while_an_empty_primary_fetches,
        a_source_loses_its_log_before_the_fork,
        a_batch_length_is_damaged,
        a_value_is_damaged,
        a_base_file_is_damaged,
        the_end_of_a_log_is_lost,
        a_base_file_is_emptied,
        all_logs_are_damaged,
        all_lose_power_and_have_holes,
        a_sync_fails,
        a_write_cannot_be_applied,
        a_copy_of_the_leader_meets_a_minority,
        a_clone_of_the_leader_attaches,
        a_clone_of_a_replica_attaches,
        an_old_clone_is_promoted,
        a_clone_with_other_writes_attaches,
        a_clone_with_other_writes_meets_a_candidate,
        a_member_moves_to_another_machine,
        a_write_is_undone,
        a_leader_is_deposed_unawares,
        a_candidate_is_demoted,
        another_replica_attaches_to_a_lone_leader,
        unflagged_commands_reveal_a_write,
        members_return_to_a_stalled_leader,
        a_replica_with_replicas_is_promoted,
        a_group_is_switched_off_and_on,
        a_survivor_is_forced,
    )
}


def play_stack(name: str, seed: int) -> Shard:
    scenario = Scenario(seed)
    STACK_SCENARIOS[name](scenario)
    if not scenario.history.violations:
        scenario.recover(scenario.members[1])
    return scenario
