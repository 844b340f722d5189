"""The pytest plugin, as installed and used in a separate project."""

from __future__ import annotations

import gc
import os
import sys
from importlib.metadata import entry_points
from pathlib import Path

import pytest
import redis
from _pytest.pytester import SysModulesSnapshot

import gossamer
import gossamer.testing.mocking
import gossamer.testing.process.external
import gossamer.testing.server  # a run within this process must not load them again
import gossamer.testing.transport.connections

pytest_plugins = ["pytester"]

SOURCES = str(Path(gossamer.__file__).parent.parent)


@pytest.fixture
def project(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch, pytestconfig: pytest.Config
) -> pytest.Pytester:
    monkeypatch.setenv("PYTHONPATH", SOURCES)
    # A run inside this process warns of each plugin that it would rewrite, and this run has not.
    monkeypatch.setenv("PYTEST_ADDOPTS", f"--assert={pytestconfig.getoption('assertmode')}")
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")  # a run names the other plugins that it needs
    restore = SysModulesSnapshot.restore

    def restore_others(snapshot: SysModulesSnapshot) -> None:
        """A compiled module that a run has imported first cannot be imported again."""
        kept = {name: each for name, each in sys.modules.items() if name.startswith("gossamer.")}
        restore(snapshot)
        sys.modules.update(kept)

    monkeypatch.setattr(SysModulesSnapshot, "restore", restore_others)
    return pytester


# The plugin by its module's name: so it is there whether this is an installed copy or not.
LOADED = ("-p", "gossamer.testing.plugin", "-p", "no:cacheprovider")


def run(project: pytest.Pytester, *options: str) -> pytest.RunResult:
    gc.collect()  # or the run is warned of the sockets that earlier tests left open
    return project.runpytest_inprocess(*LOADED, *options)


def run_alone(project: pytest.Pytester, *options: str) -> pytest.RunResult:
    """In a process of its own, for what the whole process is asked about."""
    return project.runpytest_subprocess(*LOADED, *options)


@pytest.mark.slow
def test_each_test_finds_an_empty_server(project: pytest.Pytester) -> None:
    project.makepyfile("""
        import pytest, unittest

        @pytest.mark.parametrize("number", range(2))
        def test_cart(redis_client, number):
            assert redis_client.dbsize() == 0
            redis_client.set("cart:1", "apple", ex=60)
            redis_client.config_set("maxmemory", "10mb")

        def test_settings_are_those_of_the_beginning(redis_client):
            assert redis_client.config_get("maxmemory") == {"maxmemory": "0"}

        @pytest.mark.gossamer(compat="valkey:8.0", maxmemory="10mb", users={"ann": "on >secret ~* +@all"})
        def test_with_options(redis_server):
            client = redis_server.client(username="ann", password="secret")
            assert client.info("server")["server_name"] == "valkey"
            assert client.config_get("maxmemory") == {"maxmemory": "10485760"}

        def test_options_are_gone(redis_client):
            assert "server_name" not in redis_client.info("server")

        def test_more_servers(redis_factory, redis_client):
            other = redis_factory(maxmemory="10mb").client()
            other.set("a", 1)
            assert redis_client.get("a") is None

        def test_failover(redis_cluster):
            client = redis_cluster.client(decode_responses=True)
            client.set("user:1", "Ada")
            redis_cluster.get_node_from_key("user:1").kill()
            redis_cluster.wait_for_failover()
            assert client.get("user:1") == "Ada"

        @pytest.mark.gossamer(sentinels=1, replicas=0)
        def test_sentinels(redis_sentinels):
            assert redis_sentinels.client().set("a", 1)

        @pytest.mark.gossamer(members=5)
        def test_group(redis_group):
            assert [node.client().incr("n") for node in redis_group.nodes] == [1, 2, 3, 4, 5]

        def test_mocked(mock_redis):
            import redis
            redis.Redis(host="redis.production.example", port=1234, ssl=True).set("a", 1)
            assert redis.Redis(unix_socket_path="/nowhere").get("a") == b"1"
            assert mock_redis.client().get("a") == b"1"

        @pytest.mark.usefixtures("redis_server")
        class TestOld(unittest.TestCase):
            @pytest.fixture(autouse=True)
            def take(self, redis_client):
                self.redis = redis_client

            def test_cart(self):
                self.assertEqual(self.redis.dbsize(), 0)
    """)
    run(project, "-W", "error").assert_outcomes(passed=11)


