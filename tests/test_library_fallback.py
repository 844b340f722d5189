"""`gossamer.open()` and the test kit keep working when a client library or asyncio changes inside."""

import importlib
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import gossamer
from gossamer import client_internals

pytestmark = pytest.mark.processes

TOUR = Path(__file__).parent / "support" / "plain_library_tour.py"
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


def cases():
    """Each name of the tables that this redis-py has, with its package, and whether it is a hook."""
    release, found = client_internals.release_of("redis"), {}
    for table in (client_internals.SHORTCUTS, client_internals.HOOKS):
        for owner, names, since_redis in table:
            if release >= since_redis and client_internals.samples("redis")[owner]() is not None:
                package = "asyncio" if owner == "stream reader" else "redis"
                found |= {(package, name): table is client_internals.HOOKS for name in names.split()}
    return [(package, name, is_hook) for (package, name), is_hook in found.items()]


def changed_copy(directory, package, pattern, replacement, files="**/*.py"):
    """Copy a package into the directory, and replace the pattern in it. Returns the number of replacements."""
    copy = shutil.copytree(Path(importlib.import_module(package).__file__).parent, directory / package)
    total = 0
    for path in copy.glob(files):
        text, count = re.subn(pattern, replacement, path.read_text("utf-8"))
        if count:
            path.write_text(text, "utf-8")
        total += count
    return total


def rename(directory, package, name):
    """redis-py itself uses private names of asyncio's streams, which change only together with asyncio."""
    if package == "asyncio":
        assert changed_copy(directory, package, rf"\b{name}\b", f"{name}_renamed", "streams.py")
        changed_copy(directory, "redis", rf"(?<=_stream\.){name}\b", f"{name}_renamed")
    else:
        assert changed_copy(directory, package, rf"(?<!_stream\.)\b{name}\b", f"{name}_renamed")


def run(directory, *arguments):
    path = os.pathsep.join([str(directory), *filter(None, [os.environ.get("PYTHONPATH")])])
    command = [sys.executable, "-P", *map(str, arguments)]
    result = subprocess.run(
        command, env={**os.environ, "PYTHONPATH": path}, capture_output=True, text=True, timeout=300
    )
    assert result.returncode == 0 and not result.stderr, result.stderr
    return result.stdout.strip()


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    path = tmp_path_factory.mktemp("fallback")
    with gossamer.open(path, appendfsync="no"):
        yield path


@pytest.mark.parametrize(("package", "name", "is_hook"), cases())
def test_a_renamed_name_leaves_the_work_to_redis_py(tmp_path, store, package, name, is_hook):
    rename(tmp_path, package, name)
    assert run(tmp_path, TOUR, "redis", store) == f"hooks={not is_hook} shortcuts=False"


@pytest.mark.parametrize(("name", "is_hook"), [("_connect", True), ("_writer", True), ("_chunks", False)])
def test_a_renamed_name_leaves_the_work_to_valkey_py(tmp_path, name, is_hook):
    pytest.importorskip("valkey")
    rename(tmp_path, "valkey", name)
    assert run(tmp_path, TOUR, "valkey", "") == f"hooks={not is_hook} shortcuts=False"


@pytest.mark.parametrize("library", ["redis", "valkey"])
def test_an_untested_release_runs_without_shortcuts(tmp_path, store, library):
    pytest.importorskip(library)
    assert changed_copy(tmp_path, library, r"\Z", "\n__version__ = '99.0.0'\n", "__init__.py")
    assert run(tmp_path, TOUR, library, store) == "hooks=True shortcuts=False"


def test_an_untested_python_runs_without_shortcuts(tmp_path, store):
    program = f"""
import runpy, gossamer.client_internals
gossamer.client_internals.TESTED["cpython"] = ((3, 0), (3, 1))
runpy.run_path({str(TOUR)!r}, run_name="__main__")
"""
    assert run(tmp_path, "-c", program, "redis", store) == "hooks=True shortcuts=False"


def test_without_hooks_a_store_with_a_long_path_restarts_its_server(tmp_path):
    rename(tmp_path, "redis", "_connect")
    assert run(tmp_path, "-c", CRASH, tmp_path / ("long" * 30)) == ""


def test_without_hooks_topologies_serve_their_clients_in_simulated_time(tmp_path):
    rename(tmp_path, "redis", "_connect")
    assert run(tmp_path, "-c", TOPOLOGIES) == ""
