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
BLOCKING_POPS: Final = ("blpop", "brpop", "blmove", "blmpop", "brpoplpush")
LIST_POPS: Final = (*BLOCKING_POPS, "lpop", "rpop", "lmove", "lmpop", "rpoplpush")
SYMPTOMS: Final = (
    "rejected_connections",
    "evicted_clients",
    "client_output_buffer_limit_disconnections",
    "client_query_buffer_limit_disconnections",
)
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


Listed = Sequence[tuple[dict[str, str], Client]]  # each client with the fields of its line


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
    workers: Sequence[
        Client
    ] = ()  # that have taken an item from a list and do not wait now, the latest first


def has_symptom(question: Question) -> bool:
    """Whether INFO shows a problem whose finding needs the list to name a client."""
    return (
        any(map(question.growth, SYMPTOMS))
        or has_new_errors(question)
        or has_telling_commands(question)
        or is_near_client_limits(question)
    )


def has_changed(question: Question, name: str) -> bool:
    return bool(question.before) and question.info.get(name) != question.before.get(name)


def has_new_errors(question: Question) -> bool:
    if not question.is_thorough and (question.info.number("connected_clients") or 0) > MANY_CLIENTS:
        return False  # some error occurs on a large server all the time, and its alert can name the command
    codes = (name for name in question.info if name.startswith("errorstat_") and name not in HARMLESS_ERRORS)
    return any(has_changed(question, name) for name in codes)


def has_telling_commands(question: Question) -> bool:
    """Whether a client may have sent MONITOR, CLIENT PAUSE or a flush."""
    info = question.info
    return (
        any(has_changed(question, f"cmdstat_{name}") for name in ("monitor", "client|pause", *FLUSHES))
        or ((info.number("blocked_clients") or 0) > 0 and "cmdstat_client|pause" in info)
        or (question.is_thorough and "cmdstat_monitor" in info)
    )


def is_near_client_limits(question: Question) -> bool:
    """Whether a client has a large buffer, or the server has almost `maxclients` clients."""
    info = question.info
    clients = info.number("connected_clients") or 0
    buffer_bytes = max(info.number(f"client_recent_max_{way}_buffer") or 0 for way in ("input", "output"))
    list_bytes = clients * LINE_BYTES  # the reply to CLIENT LIST itself needs that
    is_almost_full = 0 < (info.number("maxclients") or 0) * NEAR_LIMIT <= clients
    return is_almost_full or buffer_bytes >= LARGE_BUFFER_BYTES + list_bytes


def requests(question: Question) -> list[Request]:
    count = question.info.number("connected_clients")
    if count is None or count > MOST_CLIENTS:
        return []
    if question.is_sentinel:  # its clients only explain its errors
        is_wanted = question.growth("total_error_replies") or (question.is_thorough and count <= FEW_CLIENTS)
        return [("CLIENT", "LIST")] if is_wanted and question.info.number("total_error_replies") else []
    return [("CLIENT", "LIST")] if count <= FEW_CLIENTS or has_symptom(question) else []


def pause_s(question: Question) -> float:
    count = question.info.number("connected_clients") or 0
    if question.is_thorough and count <= FEW_CLIENTS:
        return 0
    last = clients_of(NodeSample("", fields={FIELD: text} if (text := question.info.get(FIELD)) else {}))
    # An alert must end with its cause.
    is_urgent = last.buffered or last.monitors or question.is_sentinel or has_symptom(question)
    return max(count / CLIENTS_PER_S, SYMPTOM_PAUSE_S if is_urgent else QUIET_PAUSE_S)


def client_fields(line: str) -> dict[str, str]:
    return {name: value for name, _, value in (part.partition("=") for part in line.split(" "))}


def label_of(fields: Mapping[str, str], address: str = "") -> str:
    """A client's label, such as `10.0.0.7:51234 (worker-1, user jobs)`."""
    name, user = fields.get("name", "")[:NAME_MAX], fields.get("user", "default")[:NAME_MAX]
    details = ", ".join(filter(None, (name, "" if user == "default" else f"user {user}")))
    address = address or fields.get("addr", "")
    return f"{address} ({details})" if details else address


def client_of(fields: Mapping[str, str]) -> Client:
    def number(*names: str) -> int:
        return sum(int(text) for name in names if (text := fields.get(name, "")).isdecimal())

    return Client(
        number=number("id"),
        label=label_of(fields),
        command=fields.get("cmd", ""),
        age_s=number("age"),
        idle_s=number("idle"),
        output_bytes=number("omem"),
        input_bytes=number("qbuf", "argv-mem", "multi-mem"),
        is_subscriber="P" in fields.get("flags", ""),
    )


