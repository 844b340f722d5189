"""Asks a server for its INFO, and uses other commands for the key counts and the role if INFO lacks them."""

from __future__ import annotations

from contextlib import suppress
from typing import Final, Protocol

from gossamer.base.info import is_numbered
from gossamer.ops.common.client import (
    Connection,
    Refused,
    Reply,
    Word,
    mode_in,
    pairs,
    text_of,
    unless_denied,
)
from gossamer.ops.common.reports import Info
from gossamer.ops.common.scanning import scan

DATABASES_MAX: Final = 4096  # a proxy may accept every number
USUAL_DATABASES: Final = 16
SCAN_KEYS: Final = 1000
LINK_FIELDS: Final = ("master_host", "master_port", "master_link_status", "slave_repl_offset")


class ServerInfo(Protocol):
    """A connection, or anything else that sends a command to one server. An error reply raises Refused."""

    def call(self, *words: Word) -> Reply: ...

    def open(self) -> Connection:
        """The connection, with no reply pending."""


def lacks_right(connection: Connection, *words: Word) -> bool:
    """Whether our ACL user is known to lack the right to a request. Unlike an attempt, asking leaves ACL LOG alone."""
    user = connection.access.user
    if user in ("", "default"):
        return False
    verdict = connection.call_each([["ACL", "DRYRUN", user, *words]])[0]
    return isinstance(verdict, bytes) and verdict != b"OK"


def info_reply(server: ServerInfo, *sections: str) -> Reply:
    """If a proxy rejects the sections, the default INFO is returned instead."""
    try:
        return server.call("INFO", *sections)
    except Refused as error:
        if not sections or not error.is_denial():
            raise
        return server.call("INFO")


def info_of(server: ServerInfo, *sections: str) -> Info:
    """A server's INFO. If the sections include the role, ROLE completes it."""
    info = Info.parse(info_reply(server, *sections), server.open().address)
    has_role = not sections or not {"replication", "all"}.isdisjoint(sections)
    return with_role(server, info) if has_role and lacks_role(info) else info


def lacks_role(info: Info) -> bool:
    if "role" in info and "quorum_state" in info:
        return False  # a member of a quorum may know no primary
    if info.get("role") == "slave":
        return not all(name in info for name in LINK_FIELDS[:3])
    if info.get("role") == "master":
        return "slave0" not in info and info.number("connected_slaves") != 0
    return "role" not in info and "sentinel" not in (info.get("redis_mode"), info.get("server_mode"))


def with_role(server: ServerInfo, info: Info) -> Info:
    fields: dict[str, str] = {}
    with unless_denied():
        match server.call("ROLE"):
            case [b"master", _, list(replicas)]:
                fields = {"role": "master", "connected_slaves": str(len(replicas))}
                entries = [each for each in replicas if isinstance(each, list) and len(each) > 1]
                for index, (host, port, *_) in enumerate(entries):
                    fields[f"slave{index}"] = f"ip={text_of(host)},port={text_of(port)},state=online"
            case [b"slave", host, port, state, offset]:
                link = "up" if state == b"connected" else "down"
                fields = dict(zip(LINK_FIELDS, map(text_of, (host, port, link, offset)), strict=True))
                fields["role"] = "slave"
    if "role" not in info and not fields:
        with unless_denied():
            if role := pairs(server.call("HELLO", 2)).get("role"):  # no ACL can deny HELLO
                fields["role"] = "master" if role == b"master" else "slave"
    return info.completed(fields)


def counted_info_of(server: ServerInfo, *sections: str) -> Info:
    """Like `info_of`, with the key counts if the server gives them in any way. The sections must include them."""
    info = info_of(server, *sections)
    if info.database_counts() == {} and hides_keys(server, info_of(server) if sections else info):
        info = info_of(server, *sections)  # the first key may have been written meanwhile
        if not info.database_counts():
            info = Info(dict(info), info.address)
    return with_key_counts(server, info)


def hides_keys(server: ServerInfo, info: Info) -> bool:
    """Whether DBSIZE contradicts an empty keyspace section.

    A member of a quorum is not asked: without a majority, it would close the connection.
    """
    connection = server.open()
    is_unready = info.get("loading") == "1" or info.get("master_link_status") == "down"
    if "quorum_state" in info or is_unready or connection.access.is_scratch:
        return False
    selected, sizes = connection.database, []
    with suppress(Refused):  # the section is the only evidence for the rest
        sizes.append(connection.call("DBSIZE"))
        if not sizes[0] and mode_in(info.get) != "cluster":
            connection.call("SELECT", int(selected == 0))  # many services have only one database
            requests: list[list[Word]] = []
            for index in range(USUAL_DATABASES):
                requests += [["SELECT", index], ["DBSIZE"]]
            sizes += connection.call_each(requests)[1::2]
            select_again(connection, selected)
    return any(isinstance(size, int) and size > 0 for size in sizes)


def with_key_counts(server: ServerInfo, info: Info) -> Info:
    if info.database_counts() is None:
        with unless_denied():  # the counts stay unknown
            if (counts := count_keys(server.open())) is not None:
                fields = {name: text for name, text in info.items() if not is_numbered(name, "db")}
                listed = {f"db{index}": f"keys={count}" for index, count in counts.items() if count}
                return Info(fields | listed, info.address, has_keyspace=True)
    return info


def count_keys(connection: Connection) -> dict[int, int] | None:
    """The number of keys in each database that can be selected; None if this user may not select them all."""
    selected = connection.database
    counts: dict[int, int] = {}
    try:
        for index in range(DATABASES_MAX):
            try:
                if index != connection.database:
                    connection.call("SELECT", index)
            except Refused as error:
                if not error.is_denial():
                    raise
                return None if error.code() == "NOPERM" else counts
            counts[index] = size_of_database(connection)
        return None
    finally:
        if connection.database != selected:
            select_again(connection, selected)


def select_again(connection: Connection, database: int) -> None:
    """If that is refused, the connection is closed: later commands would use another database."""
    try:
        connection.call("SELECT", database)
    except Refused as error:
        raise connection.lost(error.text, error.cause) from None


def size_of_database(connection: Connection) -> int:
    with unless_denied():
        return connection.call_integer("DBSIZE")
    return sum(map(len, scan(connection, count=SCAN_KEYS)))


def databases_of(server: ServerInfo) -> dict[int, int]:
    """The number of keys in each database that has any. Raises Unreported."""
    return counted_info_of(server, "keyspace").databases()