def test_a_coroutine_takes_the_plain_fixture(project: pytest.Pytester) -> None:
    project.makepyfile("""
        import asyncio

        def test_cart(async_redis_client):
            async def scenario():
                assert await async_redis_client.dbsize() == 0
                await async_redis_client.set("a", 1)
                assert await async_redis_client.get("a") == b"1"
            asyncio.run(scenario())

        test_again = test_cart
    """)
    run(project, "-W", "error").assert_outcomes(passed=2)


def test_a_failure_shows_the_commands_that_the_server_received(project: pytest.Pytester) -> None:
    project.makepyfile("""
        def test_cart(redis_client, redis_server):
            redis_client.set("cart:1", "apple")
            redis_server.execute("BGSAVE")
            assert not redis_server.url
    """)
    project.makeini("[pytest]")
    result = run(project, "--gossamer-seed", "17")
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(
        [
            "*- Redis server -*",
            "url: redis://*, seed: 17",
            '*"SET" "cart:1" "apple"',
            "log:",
            "*Background saving*",
        ]
    )


def test_clients_that_still_listen_are_named(project: pytest.Pytester) -> None:
    project.makepyfile("""
        KEPT = []

        def test_news(redis_server):
            KEPT.append(redis_server.client(client_name="reader").pubsub())
            KEPT[0].subscribe("news")
    """)
    result = run(project)
    result.assert_outcomes(passed=1, warnings=1)
    result.stdout.fnmatch_lines(["*test_news has ended with busy clients:*", "*name=reader*sub=1*"])


@pytest.mark.processes
def test_variables_are_set_before_settings_are_imported(project: pytest.Pytester) -> None:
    project.makepyprojecttoml("""
        [tool.pytest.ini_options]
        gossamer_env = ["REDIS_URL", "CELERY_BROKER_URL"]
    """)
    project.makepyfile(settings="import os\nREDIS_URL = os.environ['REDIS_URL']")
    project.makeconftest("import settings")
    project.makepyfile("""
        import os, redis, settings

        APP = redis.Redis.from_url(settings.REDIS_URL)  # as applications have it: one for the whole life

        def test_app(redis_server):
            assert settings.REDIS_URL == redis_server.url == os.environ["CELERY_BROKER_URL"]
            APP.set("a", 1)

        def test_app_again(redis_client):
            assert APP.get("a") is None
    """)
    run_alone(project, "-W", "error").assert_outcomes(passed=2)


@pytest.mark.slow
def test_every_fixture_emulates_the_release_of_the_project(project: pytest.Pytester) -> None:
    project.makeini("[pytest]\ngossamer_compat = redis:7.4\ngossamer_env = REDIS_URL")
    project.makepyfile("""
        import os, pytest, redis

        def version(client):
            with client:
                return client.info("server")["redis_version"]

        AT_IMPORT = version(redis.Redis.from_url(os.environ["REDIS_URL"]))

        @pytest.mark.gossamer(compat="redis:8.8")
        def test_a_marker_takes_precedence(redis_client, redis_factory):
            assert version(redis_client) == "8.8.0"
            assert version(redis_factory(compat="redis:7.0").client()) == "7.0.15"

        def test_without_a_fixture():
            assert AT_IMPORT == version(redis.Redis.from_url(os.environ["REDIS_URL"])) == "7.4.0"

        @pytest.mark.gossamer(maxmemory="10mb")
        def test_with_other_options(redis_client, redis_factory, redis_cluster, redis_sentinels, redis_group):
            servers = [redis_factory(), redis_cluster.nodes[0], redis_sentinels.primary, redis_group.primary]
            assert {version(each) for each in (redis_client, *[s.client() for s in servers])} == {"7.4.0"}
    """)
    run(project).assert_outcomes(passed=3)


