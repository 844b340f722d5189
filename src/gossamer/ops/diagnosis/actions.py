"""What a step asks the operator to do by hand, and the conditions under which a step applies.

These values appear in the JSON of a plan, so that a program can follow it without reading its sentences. The tests'
operator (`tests/support/tools/operator.py`) is such a program.
"""

from __future__ import annotations

from dataclasses import asdict, dataclass
from typing import ClassVar, Final

USERS: Final = "user"  # the directive that defines one


@dataclass(frozen=True)
class Action:
    """The base class of the actions. Servers are named by their addresses."""

    name: ClassVar[str]

    def document(self) -> dict[str, object]:
        return {"name": self.name, **asdict(self)}


@dataclass(frozen=True)
class Start(Action):
    """Start those of the servers that do not run."""

    name = "start"
    servers: tuple[str, ...]
    replica_of: str = ""
    is_empty: bool = False  # with an empty data directory


@dataclass(frozen=True)
class Stop(Action):
    """Stop those of the servers that run, and keep all of them from restarting."""

    name = "stop"
    servers: tuple[str, ...]


@dataclass(frozen=True)
class AddReplicas(Action):
    """Start new or missing replicas of a primary."""

    name = "add-replicas"
    server: str


@dataclass(frozen=True)
class AddSentinels(Action):
    """Start new or missing Sentinels."""

    name = "add-sentinels"


@dataclass(frozen=True)
class AssignSlots(Action):
    """Decide which of two nodes owns these slots, and tell all primaries with CLUSTER SETSLOT."""

    name = "assign-slots"
    first: int
    last: int


@dataclass(frozen=True)
class CopyDirectory(Action):
    """Keep a copy of a server's data directory."""

    name = "copy-directory"
    server: str


@dataclass(frozen=True)
class CopySnapshot(Action):
    """Copy a server's RDB file to the operator's working directory."""

    name = "copy-snapshot"
    server: str
    file: str


@dataclass(frozen=True)
class EditConfiguration(Action):
    """Put a directive into a server's configuration file."""

    name = "edit-configuration"
    server: str
    directive: str
    value: str


@dataclass(frozen=True)
class KeepChanges(Action):
    """Put the values that these servers now run with into the files or command lines that start them."""

    name = "keep-changes"
    servers: tuple[str, ...]
    directives: tuple[str, ...]


@dataclass(frozen=True)
class Upgrade(Action):
    """Replace the release of the finding's servers, so that it matches the others."""

    name = "upgrade"


@dataclass(frozen=True)
class MoveServer(Action):
    """Run a server on another machine. A pod is named by its name."""

    name = "move-server"
    server: str


@dataclass(frozen=True)
class DeleteFiles(Action):
    """Delete files that belong to a server."""

    name = "delete-files"
    server: str
    files: str  # a path, or a pattern within its data directory


@dataclass(frozen=True)
class AwaitFailover(Action):
    """Wait until another server has replaced this primary."""

    name = "await-failover"
    server: str


@dataclass(frozen=True)
class AwaitSync(Action):
    """Wait until this replica has a link to its primary, and its data."""

    name = "await-sync"
    server: str


@dataclass(frozen=True)
class Resynchronize(Action):
    """Make this replica drop its data, and copy all of its primary's."""

    name = "resynchronize"
    server: str


@dataclass(frozen=True)
class RunDoctor(Action):
    """Leave this plan, and have a new one made."""

    name = "run-doctor"


@dataclass(frozen=True)
class Task(Action):
    """Work on a client, a host or the network. It never starts, stops or promotes a server, or deletes data."""

    name = "task"
    task: str  # a stable name, such as "free-disk"
    server: str = ""


@dataclass(frozen=True)
class Change(Task):
    """A task that changes settings or users of a running server. Without `server`: the finding's, or all for a risk."""

    directives: tuple[str, ...] = ()  # USERS stands for the ACL users


@dataclass(frozen=True)
class Condition:
    """What the operator has to know, because the tool cannot observe it. A step has at most one."""

    name: str  # a stable name, such as "gone"
    text: str  # a clause that begins with If, Unless or Once
    servers: tuple[str, ...] = ()  # those that it is about

    def document(self) -> dict[str, object]:
        return {"name": self.name, "servers": self.servers}
