"""What a sample keeps of CLIENT LIST: the few clients that a finding may have to name.

The command's cost grows with the number of clients. So a server with many is asked only if INFO shows a symptom, and
the less often the more it has.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from gossamer.ops.common import runtime
from gossamer.ops.common.client import Reply, text_of
from gossamer.ops.sampling.probes import RESULT, Probe, Question, Request, UnknownForm, is_inspection
from gossamer.ops.sampling.samples import NodeSample

FEW_CLIENTS: Final = 500
MANY_CLIENTS: Final = 2000  # above this, a list stalls the server for tens of milliseconds
MOST_CLIENTS: Final = 20_000
CLIENTS_PER_S: Final = 100  # listed on average, at most
SYMPTOM_PAUSE_S: Final = 5.0
QUIET_PAUSE_S: Final = 60.0
ACTIVE_S: Final = 10
IDLE_S: Final = 60
LARGE_BUFFER_BYTES: Final = 1 << 20
LINE_BYTES: Final = 512  # of the list, at most
NEAR_LIMIT: Final = 0.9
KEPT: Final = 3  # of each sort
KEPT_BUFFERED: Final = 16
KEPT_NAMES: Final = 16  # commands, and users
NAME_MAX: Final = 64
UNKNOWN_COMMAND: Final = "NULL"
STANDBY_CLIENT: Final = "gossamer-standby:"
FLUSHES: Final = ("flushall", "flushdb")
SYMPTOMS: Final = (
    "rejected_connections", "evicted_clients", "client_output_buffer_limit_disconnections",
    "client_query_buffer_limit_disconnections",
)  # fmt: skip
HARMLESS_ERRORS: Final = tuple(
    f"errorstat_{code}" for code in ("MOVED", "ASK", "REDIRECT", "BUSYGROUP", "NOPROTO")
)
BLOCKING: Final = frozenset(
    "blpop brpop brpoplpush blmove blmpop bzpopmin bzpopmax bzmpop xread xreadgroup wait waitaof shutdown".split()
)


class Client(NamedTuple):
    number: int
    label: str  # its address, with its name and user
    command: str  # the last one, such as `config|get`
    age_s: int
    idle_s: int
    output_bytes: int
    input_bytes: int
    is_subscriber: bool

    @property
    def held_bytes(self) -> int:
        return self.output_bytes + self.input_bytes


class Source(NamedTuple):
    """The connections of one user from one host."""

    label: str
    connections: int
    idle: int
    new: int
    command: str = ""  # the last one of most of them


class Clients(NamedTuple):
    """Replicas, primaries and the connection that asked are left out."""

    at: int = 0  # by our clock, in seconds since the epoch
    sources: Sequence[Source] = ()  # the largest first
    senders: Mapping[str, Sequence[str]] = {}  # by command: the labels of clients that have just sent it
    youngest_s: Mapping[str, int] = {}  # by user: the age of its newest connection that works
    buffered: Sequence[Client] = ()  # the largest first
    monitors: Sequence[Client] = ()
    subscribers: Sequence[Client] = ()
    postponed: Sequence[Client] = ()  # blocked in a command that does not block by itself
    waiting: Sequence[Client] = ()  # blocked in WAIT, the longest first
    flushers: Sequence[Client] = ()  # whose last command deletes all keys, the latest first
    standby_tools: Sequence[Client] = ()  # of `gossamer standby`
    newest: Sequence[Client] = ()  # the one with the highest ID, which may be the one that asked


def has_symptom(question: Question) -> bool:
    def number(name: str) -> int:
        return question.info.number(name) or 0

    def has_changed(name: str) -> bool:
        return bool(question.before) and question.info.get(name) != question.before.get(name)

    # Some error occurs on a large server all the time, and its alert names the command without the list.
    follows_errors = question.is_thorough or number("connected_clients") <= MANY_CLIENTS
    buffers = max(number(f"client_recent_max_{way}_buffer") for way in ("input", "output"))
    codes = (name for name in question.info if name.startswith("errorstat_") and follows_errors)
    return (
        any(map(question.growth, SYMPTOMS))
        or any(has_changed(name) for name in codes if name not in HARMLESS_ERRORS)
        or any(has_changed(f"cmdstat_{name}") for name in ("monitor", "client|pause", *FLUSHES))
        or buffers
        >= LARGE_BUFFER_BYTES + number("connected_clients") * LINE_BYTES  # a list itself needs that
        or 0 < number("maxclients") * NEAR_LIMIT <= number("connected_clients")
        or (number("blocked_clients") > 0 and "cmdstat_client|pause" in question.info)
        or (question.is_thorough and "cmdstat_monitor" in question.info)
    )


def requests(question: Question) -> list[Request]:
    count = question.info.number("connected_clients")
    if question.is_sentinel or count is None or count > MOST_CLIENTS:
        return []
    return [("CLIENT", "LIST")] if count <= FEW_CLIENTS or has_symptom(question) else []


def pause_s(question: Question) -> float:
    count = question.info.number("connected_clients") or 0
    if question.is_thorough and count <= FEW_CLIENTS:
        return 0
    last = clients_of(NodeSample("", fields={FIELD: text} if (text := question.info.get(FIELD)) else {}))
    is_urgent = last.buffered or last.monitors or has_symptom(question)  # an alert must end with its cause
    return max(count / CLIENTS_PER_S, SYMPTOM_PAUSE_S if is_urgent else QUIET_PAUSE_S)


def client_fields(line: str) -> dict[str, str]:
    return {name: value for name, _, value in (part.partition("=") for part in line.split(" "))}


def label_of(fields: Mapping[str, str], address: str = "") -> str:
    """Such as `10.0.0.7:51234 (worker-1, user jobs)`."""
    name, user = fields.get("name", "")[:NAME_MAX], fields.get("user", "default")[:NAME_MAX]
    details = ", ".join(filter(None, (name, "" if user == "default" else f"user {user}")))
    return (address or fields.get("addr", "")) + (details and f" ({details})")


def client_of(fields: Mapping[str, str]) -> Client:
    def number(*names: str) -> int:
        return sum(int(text) for name in names if (text := fields.get(name, "")).isdecimal())

    return Client(
        number("id"), label_of(fields), fields.get("cmd", ""), number("age"), number("idle"), number("omem"),
        number("qbuf", "argv-mem", "multi-mem"), "P" in fields.get("flags", ""),
    )  # fmt: skip


def sources_of(listed: Sequence[tuple[dict[str, str], Client]]) -> list[Source]:
    groups: dict[tuple[str, str], list[tuple[str, Client]]] = {}
    for fields, client in listed:
        host = fields["addr"].rpartition(":")[0]
        groups.setdefault((host, fields.get("user", "default")), []).append((fields.get("name", ""), client))
    sources = []
    for (host, user), members in sorted(groups.items(), key=lambda item: -len(item[1]))[:KEPT]:
        name = Counter(name for name, _ in members).most_common(1)[0][0]
        idle = sum(client.idle_s >= IDLE_S for _, client in members)
        new = sum(client.age_s <= 1 for _, client in members)
        command = Counter(client.command for _, client in members).most_common(1)[0][0]
        sources.append(Source(label_of({"name": name, "user": user}, host), len(members), idle, new, command))
    return sources


def digest(replies: Sequence[Reply]) -> Clients:
    if not isinstance(replies[0], bytes) or (replies[0] and b"addr=" not in replies[0]):
        raise UnknownForm
    listed = []
    lines = [client_fields(line) for line in text_of(replies[0]).split("\n")]
    for fields in lines:
        flags = fields.get("flags", "")
        replicates = ("S" in flags or "M" in flags) and "O" not in flags
        if "addr" in fields and not replicates and fields.get("cmd") not in ("client|list", "client"):
            listed.append((fields, client_of(fields)))
    listed.sort(key=lambda each: each[1].idle_s)
    senders: dict[str, list[str]] = {}
    youngest_s: dict[str, int] = {}
    monitors, postponed, waiting = [], [], []
    for fields, client in listed:
        command, flags = client.command, fields.get("flags", "")
        # A new connection has no command yet, or only one of its handshake.
        has_worked = command != UNKNOWN_COMMAND or client.age_s > client.idle_s + 1
        if has_worked and client.idle_s <= ACTIVE_S and (command in senders or len(senders) < KEPT_NAMES):
            senders[command] = [*senders.get(command, []), client.label][:2]
        if command not in (UNKNOWN_COMMAND, "auth", "hello") and not is_inspection(command):
            user = fields.get("user", "default")
            youngest_s[user] = min(client.age_s, youngest_s.get(user, client.age_s))
        if "O" in flags:
            monitors.append(client)
        if "b" in flags and command not in BLOCKING and "." not in command:
            postponed.append(client)
        if "b" in flags and command == "wait":
            waiting.append(client)
    clients = sorted((client for _, client in listed), key=lambda each: -each.output_bytes - each.input_bytes)
    return Clients(
        int(runtime.unix_time()),
        sources_of(listed),
        senders,
        dict(sorted(youngest_s.items(), key=lambda item: item[1])[:KEPT_NAMES]),
        [
            each
            for each in clients[:KEPT_BUFFERED]
            if each.output_bytes + each.input_bytes >= LARGE_BUFFER_BYTES
        ],
        monitors[:KEPT],
        [each for each in clients if each.is_subscriber][:KEPT],
        postponed[::-1][:KEPT],
        waiting[::-1][:KEPT],
        [client for _, client in listed if client.command in FLUSHES][:KEPT],
        [client for fields, client in listed if fields.get("name", "").startswith(STANDBY_CLIENT)][:1],
        [client_of(fields) for fields in lines[-2:] if "addr" in fields][-1:],
    )


CLIENT_LIST: Final = Probe("clients", "which clients cause a problem", requests, digest, pause_s)
FIELD: Final = RESULT + CLIENT_LIST.name


def clients_of(node: NodeSample) -> Clients:
    """Empty if they are unknown."""
    if (result := CLIENT_LIST.result(node)) is None:
        return Clients()
    at, sources, senders, youngest_s, *sorts = result
    listed = ([Client(*each) for each in sort] for sort in sorts)
    return Clients(at, [Source(*each) for each in sources], senders, youngest_s, *listed)