@pytest.mark.parametrize("options", [(), ("-o", "gossamer_env=REDIS_URL")])
def test_an_unknown_release_is_a_usage_error(project: pytest.Pytester, options: tuple[str, ...]) -> None:
    result = run(project, "-o", "gossamer_compat=8.8", *options)
    assert result.ret == pytest.ExitCode.USAGE_ERROR
    result.stderr.fnmatch_lines(["ERROR: gossamer_compat = 8.8: *redis:8.8*"])


@pytest.mark.slow
def test_the_release_of_the_project_does_not_apply_to_another_server(project: pytest.Pytester) -> None:
    project.makeini("[pytest]\ngossamer_compat = redis:7.4")
    project.makepyfile("""
        import pytest

        @pytest.mark.gossamer(maxmemory="10mb")
        def test_it(redis_client):
            assert redis_client.info("server")["redis_version"] == "7.2.4"
    """)
    with gossamer.Server() as server:
        run(project, "--gossamer-url", server.url).assert_outcomes(passed=1)


@pytest.mark.processes
def test_nothing_is_imported_before_a_fixture_is_used(project: pytest.Pytester) -> None:
    project.makepyfile("""
        import sys

        def test_without():
            loaded = {name for name in sys.modules if name.startswith("gossamer")}
            assert loaded == {"gossamer", "gossamer.testing", "gossamer.testing.plugin"}
    """)
    run_alone(project).assert_outcomes(passed=1)


@pytest.mark.processes
def test_pytest_rewrites_the_projects_assertions_but_not_the_servers(project, monkeypatch):
    if not entry_points(group="pytest11", name="gossamer"):
        pytest.skip("pytest finds only an installed plugin")
    monkeypatch.setenv("PYTEST_ADDOPTS", "--assert=rewrite")
    monkeypatch.delenv(
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD"
    )  # pytest marks the packages of the plugins that it finds
    project.makepyfile("""
        import sys

        def test_loaders(redis_client):
            def by_pytest(module):
                return type(module.__spec__.loader).__module__.startswith("_pytest")

            assert by_pytest(sys.modules[__name__])
            ours = {name for name, module in sys.modules.items() if name.startswith("gossamer.") and by_pytest(module)}
            assert ours <= {"gossamer.testing", "gossamer.testing.plugin"}
    """)
    project.runpytest_subprocess().assert_outcomes(passed=1)


@pytest.mark.slow
def test_the_same_tests_run_on_another_server(
    project: pytest.Pytester, monkeypatch: pytest.MonkeyPatch
) -> None:
    project.makepyfile("""
        import os

        def test_cart(redis_client, redis_server):
            assert redis_client.dbsize() == 0
            redis_client.set("cart:1", "apple")
            redis_client.config_set("maxmemory", "10mb")
            redis_server.clock.shift(5)

        def test_settings(redis_client):
            assert os.environ["REDIS_URL"] == os.environ["EXPECTED_URL"]
    """)
    with gossamer.Server() as server:
        monkeypatch.setenv("EXPECTED_URL", server.url)
        options = ("--gossamer-url", server.url)
        with redis.Redis.from_url(server.url) as client:
            run(project, "-o", "gossamer_env=REDIS_URL", *options).assert_outcomes(skipped=1, passed=1)
            assert "REDIS_URL" not in os.environ
            assert client.dbsize() == 0
            assert client.config_get("maxmemory") == {"maxmemory": "0"}
            client.set("precious", "data")
            refused = run(project, "-k", "cart", *options)
            refused.assert_outcomes(errors=1, deselected=1)
            refused.stdout.fnmatch_lines(["*holds 1 keys; it must be empty*"])
            assert client.get("precious") == b"data"


@pytest.mark.sample(1)
@pytest.mark.processes
@pytest.mark.parametrize("options", [(), ("-o", "gossamer_env=REDIS_URL")])
def test_workers_take_turns_at_another_server(project: pytest.Pytester, options: tuple[str, ...]) -> None:
    pytest.importorskip("xdist")
    project.makepyfile("""
        import time, pytest

        @pytest.mark.parametrize("number", range(12))
        def test_cart(redis_client, number):
            redis_client.set(f"cart:{number}", "apple")
            time.sleep(0.02)
            assert redis_client.keys() == [b"cart:%d" % number]
    """)
    with gossamer.Server() as server:
        run_alone(
            project, "-p", "xdist.plugin", "-n", "2", "--gossamer-url", server.url, *options
        ).assert_outcomes(passed=12)
        assert server.execute("DBSIZE") == 0


