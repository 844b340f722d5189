"""The pytest plugin: fixtures around one server of the test kit, which is reset for every test.

Owns the session's server, and its section in a failed test's report. This module imports only pytest, so runs
without these fixtures are not slowed down. Every pytest run loads it wherever Gossamer is installed, so it uses
nothing that pytest 7 lacks.

Every fixture is a plain `def`, so that it works with pytest-asyncio, anyio and unittest. With pytest-xdist
each worker is a process, and has its own server. At a server that `--gossamer-url` names, the workers take turns.

PYTEST_DONT_REWRITE: otherwise pytest warns when this module was imported before it, which `-W error` makes fatal.
"""

from __future__ import annotations

import argparse
import os
import sys
import tempfile
import warnings
import weakref
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import ExitStack
from importlib.machinery import ModuleSpec, PathFinder
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    import redis
    import redis.asyncio

    from gossamer.server.process.file_lock import FileLock
    from gossamer.testing.cluster import Cluster
    from gossamer.testing.group import Group
    from gossamer.testing.mock_routes import Routes
    from gossamer.testing.process.external import ExternalServer
    from gossamer.testing.sentinels import SentinelGroup
    from gossamer.testing.server import Server

MARKER = "gossamer(**options): options of gossamer.Server for this test: compat, users, data, directives of redis.conf"
COMMANDS_SHOWN = 50
LOG_LINES_SHOWN = 20


class LeftOverClients(pytest.PytestWarning):
    """A test has ended, but some of its clients are still blocked, subscribed or in a transaction."""


class WithoutRewriting:
    """A `sys.meta_path` finder that imports Gossamer's modules as usual, ahead of pytest's own finder.

    pytest rewrites the assertions in the whole package of a plugin. For the server, that takes seconds in every run
    that has no cached result: the first, each one in CI, and all of them with PYTHONDONTWRITEBYTECODE.
    """

    def find_spec(self, name: str, path: Sequence[str] | None, target: object = None) -> ModuleSpec | None:
        return PathFinder.find_spec(name, path) if name.startswith("gossamer.") else None

    def remove(self) -> None:
        sys.meta_path = [finder for finder in sys.meta_path if finder is not self]


def release_option(compat: str) -> dict[str, Any]:
    """The servers' option for a value of `gossamer_compat`. Raises UsageError if it names no release."""
    if not compat:
        return {}
    from gossamer.base.errors import ConfigError
    from gossamer.config.config import compat_named

    try:
        compat_named(compat.encode())
    except ConfigError as error:
        raise pytest.UsageError(f"gossamer_compat = {compat}: {error}") from None
    return {"compat": compat}


class Session:
    """The servers of one run of pytest, in one process."""

    def __init__(self, options: argparse.Namespace, compat: str) -> None:
        self.url: str | None = getattr(options, "gossamer_url", None)
        self.seed: int | None = getattr(options, "gossamer_seed", None)
        self.release = release_option(compat)  # for every server of a fixture
        self.server: Server | ExternalServer | None = None
        self.is_used = False  # a test may have changed the server since its last reset
        self.others: list[Any] = []  # servers that the current test has created
        self.topologies: list[Any] = []  # of the current test's topology fixtures
        self.routes: Routes | None = None  # of its `mock_redis`
        self.stopped_clocks: list[Any] = []  # while a debugger is active
        self.variables: dict[
            str, str | None
        ] = {}  # the original values of the environment variables that were set
        # The workers of pytest-xdist share the server at `url`. Each holds this lock from a test's start to the reset.
        self.turn: FileLock | None = None
        self.turn_path = ""  # in the process that starts the workers

    def take_turn(self) -> None:
        if self.turn is not None:
            self.turn.acquire(float("inf"))

    def end_turn(self) -> None:
        if self.turn is not None:
            self.turn.release()

    def find(self) -> Server | ExternalServer:
        """The server that all tests share. It starts with the first test that needs it."""
        self.take_turn()
        if self.server is None:
            if self.url:
                from gossamer.testing.process.external import ExternalServer

                # Assign only after start() has checked that the server is empty, because clean() would flush it.
                self.server = ExternalServer(self.url).start()
            else:
                from gossamer.testing.server import Server

                self.server = Server(seed=self.seed, **self.release).start()
        return self.server

    def clean(self) -> None:
        """Undo whatever the last test did to the shared server."""
        self.topologies, self.routes = [], None
        if self.server is not None and self.is_used:
            self.take_turn()
            self.server.end_mocks()
            self.server._test_number += 1
            if pools := list(self.server._pools):  # a client that is kept must not write into the next test
                from gossamer.testing.transport.connections import retire

                self.server._pools.clear()
                for pool in pools:
                    retire(pool)
            self.server.become()
            self.is_used = False
        self.end_turn()

    def route_topologies(self) -> None:
        """Tell `mock_redis` of the topologies, in whichever order the fixtures are set up."""
        if self.routes is not None:
            for topology in self.topologies:
                topology._add_routes(self.routes)

    def running(self) -> list[Any]:
        return [server for server in (self.server, *self.others) if server is not None]

    def set_variables(self, names: list[str]) -> None:
        """Set these environment variables to the server's URL."""
        server: Any = self.find()
        server.keeps_connections = True  # keep the application's global clients connected
        url = server.url
        for name in dict.fromkeys(names):
            self.variables[name] = os.environ.get(name)
            os.environ[name] = url

    def stop(self) -> None:
        for server in self.running():
            server.stop()
        self.server = None
        if self.turn_path:
            os.unlink(self.turn_path)
        for name, value in self.variables.items():
            if value is None:
                os.environ.pop(name, None)
            else:
                os.environ[name] = value


