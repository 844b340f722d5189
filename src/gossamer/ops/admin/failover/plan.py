"""The request of a failover, and the plans that a topology gives in reply.

A topology is a generator of plans. It stays suspended, with its connections open, while `runner.py` confirms and runs
a plan, and continues only if that has succeeded. It gives several plans if it must first finish an earlier failover.

Invariant: only the `perform` of a confirmed plan promotes a server, or changes a setting or a replica's primary.
Outside a plan, a topology only inspects, waits, removes a journal that has served its purpose, and aborts an earlier
FAILOVER whose successor has stopped.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable
from dataclasses import dataclass

from gossamer.ops.admin.failover.journal import FailoverJournal
from gossamer.ops.common.commands import tool_command
from gossamer.ops.common.session import Session
from gossamer.ops.common.targets import Address, Target
from gossamer.ops.common.waiting import STALL_S


@dataclass(frozen=True)
class FailoverRequest:
    """What the user requested."""

    to: Address | None = None  # the new primary
    steps_down: bool = False  # the server that the user has addressed must stop being a primary
    force: bool = False  # continue although the old primary does not answer, or has lost data
    allows_loss: bool = False  # do without votes, although silent servers of the shard may still run


@dataclass
class FailoverRun:
    """What all topologies share during one run."""

    session: Session
    target: Target  # what the user has named
    request: FailoverRequest
    journal: FailoverJournal
    primary: Address | None = None  # the result of the latest plan; only `runner.py` sets it

    def doctor_command(self) -> str:
        """The command that examines the user's target, for use within a sentence."""
        server = ",".join(map(str, self.target.seeds))
        if self.target.sentinel_name:
            server = f"sentinel://{server}/{self.target.sentinel_name}"
        return self.session.printer.quoted(tool_command("doctor", server))

    def forced_command(self, servers: Iterable[object], to: Address | None) -> str:
        """The user's command with --force, for these servers and this successor, for use within a sentence.

        It lacks --yes, because the user has not agreed to its plan.
        """
        request, options = self.request, self.session.options
        names = list(map(str, servers))
        arguments: list[object] = ["--force"]
        if to is not None:
            arguments += ["--to", to]
        elif request.steps_down:
            names.insert(0, str(self.target.seeds[0]))  # --step-down refers to the first server
            arguments.append("--step-down")
        if request.allows_loss:
            arguments.append("--allow-loss")
        if options.wait_s != STALL_S:
            arguments += ["--wait", f"{options.wait_s:g}s"]
        if options.dry_run:
            arguments.append("--dry-run")
        command = tool_command("failover", ",".join(dict.fromkeys(names)), *arguments)
        return self.session.printer.quoted(command)


@dataclass(frozen=True)
class Plan:
    """A change that needs the user's consent."""

    description: str
    perform: Callable[[], Address | None]  # returns the primary, or None if the topology has to look again
    old_primary: Address | None = None  # None if it is unknown, or the plan replaces none
    new_primary: Address | None = None  # None if the Sentinels choose it, or the plan promotes none
    loses_unreplicated_writes: bool = False


@dataclass(frozen=True)
class NothingToDo:
    """The roles are as requested."""

    primary: Address | None  # None if it is unknown
    message: str = ""


Plans = Generator[Plan | NothingToDo]


def already_primary(primary: Address) -> NothingToDo:
    return NothingToDo(primary, f"{primary} is the primary.")