@pytest.mark.slow
def test_the_mock_leads_each_kind_of_client_to_its_fixture(project: pytest.Pytester) -> None:
    project.makepyfile("""
        import pytest, redis

        @pytest.mark.gossamer(shards=2, service="shop", real_time=False, maxmemory="10mb")
        def test_three_systems(redis_cluster, mock_redis, redis_sentinels):
            redis.Redis("cache.example").set("a", "cache")
            redis.RedisCluster("cluster.example", 7000).set("a", "cluster")
            redis.Sentinel([("sentinel.example", 26379)]).master_for("orders").set("a", "orders")
            found = [servers.client().get("a") for servers in (mock_redis, redis_cluster, redis_sentinels)]
            assert found == [b"cache", b"cluster", b"orders"]
            assert len(redis_cluster.primaries) == 2 and mock_redis.client().info()["maxmemory"] == 10 << 20
            (sentinel,) = redis.Sentinel([("another.example", 26379)]).sentinels
            assert sentinel.sentinel_master("shop")["port"] == redis_sentinels.primary.port

        def test_the_next_has_one_server(mock_redis):
            kind = redis.RedisCluster if redis.VERSION[0] >= 5 else redis.Redis  # 4 needs a real cluster
            kind("cluster.example", 7000).set("b", 1)
            assert mock_redis.client().keys() == [b"b"]
    """)
    run(project).assert_outcomes(passed=2)


@pytest.mark.processes
def test_workers_have_servers_of_their_own(project: pytest.Pytester) -> None:
    pytest.importorskip("xdist")
    project.makepyfile("""
        import os, pytest

        @pytest.mark.parametrize("number", range(8))
        def test_cart(redis_server, redis_client, number):
            assert redis_client.incr("n") == 1
            assert redis_server.url == os.environ["REDIS_URL"]
    """)
    project.makeini("[pytest]\ngossamer_env = REDIS_URL")
    run_alone(project, "-p", "xdist.plugin", "-n", "2").assert_outcomes(passed=8)
    assert "REDIS_URL" not in os.environ


MISDEEDS = """
    import os, time, pytest, redis
    from unittest import mock

    KEPT = []
    DEEDS = '''
        s.stop()
        s.kill()
        s.pause()
        s.execute("SHUTDOWN")
        s.become(maxmemory=1, replicas=1)
        s.clock.stop(); s.clock.shift(1e6)
        s.fail("*"); s.fail("*")
        s.execute("CONFIG", "SET", "requirepass", "x", "port", 0)
        KEPT.append(s.client().pubsub()); KEPT[-1].subscribe("news")
        KEPT.append(s.mocked()); KEPT[-1].__enter__()
        monkeypatch.setattr("os.path.isdir", mock.Mock(return_value=False)); s.execute("SAVE")
        monkeypatch.setattr("threading.Thread", None)
        redis_factory().stop()
        redis_factory(maxmemroy=1)
    '''.strip().splitlines()
    MARKS = [{"replicas": 1}, {"maxmemroy": 1}, {"requirepass": "x", "seed": 3}, {"data": "/nowhere"}]

    def make_tests(deed, options):
        @pytest.mark.gossamer(**options)
        def test_deed(monkeypatch, redis_server, redis_factory):
            s = redis_server
            s.execute("SET", "a", s.url)
            exec(deed.strip())
            assert False

        def test_next(redis_server, redis_factory):
            with redis.Redis.from_url(redis_server.url) as client:
                assert client.incr("a") == 1 and not redis_server.replicas
                assert client.blpop("queue", 0.01) is None and abs(client.time()[0] - time.time()) < 600
            with redis.Redis.from_url(redis_factory().url) as other:
                assert other.keys() == []

        return test_deed, test_next

    for n, case in enumerate([(deed, {}) for deed in DEEDS] + [("", options) for options in MARKS]):
        globals()[f"test_deed_{n}"], globals()[f"test_next_{n}"] = make_tests(*case)
"""


