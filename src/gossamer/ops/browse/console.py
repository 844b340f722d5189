"""The console of `gossamer browse`: decides which commands may run, routes them to nodes, and formats the replies.

Read-only mode is an allowlist, and the connection enforces it again (`ops/common/guard.py`). Commands that would
change the state of a shared connection, wait, or administer the server are refused in every mode.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import nullcontext, suppress
from functools import cache
from typing import Any, Final

from gossamer.base.crc16 import SLOT_COUNT
from gossamer.base.quoting import split_arguments
from gossamer.ops.browse.connections import ClippedList, ClippingConnection, Status
from gossamer.ops.browse.elements import BLOCKING_BYTES, EXACT_MAX_ELEMENTS, as_bytes, size_of_key
from gossamer.ops.browse.source import DataSource, Key, SourceRouter
from gossamer.ops.browse.text import BrowseError, Document, NeedsConfirmation, encoded, escape, size_of
from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.common.client import Refused, Reply, Unreachable, pairs, unless_denied
from gossamer.ops.common.command_records import command_of, records
from gossamer.ops.common.discovery import as_list
from gossamer.ops.common.inquiries import databases_of
from gossamer.ops.common.read_commands import command_name, is_read
from gossamer.ops.common.targets import Address
from gossamer.ops.data.indexes import has_shared_definitions
from gossamer.ops.data.router import Request, RouterLink
from gossamer.ops.shell.command_help import syntax, tokens
from gossamer.resp.reply_reader import ErrorReply


def names(text: str) -> frozenset[bytes]:
    return frozenset(text.encode().split())


REFUSED: Final = {
    "would block the server; the Keys view scans instead": names("keys"),
    "would change the connection, which all views share": names(
        "asking auth discard exec hello himport multi quit readonly readwrite reset select unwatch watch"
    ),
    "turns the connection into a stream; use the Channels view or `gossamer cli`": names(
        "monitor psubscribe psync punsubscribe replconf ssubscribe subscribe sunsubscribe sync unsubscribe"
    ),
    "waits; use its form that does not block": names(
        "blmove blmovem blmpop blpop brpop brpoplpush bzmove bzmpop bzpopmax bzpopmin wait waitaof"
    ),
    "administers the server; use `gossamer cli`": names(
        "acl bgrewriteaof bgsave debug failover lolwut migrate pfdebug pfselftest replicaof save sentinel "
        "shutdown slaveof"
    ),
}
READ_ONLY_FAMILIES: Final = names("client cluster commandlog config latency memory module slowlog")
CLIENT_READS: Final = names("help id info list getname")
SCRIPTS: Final = names("eval evalsha fcall eval_ro evalsha_ro fcall_ro")
DESTRUCTIVE: Final = names("flushall flushdb sflush swapdb trimslots ft.dropindex ft.drop")
DESTRUCTIVE_SUBCOMMANDS: Final = ((b"function", b"flush"), (b"function", b"restore"), (b"script", b"flush"))
ON_ALL_PRIMARIES: Final = names(
    "client commandlog config dbsize flushall flushdb function info lastsave latency memory module ping pubsub role "
    "script slowlog time"
)
CLUSTER_OF_ONE_NODE: Final = names("getslotmigrations links migration myid myshardid slot-stats")
CLUSTER_OF_ONE_SLOT: Final = names("countkeysinslot getkeysinslot")
# A server that runs a script answers only these. They take no key.
WHILE_BUSY: Final = ((b"script", b"kill"), (b"function", b"kill"), (b"function", b"stats"))
# Commands whose cost does not grow with the size of the key.
CHEAP: Final = names(
    "exists expire expireat expiretime persist pexpire pexpireat pexpiretime pttl ttl type object unlink renamenx "
    "strlen getbit setbit append hlen hexists hstrlen hset hsetnx hdel hincrby httl hpttl hexpire llen lpush rpush "
    "scard sismember smismember sadd srem zcard zscore zmscore zrank zrevrank zcount zadd zrem zincrby xlen xadd xack "
    "xdel vcard vdim vinfo vemb arlen arcount ts.get ts.add ts.info bf.exists bf.add bf.info cf.exists cf.info "
    "sttl spttl sexpire saddex"
)
BY_RANK: Final = names("lrange zrange zrevrange getrange substr")  # commands that take a range of indexes
# Commands that read only a few elements by default.
BY_ELEMENT: Final = names("lindex hscan sscan zscan xinfo xpending vsim")
ELEMENTS_MAX: Final = 1000
KEYS_CHECKED: Final = 50
SHOWN_NODES: Final = 2000
SHOWN_BYTES: Final = 512 << 10
SHOWN_STRING_BYTES: Final = 32 << 10
SECRETS: Final = (b"pass", b"auth", b"secret")


def blocks(lowered: list[bytes]) -> bool:
    """Whether a command has the option BLOCK. A group, a consumer or a key may be named like an option."""
    if lowered[0] not in (b"xread", b"xreadgroup"):
        return lowered[0] == b"ts.read" and b"block" in lowered[2:]
    at = 1
    while at < len(lowered) and lowered[at] not in (b"block", b"streams"):
        at += 3 if lowered[at] == b"group" else 1
    return lowered[at : at + 1] == [b"block"]


def check_allowed(words: Sequence[bytes], is_writable: bool) -> None:
    command, name = words[0].lower(), command_name(words)
    lowered = [word.lower() for word in words]
    for reason, commands in REFUSED.items():
        if command in commands and lowered[:2] != [b"acl", b"whoami"]:
            raise BrowseError(f"{name} {reason}.")
    if blocks(lowered):
        raise BrowseError(f"{name} with BLOCK waits; leave that option out.")
    if command == b"client" and not CLIENT_READS.issuperset(lowered[1:2]):
        raise BrowseError(f"{name} would change a connection; use `gossamer cli`.")
    if lowered[:2] == [b"script", b"debug"] or (command in READ_ONLY_FAMILIES and not is_read(words)):
        raise BrowseError(f"{name} administers the server; use `gossamer cli`.")
    if not is_writable:
        if command in SCRIPTS:
            raise BrowseError("This page is read-only, and even a read-only script can block the server.")
        if not is_read(words) or command == b"touch":
            raise BrowseError(f"This page is read-only, and {name} is not a command that only reads.")


def keys_text(count: int | None) -> str:
    return "all keys" if count is None else number_of(count, "key")


def count_keys(router: SourceRouter, db_index: int | None) -> int | None:
    """The keys of a database, or of all, on all primaries. None if the server does not tell."""

    def count(link: RouterLink) -> int:
        reconnect_if_closed(router, link.address)
        if db_index is None:
            return sum(databases_of(link.open()).values())
        return link.select(db_index).call_integer("DBSIZE")

    with unless_denied():
        return sum(router.on_primaries(count).values())
    return None


def indexed_keys(router: SourceRouter, db_index: int, index: bytes) -> str:
    with suppress(Refused):
        count = pairs(as_list(router.call(db_index, b"", "FT.INFO", index))).get("num_docs")
        number = integer(as_bytes(count))
        if number is not None and (not router.is_cluster() or has_shared_definitions(router)):
            return keys_text(number)
    return "keys"


def bulk_effect(router: SourceRouter, db_index: int, words: Sequence[bytes]) -> str:
    """What a command removes or replaces in bulk, and where; empty for any other command."""
    lowered, server = [word.lower() for word in words], router.source.destination
    command = lowered[0]
    if command == b"flushall":
        return f"deletes {keys_text(count_keys(router, None))} in all databases of {server}"
    if command == b"flushdb":
        return f"deletes {keys_text(count_keys(router, db_index))} in database {db_index} of {server}"
    if command == b"swapdb":
        numbers = [number for word in words[1:3] if (number := integer(word)) is not None]
        sides = [f"database {each} ({keys_text(count_keys(router, each))})" for each in numbers]
        return f"exchanges {' and '.join(sides) or 'databases'} of {server}"
    if command in (b"ft.dropindex", b"ft.drop") and len(words) > 1:
        keeps = b"keepdocs" in lowered[2:] if command == b"ft.drop" else b"dd" not in lowered[2:]
        return (
            f"drops the index {escape(words[1])} and {'keeps' if keeps else 'deletes'} its "
            f"{indexed_keys(router, db_index, words[1])}, in database "
            f"{router.source.database_of_indexes(db_index)} of {server}"
        )
    if command in (b"sflush", b"trimslots"):
        return f"deletes the keys of these slots, among {keys_text(count_keys(router, None))} of {server}"
    if tuple(lowered[:2]) in DESTRUCTIVE_SUBCOMMANDS:
        return f"removes or replaces the {lowered[0].decode()}s of {server}, for all databases"
    return ""


def check_harmless(router: SourceRouter, db_index: int, words: Sequence[bytes], keys: list[bytes]) -> None:
    """Raise NeedsConfirmation, naming the server, the database and the number of keys, unless a command is harmless."""
    if effect := bulk_effect(router, db_index, words):
        raise NeedsConfirmation(f"{command_name(words)} {effect}. This cannot be undone.")
    try:
        if words[0].lower() in SCRIPTS:
            raise NeedsConfirmation("The server serves no other client while a script runs.")
        check_cost(router, db_index, words, keys)
    except NeedsConfirmation as reason:
        raise NeedsConfirmation(
            f"{reason} It names {keys_text(len(keys))}, and is sent to database {db_index} of "
            f"{router.source.destination}."
        ) from None


def keys_of(router: SourceRouter, words: Sequence[bytes]) -> list[bytes]:
    try:
        found = router.call(0, b"", "COMMAND", "GETKEYS", *words)
    except Refused as error:
        if error.code() != "NOPERM":
            return []
        # Fall back on the command docs: is the first argument a key?
        name, count = command_of([word.decode("latin-1") for word in words[:2]])
        arguments = records().get(name, {}).get("arguments", [])
        return list(words[count : count + 1]) if arguments and arguments[0]["name"] == "key" else []
    return [key for key in as_list(found) if isinstance(key, bytes)]


def integer(word: bytes) -> int | None:
    return int(word) if word.removeprefix(b"-").isdigit() and len(word) < 30 else None


def requested_elements(words: Sequence[bytes]) -> int | None:
    """How many elements a command asks for, if its arguments limit them."""
    command, lowered = words[0].lower(), [word.lower() for word in words]
    for option, distance in ((b"count", 1), (b"limit", 2)):
        if option in lowered[2:-distance] and command not in (b"sort", b"sort_ro", b"lpos"):
            count = integer(words[lowered.index(option, 2) + distance])
            return count if count is not None and count >= 0 else None
    if lowered[:2] == [b"cluster", b"getkeysinslot"]:
        return integer(words[-1]) if len(words) == 4 else None
    if command in BY_RANK and len(words) > 3 and not {b"byscore", b"bylex"} & set(lowered):
        first, last = integer(words[2]), integer(words[3])
        return (
            last - first + 1 if first is not None and last is not None and (first < 0) == (last < 0) else None
        )
    if command in (b"srandmember", b"hrandfield", b"zrandmember", b"vrandmember", b"lpop", b"rpop", b"spop"):
        return abs(integer(words[2]) or 1) if len(words) > 2 else 1
    return 10 if command in BY_ELEMENT and b"full" not in lowered else None


def check_cost(router: SourceRouter, db_index: int, words: Sequence[bytes], keys: list[bytes]) -> None:
    """Raise NeedsConfirmation if the command may block the server."""
    command, name, count = words[0].lower(), command_name(words), requested_elements(words)
    in_bytes = command in (b"getrange", b"substr")
    if count is not None and count > (BLOCKING_BYTES if in_bytes else EXACT_MAX_ELEMENTS):
        raise NeedsConfirmation(f"{name} asks for {count} at once, which can block the server.")
    if command == b"lcs":
        raise NeedsConfirmation(
            "The time of LCS grows with the product of both lengths, so it can block the server."
        )
    is_sampled = command == b"memory" and len(words) == 3
    if command in CHEAP or is_sampled or (in_bytes and count is not None):
        return
    if len(keys) > KEYS_CHECKED:
        raise NeedsConfirmation(f"{name} has {number_of(len(keys), 'key')}, whose sizes were not checked.")
    for each in keys:
        key = Key(router, db_index, each)
        if (kind := key.type()) == "none":
            continue
        size = size_of_key(key, kind)
        if kind == "hash" and command in (b"hget", b"hmget"):
            cost = sum(key.call_each([("HSTRLEN", each, field) for field in words[2:]]))
        elif count is not None and kind != "string" and not size.has_outliers:
            cost = count * size.element_bytes() if size.length else 0
        elif kind != "string" and size.length is not None and size.length > EXACT_MAX_ELEMENTS:
            raise NeedsConfirmation(
                f"{escape(each)} has {number_of(size.length, 'element')}, so {name} can block the server."
            )
        else:
            cost = size.memory_bytes or 0
        if cost > BLOCKING_BYTES:
            raise NeedsConfirmation(f"{name} reads about {size_text(cost)}, which can block the server.")


def run_command(
    source: DataSource, db_index: int, line: str, confirmed: bool
) -> tuple[Document, list[bytes] | None]:
    """Run a command line. Returns each node's reply, and the keys that may have changed (None: any key)."""
    words = split_arguments(encoded(line))
    if not words:
        raise BrowseError(
            "The line is empty." if words == [] else "A quote is not closed, or no space follows it."
        )
    check_allowed(words, source.is_writable())
    if words[0].lower() == b"pfcount" and len(words) == 2:
        words.append(words[1])  # name the key twice: with one key, PFCOUNT writes its result into the value
    if tuple(word.lower() for word in words[:2]) in WHILE_BUSY:
        with SourceRouter(source, ClippingConnection) as router:  # those of the pool may all be waiting
            started_s = runtime.monotonic()
            replies = ask_each(router, router.addresses, 0, words)
            return replies_document(router, db_index, words, replies, started_s), []
    with nullcontext() if is_read(words) else source.changing(), source.router() as router:
        keys = keys_of(router, words)
        if not confirmed:
            check_harmless(router, db_index, words, keys)
        started_s = runtime.monotonic()
        replies = send(router, db_index, words, keys, confirmed)
        document = replies_document(router, db_index, words, replies, started_s)
    command = words[0].lower()
    if command in DESTRUCTIVE or command in (b"move", b"copy") or len(keys) > KEYS_CHECKED:
        return document, [] if is_read(words) else None
    return document, [] if is_read(words) else keys