def sources_of(listed: Listed) -> list[Source]:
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


def is_application(fields: Mapping[str, str]) -> bool:
    """Whether a line is of a client that is neither a replica, nor a primary, nor the one that asked."""
    flags = fields.get("flags", "")
    replicates = ("S" in flags or "M" in flags) and "O" not in flags
    return "addr" in fields and not replicates and fields.get("cmd") not in ("client|list", "client")


def recent_senders(listed: Listed) -> dict[str, list[str]]:
    """The labels of two clients that have just sent each command."""
    senders: dict[str, list[str]] = {}
    for _, client in listed:
        command = client.command
        # A new connection has no command yet, or only one of its handshake.
        has_worked = command != UNKNOWN_COMMAND or client.age_s > client.idle_s + 1
        if has_worked and client.idle_s <= ACTIVE_S and (command in senders or len(senders) < KEPT_NAMES):
            senders[command] = [*senders.get(command, []), client.label][:2]
    return senders


def youngest_ages_s(listed: Listed) -> dict[str, int]:
    """The age of each user's newest connection that works."""
    ages_s: dict[str, int] = {}
    for fields, client in listed:
        if client.command not in (UNKNOWN_COMMAND, "auth", "hello") and not is_inspection(client.command):
            user = fields.get("user", "default")
            ages_s[user] = min(client.age_s, ages_s.get(user, client.age_s))
    return dict(sorted(ages_s.items(), key=lambda item: item[1])[:KEPT_NAMES])


def clients_with_flag(listed: Listed, flag: str) -> list[Client]:
    return [client for fields, client in listed if flag in fields.get("flags", "")]


def is_postponed(blocked: Client) -> bool:
    """Whether a blocked client's command does not block by itself. Those of modules, with a dot, may."""
    return blocked.command not in BLOCKING and "." not in blocked.command


def parse_lines(reply: Reply) -> list[dict[str, str]]:
    """The fields of each client in the reply. Raises UnknownForm."""
    if not isinstance(reply, bytes) or (reply and b"addr=" not in reply):
        raise UnknownForm
    return [client_fields(line) for line in text_of(reply).split("\n")]


def newest_clients(lines: Sequence[Mapping[str, str]]) -> list[Client]:
    """The client of the last line, if there is one."""
    return [client_of(fields) for fields in lines[-2:] if "addr" in fields][-1:]


def digest(replies: Sequence[Reply]) -> Clients:
    """What a sample keeps of the reply to CLIENT LIST."""
    lines = parse_lines(replies[0])
    listed = [(fields, client_of(fields)) for fields in filter(is_application, lines)]
    listed.sort(key=lambda each: each[1].idle_s)
    largest_first = sorted((client for _, client in listed), key=lambda each: -each.held_bytes)
    blocked = clients_with_flag(listed, "b")[::-1]  # the longest first
    standby_tools = [client for fields, client in listed if fields.get("name", "").startswith(STANDBY_CLIENT)]
    return Clients(
        at=int(runtime.unix_time()),
        sources=sources_of(listed),
        senders=recent_senders(listed),
        youngest_s=youngest_ages_s(listed),
        buffered=[each for each in largest_first[:KEPT_BUFFERED] if each.held_bytes >= LARGE_BUFFER_BYTES],
        monitors=clients_with_flag(listed, "O")[:KEPT],
        subscribers=[each for each in largest_first if each.is_subscriber][:KEPT],
        postponed=list(filter(is_postponed, blocked))[:KEPT],
        waiting=[each for each in blocked if each.command == "wait"][:KEPT],
        flushers=[client for _, client in listed if client.command in FLUSHES][:KEPT],
        standby_tools=standby_tools[:1],
        newest=newest_clients(lines),
        workers=[
            each
            for fields, each in listed
            if each.command in LIST_POPS and "b" not in fields.get("flags", "")
        ][:1],
    )


CLIENT_LIST: Final = Probe("clients", "which clients cause a problem", requests, digest, pause_s)
FIELD: Final = RESULT + CLIENT_LIST.name


def clients_of(node: NodeSample) -> Clients:
    """The clients in a server's sample; empty if they are unknown."""
    if (result := CLIENT_LIST.result(node)) is None:
        return Clients()
    at, sources, senders, youngest_s, *sorts = result
    listed = ([Client(*each) for each in sort] for sort in sorts)
    return Clients(at, [Source(*each) for each in sources], senders, youngest_s, *listed)