@pytest.mark.processes
def test_no_test_affects_the_next(project: pytest.Pytester) -> None:
    project.makepyfile(MISDEEDS)
    result = run_alone(project, "-W", "error", "--tb=line", "-rA")
    outcomes = [line.split()[0] for line in result.outlines if "::test_next" in line]
    assert outcomes == ["PASSED"] * 18


@pytest.mark.processes
@pytest.mark.parametrize("forked", [False, True])
def test_global_clients_keep_working_and_leave_no_keys(project: pytest.Pytester, forked: bool) -> None:
    if forked and pytest.version_tuple >= (9,):
        pytest.skip(
            "pytest-forked does not work with pytest 9; `make campaign NAME=versions` runs this with pytest 7"
        )
    if forked:
        pytest.importorskip("pytest_forked")
    project.makepyfile("""
        import asyncio, functools, os, pytest, redis.asyncio

        APP = redis.asyncio.Redis.from_url(os.environ["U"][:-1] + "2", client_name="app")
        loop = functools.cache(asyncio.new_event_loop)

        @pytest.mark.parametrize("number", range(3))
        def test_without_a_fixture(number):
            assert loop().run_until_complete(APP.incr("n")) == 1

        def test_with_one(redis_server):
            test_without_a_fixture(0)
            assert redis_server.client(db=2).get("n") == b"1"
            assert b"name=app" in redis_server.execute("CLIENT", "LIST")
    """)
    run_alone(project, "-o", "gossamer_env=U", *["-p", "pytest_forked", "--forked"] * forked).assert_outcomes(
        passed=4
    )


@pytest.mark.processes
def test_fixtures_work_while_sockets_are_disabled(project: pytest.Pytester) -> None:
    pytest.importorskip("pytest_socket")
    project.makepyfile("""
        def test_all(redis_client, redis_cluster, redis_sentinels):
            assert all(c.set("a", 1) for c in (redis_client, redis_cluster.client(), redis_sentinels.client()))
    """)
    run_alone(project, "-p", "pytest_socket", "--disable-socket").assert_outcomes(passed=1)


def test_a_refused_server_is_refused_for_every_test(project: pytest.Pytester) -> None:
    project.makepyfile("def test_one(redis_client): pass\ndef test_two(redis_client): pass")
    with gossamer.Server() as decoy:
        decoy.execute("SET", "precious", 1)
        run(project, "--gossamer-url", decoy.url).assert_outcomes(errors=2)
        assert decoy.execute("GET", "precious") == b"1"


@pytest.mark.slow
@pytest.mark.parametrize("is_external", [False, True])
def test_a_kept_client_cannot_write_into_the_next_test(project: pytest.Pytester, is_external: bool) -> None:
    project.makepyfile(
        """
        import asyncio, pytest, redis

        kept = []

        @pytest.fixture
        def outer():
            yield
            assert kept[0].ping(), "every fixture of its own test can use it"

        def test_first(outer, redis_server, redis_client, async_redis_client):
            single = redis_server.client(single_connection_client=True, retry=None)
            kept.extend([redis_client, redis_server.client(), single, async_redis_client])

        def test_second(redis_client):
            for client in kept[:3]:
                with pytest.raises(redis.ConnectionError, match="a test that has ended"):
                    client.set("a", 1)
                client.close()
            with pytest.raises(redis.ConnectionError, match="a test that has ended"):
                asyncio.run(kept[3].set("a", 1))
            assert redis_client.dbsize() == 0
        """
    )
    with gossamer.Server() as server:
        run(project, *(["--gossamer-url", server.url] if is_external else [])).assert_outcomes(passed=2)


def test_a_copy_of_a_kept_clients_pool_cannot_write_into_the_next_test(project: pytest.Pytester) -> None:
    project.makepyfile(
        """
        import pytest, redis

        kept = []

        def test_first(redis_server):
            pool = redis_server.client(retry=None).connection_pool
            copy = redis.ConnectionPool(connection_class=pool.connection_class, **pool.connection_kwargs)
            kept.append(redis.Redis(connection_pool=copy))
            assert kept[0].set("a", 1)

        def test_second(redis_client):
            with pytest.raises(redis.ConnectionError, match="a test that has ended"):
                kept[0].set("a", 1)
            assert redis_client.dbsize() == 0
        """
    )
    run(project).assert_outcomes(passed=2)
