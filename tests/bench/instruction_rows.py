"""The rows that instructions.py counts: the loads of `make campaign NAME=bench` with fewer keys, and one row
of each command."""

from __future__ import annotations

import random
import zlib
from collections.abc import Iterator
from dataclasses import dataclass, replace

from bench.commands.cases import CASES, Case
from bench.commands.measure import COMPAT, fillings
from bench.generator import PASS, UNIFORM, encoded, text
from bench.loads import FURTHER_LOADS, LOADS, Load
from gossamer.resp.requests import request_bytes

SCALE = 200  # a load has this many times fewer keys, and as much less memory
FEWEST_KEYS = 10
LOAD_REQUESTS = 480
LOAD_BYTES = 200_000  # a load with long requests sends fewer
BATCH_BYTES = 60_000  # more would not fit in the socket, and the number of reads would vary
COMMAND_PASSES = 32  # through a row's requests, each with other members


@dataclass(frozen=True)
class System:
    """What the servers of a row are started with. Rows with the same system share its servers."""

    directives: str = ""
    has_tls: bool = False
    has_replica: bool = False
    is_group: bool = False  # the clients connect to a follower, and all members are counted


@dataclass(frozen=True)
class Row:
    """Requests are in RESP, with the placeholders of generator.py. A RESTORE gets the DUMP of the first key."""

    name: str
    requests: tuple[bytes, ...]
    filling: tuple[bytes, ...] = ()
    filling_count: int = 0  # of requests
    keys: int = FEWEST_KEYS
    system: System = System()
    clients: int = 1
    pipeline: int = 16
    rounds: int = 8  # in each, every client sends one pipeline
    greeting: str = "PING"
    reconnect: bool = False
    subscribers: int = 0
    blocked_request: str = ""  # each of the row's requests serves a client that has sent this one

    @property
    def request_count(self) -> int:
        return self.clients * self.pipeline * self.rounds


def each_encoded(*requests: str) -> tuple[bytes, ...]:
    return tuple(encoded([request]) for request in requests)


def load_row(load: Load, pipeline: int) -> Row:
    clients = max(1, load.clients // 5)
    count = min(LOAD_REQUESTS, LOAD_BYTES // len(load.requests[-1]))
    pipeline = max(1, min(pipeline, BATCH_BYTES // len(load.requests[-1])))
    return Row(
        f"{load.name}, pipeline {pipeline}",
        each_encoded(*load.requests),
        each_encoded(*load.filling),
        filling_count=max(FEWEST_KEYS, (load.filled_keys or load.keys) // SCALE),
        keys=max(FEWEST_KEYS, load.keys // SCALE),
        system=System(load.directives, has_tls=load.tls),
        clients=clients,
        pipeline=pipeline,
        rounds=max(1, count // (clients * pipeline)),
        reconnect=load.reconnect,
        subscribers=load.subscribers,
    )


def command_row(case: Case) -> Row:
    rng = random.Random(0)
    passes = [case.requests(rng, b"$payload") for _ in range(COMMAND_PASSES)]
    filling = fillings(case.dataset, case.has_other, PASS)
    keys = max(2, case.dataset.keys // 16)
    pipeline = 1 if case.reconnect else 16 // case.length * case.length
    return Row(
        case.name,
        tuple(request_bytes(request) for requests in passes for request in requests),
        tuple(map(request_bytes, filling)),
        filling_count=keys * len(filling),
        keys=keys,
        system=System(f"--compat {COMPAT}"),
        pipeline=pipeline,
        rounds=128 // pipeline,
        greeting=case.greeting,
        reconnect=case.reconnect,
        subscribers=case.subscribers,
    )


def one_case_of_each() -> Iterator[Case]:
    """Each line of the command benchmark on one of its encodings, at the smallest size."""
    by_title: dict[str, dict[tuple[str, str], Case]] = {}
    for case in CASES:
        by_title.setdefault(case.title, {}).setdefault((case.dataset.type, case.dataset.encoding), case)
    for title, by_encoding in by_title.items():
        cases = list(by_encoding.values())
        if len({case.dataset.type for case in cases}) > 2:  # such as DUMP, with other code for each type
            yield from cases
        else:
            yield cases[zlib.crc32(title.encode()) % len(cases)]


def blocking_rows() -> Iterator[Row]:
    push = each_encoded("RPUSH list job")
    yield Row("BLPOP and RPUSH", push, blocked_request="BLPOP list 0")
    yield Row("BLPOP with a timeout, and RPUSH", push, blocked_request="BLPOP list 1000")
    yield Row(
        "XREADGROUP and XADD",
        each_encoded("XADD stream MAXLEN 10 * field value"),
        each_encoded("XGROUP CREATE stream workers $ MKSTREAM"),
        filling_count=1,
        blocked_request="XREADGROUP GROUP workers one BLOCK 0 COUNT 1 NOACK STREAMS stream >",
    )


def topology_rows() -> Iterator[Row]:
    write = f"SET key:{UNIFORM} {text(100)}"
    filled = Row("", (), each_encoded(write), filling_count=100, clients=10)
    systems = {"with a replica": System(has_replica=True), "through a follower": System(is_group=True)}
    for place, system in systems.items():
        for request in (f"GET key:{UNIFORM}", write):
            for pipeline in (1, 16):
                name = f"{request[:3]} {place}, pipeline {pipeline}"
                yield replace(
                    filled, name=name, requests=each_encoded(request), system=system, pipeline=pipeline
                )


def all_rows() -> list[Row]:
    return [
        *(load_row(load, pipeline) for load in LOADS for pipeline in (16, 1)),
        *(load_row(load, 1 if load.reconnect else 16) for load in FURTHER_LOADS),
        *blocking_rows(),
        *topology_rows(),
        *map(command_row, one_case_of_each()),
    ]