SESSIONS: weakref.WeakKeyDictionary[pytest.Config, Session] = weakref.WeakKeyDictionary()


def session_of(config: pytest.Config, options: argparse.Namespace | None = None) -> Session:
    if config not in SESSIONS:
        SESSIONS[config] = Session(options or config.option, config.getini("gossamer_compat"))
        config.add_cleanup(SESSIONS[config].stop)
    return SESSIONS[config]


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("gossamer", "a Redis server for tests")
    group.addoption(
        "--gossamer-url",
        dest="gossamer_url",
        metavar="URL",
        help="run on this server, which must be empty",
    )
    group.addoption(
        "--gossamer-seed",
        dest="gossamer_seed",
        type=int,
        metavar="N",
        help="use this seed, to repeat the random choices of an earlier run",
    )
    parser.addini("gossamer_compat", "the release that the fixtures' servers emulate, such as redis:8.8")
    parser.addini(
        "gossamer_env", "environment variables that are to hold the server's URL", type="args", default=[]
    )
    parser.addini(
        "gossamer_env_reset",
        "with gossamer_env, reset the server after tests without a fixture too",
        type="bool",
        default=True,
    )


@pytest.hookimpl(hookwrapper=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> Generator[None]:
    """Set the `gossamer_env` variables before Django's settings or a Celery app are imported."""
    finder = WithoutRewriting()
    sys.meta_path.insert(0, finder)
    early_config.add_cleanup(finder.remove)
    names = early_config.getini("gossamer_env")
    if names:
        session_of(early_config, early_config.known_args_namespace).set_variables(names)
    yield


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", MARKER)
    names = config.getini("gossamer_env")
    if names and config not in SESSIONS:  # a conftest.py has loaded the plugin
        session_of(config).set_variables(names)
    session_of(config)  # refuses a wrong option before any test runs
    if turn_path := getattr(config, "workerinput", {}).get("gossamer_turn"):
        from gossamer.server.process.file_lock import FileLock

        session_of(config).turn = FileLock(turn_path)


@pytest.hookimpl(optionalhook=True)
def pytest_configure_node(node: Any) -> None:
    """With `--gossamer-url`, tell a new worker of pytest-xdist which file the workers lock in turn."""
    session = session_of(node.config)
    if not session.url:
        return
    if not node.gateway.spec.popen:
        raise pytest.UsageError("--gossamer-url: workers on other machines would flush each other's keys")
    if not session.turn_path:
        descriptor, session.turn_path = tempfile.mkstemp(prefix="gossamer-", suffix=".lock")
        os.close(descriptor)
    node.workerinput["gossamer_turn"] = session.turn_path


# -- between tests ----------------------------------------------------------------------------------------


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None]:
    """With pytest-forked, stop the shared server, so that the test's process can start it on the same port."""
    session = session_of(item.config)
    if session.server is not None and (
        item.config.getoption("forked", False) or item.get_closest_marker("forked")
    ):
        session.server.stop()
        session.is_used = True
    yield


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    session = session_of(item.config)
    session.clean()  # in case the last teardown failed
    session.is_used = bool(session.variables and item.config.getini("gossamer_env_reset"))
    if session.variables:  # any test may use the server
        session.take_turn()


@pytest.hookimpl(trylast=True)
def pytest_runtest_teardown(item: pytest.Item) -> None:
    """Reset the server. This runs after all fixtures have undone their patches and made their last writes."""
    session_of(item.config).clean()


# -- fixtures ---------------------------------------------------------------------------------------------


TOPOLOGY_OPTIONS = {  # by fixture, those that a single server lacks
    "redis_cluster": {"shards", "real_time"},
    "redis_sentinels": {"sentinels", "service", "real_time"},
    "redis_group": {"members", "real_time"},
}


def marked_options(request: pytest.FixtureRequest) -> dict[str, Any]:
    """The marker's options for the requesting fixture, without those that only the test's other fixtures take."""
    marker = request.node.get_closest_marker("gossamer")
    if marker is None:
        return {}
    foreign = {name for fixture in request.fixturenames for name in TOPOLOGY_OPTIONS.get(fixture, ())}
    foreign -= TOPOLOGY_OPTIONS.get(request.fixturename or "", set())
    return {name: value for name, value in marker.kwargs.items() if name not in foreign}


