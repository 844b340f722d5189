"""Write protection of one node by its ACL, for servers that have no other. `acl_rules.py` makes the edits.

Invariants: all that `unprotect` needs is on the node, at every moment. A server that loads its AOF with the rights of
the user `default` has that user's write commands in its files: it would otherwise skip every transaction in the AOF.
Its configuration file has a raised `min-replicas-to-write` instead, which locks out all writers after a restart,
until `protect` has restricted that user again.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from itertools import chain, islice
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.client import Connection, Refused, Reply, Word, pairs, text_of
from gossamer.ops.common.reports import Info
from gossamer.ops.common.waiting import retry_refused
from gossamer.ops.data.server_info import release_of
from gossamer.ops.sampling.client_list import client_fields
from gossamer.ops.standby.acl_rules import (
    ROLE,
    SAVED,
    UNSAVED,
    WRITER,
    CommandTable,
    Edits,
    User,
    is_own,
    is_temporary,
    parse_users,
    protecting_edits,
    unknown_rules,
    unprotecting_edits,
    writer_edits,
)
from gossamer.ops.standby.acl_trials import WriteTrials
from gossamer.ops.standby.clients import RefusedWriters
from gossamer.ops.standby.node_protection import NodeProtection
from gossamer.resp.reply_reader import ErrorReply

BUILD_FIELDS: Final = ("redis_version", "valkey_version", "gossamer_version", "redis_build_id")
SECTIONS: Final = ("server", "replication", "persistence", "commandstats")
SHOWN_RULES: Final = 3
SAVE_AGAIN_S: Final = 60.0
SHARING_WAIT_S: Final = 2.0  # for a change to reach a group's follower
NO_FILE: Final = "it has no configuration file and no ACL file: start it with one that it can write"
NOT_SAVED: Final = "it could not save its users: let it write its ACL file, or else its configuration file"
DEFAULT: Final = "default"
DEFAULT_IS_SAVED: Final = (
    "it needs the write commands of the user `default` to load its AOF: let it write its configuration file, or "
    "give the applications other users, and disable that one"
)
MIN_REPLICAS: Final = "min-replicas-to-write"
LOCK: Final = 1_000_000  # added to that setting
REWRITE: Final = ["CONFIG", "REWRITE"]
NO_PASSWORD: Final = (
    "the tool's login has no password, so it cannot log in as a copy of that user: give it one"
)


@dataclass(frozen=True)
class Reading:
    """A node's state, from one round trip."""

    info: Info
    users: dict[str, User]
    denial: Refused | None  # of ACL LIST
    acl_file: str
    min_replicas: int | None = None  # None if the setting is unknown, or has no effect
    unknown: tuple[str, ...] = ()  # see `unknown_rules`

    def doubt(self) -> str:
        """Why the users' rules cannot show that the node is protected; empty if they can."""
        if not self.unknown:
            return ""
        rules = ", ".join(self.unknown[:SHOWN_RULES])
        return f"this tool does not understand {rules} in ACL LIST, which may allow writes"

    def is_locked(self) -> bool:
        return self.min_replicas is not None and self.min_replicas >= LOCK

    def can_lock(self) -> bool:
        return self.min_replicas is not None and bool(self.info.get("config_file"))

    def set_lock(self, is_locked: bool) -> list[str]:
        assert self.min_replicas is not None
        return ["CONFIG", "SET", MIN_REPLICAS, str(self.min_replicas % LOCK + LOCK * is_locked)]

    def shares_users(self) -> bool:
        """Whether it is in a group, which keeps the users in a file of its own."""
        return "group_shared_version" in self.info

    def is_follower(self) -> bool:
        """Whether another node decides on its users."""
        return self.shares_users() and self.info.get("group_state") != "leading"

    def has_traces(self) -> bool:
        return any(map(is_temporary, self.users))

    def loads_as_default(self) -> bool:
        return self.info.get("aof_enabled") != "0" and self.would_load_as_default()

    def would_load_as_default(self) -> bool:
        """Seen on Redis 7.0 and 7.4 and on Valkey 8 and 9, but not on Redis 6.2 or from 8.6 on."""
        if "gossamer_version" in self.info:
            return False
        return "valkey_version" in self.info or [7] <= release_of(self.info) < [8, 6]

    def spared(self) -> str:
        """A user that keeps its rights, because nobody can log in as it."""
        is_disabled = DEFAULT in self.users and not self.users[DEFAULT].passwords()
        return DEFAULT if is_disabled and self.loads_as_default() else ""

    def save_count(self) -> int | None:
        """How often any client has had the users saved; None if that does not matter."""
        if not self.loads_as_default() or not self.save_command():
            return None
        calls = self.info.calls() or {}
        return sum(count for name, count in calls.items() if name.lower() in ("acl|save", "config|rewrite"))

    def save_command(self) -> list[str]:
        if self.shares_users():
            return []
        if self.acl_file:
            return ["ACL", "SAVE"]
        return REWRITE if self.info.get("config_file") else []


def checked(connection: Connection, reply: Reply) -> Reply:
    if isinstance(reply, ErrorReply):
        raise Refused(connection.address, reply)
    return reply


