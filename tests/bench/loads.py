"""The production-shaped loads of `make campaign NAME=bench`. Keys have 24 bytes."""

from __future__ import annotations

import hashlib
import random
from collections.abc import Sequence
from dataclasses import dataclass

from bench.commands.scripts import SCRIPTS
from bench.generator import AGAIN, CLIENT, NUMBER, ROUND, SERIAL, SKEWED, UNIFORM, argument, text

ANY, HOT, EACH, SAME, OWN = (f"application:{mark}" for mark in (UNIFORM, SKEWED, SERIAL, AGAIN, CLIENT))
SESSION = f"user 184467 created 1766650000 ip 203.0.113.57 csrf {text(32)} agent {text(110)} cart {text(180)}"
JOB = (
    f"status queued origin default timeout 180 created_at {text(27)} description {text(70)} data {text(600)}"
)
COUNTERS = " ".join(f"counter:{number} {1000 * number}" for number in range(20))

SCRIPT_OF_2_KB = "".join(
    f"if ARGV[9] == '{name}' then {SCRIPTS[name]} end\n" for name in ("token_bucket", "add_job", "start_job")
)
COMMENTS = "-- The next step moves the job from one list to another, and records an event.\n" * 400


@dataclass(frozen=True)
class Load:
    name: str
    requests: Sequence[str]
    filling: Sequence[str] = ()
    keys: int = 1_000_000
    directives: str = ""
    filled_keys: int = 0  # where it is not all of them
    clients: int = 50
    subscribers: int = 0
    tls: bool = False
    reconnect: bool = False  # a connection for each request, whatever the pipeline depth


def strings(size: int, key: str = EACH) -> list[str]:
    return [f"SET {key} {text(size)} EX 3600"]


def mixed_sizes(key: str) -> list[str]:
    """Log-normal sizes: the median is 200 bytes, one in a hundred is above 3 KB."""
    rng = random.Random(key)
    return [strings(1 + int(rng.lognormvariate(5.3, 1.2)), key)[0] for _ in range(499)]


def shuffled(requests: list[str]) -> list[str]:
    return random.Random(0).sample(requests, len(requests))


def cache(size: int) -> list[str]:
    """Nine reads to a write."""
    return shuffled([f"GET {ANY}"] * 91 + strings(size, ANY) * 10)


def evicting(limit: str, policy: str = "lru") -> str:
    return f"--maxmemory {limit} --maxmemory-policy allkeys-{policy}"


