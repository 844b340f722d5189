"""Measures rows on servers that stay up, in short alternating runs."""

from __future__ import annotations

import contextlib
import functools
import random
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

from bench.commands.cases import SETUP, Case
from bench.commands.datasets import LENGTH_COMMANDS, Dataset
from bench.generator import PASS, LoadFailed, Run, drive
from bench.machine import PEERS, REFERENCE, SUBJECT, BenchmarkServer, two_cores
from bench.ratios import paired_median
from gossamer.resp.requests import request_bytes
from support.wire import Reply

PIPELINE = 16
RUN_US = 10_000  # of the server's CPU time
MOST_CLIENTS = 16
PASSES = 40  # through a row's requests, each with other members
FIRST_KEY = f"key:{0:012}"
COMPAT = "redis:8.8"


@dataclass
class Result:
    case: Case
    runs: dict[str, list[Run]] = field(default_factory=dict)  # by server; without peers that lack the command

    def costs(self, name: str, clock: str) -> list[float]:
        """Microseconds per request in each run."""
        return [run.cpu_us if clock == "cpu" else 1e6 / run.per_second for run in self.runs[name]]

    def ratio(self, clock: str) -> float:
        """Speed relative to the better peer: the median over neighbouring runs."""
        ours = self.costs(SUBJECT, clock)
        return min(paired_median(self.costs(name, clock), ours) for name in self.runs if name != SUBJECT)


@functools.lru_cache(maxsize=2)
def fillings(dataset: Dataset, with_other: bool, number: str) -> list[list[bytes]]:
    """The requests that create the keys with this number."""
    requests = dataset.filling(f"key:{number}")
    if with_other:
        requests += dataset.filling(f"other:{number}", dataset.size // 2)
    return requests


@functools.lru_cache(maxsize=1)
def encoded_requests(case: Case, payload: bytes) -> bytes:
    rng = random.Random(0)
    passes = 1 if payload else PASSES
    return b"".join(request_bytes(each) for _ in range(passes) for each in case.requests(rng, payload))


def check_data(case: Case, call: Callable[..., Reply]) -> None:
    """Raise unless the first key has the encoding and the size of the row's data set."""
    dataset = case.dataset
    if dataset.type == "none":
        return
    sketch = dataset.type == "hyperloglog"
    encoding = call("PFDEBUG" if sketch else "OBJECT", "ENCODING", FIRST_KEY).value
    length = call(LENGTH_COMMANDS[dataset.type], FIRST_KEY).value
    excess = 100 if "MAXLEN ~" in case.template else 0  # a node of a stream
    expected = {dataset.encoding.encode()}
    if dataset.encoding == "listpackex":
        expected.add(b"hashtable")  # Gossamer's name for every hash with expiring fields
    if encoding not in expected or not (sketch or 0 <= length - dataset.size <= excess):
        raise LoadFailed(f"the value is {encoding} of {length}, not {dataset.name}")


class Contender:
    """A server, and the data that it has."""

    def __init__(self, server: BenchmarkServer) -> None:
        self.server = server
        self.client = server.client()
        self.loaded: tuple[Dataset, bool, str] | None = None
        for request in SETUP:
            reply = self.client.call(*request)
            assert not reply.is_error, reply

    def state(self, case: Case) -> tuple[Dataset, bool, str]:
        changes = self.client.info("persistence")["rdb_changes_since_last_save"]
        return case.dataset, case.has_other, changes

    def load(self, case: Case) -> None:
        if self.loaded == self.state(case):
            return
        self.client.call("FLUSHALL", "SYNC")
        if requests := fillings(case.dataset, case.has_other, PASS):
            data, keys = b"".join(map(request_bytes, requests)), case.dataset.keys
            pipeline = max(1, min(500, 200_000 * len(requests) // len(data)))
            drive(self.server, data, keys, clients=1, pipeline=pipeline, count=keys * len(requests))
        self.loaded = self.state(case)

    def requests(self, case: Case) -> bytes:
        payload = self.client.call("DUMP", FIRST_KEY).value if "$payload" in case.template else b""
        return encoded_requests(case, payload)


@contextlib.contextmanager
def started(commands: dict[str, list[str]]) -> Iterator[dict[str, Contender]]:
    with contextlib.ExitStack() as stack:
        contenders = {}
        for name, command in commands.items():
            arguments = ["--compat", COMPAT] if name not in PEERS else []
            server = stack.enter_context(BenchmarkServer(name, command, arguments))
            server.start()
            server.pin(two_cores()[0])
            contenders[name] = Contender(server)
            stack.enter_context(contenders[name].client)
        yield contenders


def estimated_cost_us(run: Run) -> float:
    """For the length of the next run. A very short run may end before the server's CPU clock is updated."""
    return run.cpu_us or 1e6 / run.per_second


def measure(contenders: dict[str, Contender], result: Result, turns: int) -> None:
    """Add `turns` runs of each server that has the row's commands. An error reply in a run raises LoadFailed."""
    case = result.case
    pipeline = 1 if case.reconnect else PIPELINE // case.length * case.length
    requests: dict[str, bytes] = {}

    def run(name: str, number: int, clients: int, cpu_us: float) -> Run:
        batches = max(clients, int(RUN_US / cpu_us / pipeline))
        return drive(
            contenders[name].server, requests[name], case.dataset.keys, clients=clients, pipeline=pipeline,
            count=batches * pipeline, run=number, subscribers=case.subscribers, greeting=case.greeting,
            reconnect=case.reconnect,
        )  # fmt: skip

    cost_us: dict[str, float] = {}
    refusals = []
    for name, contender in contenders.items():
        try:
            contender.load(case)
            requests[name] = contender.requests(case)
            cost_us[name] = estimated_cost_us(run(name, 0, 1, RUN_US))
        except LoadFailed as failure:
            if name == SUBJECT or ": -ERR" not in str(failure):
                raise
            refusals.append(str(failure))
    if len(cost_us) < 2:
        raise LoadFailed(f"no peer runs it: {'; '.join(refusals)}")
    for number in range(1, turns + 2):  # the first round warms up
        if number <= 2:
            clients = max(1, min(MOST_CLIENTS, int(RUN_US / 2 / max(cost_us.values()) / pipeline)))
        for name in cost_us:
            found = run(name, number, clients, cost_us[name])
            cost_us[name] = estimated_cost_us(found)
            if number > 1:
                result.runs.setdefault(name, []).append(found)
    for name in cost_us.keys() & {SUBJECT, REFERENCE}:  # Valkey has other encodings
        try:
            check_data(case, contenders[name].client.call)
        except LoadFailed as failure:
            raise LoadFailed(f"{name}: {failure}") from None