def reconnect_if_closed(router: SourceRouter, address: Address) -> None:
    link = router.link(address)
    if link.connection is not None and link.connection.has_bytes(0):
        link.close()


def ask_each(
    router: SourceRouter, addresses: list[Address], db_index: int, words: list[bytes]
) -> dict[Address, Reply]:
    """Send a command once to each node. The failure of a node becomes its reply."""
    replies: dict[Address, Reply] = {}
    for address in addresses:
        try:
            reconnect_if_closed(router, address)
            replies[address] = router.link(address).select(db_index).call_each([words])[0]
        except (Unreachable, Refused) as error:
            router.link(address).close()
            replies[address] = ErrorReply(str(error).encode("utf-8", "replace"))
    return replies


def nodes_for(router: SourceRouter, words: list[bytes]) -> list[Address]:
    """The nodes of a cluster for a command without keys. Empty if any node gives the whole answer."""
    command, subcommand = words[0].lower(), b"".join(words[1:2]).lower()
    if command in (b"scan", b"randomkey"):
        raise BrowseError(f"{command_name(words)} would see only one shard; the Keys view scans all.")
    if command in ON_ALL_PRIMARIES or (command == b"cluster" and subcommand in CLUSTER_OF_ONE_NODE):
        router.refresh()
        return router.addresses
    if command == b"cluster" and subcommand in CLUSTER_OF_ONE_SLOT:
        slot = integer(b"".join(words[2:3]))
        if slot is not None and 0 <= slot < SLOT_COUNT:
            router.refresh()  # a node that has lost the slot does not redirect these
            return [router.owners[slot]]
    return []