LOADS = (
    Load("GET 400 B", [f"GET {ANY}"], strings(400)),
    Load("SET EX 100 B", strings(100, ANY), strings(100)),
    Load("SET EX 400 B", strings(400, ANY), strings(400)),
    Load("GET 200 B, allkeys-lru", [f"GET {ANY}"], strings(200), directives=evicting("2gb")),
    Load("SET 1 KB, evicting", strings(1000, ANY), strings(1000), 10**7, evicting("200mb"), 250_000),
    Load("MGET of 20, 100 B", ["MGET" + f" {ANY}" * 20], strings(100)),
    Load("SET and GET 10 KB", [*strings(10_000, ANY), f"GET {ANY}"], strings(10_000), 20_000),
    Load("GET 100 KB", [f"GET {ANY}"], strings(100_000), 2000),
    Load(
        "cache, mixed sizes, skewed, LFU",
        shuffled([f"GET {HOT}"] * 2000 + mixed_sizes(HOT)),
        mixed_sizes(EACH),
        10**6,
        evicting("200mb", "lfu"),
        500_000,
    ),
    Load("cache, 10 million keys", cache(100), strings(100), 10**7, evicting("8gb")),
    Load(
        "sessions",
        [f"HGETALL {ANY}", f"HSET {SAME} seen {ROUND}", f"EXPIRE {SAME} 1800"],
        [f"HSET {EACH} {SESSION}"],
        200_000,
    ),
    Load(
        "HINCRBY, 20 fields",
        [f"HINCRBY {ANY} counter:{n} 1" for n in range(20)],
        [f"HSET {EACH} {COUNTERS}"],
        100_000,
    ),
    Load(
        "hashes with an 8 KB value",
        [f"HGET {ANY} status", f"HINCRBY {ANY} attempts 1"],
        [f"HSET {EACH} status queued attempts 1 data {text(8000)}"],
        20_000,
    ),
    Load(
        "rate limiter in MULTI",
        ["MULTI", f"INCR {HOT}", f"EXPIRE {SAME} 60", "EXEC"],
        [f"SET {EACH} 1 EX 600"],
    ),
    Load("locks", [f"SET {ANY} {text(32)} NX PX 30000", f"GET {SAME}", f"DEL {SAME}"]),
    Load(
        "job queue",
        [f"LPUSH queue {text(300)}", f"LMOVE queue {OWN} RIGHT LEFT", f"LREM {OWN} 1 {text(300)}"],
        [f"LPUSH queue {text(300)}"],
        100_000,
    ),
    Load(
        "capped lists",
        [f"LPUSH {ANY} {text(120)}", f"LTRIM {SAME} 0 49", f"LRANGE {ANY} 0 9"],
        [f"LPUSH {EACH}" + f" {text(120)}" * 50],
        20_000,
    ),
    Load(
        "stream groups",
        [
            f"XADD {OWN} MAXLEN ~ 10000 {ROUND}-1 kind order body {text(200)}",
            f"XREADGROUP GROUP workers one COUNT 10 STREAMS {OWN} >",
            f"XACK {OWN} workers {ROUND}-1",
        ],
        [f"XGROUP CREATE {EACH} workers $ MKSTREAM"],
        50,
    ),
    Load(
        "leaderboard",
        [
            f"ZINCRBY board 25 {ANY}",
            f"ZREVRANK board {SAME}",
            f"ZSCORE board {ANY}",
            "ZREVRANGE board 0 9 WITHSCORES",
        ],
        [f"ZADD board {UNIFORM} {EACH}"],
        300_000,
    ),
    Load(
        "tag sets",
        [f"SADD {ANY} tag:new", f"SISMEMBER {SAME} tag:17", f"SREM {SAME} tag:new", f"SMEMBERS {ANY}"],
        [f"SADD {EACH} " + " ".join(f"tag:{n}" for n in range(20))],
        100_000,
    ),
    Load("pub/sub, 10 subscribers", [f"PUBLISH events {text(200)}"], subscribers=10),
    Load(
        "SET EX 200 B, AOF",
        strings(200, ANY),
        strings(200),
        300_000,
        "--appendonly yes --auto-aof-rewrite-percentage 0",
    ),
    Load("cache, TLS", cache(200), strings(200), tls=True),
    Load("cache, cluster mode", cache(200), strings(200), directives="--cluster-enabled yes"),
    Load("cache, 1,000 connections", cache(200), strings(200), clients=1000),
)


def visitors(count: int) -> list[str]:
    return [f"PFADD {EACH} " + " ".join(f"{SERIAL}:{number}" for number in range(count))]


def scored_members(first: int, count: int) -> str:
    rng = random.Random(first)
    return f"ZADD scores:{first} " + " ".join(f"{rng.random()} member:{first + n}" for n in range(count))


def script(name: str, arguments: str) -> str:
    return f"EVALSHA {hashlib.sha1(SCRIPTS[name].encode()).hexdigest()} 1 {arguments}"


def new_script(source: str) -> list[str]:
    return ["SCRIPT LOAD " + argument(f"-- {ROUND}{NUMBER}\n{source}")]


def new_library(source: str) -> list[str]:
    code = f"#!lua name=new\n-- {NUMBER}\nredis.register_function('run', function(KEYS, ARGV) {source} end)"
    return [f"FUNCTION LOAD REPLACE {argument(code)}"]


def groups(count: int) -> list[str]:
    calls = (f"redis.call('XGROUP','CREATE',KEYS[1],'group:{n}','$','MKSTREAM')" for n in range(count))
    return [f"EVAL {';'.join(calls)} 1 {EACH}"]


