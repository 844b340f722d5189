"""Reads and saves the users and settings of a server that `gossamer standby` may have protected by its ACL.

Invariant: a server that loads its AOF with the rights of the user `default` has that user's write commands in its
files: it would otherwise skip every transaction in the AOF. Its configuration file has a raised `min-replicas-to-write`
instead, which locks out all writers after a restart, until `gossamer standby` has restricted that user again.
A plain CONFIG REWRITE would undo both, so every tool uses `rewrite_config` for servers that may not be Gossamer.
"""

from __future__ import annotations

from dataclasses import dataclass
from itertools import chain, islice
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.acl_rules import (
    SAVED,
    CommandTable,
    Edits,
    User,
    is_temporary,
    parse_users,
    unknown_rules,
)
from gossamer.ops.common.client import Connection, Refused, Reply, Word, pairs, text_of, unless_denied
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.common.reports import Info, release_of
from gossamer.resp.reply_reader import ErrorReply

BUILD_FIELDS: Final = ("redis_version", "valkey_version", "gossamer_version", "redis_build_id")
SECTIONS: Final = ("server", "replication", "persistence", "commandstats")
SHOWN_RULES: Final = 3
DEFAULT: Final = "default"
MIN_REPLICAS: Final = "min-replicas-to-write"
LOCK: Final = 1_000_000  # added to that setting
REWRITE: Final = ["CONFIG", "REWRITE"]


def would_load_as_default(info: Info) -> bool:
    """Seen on Redis 7.0 and 7.4 and on Valkey 8 and 9, but not on Redis 6.2 or from 8.6 on."""
    if "gossamer_version" in info:
        return False
    return "valkey_version" in info or [7] <= release_of(info) < [8, 6]


def loads_as_default(info: Info) -> bool:
    return info.get("aof_enabled") != "0" and would_load_as_default(info)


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

    def may_be_locked(self) -> bool:
        """Without CONFIG GET, INFO shows only that some number of replicas is required."""
        is_required = self.min_replicas is None and "min_slaves_good_slaves" in self.info
        return is_required and SAVED + DEFAULT in self.users and self.loads_as_default()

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
        return loads_as_default(self.info)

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


class AclNode:
    """Lasts as long as its connection. The methods raise Refused and Unreachable."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.tables = CommandTables()
        self.build: tuple[str | None, ...] = ()
        self.known_table: CommandTable | None = None
        self.may_read_config = True  # a denied request would fill the server's ACL LOG
        self.is_local = False  # a group's member does not forward this connection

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

    def saving(self, reading: Reading, is_protected: bool) -> list[Edits]:
        """The commands that save the users once they are protected, or not; then those that save the lock."""
        save, user = reading.save_command(), reading.users.get(DEFAULT)
        saving = [save] if save else []
        if not is_protected or not (save and user and reading.loads_as_default()):
            was_restricted = SAVED + DEFAULT in reading.users and would_load_as_default(reading.info)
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


def encoded(word: str) -> bytes:
    """The inverse of `text_of`: names and patterns may be any bytes."""
    return word.encode("utf-8", "surrogateescape")


def rewrite_config(connection: Connection) -> None:
    """Send CONFIG REWRITE, in a way that keeps a protected server's files safe. Raises Refused and Unreachable."""
    node, groups = AclNode(connection), []
    if loads_as_default(info_of(connection)) and has_saved_default(connection):
        reading = node.read()
        if reading.denial is not None:
            raise reading.denial
        if not node.table().can_write(reading.users[DEFAULT]):  # after a restart, it is as its files are
            # These change nothing. If either is denied, the file would lose the write commands or the lock.
            connection.call("ACL", "SETUSER", DEFAULT)
            connection.call("CONFIG", "GET", MIN_REPLICAS)
            groups = node.saving(reading, True)
    if groups and (error := node.first_error(list(chain(*node.run_groups(groups))))):
        raise error
    if not any(REWRITE in each for each in groups):
        connection.call(*REWRITE)


def has_saved_default(connection: Connection) -> bool:
    """Whether `gossamer standby` is known to have taken the write commands from the user `default`."""
    with unless_denied():
        names = connection.call("ACL", "USERS")
        return isinstance(names, list) and encoded(SAVED + DEFAULT) in names
    return False
