"""A group of whole servers whose snapshots take time, under writes that exceed the buffers of a member.

With working disks, a member that returns needs no full sync, also after a handover, and a new one needs exactly one.
Whatever happens to the backlog's files, the primary acknowledges every write, and every member catches up.
"""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Final

from gossamer.replication.disk_backlog import DiskBacklog
from gossamer.server.group import node as group_node
from gossamer.testing.group import leads
from sim.quorum.clone_run import keys_of
from sim.quorum.name_run import STEP_MS, Member, NameRun
from sim.replication.backlog_disk import BOUND_BYTES, FAULTS, HARD_BYTES, SOFT_BYTES, SOFT_S, BacklogDisk
from sim.simulation import edit

WRITE_BYTES: Final = 700  # in each step
SNAPSHOT_MS: Final = 6000
ABSENCE_MS: Final = 7000
CATCH_UP_MS: Final = 60_000


class LaggingMember(Member):
    def open_instance(self, directory) -> None:
        super().open_instance(directory)
        server = self.running().server
        self.backlog_disk = BacklogDisk(server.replication, self.run.random)
        server.config.set([(b"bgsave-default-method", b"forkless")])
        server.persistence.jobs.add_timer = lambda _, call: server.loop.add_timer(self.run.snapshot_ms, call)

    def full_syncs(self) -> int:
        return self.running().server.engine.statistics.sync_full

    def offset(self) -> int:
        return self.running().server.replication.replicas.offset()


class LagRun(NameRun):
    member_class = LaggingMember
    snapshot_ms = 0

    def begin(self) -> list[LaggingMember]:
        self.group.options |= {
            "repl_backlog_size": 1,
            "repl_backlog_disk_size": BOUND_BYTES,
            "client_output_buffer_limit": f"replica {HARD_BYTES} {SOFT_BYTES} {SOFT_S}",
        }
        members = self.found()
        self.snapshot_ms = SNAPSHOT_MS
        return members

    def primary(self) -> LaggingMember:
        self.await_condition(lambda: any(map(leads, self.running())), "a handover", CATCH_UP_MS)
        return next(filter(leads, self.running()))

    def wait(self, delay_ms: int) -> None:
        for _ in range(0, delay_ms, STEP_MS // 4):
            self.group.runtime.shift(STEP_MS // 4 * 1000)
            self.now_ms += STEP_MS // 4
            for member in self.running():
                member.backlog_disk.work()
                excess = member.backlog_disk.excess()
                self.expect(not excess, f"bound: {member.name} has {excess}")

    def write_for(self, duration_ms: int) -> None:
        primary = self.primary()
        for _ in range(0, duration_ms, STEP_MS):
            with primary.connect_remotely(f"SET padding {self.random.randbytes(WRITE_BYTES // 2).hex()}"):
                self.expect(self.write(primary), "no service: a write was not acknowledged at once")

    def bring_back(self, member: LaggingMember, full_syncs: int | None, fault: str = "") -> None:
        """Start the member, and write until it has caught up. The fault affects every disk for a while."""
        primary = self.primary()
        before, started = primary.full_syncs(), self.now_ms
        member.restart()
        if fault:
            self.with_fault(fault)
        while not member.is_ready() or primary.offset() != member.offset():
            self.expect(self.now_ms - started < CATCH_UP_MS, f"catch-up: {member.name} is still behind")
            self.write_for(STEP_MS)
        needed = primary.full_syncs() - before
        self.counts["full syncs"] += needed
        self.expect(full_syncs in (None, needed), f"catch-up: {needed} full syncs instead of {full_syncs}")
        self.await_whole("the return of a member")
        self.wait(1000)
        for each in self.members:
            self.expect(self.acknowledged <= keys_of(each), f"lost write: {each.name} lacks it")
            self.expect(not each.backlog_disk.files, f"space: {each.name} keeps a file that nobody needs")

    def with_fault(self, fault: str) -> None:
        self.log(f"the disks have the fault {fault!r}")
        self.counts[f"fault: {fault}"] += 1
        for member in self.running():
            member.backlog_disk.inject(fault)
        self.write_for(self.random.choice([500, 4000]))
        for member in self.running():
            member.backlog_disk.inject("")

    def stop_follower(self, absence_ms: int, loses_files: bool = False) -> LaggingMember:
        member = self.random.choice([each for each in self.members if not leads(each)])
        self.log(
            f"{member.name} is absent for {absence_ms} ms, {'without' if loses_files else 'with'} its files"
        )
        directory = Path(member.running().server.persistence.disk.directory.path)
        member.kill()
        if loses_files:
            shutil.rmtree(directory)
            directory.mkdir()
        self.write_for(absence_ms)
        return member

    def hand_over(self) -> None:
        former = self.primary()
        former.reply_to("FAILOVER")
        self.await_condition(lambda: not leads(former), "FAILOVER", CATCH_UP_MS)
        self.await_condition(lambda: self.write(self.primary()), "a handover", CATCH_UP_MS)


def a_member_returns_after_a_handover(run: LagRun) -> None:
    run.begin()
    member = run.stop_follower(ABSENCE_MS)
    run.hand_over()
    run.bring_back(member, 0)


def a_new_member_waits_for_a_slow_snapshot(run: LagRun) -> None:
    run.begin()
    run.bring_back(run.stop_follower(0, loses_files=True), 1)


def random_absences(run: LagRun) -> None:
    run.begin()
    rng = run.random
    for _ in range(2):
        event = rng.choice(["restart", "restart", "replacement", "beyond the bound"])
        fault = rng.choice(FAULTS) if rng.random() < 0.6 else ""
        run.counts[event] += 1
        absence_ms = 40_000 if event == "beyond the bound" else rng.randrange(2 * ABSENCE_MS)
        member = run.stop_follower(absence_ms, event == "replacement")
        if fault and rng.random() < 0.5:
            run.with_fault(fault)
        if rng.random() < 0.3:
            run.hand_over()
        run.bring_back(member, None if fault else int(event != "restart"), fault)


LAG_SCENARIOS: Final = {
    each.__name__: each
    for each in (a_member_returns_after_a_handover, a_new_member_waits_for_a_slow_snapshot)
}
LAG_MUTANTS: Final = {
    "only the primary keeps the stream for a member": (
        "a_member_returns_after_a_handover",
        edit(
            group_node, "retained_offset", "backlog is None", "backlog is None or elector.state == FOLLOWING"
        ),
    ),
    "the backlog never uses the disk": (
        "a_new_member_waits_for_a_slow_snapshot",
        edit(DiskBacklog, "usable_bytes", "self.has_failed", "True"),
    ),
}


def run_lag(kind: str, seed: int) -> NameRun:
    return LagRun(seed).play(LAG_SCENARIOS.get(kind, random_absences))
