"""Without a client library, every feature that needs it gives the command that installs it."""

import os
import subprocess
import sys

import pytest

from gossamer.base.extras import needs_extra
from gossamer.ops.common.libraries import importing_redis_py
from support.extras import search_path

NEED_EMBEDDED = ["gossamer.open('data')", "gossamer.open_async('data')", "from gossamer import open"]
NEED_TESTING = [
    "import gossamer.fakeredis",
    "import gossamer.fakeredis.aioredis",
    "gossamer.mock_redis(server)",
    *[f"{each}.mocked()" for each in ("server", "cluster")],
    *[
        f"{each}.{prefix}client()"
        for each in ("server", "process", "cluster", "sentinels", "group")
        for prefix in ("", "async_")
    ],
    *[f"{each}.{prefix}manager()" for each in ("sentinels", "group") for prefix in ("", "async_")],
]
TRY_EACH = """
import sys, gossamer
with (
    gossamer.Server() as server, gossamer.Server(process=True) as process, gossamer.Cluster(1, 0) as cluster,
    gossamer.SentinelGroup() as sentinels, gossamer.Group() as group,
):
    assert server.execute("PING") == b"PONG"
    for statement in sys.argv[1:]:
        try:
            exec(statement)
        except ModuleNotFoundError as error:
            print(error.name, error)
        else:
            print("no error")
"""
FIXTURES = """
def test_server(redis_server): assert redis_server.execute("DBSIZE") == 0
def test_client(redis_client): pass
def test_async_client(async_redis_client): pass
def test_mock(mock_redis): pass
"""


def message(extra):
    return f"redis-py is not installed. This feature {needs_extra(extra)}"


@pytest.fixture
def python_without_redis_py(tmp_path):
    path = search_path(tmp_path / "site", [])
    environment = {**os.environ, "PYTHONPATH": path, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}

    def run(*words):
        options = {"cwd": tmp_path, "env": environment, "text": True, "timeout": 200}
        return subprocess.run(
            [sys.executable, *words], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, **options
        ).stdout

    return run


@pytest.mark.processes
def test_every_feature_that_needs_redis_py_names_its_extra(python_without_redis_py):
    expected = dict.fromkeys(NEED_EMBEDDED, "embedded") | dict.fromkeys(NEED_TESTING, "testing")
    output = python_without_redis_py("-c", TRY_EACH, *expected)
    assert output.splitlines() == [f"redis {message(extra)}" for extra in expected.values()]


@pytest.mark.processes
@pytest.mark.parametrize("is_external", [False, True])
def test_the_fixtures_name_the_extra(python_without_redis_py, tmp_path, is_external):
    (tmp_path / "test_it.py").write_text(FIXTURES)
    options = [f"--gossamer-url=unix://{tmp_path}/absent"] if is_external else []
    output = python_without_redis_py("-m", "pytest", "-p", "gossamer.testing.plugin", "--tb=short", *options)
    assert ("4 errors" if is_external else "1 passed, 3 errors") in output
    assert output.count(f"E   ModuleNotFoundError: {message('testing')}") == 3 + is_external


@pytest.mark.processes
def test_the_fakes_of_valkey_py_name_their_library():
    code = (
        "import sys; sys.modules['valkey'] = None; import gossamer.fakeredis as fakeredis\n"
        "assert not hasattr(fakeredis, 'FakeValkey'); fakeredis.FakeValkey"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=200)
    assert "'FakeValkey', which needs valkey-py: " in done.stderr and "valkey>=6" in done.stderr


def test_a_library_that_redis_py_lacks_keeps_its_own_error():
    with pytest.raises(ModuleNotFoundError, match="No module named 'needed_by_redis_py'"):
        with importing_redis_py(extra="testing"):
            __import__("needed_by_redis_py")
