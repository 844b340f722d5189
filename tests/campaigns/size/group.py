"""The jobs of a group of three, as docs/reference/groups.md describes them."""

from __future__ import annotations

import contextlib
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import ClassVar, Final

from campaigns.size.contents import fill, whole
from campaigns.size.system import Server, System
from support.servers import free_port, wait_until
from support.systems.groups import is_running

LONGEST_WAIT_S: Final = 1.0
SHORTEST_LOAD_S: Final = (
    2.0  # a shorter load counts as this, because connecting and joining do not shrink with it
)
GROWTH_BYTES: Final = 256 << 20  # the default output buffer limit of a replica
PROBE_TIMEOUT_S: Final = 0.25
SERVES_AFTER_LOAD_S: Final = 5.0
CRASH_INTERVAL_S: Final = 0.05  # machines lose power at different moments, so their logs differ


def is_ready(member: Server) -> bool:
    """The documented probe: the member has the data, and votes."""
    try:
        with member.client(timeout_s=PROBE_TIMEOUT_S) as client:
            return client.call("PING").raw == b"+PONG\r\n"
    except OSError:
        return False


class Group(System):
    JOBS: ClassVar = dict.fromkeys(
        ["restart-follower", "rolling-restart", "crash-primary", "stop-all", "crash-all", "replace-member"],
        "",
    )

    def set_up(self) -> None:
        ports = [free_port() for _ in range(3)]
        self.listed = ",".join(f"127.0.0.1:{port}" for port in ports)
        for port in ports:
            self.start_member(port)
        self.wait_until_whole()
        fill(self.primary(), self.data)
        self.wait_until_whole()

        def is_rewriting(member: Server) -> bool:
            info = member.info("persistence")
            return "1" in (info["aof_rewrite_in_progress"], info["aof_rewrite_scheduled"])

        for _ in range(2):  # the end of one rewrite may start the next
            time.sleep(0.5)
            self.wait(lambda: not any(map(is_rewriting, self.servers)), "the AOF rewrites after the fill", 1)

    def start_member(self, port: int) -> Server:
        return self.start_server(f"member-{port}", "--group-members", self.listed, port=port)

    def locate(self) -> int:
        """Like a load balancer that prefers the last known primary."""
        for member in sorted(self.servers, key=lambda each: each is not self.last_primary):
            if is_ready(member):
                return member.port
        raise ConnectionError("no member is ready")

    def primary(self) -> Server:
        def find() -> Server | None:
            running = filter(is_running, self.servers)
            return next(
                (each for each in running if each.info("replication").get("group_state") == "leading"), None
            )

        self.last_primary = wait_until(find, self.patience_s, "a primary", 0.1)
        return self.last_primary

    def followers(self) -> list[Server]:
        primary = self.primary()
        return [each for each in self.servers if each is not primary]

    def wait_until_whole(self) -> None:
        before = self.full_syncs()

        def is_whole() -> bool:
            assert all(map(is_running, self.servers)), "a member has exited"
            assert self.full_syncs() - before < 3, "a member repeats its full sync"
            online = self.primary().info("replication").get("quorum_members_online")
            return online == "3" and all(map(is_ready, self.servers))

        self.wait(is_whole, "three members that vote", 0.25)

    def is_healthy(self) -> bool:
        return self.healthy_status("quorum", self.primary()) is not None

    def recover(self) -> bool:
        return all(map(is_ready, self.servers)) and self.writer.failure is None

    def restart(self, member: Server, is_crash: bool = False) -> tuple[float, float]:
        """Returns the seconds from the member's start until it has loaded its files, and until it votes."""
        stopped_s, offset = time.monotonic(), member.offset()
        self.stop_server(member, is_crash)
        if is_crash:
            self.primary()
        started_s = time.monotonic()
        member.start()
        load_s, missed = time.monotonic() - started_s, self.primary().offset() - offset
        self.wait_until_whole()
        vote_s = time.monotonic() - started_s
        self.result.notes.append(
            f"stopped in {started_s - stopped_s:.1f} s, loaded in {load_s:.1f} s, "
            f"missed {missed / 1e6:.0f} MB, voted {vote_s:.1f} s after its start"
        )
        return load_s, vote_s

    def restart_promptly(self, member: Server) -> None:
        load_s, vote_s = self.restart(member)
        self.expect(
            vote_s <= 2 * max(load_s, SHORTEST_LOAD_S), "a member needed over twice its load time to vote"
        )

    @contextlib.contextmanager
    def bounded_memory(self, absent: Server) -> Iterator[None]:
        before = {each.pid: each.resident_bytes() for each in self.servers if each is not absent}
        yield
        growth = max(self.usage.peak_resident[pid] - resident for pid, resident in before.items())
        self.result.notes.append(f"another member's memory grew by {growth / 1e6:.0f} MB")
        self.expect(growth <= GROWTH_BYTES, "memory grew with the writes that a member had missed")

    def expect_short_waits(self) -> None:
        self.expect(
            self.result.longest_wait_s <= LONGEST_WAIT_S, f"a client waited over {LONGEST_WAIT_S:g} s"
        )

    def compare_members(self) -> None:
        self.wait_for_last_write(self.primary(), *self.followers())
        self.compare(whole(*self.servers))

    def restart_follower(self) -> None:
        follower = self.followers()[0]
        with self.measured(), self.bounded_memory(follower):
            self.restart_promptly(follower)
        self.expect_full_syncs(0)
        self.expect_short_waits()
        self.compare_members()

    def rolling_restart(self) -> None:
        with self.measured():
            for member in [*self.followers(), self.primary()]:
                self.restart_promptly(member)
                self.wait(self.is_healthy, "a healthy `quorum status`", 1)
        self.expect_full_syncs(0)
        self.expect_short_waits()
        self.compare_members()

    def crash_primary(self) -> None:
        """If it has writes that no other member received, it loads its files twice."""
        primary = self.primary()
        with self.measured(), self.bounded_memory(primary):
            self.restart(primary, is_crash=True)
        self.expect_full_syncs(0)
        self.compare_members()

    def stop_all(self) -> None:
        """One after another, so the first member misses the writes that go on while the others stop."""
        self.restart_all([self.primary(), *self.followers()], is_crash=False)

    def crash_all(self) -> None:
        self.restart_all([*self.followers(), self.primary()], is_crash=True)

    def restart_all(self, members: list[Server], is_crash: bool) -> None:
        def start(member: Server) -> float:
            member.start()
            return time.monotonic()

        with self.measured(has_outage=True), ThreadPoolExecutor(len(members)) as pool:
            for member in members:
                self.stop_server(member, is_crash)
                time.sleep(CRASH_INTERVAL_S)
            started_s, acknowledged = time.monotonic(), self.writer.acknowledged
            loads = [pool.submit(start, member) for member in members]
            self.wait(lambda: self.writer.acknowledged > acknowledged, "a write")
            served_s = time.monotonic()
            majority_s = sorted(each.result() for each in loads)[len(members) // 2]
            self.wait_until_whole()
            self.result.notes.append(
                f"a majority had loaded after {majority_s - started_s:.1f} s, took a write "
                f"{served_s - majority_s:.1f} s later, and all voted after {time.monotonic() - started_s:.1f} s"
            )
        self.expect(served_s - majority_s <= SERVES_AFTER_LOAD_S, "the group served long after it had loaded")
        self.expect_full_syncs(0)
        self.compare_members()

    def replace_member(self) -> None:
        follower = self.followers()[0]
        # Its files are deleted after the job, because that would stall the disk that it shares with the others here.
        with (
            tempfile.TemporaryDirectory(dir=self.logs) as lost,
            self.measured(),
            self.bounded_memory(follower),
        ):
            self.stop_server(follower, is_crash=True)
            self.servers.remove(follower)
            follower.directory.rename(Path(lost, "disk"))
            new = self.start_member(follower.port)
            self.wait_for_replica(new, self.primary())
            self.wait_until_whole()
        self.expect_full_syncs(1)
        self.expect_short_waits()
        self.compare_members()