@pytest.fixture
def redis_server(request: pytest.FixtureRequest) -> Iterator[Server | ExternalServer]:
    """An empty server, with a clock, faults, snapshots, `url` and `client()`."""
    session = session_of(request.config)
    options = marked_options(request)
    if options.pop("process", False) and not session.url:
        if session.variables:
            raise ValueError(
                "process=True cannot be combined with gossamer_env, which names the shared server"
            )
        yield request.getfixturevalue("redis_factory")(process=True, **options)
        return
    server = session.find()
    session.is_used = True
    if options:
        server.become(**(options if session.url else session.release | options))
    server.record()
    yield server
    left_over = server.busy_clients()
    if left_over:
        lines = "\n".join(left_over)
        warnings.warn(
            LeftOverClients(f"{request.node.nodeid} has ended with busy clients:\n{lines}"), stacklevel=1
        )


@pytest.fixture
def redis_client(redis_server: Server) -> Iterator[redis.Redis]:
    """A redis.Redis for the `redis_server` of the test."""
    with redis_server.client() as client:
        yield client


@pytest.fixture
def async_redis_client(redis_server: Server) -> Iterator[redis.asyncio.Redis]:
    """A redis.asyncio.Redis for the `redis_server` of the test, whatever runs the event loop."""
    client = redis_server.async_client()
    yield client
    redis_server.close_async(client)


@pytest.fixture
def redis_factory(request: pytest.FixtureRequest) -> Iterator[Callable[..., Any]]:
    """Creates additional servers: `redis_factory(maxmemory="10mb")`. They stop when the test ends."""
    from gossamer.testing.server import Server

    session = session_of(request.config)

    def make(kind: type[Any] = Server, **options: Any) -> Any:
        made = kind(**{"seed": session.seed, **session.release, **options})
        session.others.append(made)
        return made.start()

    yield make
    with ExitStack() as stack:  # all stop, even if one raises
        while session.others:
            stack.callback(session.others.pop(0).stop)


@pytest.fixture
def redis_cluster(redis_factory: Callable[..., Any], request: pytest.FixtureRequest) -> Cluster:
    """A cluster of three shards with a replica each: `client()`, `get_node_from_key()`, `wait_for_failover()`."""
    from gossamer.testing.cluster import Cluster

    return make_topology(Cluster, redis_factory, request)


@pytest.fixture
def redis_sentinels(redis_factory: Callable[..., Any], request: pytest.FixtureRequest) -> SentinelGroup:
    """A primary, its replica and three Sentinels: `client()`, `primary`, `wait_for_failover()`."""
    from gossamer.testing.sentinels import SentinelGroup

    return make_topology(SentinelGroup, redis_factory, request)


@pytest.fixture
def redis_group(redis_factory: Callable[..., Any], request: pytest.FixtureRequest) -> Group:
    """Three servers that elect their primary: `client()`, `primary`, `wait_for_failover()`."""
    from gossamer.testing.group import Group

    return make_topology(Group, redis_factory, request)


def make_topology[T](kind: type[T], make: Callable[..., Any], request: pytest.FixtureRequest) -> T:
    """Create a topology with the marker's options, and record the last commands of its servers."""
    if session_of(request.config).url:
        pytest.skip("a topology needs servers in this process, not --gossamer-url")
    made: Any = make(kind, **marked_options(request))
    made.record()
    session = session_of(request.config)
    session.topologies.append(made)
    session.route_topologies()
    topology: T = made
    return topology


@pytest.fixture
def mock_redis(redis_server: Server, request: pytest.FixtureRequest) -> Iterator[Server]:
    """Every connection of redis-py and valkey-py goes to `redis_server`, whatever its address.

    If the test also has a topology's fixture, cluster or Sentinel clients go to that topology.
    """
    from gossamer.testing.runtime.migration_targets import MOCKS

    session = session_of(request.config)
    with redis_server.mocked():
        session.routes = MOCKS[-1].routes
        session.route_topologies()
        yield redis_server


# -- when a test fails ------------------------------------------------------------------------------------


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any]:
    outcome = yield
    report = outcome.get_result() if outcome.excinfo is None else None
    if report is not None and report.failed and report.when == "call":
        session = session_of(item.config)
        for server in (
            session.running() if "redis_server" in getattr(item, "fixturenames", ()) else session.others
        ):
            try:
                text = "\n".join(server.describe(COMMANDS_SHOWN, LOG_LINES_SHOWN))
            except (
                Exception
            ) as error:  # the test's patches still apply, and an error here would abort the run
                text = f"cannot be described: {error!r}"
            report.sections.append(("Redis server", text))


def pytest_enter_pdb(config: pytest.Config) -> None:
    """Stop the running clocks, so that no key expires while a debugger waits for input."""
    session = session_of(config)
    for server in session.running():
        runtime = vars(server).get("runtime")
        if runtime is not None and (runtime.clock.is_stepped or runtime.clock.stopped_at_us is None):
            runtime.clock.stop()
            session.stopped_clocks.append(runtime.clock)


def pytest_leave_pdb(config: pytest.Config) -> None:
    clocks = session_of(config).stopped_clocks
    while clocks:
        clocks.pop().resume()
