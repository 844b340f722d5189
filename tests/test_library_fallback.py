"""`gossamer.open()` and the test kit keep working when a client library or asyncio changes inside."""

import importlib
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import redis

import gossamer
from gossamer import client_internals

pytestmark = pytest.mark.processes

SUPPORT = Path(__file__).parent / "support"
TOUR, SCENARIOS = SUPPORT / "plain_library_tour.py", SUPPORT / "plain_library_scenarios.py"
CRASH = """
import asyncio, os, signal, sys, time, redis, gossamer

def crash(client):
    os.kill(client.info()["process_id"], signal.SIGKILL)
    while client.opener.directory.is_served():
        time.sleep(0.01)

with gossamer.open(sys.argv[1]) as client:
    assert client.incr("n") == 1
    crash(client)
    assert client.incr("n") == 2
    crash(client)

    async def increment():
        async with gossamer.open_async(sys.argv[1]) as other:
            return await other.incr("n")

    assert asyncio.run(increment()) == 3
"""
TOPOLOGIES = """
import asyncio, gossamer

async def read(client):
    try:
        return await client.get("a")
    finally:
        await (client.aclose if hasattr(client, "aclose") else client.close)()

for kind in (gossamer.Cluster, gossamer.SentinelGroup, gossamer.Group):
    with kind(real_time=False) as servers:
        client = servers.client()
        assert client.set("a", 1) and client.set("b", 2) and client.get("b") == b"2"
        assert client.blpop("nothing", 0.2) is None
        assert asyncio.run(read(servers.async_client())) == b"1"
"""
REFUSAL = """
import redis, gossamer
from support.plain_library_tour import raises

send = redis.connection.AbstractConnection.send_packed_command
with gossamer.Server() as server:
    for use in (server.client().ping, server.mocked().__enter__):
        with raises(RuntimeError, "cannot redirect"):
            use()
assert redis.connection.AbstractConnection.send_packed_command is send
"""


def cases():
    """Each name of the tables that this redis-py has, with its package, and whether it is a hook."""
    release, found = client_internals.release_of("redis"), {}
    for table in (client_internals.SHORTCUTS, client_internals.HOOKS):
        for owner, names, since_redis in table:
            if release >= since_redis and client_internals.samples("redis")[owner]() is not None:
                package = "asyncio" if owner == "stream reader" else "redis"
                found |= {(package, name): table is client_internals.HOOKS for name in names.split()}
    return [(package, name, is_hook) for (package, name), is_hook in found.items()]


def link_or_copy(source, target):
    """Either keeps the time of the last change, so that the package's bytecode stays valid."""
    try:
        os.link(source, target)
    except OSError:
        shutil.copy2(source, target)


def changed_copy(directory, package, pattern, replacement, files="**/*.py"):
    """Copy a package into the directory, and replace the pattern in it. Returns the number of replacements."""
    original = Path(importlib.import_module(package).__file__).parent
    if not (directory / package).exists():
        shutil.copytree(original, directory / package, copy_function=link_or_copy)
    total = 0
    for path in (directory / package).glob(files):
        text, count = re.subn(pattern, replacement, path.read_text("utf-8"))
        if count:
            path.unlink()  # it may be a link to the installed file
            path.write_text(text, "utf-8")
        total += count
    return total


def rename(directory, package, name):
    """redis-py itself uses private names of asyncio's streams, which change only together with asyncio."""
    word, renamed = rf"{name}\b(?<!\w{name})", f"{name}_renamed"  # a pattern that begins with text is fast
    if package == "asyncio":
        assert changed_copy(directory, package, word, renamed, "streams.py")
        changed_copy(directory, "redis", rf"{word}(?<=_stream\.{name})", renamed)
    else:
        assert changed_copy(directory, package, rf"{word}(?<!_stream\.{name})", renamed)


def give_untested_version(directory, package):
    assert changed_copy(directory, package, r"\Z", "\n__version__ = '99.0.0'\n", "__init__.py")


def environment(*directories):
    path = [*directories, SUPPORT.parent, os.environ.get("PYTHONPATH")]
    return {**os.environ, "PYTHONPATH": os.pathsep.join(map(str, filter(None, path)))}


