"""The command benchmark has a row for every data command, and each row measures what it says."""

import random
import re

import pytest

from bench.commands import part
from bench.commands.cases import CASES, SETUP, Case
from bench.commands.datasets import HASHES
from bench.commands.measure import FIRST_KEY, Result, check_data, fillings
from bench.generator import NEW_ID, LoadFailed, Run
from gossamer.base.compat import REDIS_88
from gossamer.commands.table import ADMIN, MODULE
from gossamer.engine.observation.command_docs import DOCS
from scaling.requests import DATA_GROUPS
from scaling.scenarios import leaves
from support.in_process.engines import new_client

# They wait for another server; OBJECT FREQ needs another eviction policy.
WITHOUT_ROW = {b"migrate", b"wait", b"waitaof", b"object|freq"}
AFTER_THE_PEERS = ("8.10.0", "8.12.0")  # no installed server has the commands of these releases


@pytest.fixture(scope="module")
def client():
    client = new_client(REDIS_88)
    for request in SETUP:
        assert not client.call(*request).is_error
    return client


def test_every_data_command_has_a_row(client):
    named = set()
    for case in CASES:
        for request in case.title.lower().encode().split(b";"):
            words = request.split()
            named |= {words[0], b"|".join(words[:2])}
    wanted = {
        command.full_name
        for command in leaves(client.engine.commands.by_name)
        if DOCS.record(command.full_name, REDIS_88).get("group") in (*DATA_GROUPS, "generic")
        and DOCS.record(command.full_name, REDIS_88)["since"] not in AFTER_THE_PEERS
        and not command.flags & (ADMIN | MODULE)
        and not command.full_name.endswith(b"|help")
    }
    assert len(wanted) > 200
    assert wanted - named == WITHOUT_ROW


def test_names_are_unique_and_every_connection_starts_at_a_first_request():
    assert len({case.name for case in CASES}) == len(CASES)
    assert max(case.length for case in CASES) <= 6


def run_passes(client, case):
    """The number of keys after each of three passes through the row's requests."""
    client.call("FLUSHALL")
    for request in fillings(case.dataset, case.has_other, FIRST_KEY[-12:]):
        assert not client.call(*request).is_error, case.name
    payload = client.call("DUMP", FIRST_KEY).value if "$payload" in case.template else b""
    rng, counts = random.Random(0), []
    for number in range(3):
        for request in case.requests(rng, payload):
            words = [word.replace(NEW_ID.encode(), b"%d" % (10**11 + number)) for word in request]
            reply = client.call(*[re.sub(rb"@@\w{7}___", b"0" * 12, word) for word in words])
            assert not reply.is_error and not reply.is_null, (case.name, reply)
        check_data(case, client.call)
        counts.append(client.call("DBSIZE").value)
    return counts


@pytest.mark.slow
@pytest.mark.parametrize("group", part.GROUPS)
def test_requests_succeed_and_leave_the_data_as_large_as_it_was(client, group):
    smallest = {}
    for case in CASES:
        if case.group == group:
            smallest.setdefault((case.template, case.dataset.type, case.dataset.encoding), case)
    for case in smallest.values():
        counts = run_passes(client, case)
        assert counts[1] == counts[2] or "STORE" in case.template, case.name


def test_a_row_that_uses_up_its_data_is_detected(client):
    with pytest.raises(LoadFailed, match="of 9, not hash listpack 10"):
        run_passes(client, Case("hash", "HDEL $key $member", HASHES[0]))


def test_a_row_is_compared_with_the_better_peer_that_has_the_command(tmp_path):
    def result(case, **cpu_us):
        return Result(case, {name: [Run(1e6, us, 1)] for name, us in cpu_us.items()})

    results = [result(CASES[0], gossamer=1, a=3, b=2), result(CASES[1], gossamer=2, b=1)]
    assert part.missed_bounds(results, "cpu") == [
        f"{CASES[1].name}: 0.500 < 0.8",
        "geometric mean of the commands: 1.000 < 1.1",
    ]
    assert [result.ratio("wall") for result in results] == [1, 1]
    part.write_pages(tmp_path / "benchmarks.md", results, ["gossamer", "a", "b"], "cpu", "Method.")
    assert "Method." in (tmp_path / "benchmarks.md").read_text()
    assert [
        line.split(",")[-5:] for line in (tmp_path / "benchmarks/commands.csv").read_text().splitlines()
    ] == [
        ["ratio", "gossamer_cpu_us", "a_cpu_us", "b_cpu_us", "measured with"],
        ["0.50", "2.00", "", "1.00", "Method."],
        ["2.00", "1.00", "3.00", "2.00", "Method."],
    ]
