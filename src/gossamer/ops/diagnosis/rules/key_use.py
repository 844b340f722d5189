"""The rules for how clients use their keys: queues, consumer groups, locks, transactions and TTLs."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.common.key_encoding import key_text
from gossamer.ops.diagnosis.finding import NOTICE, WARNING, Finding, Kind
from gossamer.ops.diagnosis.rule import server_rule
from gossamer.ops.diagnosis.server_view import Server, duration
from gossamer.ops.diagnosis.steps import PREVENT, Step
from gossamer.ops.sampling.key_survey import Group, Key, survey_of

QUEUE: Final = Kind("queue", "A queue is long, and its consumers are missing or too slow.")
CONSUMER_GROUP: Final = Kind(
    "consumer-group",
    "A stream's consumers have stopped, do not acknowledge their entries, or keep getting the same one.",
)

PUSHES: Final = ("lpush", "rpush")
BLOCKING_POPS: Final = ("blpop", "brpop", "blmove", "blmpop", "brpoplpush")
POPS: Final = (*BLOCKING_POPS, "lpop", "rpop", "lmove", "lmpop", "rpoplpush")
ACKS: Final = ("xack", "xackdel")
CLAIMS: Final = ("xclaim", "xautoclaim")
QUEUE_NAME: Final = re.compile(r"queue|celery|jobs?\b|tasks?\b|:wait$", re.IGNORECASE)
RECORD_NAME: Final = re.compile(
    r"(?<![a-z])(logs?|history|audit|feed|timeline|dead|failed)(?![a-z])", re.IGNORECASE
)
USED_S: Final = 60
LONG: Final = 1000  # items that wait
MANY_PENDING: Final = 100
LATE_S: Final = 5
STUCK_S: Final = 300
DELIVERIES: Final = 10
ATTEMPTS: Final = 5
TRANSACTIONS: Final = 20
MISSES: Final = 20


def has_key_symptom(server: Server) -> bool:
    """Whether INFO shows something for which one of these rules needs a survey."""
    uses_groups = server.total("xreadgroup", "xgroup|create", "xgroup") > 0
    unacknowledged = server.total("xadd") - server.total(*ACKS)
    return (
        is_filling(server)
        or (server.total(*PUSHES) - server.total(*POPS, "ltrim") >= LONG and not is_consuming(server))
        or (uses_groups and unacknowledged >= MANY_PENDING)
        or (server.successes("xreadgroup", *CLAIMS) >= ATTEMPTS and not server.successes(*ACKS))
        or is_refused_a_lock(server)
    )


def is_filling(server: Server) -> bool:
    return server.successes(*PUSHES) >= 2 * server.successes(*POPS, "ltrim") + 2


def is_consuming(server: Server) -> bool:
    """An idle worker repeats its blocking command about once a second."""
    idle_calls = server.number("blocked_clients") * (server.elapsed_s + 1)
    return server.successes(*POPS, "ltrim") > min(idle_calls, server.successes(*BLOCKING_POPS))


def is_queue(server: Server, key: Key) -> bool:
    if key.type != "list" or key.has_ttl or RECORD_NAME.search(key.name):
        return False
    has_consumers = server.total(*POPS) or server.number("blocked_clients")
    return bool(QUEUE_NAME.search(key.name) or has_consumers)


def shown(name: str, database: int = 0) -> str:
    return key_text(name.encode("latin-1")) + (f" in database {database}" if database else "")


@server_rule(rank=180)
def queues(server: Server) -> Iterator[Finding]:
    for key in survey_of(server.node).keys:
        if key.length < LONG or not is_queue(server, key):
            continue
        name, is_consumed = shown(key.name, key.database), is_consuming(server)
        grows = is_filling(server) and key.idle_s <= USED_S
        if not grows and (is_consumed or not QUEUE_NAME.search(key.name)):
            continue
        why = (
            f"The list {name} has {number_of(key.length, 'item')} ({size_text(key.size)}). Clients have sent "
            f"{number_of(server.successes(*PUSHES), 'push', 'pushes')} and "
            f"{number_of(server.successes(*POPS), 'pop')} {server.span}."
        )
        if not is_consumed and (
            waiting := server.senders(each for each in BLOCKING_POPS if each in server.clients.senders)
        ):
            why += f" These are busy, or wait for another key or database: {waiting}."
        yield server.finding(
            WARNING if grows and not is_consumed else NOTICE, QUEUE,
            "A queue grows faster than it is consumed" if is_consumed else "A queue is not being consumed", why,
            [consume(name)], who=server.senders(each for each in PUSHES if each in server.calls),
        )  # fmt: skip
        return


def consume(name: str) -> Step:
    return Step(f"Run enough consumers for {name}")


@server_rule(rank=190)
def consumer_groups(server: Server) -> Iterator[Finding]:
    found = [alert for group in survey_of(server.node).groups if (alert := group_alert(server, group))]
    yield from sorted(found, key=lambda alert: alert.severity == NOTICE)[:1]


def group_alert(server: Server, group: Group) -> Finding | None:
    name = f"the group {shown(group.name)} of the stream {shown(group.stream, group.database)}"
    consumer, reads = shown(group.consumer), server.successes("xreadgroup")
    why = (
        f"In {name}, {number_of(group.pending, 'entry is', 'entries are')} pending, "
        f"and {number_of(group.unread, 'is', 'are')} unread."
    )
    if group.deliveries >= DELIVERIES:
        is_harmful, text = bool(reads or server.successes(*CLAIMS)), "An entry is delivered again and again"
        why += f" The oldest was delivered {number_of(group.deliveries, 'time')}, last to {consumer}."
        step = Step(f"Make the consumers in {name} set an entry aside, and XACK it, when it keeps failing")
    elif group.pending >= MANY_PENDING and reads > 1 and not server.total(*ACKS):
        is_harmful, text = True, "Consumers do not acknowledge their entries"
        why += " The server has counted no XACK."
        step = Step(f"Make the consumers in {name} send XACK for each entry that they have processed")
    elif group.idle_s >= (LATE_S if group.pending >= MANY_PENDING else STUCK_S):
        is_harmful, text = group.idle_s >= STUCK_S and group.pending >= MANY_PENDING, "Entries stay pending"
        why += f" The consumer {consumer} got the oldest {duration(group.idle_s)} ago, and has not acknowledged it."
        names = (
            each.encode("latin-1").decode("utf-8", "surrogateescape") for each in (group.stream, group.name)
        )
        database = ("-n", group.database) if group.database else ()
        idle_ms = 1000 * (STUCK_S if group.idle_s >= STUCK_S else LATE_S)
        step = Step(
            f"Give them to a running CONSUMER, {LONG} at a time, and have it read them with XREADGROUP and the ID 0",
            server.cli(*database, "XAUTOCLAIM", *names, "CONSUMER", idle_ms, 0, "COUNT", LONG, "JUSTID"),
        )
    elif group.unread >= LONG:
        is_harmful, text = not reads and server.successes("xadd") > 1, "A consumer group is behind"
        why += f" Clients have sent {server.successes('xadd')} XADD and {reads} XREADGROUP {server.span}."
        step = consume(name)
    else:
        return None
    return server.finding(WARNING if is_harmful else NOTICE, CONSUMER_GROUP, text, why, [step])


def changes(server: Server) -> float | None:
    """How often data has changed within the window; None if a snapshot has reset that count."""
    if any(server.growth(name) for name in ("rdb_saves", "rdb_last_save_time")):
        return None
    return server.window.growth(server.node, "rdb_changes_since_last_save")


def is_refused_a_lock(server: Server) -> bool:
    """SETNX, or SET with NX, runs without changing anything, and nothing is released."""
    changed = changes(server)
    is_refused = changed is not None and server.successes("set", "setnx") - changed >= ATTEMPTS
    return is_refused and not server.successes("del", "unlink", "delex", "delifeq", "getdel")


@server_rule(rank=200)
def locks(server: Server) -> Iterator[Finding]:
    for key in survey_of(server.node).locks[:1]:
        if not is_refused_a_lock(server):
            return
        name = key.name.encode("latin-1").decode("utf-8", "surrogateescape")
        delete = server.cli(*(("-n", key.database) if key.database else ()), "DEL", name)
        yield server.finding(
            WARNING, "stuck-lock", "Clients probably wait for a lock that never expires",
            f"The key {shown(key.name, key.database)} has no TTL. Clients keep trying to set a key that exists, and "
            f"none was deleted {server.span}.",
            [
                Step("If its holder has ended, delete the lock", delete, f"the key {shown(key.name, key.database)}"),
                Step("Take locks with SET, NX and PX in one command", phase=PREVENT),
            ],
            who=server.senders(each for each in ("setnx", "set") if each in server.calls),
        )  # fmt: skip


@server_rule(rank=210)
def aborted_transactions(server: Server) -> Iterator[Finding]:
    watched, changed = min(server.successes("watch"), server.successes("exec")), changes(server)
    if watched >= TRANSACTIONS and changed and changed <= watched / 2:
        yield server.finding(
            WARNING, "aborted-transactions", "Most transactions are aborted, because clients WATCH the same keys",
            f"{number_of(watched, 'transaction')} with WATCH made at most {number_of(changed, 'change')} "
            f"{server.span}.",
            [Step("Replace WATCH with a script, or with one atomic command")], who=server.senders(["exec", "watch"]),
            leads_to=["cpu"],
        )  # fmt: skip


@server_rule(rank=260)
def short_ttls(server: Server) -> Iterator[Finding]:
    """Only a notice: keys that limit a rate, or filter duplicates, are meant to expire unread."""
    hits, misses, expired = map(server.growth, ("keyspace_hits", "keyspace_misses", "expired_keys"))
    if expired * 2 >= misses >= max(MISSES, 10 * hits):
        yield server.finding(
            NOTICE, "short-ttl", "Keys expire before they are read",
            f"{misses:.0f} of {number_of(hits + misses, 'read')} found no key, "
            f"and {number_of(expired, 'key')} expired {server.span}.",
            [Step("If this is a cache, check the length and the unit of its TTLs")], who=server.senders(server.time_us),
        )  # fmt: skip
