"""Scripted histories of whole servers, for the rules outside the machine. Each must hold with the shipped code."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from gossamer.replication.quorum.messages import no_position
from sim.quorum.network import between
from sim.quorum.stack_run import Shard
from sim.quorum.stack_simulator import Node, Server, Session, command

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
        return self.members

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
        b.disk.contents[inode] = b.disk.contents[inode][:-5]

    s.before(b, lambda what: what.startswith("sync"), tear)
    s.written(a)


def all_rewrite_and_lose_power(s: Scenario) -> None:
    a, _, _ = s.group()
    for node in s.members:
        node.call("BGREWRITEAOF")
    s.wait(1000)
    s.written(a)
    s.lose_power()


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
    """The member waits for a snapshot while the source rewrites its AOF, and then finds that it has diverged."""
    a, b, c = s.group({"repl-backlog-size": 1})
    s.force_full_sync(a, b)
    b.stop(False)
    c.call("BGREWRITEAOF")
    server(c).persistence.processes.ends_at = s.now + 2000
    b.primary = None
    b.start()
    c.follow(b)
    s.wait(530)  # between two statuses, or the member would learn of it first
    source = server(c)
    source.run(source.replication.link.diverge, "a test")
    source.persistence.processes.ends_at = s.now
    source.run(source.persistence.on_cron, 0)
    source.run(source.replication.replicas.start_transfers)
    s.wait(1000)
    b.stop()
    s.promote(a, [c])
    s.wait(3000)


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
        the_power_fails_while_starting,
        a_kill_precedes_a_power_failure,
        a_full_sync_fails_half_way,
        the_power_fails_after_a_full_sync,
        the_power_fails_while_an_empty_primary_fetches,
        a_source_loses_its_log_before_the_fork,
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