def send(
    router: SourceRouter, db_index: int, words: list[bytes], keys: list[bytes], confirmed: bool
) -> dict[Address, Reply]:
    if router.is_cluster() and not keys and (addresses := nodes_for(router, words)):
        return ask_each(router, addresses, db_index, words)
    request = Request(db_index, keys[0] if keys else b"", [words])
    is_repeatable = is_read(words) and not confirmed  # a slow command must not be sent again after a timeout
    if not is_repeatable:
        reconnect_if_closed(router, router.owner_of(request.key))
    router.run([request], is_repeatable)
    return {router.owner_of(request.key): request.replies[0]}


def replies_document(
    router: SourceRouter, db_index: int, words: list[bytes], replies: dict[Address, Reply], started_s: float
) -> Document:
    return {
        "elapsed_ms": (runtime.monotonic() - started_s) * 1000,
        "replies": [
            {"node": str(address) if router.is_cluster() else "", **reply_document(words, reply)}
            for address, reply in replies.items()
        ],
        "index_db": router.source.database_of_indexes(db_index),
    }


def reply_document(words: Sequence[bytes], reply: Any) -> Document:
    command = words[0].lower()
    if command == b"config" and isinstance(reply, list) and words[1].lower() == b"get":
        for at in range(1, len(reply), 2):
            if reply[at] and reply[at - 1].endswith(SECRETS):
                reply[at] = b"(hidden)"
    if command in (b"ft.search", b"ft.aggregate") and isinstance(reply, list) and reply:
        if isinstance(reply[0], int):
            return {"table": search_table(words, reply), "reply": ReplyFormatter().node(reply)}
    return {"reply": ReplyFormatter().node(reply)}


