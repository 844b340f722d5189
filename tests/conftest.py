"""What every test run needs: which build mode is under test, and which peers may be absent.

GOSSAMER_TEST_MODE is compiled, interpreted or installed (either); the run refuses to start in another.
GOSSAMER_REQUIRE_PEERS=1 turns every skipped comparison with a peer into a failure.
support/variables.py has the variables for the seed and for the slow, realistic ways to run.
"""

import gc
import os
import random
import re
import shutil
import subprocess
from collections import Counter
from collections.abc import Generator, Iterator

import pytest
from hypothesis import HealthCheck, core, settings
from hypothesis.internal.conjecture import providers

from gossamer.base import build
from gossamer.base.compat import Compat
from support.fork_server import FIRST_USE_IMPORTS, ForkServer
from support.programs import OPTIONAL, absent_program
from support.servers import ServerProcess, server_environment
from support.variables import REALISTIC, SEED
from support.web.browser import Browser

pytest_plugins = [
    "support.cases",
    "support.cpu_times",
    "support.fixtures",
    "support.tiers",
    "support.workers",
]

IS_CAMPAIGN = "GOSSAMER_EXAMPLES" in os.environ  # Hypothesis then draws new examples even without a seed
settings.register_profile(
    "gossamer",
    deadline=None,  # a busy machine proves nothing about an example
    suppress_health_check=[HealthCheck.too_slow],
    database=None,  # with stored examples, a run would depend on earlier runs
    derandomize=not SEED and not IS_CAMPAIGN,
    print_blob=True,
)
settings.load_profile("gossamer")
core.global_force_seed = SEED or None  # as --hypothesis-seed does
# Hypothesis draws literals from whichever modules a process has imported, so a derandomized test would depend on
# the tests that ran before it. It has no setting for that.
if hasattr(providers, "_local_constants") and not IS_CAMPAIGN:
    providers._get_local_constants = lambda: providers._local_constants

# `make test` fixes the hash seed of this process. Its servers must not inherit it: they are to differ from each other.
os.environ.pop("PYTHONHASHSEED", None)

PEERS = ("redis-server", "redis-cli", "redis-benchmark", "valkey-server", "node")
FORK_SERVER = ForkServer(server_environment())
FORKING_SERVER_TESTS = {
    "acceptor", "aof_reload", "certificate_users", "children", "cluster_bus", "handing_over", "listening", "shutdown",
    "shutdown_signals", "tls",
}  # fmt: skip
WITH_SHORT_FILES = {"base", "commands", "config", "conformance", "datatypes", "engine", "keyspace", "resp"}


def peers_required() -> bool:
    return os.environ.get("GOSSAMER_REQUIRE_PEERS") == "1"


def peer_version(program: str) -> str:
    path = shutil.which(program)
    if path is None:
        return "absent"
    words = subprocess.run([path, "--version"], capture_output=True, text=True, check=False).stdout.split()
    for word in words:
        if word.removeprefix("v=")[:1].isdigit():
            return word.removeprefix("v=")
    return words[-1] if words else "present"


def pytest_configure(config: pytest.Config) -> None:
    wanted = os.environ.get("GOSSAMER_TEST_MODE", "installed")
    if wanted not in ("installed", build.mode()):
        raise pytest.UsageError(
            f"the {wanted} mode is to be tested, but {build.__file__} runs {build.mode()}"
        )
    ForkServer.seed = SEED
    Browser.prefers_shell = ForkServer.skips_teardown = not REALISTIC
    FORK_SERVER.imports_early = () if REALISTIC else FIRST_USE_IMPORTS


@pytest.hookimpl(optionalhook=True)
def pytest_worker_started() -> None:
    FORK_SERVER.start_templates()


def pytest_report_header(config: pytest.Config) -> list[str]:
    peers = ", ".join(f"{program} {peer_version(program)}" for program in PEERS)
    required = " (required)" if peers_required() else ""
    return [
        f"gossamer: {build.mode()}, from {os.path.dirname(build.__file__)}",
        f"peers{required}: {peers}",
        run_settings(config),
    ]


