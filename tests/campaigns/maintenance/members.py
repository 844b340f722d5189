"""The group under maintenance, and the previous release from which it is upgraded."""

from __future__ import annotations

import shutil
import sys
import time
from pathlib import Path
from typing import Final

from campaigns.releases import PREVIOUS_RELEASE, install_of
from support.servers import ServerProcess, program_of, wait_until
from support.systems.groups import GroupOfProcesses, is_running

WITHIN_S: Final = 300.0


def command_of_previous(program: Path | None) -> list[str]:
    """What starts the release to upgrade from: `program`, or else the last release."""
    if program is not None:
        return ["env", "-u", "PYTHONPATH", str(program.absolute())]
    return ["env", f"PYTHONPATH={install_of(PREVIOUS_RELEASE)}", sys.executable, "-m", "gossamer"]


def say(text: str) -> None:
    print(f"{time.strftime('%H:%M:%S')} {text}", flush=True)


class Member(ServerProcess):
    start_timeout_s = WITHIN_S
    previous: list[str] | None = None  # its command, until it is upgraded
    password = ""  # the one on its command line

    def command_line(self) -> list[str]:
        words = [*super().command_line(), "--requirepass", self.password]
        if self.previous is not None:
            words[: len(program_of(self.kind))] = [*self.previous, "serve"]
        return words


class Members(GroupOfProcesses):
    """Three members with default settings, not yet started. Their logs are in `directory`."""

    def __init__(self, directory: Path, password: str, previous: list[str] | None) -> None:
        self.directory = directory
        self.full_syncs_of_stopped = 0
        super().__init__(arguments=["--bind", "127.0.0.1", "--enable-debug-command", "local"], start=False)
        self.password = password
        self.ports = [member.port for member in self.members]
        for member in self.members:
            member.password, member.previous = password, previous

    def add(self, port: int, listed: str) -> Member:
        member = Member("gossamer", ["--group-members", listed, *self.arguments], port, start=False)
        member.log = self.directory / f"member-{port}.log"
        self.members.append(member)
        return member

    def full_syncs(self) -> int:
        """All that any member has served so far."""
        running = filter(is_running, self.members)
        return self.full_syncs_of_stopped + sum(
            int(self.info(each, "stats")["sync_full"]) for each in running
        )

    def is_ready(self, member: Member) -> bool:
        """The documented readiness probe."""
        assert is_running(member), f"{member.port} has exited:\n{member.log_tail()}"
        try:
            with member.client() as client:
                replies = client.pipeline([("AUTH", self.password), ("PING",)])
        except OSError:
            return False
        return [reply.raw for reply in replies] == [b"+OK\r\n", b"+PONG\r\n"]

    def restart(self, member: Member, empty: bool = False) -> None:
        """SIGTERM, start, and wait for nothing but the probe."""
        began_s = time.monotonic()
        info = self.info(member, "stats", "replication")
        self.full_syncs_of_stopped += int(info["sync_full"])
        say(f"  stopping {member.port}, which is {info['group_state']}")
        status = member.terminate(WITHIN_S)
        assert status == 0, f"{member.port} exited with status {status}"
        if empty:
            shutil.rmtree(member.directory)
            member.directory.mkdir()
            member.password = self.password
        member.start()
        wait_until(lambda: self.is_ready(member), WITHIN_S, f"PONG from {member.port}", 0.05)
        say(f"  {member.port} is ready after {time.monotonic() - began_s:.1f} s")

    def wait_until_idle(self) -> None:
        """Until the group is whole, and no member rewrites its AOF."""

        def is_idle(member: Member) -> bool:
            info = self.info(member, "persistence")
            return info["loading"] == info["aof_rewrite_in_progress"] == info["aof_rewrite_scheduled"] == "0"

        wait_until(lambda: all(map(is_idle, self.members)), WITHIN_S, "the end of AOF rewrites", 0.2)
        self.wait_until_whole()