class ReplyFormatter:
    """Converts a reply into tree nodes (see `decoding.py`), up to a total size."""

    def __init__(self) -> None:
        self.nodes_left, self.bytes_left = SHOWN_NODES, SHOWN_BYTES

    def node(self, reply: Reply) -> list[Any]:
        self.nodes_left -= 1
        if isinstance(reply, list):
            items = []
            for each in reply:
                if min(self.nodes_left, self.bytes_left) <= 0:
                    break
                items.append(self.node(each))
            omitted = (reply.size if isinstance(reply, ClippedList) else len(reply)) - len(items)
            return [
                "array",
                items
                + [["symbol", f"… {number_of(omitted, 'more is', 'more are')} not shown"]] * bool(omitted),
            ]
        if isinstance(reply, ErrorReply):
            return ["error", escape(reply.message)]
        if isinstance(reply, bytes):
            return ["status" if isinstance(reply, Status) else "string", self.text(reply)]
        return ["literal", "(nil)"] if reply is None else ["number", str(reply)]

    def text(self, reply: Reply) -> str:
        if isinstance(reply, list):
            return ", ".join(map(self.text, reply[:ELEMENTS_MAX]))
        if not isinstance(reply, bytes):
            return "" if reply is None else str(reply)
        head = reply[: max(min(SHOWN_STRING_BYTES, self.bytes_left), 100)]
        self.bytes_left -= len(head)
        is_report = head.startswith(b"# ")  # INFO
        text = escape(head.replace(b"\r\n", b"\n") if is_report else head, "\n")
        return (
            text if len(head) == size_of(reply) else f"{text}… ({number_of(size_of(reply), 'byte')} in all)"
        )


