"""`--size small` leaves out only what another case repeats. Two variables, and not the size, say how tests run."""

import itertools
import json
import os
import re
import shutil
import subprocess
import sys
from functools import cache
from pathlib import Path

import pytest

from support.cases import CURRENT, repeats, sample
from support.servers import CURRENT_PEERS, server_environment

TESTS = Path(__file__).parent
# A test file that records which of its cases run, in which way, and with which random values.
PROBE = """
import json, os, random, sys
from pathlib import Path

import pytest
from hypothesis import given, settings, strategies

from support import fixtures
from support.fork_server import ForkServer
from support.forked_python import forked_python
from support.web.browser import Browser

seen = {"cases": []}

@pytest.mark.sample(1)
@pytest.mark.parametrize("case", range(3))
def test_case(case):
    seen["cases"].append(case)

@pytest.fixture
def simulations(monkeypatch):
    started = []
    monkeypatch.setattr(fixtures, "simulation", lambda **_: fixtures.nullcontext(started.append(1)))
    return started

def test_ways(simulations, mainly_simulated, all_cases, monkeypatch):
    with forked_python() as python:
        is_forked = python != [sys.executable]
    seen["fast"] = [is_forked, ForkServer.skips_teardown, Browser.prefers_shell, bool(simulations)]
    seen["all_cases"], seen["random"], seen["examples"] = all_cases, random.random(), []

    @settings(max_examples=5)
    @given(strategies.integers())
    def draw(number):
        seen["examples"].append(number)

    draw()
    monkeypatch.setattr("subprocess.Popen", lambda *_, env, **__: env["PYTHONHASHSEED"])
    forks = ForkServer(os.environ)
    forks.start_templates()
    seen["hash_seeds"] = [seed for _, seed in forks.templates]
    Path("seen.json").write_text(json.dumps(seen))
"""


def test_a_case_is_left_out_only_if_a_current_release_of_its_product_runs_it():
    kept = [
        "a[x-redis:7.2]",
        "a[x-redis:8.8]",
        "a[x-redis:8.12]",
        "a[only here-redis:7.0]",
        "a[x-valkey:8.0]",
        "b[redis-server]",
        "b[gossamer]",
        "c[valkey-server-9-2]",
        "c[valkey-server-3]",
        "d[redis:8.8-valkey:9.1]",
    ]
    older = ["a[x-redis:7.0]", "a[x-redis:7.4]", "c[valkey-server-2]", "d[redis:8.8-valkey:8.0]"]
    assert repeats(kept + older) == set(older)


def test_the_newest_peers_are_current():
    for product in ("redis", "valkey"):
        newest = [mode for mode in CURRENT_PEERS if mode.startswith(product)][-1]
        assert {newest, CURRENT_PEERS[newest]} <= CURRENT


def test_a_sample_of_a_product_has_every_value():
    cases = [set(case) for case in itertools.product("abc", "defg", "hi")]
    chosen = sample(cases, 4)
    assert len(set(chosen)) == 4 and set().union(*(cases[at] for at in chosen)) == set("abcdefghi")


def test_a_sample_of_a_list_is_spread_over_it():
    chosen = sample([{str(number)} for number in range(100)], 10)
    assert {position // 20 for position in chosen} == set(range(5))


def test_a_sample_has_gossamer_and_every_current_release():
    cases = [{"redis-server"}, {"gossamer"}, {"redis-server-8.8"}, {"valkey-server-9"}]
    assert sorted(sample(cases, 1)) == [1, 2, 3]


@pytest.fixture(scope="module")
def probe(tmp_path_factory):
    """Runs PROBE under the suite's conftest.py, and returns what it has recorded."""
    if sys.platform != "linux":
        pytest.skip("only Linux has the fast ways to run tests")
    directory = tmp_path_factory.mktemp("probe")
    shutil.copy(TESTS / "conftest.py", directory)
    shutil.copy(TESTS.parent / "pyproject.toml", directory)
    (directory / "test_probe.py").write_text(PROBE)

    @cache
    def run(*options, seed="", realistic="", ci=""):
        environment = {name: value for name, value in server_environment().items() if name != "CI"}
        environment["PYTHONPATH"] += os.pathsep + str(TESTS)
        environment |= {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTHONHASHSEED": seed or "0"}
        environment |= {"GOSSAMER_TEST_SEED": seed, "GOSSAMER_TEST_REALISTIC": realistic}
        environment |= {"CI": ci} if ci else {}
        command = [sys.executable, "-m", "pytest", "test_probe.py", *options]
        done = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True)
        assert done.returncode == 0, done.stdout + done.stderr
        assert f"GOSSAMER_TEST_SEED={seed or 0} " in done.stdout
        return json.loads((directory / "seen.json").read_text())

    return run


@pytest.mark.processes
def test_the_size_changes_nothing_but_the_selection(probe):
    small = probe()
    assert small["cases"] == [0] and not small["all_cases"] and small["fast"] == [True] * 4
    assert probe("--size", "full") == small | {"cases": [0, 1, 2], "all_cases": True}


@pytest.mark.processes
def test_the_former_option_still_chooses_the_size(probe):
    assert probe("--cases", "all") == probe("--size", "full")
    assert probe("--size", "full", "--cases", "main") == probe()


@pytest.mark.processes
def test_a_realistic_run_has_the_same_cases_and_values(probe):
    assert probe(realistic="1") == probe() | {"fast": [False] * 4}


@pytest.mark.processes
def test_the_seed_alone_decides_the_random_values(probe):
    usual, seeded = probe(), probe(seed="7")
    assert {name for name in usual if usual[name] != seeded[name]} == {"random", "examples", "hash_seeds"}
    assert len(set(usual["hash_seeds"])) == len(set(seeded["hash_seeds"])) == 3
    assert probe(seed="7", ci="true") == seeded


def test_no_shared_fixture_or_helper_asks_for_the_size():
    """They decide how tests run. The catalogue of incidents only generates more cases at the full size."""
    shared = [*TESTS.glob("support/**/*.py"), *TESTS.rglob("conftest.py")]
    asking = [path for path in shared if re.search(r"\b(all_cases|is_full_size)\b", path.read_text("utf-8"))]
    assert asking == [TESTS / "support/cases.py", TESTS / "ops/incidents/conftest.py"]