# Less common loads. They have no bounds, and do not count for the mean.
FURTHER_LOADS = (
    Load(
        "queue of 2 KB jobs, BLMOVE",
        [f"LPUSH queue {text(2000)}", f"BLMOVE queue {OWN} RIGHT LEFT 1", f"LREM {OWN} 1 {text(2000)}"],
        [f"LPUSH queue {text(2000)}"],
        20_000,
    ),
    Load(
        "delayed jobs",
        [f"ZADD due {NUMBER} job:{NUMBER}", "ZRANGEBYSCORE due -inf +inf LIMIT 0 1", "ZPOPMIN due"],
        [f"ZADD due {SERIAL} {EACH}"],
        100_000,
    ),
    Load(
        "sliding window",
        [
            f"ZADD {ANY} {NUMBER} {NUMBER}",
            f"ZREMRANGEBYRANK {SAME} 0 -21",
            f"ZCARD {SAME}",
            f"EXPIRE {SAME} 600",
        ],
        keys=20_000,
    ),
    Load(
        "5,000 streams, three groups each",
        [
            f"XADD {ANY} MAXLEN ~ 100 * kind order body {text(100)}",
            *(f"XREADGROUP GROUP group:{n} one COUNT 10 NOACK STREAMS {SAME} >" for n in range(3)),
        ],
        groups(3),
        5000,
    ),
    Load(
        "5,000 streams, entries left pending",
        [
            f"XADD {ANY} MAXLEN ~ 100 * kind order body {text(100)}",
            f"XREADGROUP GROUP group:0 one COUNT 10 STREAMS {SAME} >",
            f"XPENDING {SAME} group:0",
        ],
        groups(1),
        5000,
    ),
    Load(
        "HSET and HEXPIRE",
        [f"HSET {ANY} token {text(40)}", f"HEXPIRE {SAME} 600 FIELDS 1 token", f"HGET {ANY} token"],
        [f"HSET {EACH} user 184467 token {text(40)}"],
        200_000,
    ),
    Load(
        "SET, RENAME and GETDEL", [f"SET new:{OWN} {text(200)}", f"RENAME new:{OWN} {ANY}", f"GETDEL {SAME}"]
    ),
    Load(
        "sparse PFADD and PFCOUNT",
        [f"PFADD {ANY} user:{ROUND}", f"PFCOUNT {SAME}"],
        visitors(100),
        50_000,
    ),
    Load(
        "ZINTERSTORE of 1,000 members each, 50 in common",
        [f"ZINTERSTORE {OWN} 2 scores:0 scores:950"],
        [scored_members(first, 1000) for first in (0, 950)],
        2,
        clients=10,
    ),
    Load("dense PFMERGE", [f"PFMERGE {OWN}:all {ANY} {ANY}"], visitors(4000), 200),
    Load("dense PFCOUNT of three", [f"PFCOUNT {ANY} {ANY} {ANY}"], visitors(4000), 200),
    Load("script: token bucket", [script("token_bucket", f"{ANY} 10 100")], keys=100_000),
    Load(
        "script: lock and unlock",
        [f"SET {OWN} {text(32)} NX PX 30000", script("release_lock", f"{OWN} {text(32)}")],
    ),
    Load("script: one line", [f"EVAL return(redis.call('GET',KEYS[1])) 1 {ANY}"], strings(100), 100_000),
    Load("new script: one line", new_script(SCRIPTS["read_key"]), clients=2),
    Load("new script: token bucket", new_script(SCRIPTS["token_bucket"]), clients=2),
    Load("new script: 2 KB", new_script(SCRIPT_OF_2_KB), clients=2),
    Load(
        "new script: 32 KB, mostly comments",
        # No server evicts the scripts of SCRIPT LOAD, and these would fill the memory.
        ["SCRIPT FLUSH SYNC", *new_script(COMMENTS + SCRIPTS["token_bucket"]) * 900],
        clients=2,
    ),
    Load("new function library: 2 KB", new_library(SCRIPT_OF_2_KB), clients=2),
    Load("GET, a connection for each request", [f"GET {ANY}"], strings(100), 100_000, reconnect=True),
    Load("SET 100 KB", strings(100_000, ANY), strings(100_000), 2000),
    Load(
        "APPEND 100 B to logs of 3 KB on average",
        [f"APPEND {ANY} {text(100)}"] * 29 + [f"DEL {ANY}"],
        strings(3000),
        20_000,
    ),
)
