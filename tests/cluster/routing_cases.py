"""The requests whose routing is checked in every state of a slot."""

from __future__ import annotations

from collections.abc import Iterator

from support.systems.cluster_load import tag_of
from support.systems.still_cluster import ME, OTHER, THIRD, Asked, SilentMembers

# Whose slot it is, and what happens to it; on a replica "mine" are those of its primary.
SLOTS = {
    ("mine", "stable"): 10,
    ("mine", "migrating"): 11,
    ("mine", "importing"): 12,
    ("other", "stable"): 6000,
    ("other", "migrating"): 6001,
    ("other", "importing"): 6002,
    ("nobody", "stable"): 16300,
    ("nobody", "migrating"): 16301,
    ("nobody", "importing"): 16302,
}
ELSEWHERE = 7  # another slot of "mine"
TAGS = {slot: tag_of(slot) for slot in (*SLOTS.values(), ELSEWHERE)}


def nodes(members: SilentMembers, compat: str, is_replica: bool) -> str:
    """nodes.conf with these slots."""
    moves = [f"[{slot}->-{THIRD}]" for (_, kind), slot in SLOTS.items() if kind == "migrating"]
    moves += [f"[{slot}-<-{THIRD}]" for (_, kind), slot in SLOTS.items() if kind == "importing"]
    mine, other = ("", "0-5460") if is_replica else ("0-5460 ", "5461-10922")
    third = "5461-16000" if is_replica else "10923-16000"
    return (
        members.line(ME, OTHER if is_replica else "master", "1", 1, mine + " ".join(moves), compat)
        + members.line(OTHER, "master", "1" if is_replica else "2", 2, other, compat)
        + members.line(THIRD, "master", "3", 3, third, compat)
    )


def held_keys() -> Iterator[str]:
    """The keys that the node has from the start: in slots that are served here, or arrive."""
    for (owner, kind), slot in SLOTS.items():
        if kind == "importing" or owner == "mine":
            for name in "abc":
                yield f"{{{TAGS[slot]}}}{name}"


def key_pairs(slot: int) -> Iterator[tuple[str, str]]:
    """Two keys that are there, one of two, none."""
    for first, second in ("ab", "ax", "xy"):
        yield f"{{{TAGS[slot]}}}{first}", f"{{{TAGS[slot]}}}{second}"


def requests(a: str, b: str, port: int) -> Iterator[list[Asked]]:
    """What a client may ask with two keys of a slot."""
    other = f"{{{TAGS[ELSEWHERE]}}}q"
    yield [("GET", a)]
    yield [("MGET", a, b)]
    yield [("MGET", b, b)]
    yield [("APPEND", b, "")]
    yield [("SUNIONSTORE", a + "t", b + "u")]
    yield [("MGET", a, other)]
    yield [("PING",), ("DBSIZE",)]
    yield [("SPUBLISH", a, "m")]
    yield [("SSUBSCRIBE", a, b), ("SUNSUBSCRIBE", a)]
    yield [("SSUBSCRIBE", a, other)]
    yield [("MIGRATE", "127.0.0.1", port, b + "zz", 0, 5000)]
    yield [("MIGRATE", "127.0.0.1", port, "", 0, 5000, "KEYS", b + "zz", b + "zzz")]
    yield [("RESTORE-ASKING", b + "zz", 0, "x")]
    yield [("MULTI",), ("APPEND", b, ""), ("GET", a), ("EXEC",)]
    yield [("MULTI",), ("GET", a), ("GET", other), ("EXEC",)]
    yield [("MULTI",), ("GET", a), ("GET",), ("EXEC",)]
    yield [("MULTI",), ("GET", a), ("DISCARD",), ("GET", a)]
    yield [("WATCH", a), ("UNWATCH",)]
    yield [("COPY", a, other)]
    yield [("SORT", a + "l", "BY", "*")]
    yield [("SORT", a + "l", "GET", a + "*")]
    yield [("BLPOP", a + "l", b + "l", 0.01)]
    yield from scripts(a, b, other)


def scripts(a: str, b: str, other: str) -> Iterator[list[Asked]]:
    """Scripts that keep to the keys they were given, and others."""
    both = "return {redis.call('exists', ARGV[1]), redis.call('exists', ARGV[2])}"
    yield [("EVAL", "return redis.call('mget', KEYS[1], KEYS[2])", 2, a, b)]
    yield [("EVAL", "return 1", 2, a, other)]
    yield [("EVAL_RO", "return redis.call('get', KEYS[1])", 1, b)]
    yield [("EVAL", "return redis.pcall('append', ARGV[1], '')", 0, b)]
    yield [("EVAL", "return redis.pcall('mget', ARGV[1], ARGV[2])", 0, a, b)]
    yield [("EVAL", "return redis.pcall('mget', ARGV[1], ARGV[2])", 0, a, other)]
    for first_line in ("", "#!lua\n", "#!lua flags=allow-cross-slot-keys\n", "#!lua flags=no-cluster\n"):
        yield [("EVAL", first_line + both, 0, a, other)]
        yield [("EVAL", first_line + both, 1, a, a, other)]
    yield [("EVAL", "#!lua flags=no-writes\nreturn redis.call('get', KEYS[1])", 1, a)]


def all_cases(port: int) -> Iterator[list[Asked]]:
    """Every request in every state, with and without ASKING and READONLY."""
    for slot in SLOTS.values():
        for a, b in key_pairs(slot):
            for request in requests(a, b, port):
                yield request
                yield [("ASKING",), *request]
                yield [("READONLY",), *request]
                yield [("READONLY",), ("ASKING",), *request]
