"""Write protection of one node by its ACL, for servers that have no other.

`common/acl_rules.py` makes the edits, and `common/acl_saving.py` saves them.
Invariant: all that `unprotect` needs is on the node, at every moment.
"""

from __future__ import annotations

from collections.abc import Mapping
from itertools import chain
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.acl_rules import (
    ROLE,
    SAVED,
    UNSAVED,
    WRITER,
    CommandTable,
    Edits,
    User,
    is_own,
    protecting_edits,
    unprotecting_edits,
    writer_edits,
)
from gossamer.ops.common.acl_saving import DEFAULT, AclNode, Reading, checked, encoded
from gossamer.ops.common.client import Connection, Reply, text_of
from gossamer.ops.common.waiting import retry_refused
from gossamer.ops.sampling.client_list import client_fields
from gossamer.ops.standby.acl_trials import WriteTrials
from gossamer.ops.standby.clients import RefusedWriters
from gossamer.ops.standby.node_protection import NodeProtection

SAVE_AGAIN_S: Final = 60.0
SHARING_WAIT_S: Final = 2.0  # for a change to reach a group's follower
NO_FILE: Final = "it has no configuration file and no ACL file: start it with one that it can write"
NOT_SAVED: Final = "it could not save its users: let it write its ACL file, or else its configuration file"
DEFAULT_IS_SAVED: Final = (
    "it needs the write commands of the user `default` to load its AOF: let it write its configuration file, or "
    "give the applications other users, and disable that one"
)
MAY_BE_LOCKED: Final = (
    "its users may write, but since its restart, min-replicas-to-write probably refuses all writes until "
    "`gossamer standby run` connects"
)
NO_PASSWORD: Final = (
    "the tool's login has no password, so it cannot log in as a copy of that user: give it one"
)