def run_in_new_python(directory, *arguments):
    command = [sys.executable, "-P", *map(str, arguments)]
    result = subprocess.run(command, env=environment(directory), capture_output=True, text=True, timeout=300)
    assert result.returncode == 0 and not result.stderr, result.stderr
    return result.stdout.strip()


@pytest.fixture(scope="module")
def run():
    """Runs Python with a directory first on its path, and returns the output."""

    def run_forked(directory, *arguments):
        if (directory / "asyncio").exists():  # the runner has imported the real one
            return run_in_new_python(directory, *arguments)
        print(json.dumps([str(directory), list(map(str, arguments))]), file=runner.stdin, flush=True)
        code, errors = runner.stdout.readline(), (directory / "stderr").read_text("utf-8")
        assert code == "0\n" and not errors, errors
        return (directory / "stdout").read_text("utf-8").strip()

    if sys.platform != "linux":  # elsewhere, a fork without exec is absent or unsafe
        yield run_in_new_python
        return
    command, pipe = [sys.executable, "-P", SUPPORT / "plain_library_runner.py"], subprocess.PIPE
    with subprocess.Popen(command, env=environment(), stdin=pipe, stdout=pipe, text=True) as runner:
        yield run_forked


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    path = tmp_path_factory.mktemp("fallback")
    with gossamer.open(path, appendfsync="no"):
        yield path


@pytest.mark.sample(2)
@pytest.mark.parametrize(("package", "name", "is_hook"), cases())
def test_a_renamed_name_leaves_the_work_to_redis_py(run, tmp_path, store, package, name, is_hook):
    rename(tmp_path, package, name)
    assert run(tmp_path, TOUR, "redis", store) == f"hooks={not is_hook} shortcuts=False"


@pytest.mark.parametrize(("name", "is_hook"), [("_connect", True), ("_writer", True), ("_chunks", False)])
def test_a_renamed_name_leaves_the_work_to_valkey_py(run, tmp_path, name, is_hook):
    pytest.importorskip("valkey")
    rename(tmp_path, "valkey", name)
    assert run(tmp_path, TOUR, "valkey", "") == f"hooks={not is_hook} shortcuts=False"


@pytest.mark.parametrize("library", ["redis", "valkey"])
def test_an_untested_release_runs_without_shortcuts(run, tmp_path, store, library):
    pytest.importorskip(library)
    give_untested_version(tmp_path, library)
    assert run(tmp_path, TOUR, library, store) == "hooks=True shortcuts=False"


def test_an_untested_python_runs_without_shortcuts(run, tmp_path, store):
    program = f"""
import runpy, gossamer.client_internals
gossamer.client_internals.TESTED["cpython"] = ((3, 0), (3, 1))
runpy.run_path({str(TOUR)!r}, run_name="__main__")
"""
    assert run(tmp_path, "-c", program, "redis", store) == "hooks=True shortcuts=False"


def test_without_hooks_a_store_with_a_long_path_restarts_its_server(run, tmp_path):
    rename(tmp_path, "redis", "_connect")
    assert run(tmp_path, "-c", CRASH, tmp_path / ("long" * 30)) == ""


def test_without_hooks_topologies_serve_their_clients_in_simulated_time(run, tmp_path):
    rename(tmp_path, "redis", "_connect")
    assert run(tmp_path, "-c", TOPOLOGIES) == ""


@pytest.mark.sample(1)
@pytest.mark.parametrize("library", ["redis", "valkey"])
@pytest.mark.parametrize("has_hooks", [True, False])
def test_programs_give_the_same_results_after_a_fallback(run, tmp_path, library, has_hooks):
    pytest.importorskip(library)
    if has_hooks:
        give_untested_version(tmp_path, library)
    else:
        rename(tmp_path, library, "_connect")
    assert run(tmp_path, SCENARIOS, library) == f"hooks={has_hooks} shortcuts=False"


def test_a_release_that_would_connect_past_the_relay_is_refused(run, tmp_path):
    if not hasattr(redis.Connection, "connect_check_health"):
        pytest.skip("this release opens every socket in connect()")
    rename(tmp_path, "redis", "_connect")
    rename(tmp_path, "redis", "connect_check_health")
    assert run(tmp_path, "-c", REFUSAL) == ""