def search_table(words: Sequence[bytes], reply: list[Any]) -> Document:
    """The rows of FT.SEARCH or FT.AGGREGATE."""
    options = {word.lower() for word in words[3:]}
    is_search = words[0].lower() == b"ft.search"
    extras = {"score": b"withscores", "payload": b"withpayloads", "sort key": b"withsortkeys"}
    leading = ["key", *(name for name, option in extras.items() if option in options)] if is_search else []
    formatter = ReplyFormatter()
    columns: dict[str, int] = {}
    rows: list[list[str]] = []
    at = 1
    while at < len(reply) and len(rows) < ELEMENTS_MAX:
        row = [formatter.text(each) for each in reply[at : at + len(leading)]]
        if is_search and isinstance(reply[at], bytes):
            row[0] = escape(reply[at][:SHOWN_STRING_BYTES])
        at += len(leading)
        if not is_search or (at < len(reply) and not isinstance(reply[at], bytes)):
            fields = reply[at] if isinstance(reply[at], list) else []
            at += 1
            for name, value in zip(fields[::2], fields[1::2], strict=False):
                index = len(leading) + columns.setdefault(formatter.text(name), len(columns))
                row += [""] * (index + 1 - len(row))
                row[index] = formatter.text(value)
        rows.append(row)
    return {"total": str(reply[0]), "columns": [*leading, *columns], "rows": rows, "has_keys": is_search}


@cache
def command_help() -> list[Document]:
    """The syntax, summary and options of every command, for completion."""
    return [
        {
            "name": name.upper(),
            "syntax": syntax(name),
            "options": list(tokens(name)),
            **{field: record.get(field, "") for field in ("summary", "complexity", "group")},
        }
        for name, record in sorted(records().items())
        if record
    ]