class CommandTables:
    """Nodes of the same build, with as many commands, share a table: the reply to COMMAND is large."""

    def __init__(self) -> None:
        self.lock = runtime.new_lock()
        self.known: dict[object, CommandTable] = {}

    def of(self, connection: Connection, build: tuple[str | None, ...]) -> CommandTable:
        key = build, connection.call("COMMAND", "COUNT")
        with self.lock:
            if key not in self.known:
                self.known[key] = CommandTable(connection.call("COMMAND"))
            return self.known[key]


class AclProtection:
    """Lasts as long as its connection. The methods raise Refused and Unreachable."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.login = login_of(connection)
        self.tables = CommandTables()
        self.build: tuple[str | None, ...] = ()
        self.known_table: CommandTable | None = None
        self.may_read_config = True  # a denied request would fill the server's ACL LOG
        self.is_settled = False  # no other process has left the steps after its transaction undone
        self.is_local = False  # a group's member does not forward this connection
        self.next_save_s = 0.0
        self.save_count: int | None = None  # the node's, after our last save
        self.saves = 0  # how many commands of that kind it ran then
        self.save_warning = ""
        self.trials = WriteTrials(connection.address)
        self.refused_writers = RefusedWriters(connection)
        if connection.login[0].startswith(WRITER):  # `unprotect` deletes that user
            connection.authenticate(self.login, connection.login[1])

    def read(self, *first: list[str]) -> Reading:
        """The state, after the requests `first`."""
        requests = [*(["INFO", section] for section in SECTIONS), ["ACL", "LIST"]]
        if self.may_read_config:
            requests += [["CONFIG", "GET", "aclfile"], ["CONFIG", "GET", "min-replicas-*"]]
        replies = self.connection.call_each([*first, *requests])
        for reply in replies[: len(first)]:
            checked(self.connection, reply)
        end = len(first) + len(SECTIONS)
        sections, (listed, *config) = replies[len(first) : end], replies[end:]
        text = "\n".join(text_of(checked(self.connection, each)) for each in sections)
        denial = Refused(self.connection.address, listed) if isinstance(listed, ErrorReply) else None
        if config and isinstance(config[0], ErrorReply):
            self.may_read_config = not Refused(self.connection.address, config[0]).is_denial()
        settings = {name: text_of(value) for reply in config for name, value in pairs(reply).items()}
        count, has_effect = settings.get(MIN_REPLICAS, ""), settings.get("min-replicas-max-lag") != "0"
        users = parse_users(listed)
        reading = Reading(
            Info.parse(text, self.connection.address),
            users,
            denial,
            settings.get("aclfile", ""),
            int(count) if count.isdecimal() and has_effect else None,
            tuple(unknown_rules(listed, users)),
        )
        self.build = tuple(map(reading.info.get, BUILD_FIELDS))
        if reading.shares_users() and not self.is_local:
            self.connection.stay_local()
            self.is_local = True
        return reading

    def table(self) -> CommandTable:
        if self.known_table is None:
            self.known_table = self.tables.of(self.connection, self.build)
        return self.known_table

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

    def saving(self, reading: Reading, is_protected: bool) -> list[Edits]:
        """The commands that save the users once they are protected, or not; then those that save the lock."""
        save, user = reading.save_command(), reading.users.get(DEFAULT)
        saving = [save] if save else []
        if not is_protected or not (save and user and reading.loads_as_default()):
            was_restricted = SAVED + DEFAULT in reading.users and reading.would_load_as_default()
            may_have_lock = reading.is_locked() or (reading.acl_file and was_restricted)
            return [
                saving,
                [reading.set_lock(False), REWRITE] if may_have_lock and reading.can_lock() else [],
            ]
        original = self.table().with_writes(user, reading.users.get(SAVED + DEFAULT))
        restricted = original if reading.spared() else self.table().without_writes(user)
        lift, restrict = (
            ["ACL", "SETUSER", DEFAULT, *each.command_rules()] for each in (original, restricted)
        )
        locking: Edits = []
        if reading.can_lock():
            needs_lock = self.table().can_write(original) and not reading.spared()
            locking = [lift, reading.set_lock(needs_lock), REWRITE, reading.set_lock(False), restrict]
        return [[lift, save, restrict], locking]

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

    def first_error(self, replies: list[Reply]) -> Refused | None:
        errors = (Refused(self.connection.address, each) for each in replies if isinstance(each, ErrorReply))
        return next(errors, None)

    def run_groups(self, groups: list[Edits]) -> list[list[Reply]]:
        """The replies of each group, in one round trip. Several commands form a transaction, if the server can."""

        def run(uses_transactions: bool) -> list[list[Reply]]:
            wrapped = [
                [["MULTI"], *each, ["EXEC"]] if uses_transactions and len(each) > 1 else each
                for each in groups
            ]
            requests: list[list[Word]] = [list(map(encoded, words)) for each in wrapped for words in each]
            replies = iter(self.connection.call_each(requests))
            found = [list(islice(replies, len(each))) for each in wrapped]
            for group, each in zip(groups, found, strict=True):
                if len(each) > len(group) and isinstance(each[-1], list):
                    each[:] = each[-1]
            return found

        results = run(True)
        is_full = any(isinstance(each, ErrorReply) and each.code() == b"OOM" for each in chain(*results))
        return run(False) if is_full else results  # before Redis 7.4, a full server queues nothing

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


def encoded(word: str) -> bytes:
    """The inverse of `text_of`: names and patterns may be any bytes."""
    return word.encode("utf-8", "surrogateescape")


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
