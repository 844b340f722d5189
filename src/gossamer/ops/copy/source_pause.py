"""Keeps the source of a live copy (live_copy.py) paused after the switch, while its clients move to the target.

No pause survives a restart. So this finds each primary whose pause may have had a gap, and pauses it again. It never
writes to the target, where the clients may have newer values by now.
"""

from __future__ import annotations

from contextlib import closing
from dataclasses import dataclass
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.client import Connection, Refused, Unreachable
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.common.parallel import in_parallel
from gossamer.ops.common.replication import ReplicationStatus
from gossamer.ops.common.reports import Info
from gossamer.ops.common.stalls import StatusLog
from gossamer.ops.common.targets import Address
from gossamer.ops.copy.copy_job import CopyJob
from gossamer.ops.data.dataset import DataError

PAUSE_MS: Final = 60_000
RENEWAL_S: Final = 1.0
TIMEOUT_S: Final = 3.0  # a node that does not answer must not use up the pause


@dataclass
class Pause:
    info: Info  # of the process that got it
    began_s: float


class HeldPause:
    def __init__(self, job: CopyJob, pauses: dict[Address, Pause], target_processes: set[str]) -> None:
        self.job, self.pauses, self.target_processes = job, pauses, target_processes
        # They stay open, because the source's address may be given to the target.
        self.connections: dict[Address, Connection] = {}
        self.gaps: dict[Address, str] = {}

    def hold(self) -> None:
        """Renew the pause until the job is stopped. Raises DataError if a primary may have accepted writes."""
        job = self.job
        job.print_line("holding the pause; stop this command when all clients have switched")
        log_problem = StatusLog(job.print_line)
        with closing(self):
            self.renew_all()
            while not job.stop.wait(RENEWAL_S):
                self.renew_all()
                if lines := [gap_text(*each) for each in self.gaps.items()]:
                    log_problem(f"warning: {'; '.join(lines)}; it is paused again")
            unconfirmed = self.renew_all()
        if lines := [gap_text(*each) for each in (unconfirmed | self.gaps).items()]:
            raise DataError(
                f"{'; '.join(lines)}. They were not copied, so keep {job.source}, and compare it with {job.target}"
            )
        job.print_line(f"{job.source} has stayed paused; the pause ends in {PAUSE_MS // 1000} s")

    def renew_all(self) -> dict[Address, str]:
        """Returns the reason for each primary whose pause is unconfirmed."""
        router = self.job.reading
        router.refresh()
        addresses = list(dict.fromkeys([*self.pauses, *(node.address for node in router.system.nodes())]))
        problems = in_parallel(self.renew, addresses, router.access)
        return {
            address: problem
            for address, problem in zip(addresses, problems, strict=True)
            if problem and (address in router.addresses or self.was_primary(address))
        }

    def was_primary(self, address: Address) -> bool:
        return address in self.pauses and not ReplicationStatus(self.pauses[address].info).is_replica

    def renew(self, address: Address) -> str:
        """Returns why it has failed; empty if it has not."""
        began_s, was_open = runtime.monotonic(), address in self.connections
        try:
            if not was_open:
                self.connections[address] = Connection(address, self.job.source.access, TIMEOUT_S)
            info = info_of(self.connections[address])
            if info.run_id in self.target_processes:
                raise Unreachable(address, "it leads to the target now")
            self.connections[address].call("CLIENT", "PAUSE", PAUSE_MS, "WRITE")
        except (Unreachable, Refused) as error:
            if connection := self.connections.pop(address, None):
                connection.close()
            return self.renew(address) if was_open else f"its pause cannot be confirmed ({error})"
        is_primary = self.was_primary(address) or not ReplicationStatus(info).is_replica
        if is_primary and (reason := gap_since(self.pauses.get(address), info)):
            self.gaps[address] = reason
        self.pauses[address] = Pause(info, began_s)
        return ""

    def close(self) -> None:
        for connection in self.connections.values():
            connection.close()


def gap_since(last: Pause | None, info: Info) -> str:
    """Why a node was not paused throughout; empty if it was."""
    if last is None:
        return "it has taken over without a pause"
    if info.has_restarted_since(last.info):
        return "it has restarted"
    return "its pause has run out" if runtime.monotonic() - last.began_s > PAUSE_MS / 1000 else ""


def gap_text(address: Address, reason: str) -> str:
    return f"{address} may have accepted writes since the switch, because {reason}"
