"""Server processes with `group-members`, for tests and campaigns."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Self

from support.servers import ServerProcess, checking_cycles, free_port, wait_until
from support.timeouts import failure_timeout_ms
from support.wire import WireClient

ELECTION_TIMEOUT_MS = 1000  # the default


def echo_threads(threads: Path) -> int:
    """Not the main thread, nor the disk thread, which waits on a lock."""
    others = [each for each in threads.iterdir() if each.name != threads.parent.name]
    try:
        return sum("futex" not in (each / "wchan").read_text() for each in others)
    except FileNotFoundError, ProcessLookupError:  # one has just ended
        return 0


class GroupOfProcesses:
    """`size` members on this host. With `password`, every client of this class logs in."""

    def __init__(
        self, size: int = 3, arguments: Sequence[str] = (), password: str = "", start: bool = True
    ) -> None:
        self.password = password
        timeout = ["--group-election-timeout", str(failure_timeout_ms(ELECTION_TIMEOUT_MS))]
        self.arguments = [*timeout, *arguments, *(["--requirepass", password] if password else [])]
        ports = [free_port() for _ in range(size)]
        self.listed = ",".join(f"127.0.0.1:{port}" for port in ports)
        self.members: list[ServerProcess] = []
        for port in ports:
            self.add(port, self.listed)
        if start:
            try:
                self.start()
            except BaseException:
                self.stop()
                raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if error is not None:
            error.add_note(self.logs())
        self.stop()

    def logs(self) -> str:
        return "\n".join(
            f"-- {each.port}\n{each.log_tail(1500)}" for each in self.members if each.log.exists()
        )

    def add(self, port: int, listed: str) -> ServerProcess:
        """Another server with these arguments; it is not started."""
        member = ServerProcess("gossamer", ["--group-members", listed, *self.arguments], port, start=False)
        self.members.append(member)
        return member

    def start(self) -> None:
        for member in self.members:
            if not is_running(member):
                member.start()
        self.wait_until_whole()

    def stop(self) -> None:
        with checking_cycles(self.members):
            for member in self.members:
                member.crash()
                member.stop()

    def client(self, member: ServerProcess, protocol: int = 2, timeout_s: float = 60.0) -> WireClient:
        client = member.client(protocol=2 if self.password else protocol, timeout_s=timeout_s)
        if self.password:
            assert not client.call("HELLO", protocol, "AUTH", "default", self.password).is_error
        return client

    def value(self, member: ServerProcess, *argv: Any) -> Any:
        with self.client(member) as client:
            reply = client.call(*argv)
        return reply.raw if reply.is_error else reply.plain()

    def own_value(self, member: ServerProcess, *argv: Any) -> Any:
        """The reply from the member's own data."""
        with self.client(member) as client:
            return client.pipeline([("READONLY",), argv])[1].plain()

    def info(self, member: ServerProcess, *sections: str) -> dict[str, str]:
        with self.client(member) as client:
            return client.info(*sections)

    def primary(self, among: Sequence[ServerProcess] | None = None) -> ServerProcess:
        """Wait until one of the running members leads and serves."""

        def find() -> ServerProcess | None:
            for member in among or [each for each in self.members if is_running(each)]:
                info = self.info(member, "replication")
                if (info.get("group_state"), info.get("quorum_state")) == ("leading", "serving"):
                    return member
            return None

        return self.wait(find, "a primary")

    def followers(self) -> list[ServerProcess]:
        primary = self.primary()
        return [each for each in self.members if each is not primary and is_running(each)]

    def wait_until_whole(self) -> ServerProcess:
        """Wait until exactly the running servers are the members and confirm writes; returns the primary."""
        running = [each for each in self.members if is_running(each)]

        def whole() -> ServerProcess | None:
            primary = self.primary()
            info = self.info(primary, "replication")
            counts = {info.get("quorum_members"), info.get("quorum_members_online")}
            named = {self.info(each, "replication")["group_primary"] for each in running}
            is_whole = counts == {str(len(running))} and named == {info["group_address"]}
            return primary if is_whole and info["quorum_commit_lag_bytes"] == "0" else None

        return self.wait(whole, "a whole group")

    def wait_for_echoes(self) -> None:
        """Wait until the members can tell a busy one from a dead one, which may be after the group is whole.

        No reply shows an echo link, but each has a thread.
        """
        for member in self.members:
            threads = Path(f"/proc/{self.info(member, 'server')['process_id']}/task")
            if not threads.exists():
                time.sleep(ELECTION_TIMEOUT_MS / 1000)
                return
            wait_until(lambda each=threads: echo_threads(each) >= len(self.members) - 1, 60, "the echo links")

    def hand_over(self, successor: ServerProcess) -> None:
        primary = self.wait_until_whole()
        if primary is not successor:
            # Just after a crash, the primary may still count the successor's former process as online.
            self.wait(lambda: self.info(successor, "replication").get("master_link_status") == "up", "a link")
            self.wait_until_whole()
            assert (
                self.value(primary, "FAILOVER", "TO", "127.0.0.1", successor.port, "TIMEOUT", 60_000) == b"OK"
            )
            self.primary([successor])
            self.wait_until_whole()

    def wait(self, find: Any, what: str) -> Any:
        """A member closes its clients when it loses the primary or its link, so that means "not yet"."""

        def found() -> Any:
            with contextlib.suppress(ConnectionError):
                return find()
            return None

        try:
            return wait_until(found, what=what)
        except AssertionError as error:
            raise AssertionError(f"{error}\n{self.logs()}") from None


def is_running(member: ServerProcess) -> bool:
    return member.process is not None and member.process.poll() is None