class AclProtection(AclNode):
    """Lasts as long as its connection. The methods raise Refused and Unreachable."""

    def __init__(self, connection: Connection) -> None:
        super().__init__(connection)
        self.login = login_of(connection)
        self.is_settled = False  # no other process has left the steps after its transaction undone
        self.next_save_s = 0.0
        self.save_count: int | None = None  # the node's, after our last save
        self.saves = 0  # how many commands of that kind it ran then
        self.save_warning = ""
        self.trials = WriteTrials(connection.address)
        self.refused_writers = RefusedWriters(connection)
        if connection.login[0].startswith(WRITER):  # `unprotect` deletes that user
            connection.authenticate(self.login, connection.login[1])

    def refuses_writes(self, reading: Reading) -> bool:
        if reading.denial is not None:
            raise reading.denial
        users = (
            user for name, user in reading.users.items() if not is_own(name) and name != reading.spared()
        )
        return not any(map(self.table().can_write, users))

    def allowed_write(self, reading: Reading) -> str:
        """Describes a write that the server allows although the users' rules seem to refuse it; empty if none."""
        if self.trials.users != reading.users:
            requests = self.trials.requests(self.table(), reading.users, reading.spared())
            encoded_requests = [list(map(encoded, each)) for each in requests]
            self.trials.judge(requests, self.connection.call_each(encoded_requests) if requests else [])
            self.trials.users = reading.users
        return self.trials.problem

    def inspect(self, reading: Reading) -> NodeProtection:
        if reading.unknown and not reading.is_locked():
            return NodeProtection(False, reading.doubt())
        is_protected = self.refuses_writes(reading) or reading.is_locked()
        if is_protected and not reading.is_locked() and (problem := self.allowed_write(reading)):
            return NodeProtection(False, problem)
        if not is_protected and reading.may_be_locked():
            return NodeProtection(None, MAY_BE_LOCKED)
        if not (reading.save_command() or reading.shares_users()):
            return NodeProtection(is_protected, restart_warning=NO_FILE if reading.has_traces() else "")
        warning = self.save_warning if self.save_warning == DEFAULT_IS_SAVED else ""
        return NodeProtection(
            is_protected, restart_warning=NOT_SAVED if UNSAVED in reading.users else warning
        )

    def prepare(self, reading: Reading) -> NodeProtection:
        if reading.is_locked():
            return self.protect(reading)
        if reading.unknown:
            return self.inspect(reading)
        is_protected = self.refuses_writes(reading)
        if not self.can_log_in_as_writer(reading):
            return NodeProtection(is_protected, NO_PASSWORD)
        edits = writer_edits(self.table(), reading.users, [self.login])
        # These change nothing, but show whether the commands are allowed.
        edits_and_probes = [*edits, ["ACL", "SETUSER", self.login], ["CLIENT", "UNBLOCK", "0"]]
        self.apply(reading, edits_and_probes, True, self.saving(reading, is_protected))
        return NodeProtection(is_protected, restart_warning=self.save_warning, was_changed=bool(edits))

    def protect(self, reading: Reading) -> NodeProtection:
        if not self.refuses_writes(reading) and not self.can_log_in_as_writer(reading):
            return NodeProtection(False, NO_PASSWORD)
        edits = writer_edits(self.table(), reading.users, [self.login])
        edits += protecting_edits(self.table(), reading.users, reading.spared())
        is_save_due = UNSAVED in reading.users and runtime.monotonic() >= self.next_save_s
        # Another client, such as a Sentinel, may have saved the restriction of `default`.
        is_save_due |= reading.save_count() != self.save_count
        if not edits:
            self.refused_writers.close(reading.info, self.table().writes)
        if not (edits or is_save_due) and self.is_settled:
            return self.inspect(reading)
        self.is_settled = False
        trials = self.trials.requests(self.table(), reading.users, reading.spared())
        self.release_writers(self.apply(reading, edits, True, self.saving(reading, True), trials))
        self.is_settled = True
        count = reading.save_count()
        self.save_count = None if count is None else count + self.saves
        was_changed = bool(edits) and not reading.is_locked()
        problem = reading.doubt() or self.trials.problem
        return NodeProtection(not problem, problem, self.save_warning, was_changed)

    def unprotect(self, reading: Reading) -> NodeProtection:
        if reading.denial is not None:
            raise reading.denial
        if not (reading.has_traces() or reading.is_locked()):
            return NodeProtection(False)
        self.apply(
            reading, unprotecting_edits(self.table(), reading.users), False, self.saving(reading, False)
        )
        warning = "" if self.save_warning == NO_FILE else self.save_warning
        return NodeProtection(False, restart_warning=warning, was_changed=True)

    def mark(self, reading: Reading, mark: str) -> NodeProtection:
        if reading.denial is not None:
            raise reading.denial
        if reading.is_locked():  # saving lifts the lock
            self.protect(reading)
            reading = self.read()
        edit = ["ACL", "SETUSER", ROLE, "reset", f"~{mark}"] if mark else ["ACL", "DELUSER", ROLE]
        self.apply(
            reading, [edit], reading.has_traces(), self.saving(reading, SAVED + DEFAULT in reading.users)
        )
        is_harmless = self.save_warning == DEFAULT_IS_SAVED or (self.save_warning == NO_FILE and not mark)
        return NodeProtection(None, restart_warning="" if is_harmless else self.save_warning)

    def can_log_in_as_writer(self, reading: Reading) -> bool:
        """A login by certificate cannot be copied."""
        user = reading.users.get(self.login)
        return user is not None and (bool(self.connection.login[1]) or "nopass" in user.passwords())

    def apply(
        self,
        reading: Reading,
        edits: Edits,
        is_protecting: bool,
        saving: list[Edits],
        trials: Edits | None = None,
    ) -> Reply:
        """Make the edits, and then save them, each in a transaction. Returns the clients, if `is_protecting`."""
        listing = [["CLIENT", "LIST", "TYPE", "normal"]] * is_protecting
        edited, saved, locked, clients, *verdicts = self.run_groups(
            [[*edits, ["ACL", "DELUSER", UNSAVED]], *saving, listing, *([each] for each in trials or [])]
        )
        for reply in edited:
            checked(self.connection, reply)
        if trials is not None:
            self.trials.users = None
            self.trials.judge(trials, list(chain(*verdicts)))
        failure, lock_failure = (self.first_error(each) for each in (saved, locked))
        self.saves = sum(
            bool(group) and not (error and error.is_denial())
            for group, error in zip(saving, (failure, lock_failure), strict=True)
        )
        self.save_warning = "" if saving[0] or reading.shares_users() else NO_FILE
        if len(saving[0]) > 1 and not reading.spared() and (lock_failure or not locked):
            self.save_warning = DEFAULT_IS_SAVED
        if lock_failure and lock_failure.is_denial() and reading.is_locked():
            raise lock_failure
        if failure is not None:
            self.save_warning = f"{NOT_SAVED} ({' '.join(reading.save_command())}: {failure.text})"
            self.next_save_s = runtime.monotonic() + SAVE_AGAIN_S
            if is_protecting:
                self.connection.call("ACL", "SETUSER", UNSAVED)
        return checked(self.connection, clients[0]) if is_protecting else None

    def release_writers(self, clients: Reply) -> None:
        """End the waits of commands such as BLPOP: before Redis 7.2, they would still take what the tool adds."""
        blocked = [
            ["CLIENT", "UNBLOCK", fields["id"], "ERROR"]
            for fields in map(client_fields, text_of(clients).splitlines())
            if "b" in fields.get("flags", "")
            and fields.get("cmd") in self.table().writes
            and not fields.get("user", "").startswith(WRITER)
        ]
        for reply in self.connection.call_each(blocked) if blocked else []:
            checked(self.connection, reply)


def login_of(connection: Connection) -> str:
    return connection.login[0].removeprefix(WRITER) or "default"


def log_in_as_writer(connection: Connection, users: Mapping[str, User]) -> None:
    """Log in as the tool's user, and make it if necessary."""
    login = login_of(connection)
    password, writer = connection.login[1], users.get(WRITER + login)
    if login not in users or not (password or "nopass" in users[login].passwords()):
        return
    if writer is None or writer.passwords() != users[login].passwords():
        for edit in writer_edits(CommandTable(connection.call("COMMAND")), users, [login]):
            connection.call(*map(encoded, edit))
    retry_refused(
        lambda: connection.authenticate(WRITER + login, password),
        lambda error: error.code() == "WRONGPASS",
        SHARING_WAIT_S,
    )