def run_settings(config: pytest.Config) -> str:
    """What repeats this run."""
    size = config.getoption("size")
    return f"run with: GOSSAMER_TEST_SEED={SEED} GOSSAMER_TEST_REALISTIC={REALISTIC:d} --size {size}"


def pytest_make_parametrize_id(val: object) -> str | None:
    """An emulated version appears in a test's name as it is written in the directive `compat`."""
    return val.name if isinstance(val, Compat) else None


@pytest.fixture(scope="module", autouse=True)
def directory_left_as_found() -> Iterator[None]:
    """A server inside the process of the tests changes to its own directory, which is gone after it."""
    before = os.getcwd()
    yield
    os.chdir(before)


@pytest.fixture(scope="session", autouse=True)
def state_directory(tmp_path_factory: pytest.TempPathFactory) -> None:
    """The tools keep journals and removed keys there, by default in the user's home."""
    os.environ["XDG_STATE_HOME"] = str(tmp_path_factory.mktemp("state"))


@pytest.fixture(scope="module", autouse=True)
def forked_servers(request: pytest.FixtureRequest) -> None:
    """Most tests in server/ are about the process itself, so each of their servers gets a new interpreter."""
    path = request.path
    is_about_process = (
        path.parent.name == "server" and path.stem.removeprefix("test_") not in FORKING_SERVER_TESTS
    )
    ServerProcess.fork_server = None if is_about_process else FORK_SERVER


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Keep the garbage collector away from the millions of objects that last as long as the run."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.set_threshold(20_000)  # many tests build syntax trees and data sets out of small objects
        gc.enable()


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Files with long tests start first and short files last, so that no core is idle at the end."""
    longest = {item.path for item in items if item.get_closest_marker("long")}
    items.sort(key=lambda item: (item.path not in longest, item.path.parent.name in WITH_SHORT_FILES))


def pytest_runtest_setup(item: pytest.Item) -> None:
    """What a test draws depends on its name and the seed, and not on the tests before it."""
    random.seed(f"{item.nodeid} {SEED}" if SEED else item.nodeid)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    program = "" if call.excinfo is None or peers_required() else absent_program(call.excinfo.value)
    if program:  # before the report is made, because formatting a failure is slow
        with pytest.raises(pytest.skip.Exception) as call.excinfo:
            pytest.skip()
    report = yield
    if program:
        report.longrepr = (str(item.path), item.location[1] or 0, f"{program} is not installed")
    skipped = report.skipped and not hasattr(report, "wasxfail")
    if skipped and peers_required() and item.get_closest_marker("peers"):
        report.outcome = "failed"
        report.longrepr = f"GOSSAMER_REQUIRE_PEERS=1, and this was skipped: {reason_of(report)}"
    return report


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report() -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    report = yield
    if peers_required() and report.skipped:
        report.outcome = "failed"
        report.longrepr = f"GOSSAMER_REQUIRE_PEERS=1, and this file was skipped: {reason_of(report)}"
    return report


def pytest_terminal_summary(terminalreporter) -> None:
    """One line for each missing program, and for each other reason to skip. `-rs` lists the tests."""
    if terminalreporter.stats.keys() & {"failed", "error"}:  # -q hides the header
        terminalreporter.line(run_settings(terminalreporter.config))
    missing, others = Counter(), Counter()
    for report in terminalreporter.stats.get("skipped", ()):
        reason = reason_of(report).removeprefix("Skipped: ")
        programs = re.sub(r" is (absent|not installed)$", "", reason).split(", ")
        if all(
            re.fullmatch(f"{OPTIONAL}|axe-core|weed|seaweedfs", each) and " " not in each for each in programs
        ):
            missing.update(programs)
        else:
            others[reason] += 1
    for reason, count in sorted(others.items()):
        terminalreporter.line(f"{count:5} not run: {reason}")
    for program, count in sorted(missing.items()):
        terminalreporter.line(f"{count:5} not run: {program} is not installed")
    if missing:
        terminalreporter.line(
            "To install these programs (Debian 12, as root, with micromamba): .ci/run peers"
        )


def reason_of(report: pytest.TestReport | pytest.CollectReport) -> str:
    return str(report.longrepr[2]) if isinstance(report.longrepr, tuple) else str(report.longrepr)
