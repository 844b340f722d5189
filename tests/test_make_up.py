"""`make up` serves before it has compiled, and replaces its servers without losing anything. A script plays make."""

import re
import shlex
import shutil
import signal
import subprocess
import sys
import threading
from contextlib import contextmanager
from pathlib import Path

import pytest
import redis

from buildtools.toolchain import reason_not_to_compile
from support.forked_python import SERVER, forked_python
from support.servers import ServerProcess, free_port, server_environment, wait_until
from support.tools.first_advice import follow_first_advice
from support.tools.manager import run_tool

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(reason_not_to_compile() is not None, reason="needs a C compiler"),
]

TOOLS = Path(__file__).parents[1] / "tools"
# Its compilation lasts until the test sends an exit status.
MAKE = """#!/bin/sh
[ "$2" = setup ] && [ ! -e venv/.stamps/installed ] || exit 0
echo compiling
read status && [ "$status" = 0 ] || exit 1
cp installed venv/bin/new && mv venv/bin/new venv/bin/gossamer && touch venv/.stamps/installed
"""
# Fails to serve while the file `broken` exists.
INSTALLED = """#!/bin/sh
[ "$3" = --port ] && [ -e broken ] && exit 1
[ "$1" = serve ] && exec {for_servers} -m gossamer "$@"
exec {python} -m gossamer "$@"
"""
LIBRARY = "#!lua name=library\nredis.register_function('answer', function() return 42 end)"


class Clone:
    def __init__(self, directory, for_servers):
        self.directory, self.port, self.runs = directory, free_port(3), []
        self.data = "data"
        for name in ("bin", ".stamps"):
            (directory / "venv" / name).mkdir(parents=True)
        installed = INSTALLED.format(python=sys.executable, for_servers=shlex.join(for_servers))
        for name, text in (("make", MAKE), ("installed", installed)):
            (directory / name).write_text(text)
            (directory / name).chmod(0o755)

    def run(self, *command):
        environment = {**server_environment(), "BIN": "venv/bin"}
        streams = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        # A suite that runs as a background job ignores SIGINT, and so would its children.
        handler = signal.signal(signal.SIGINT, signal.default_int_handler)
        try:
            run = subprocess.Popen(command, cwd=self.directory, env=environment, text=True, **streams)
        finally:
            signal.signal(signal.SIGINT, handler)
        self.runs.append(run)
        return self.runs[-1]

    def up(self, *options):
        """Returns when the compilation has begun, or the command has ended."""
        place = ["--venv", "venv", "--make", "./make", "--data", self.data, "--port", str(self.port)]
        run = self.run(sys.executable, TOOLS / "up.py", *place, *options)
        self.output = ""
        while (line := run.stdout.readline()) not in ("", "compiling\n"):
            self.output += line
        return run

    def finish(self, run, status=0):
        self.output += run.communicate(f"{status}\n")[0]
        return run.returncode

    def down(self):
        return self.run(TOOLS / "down", str(self.port), self.data).communicate()[0]

    def client(self, offset=0, **login):
        return redis.Redis(
            port=self.port + offset, retry=redis.retry.Retry(redis.backoff.NoBackoff(), 0), **login
        )

    def leftovers(self):
        return [*self.directory.glob("data/**/*pid.*"), *self.directory.glob("venv/interpreted")]


@pytest.fixture(scope="module", autouse=True)
def bytecode():
    """Each `make up` copies the sources. Without their bytecode, its server would compile them anew."""
    code = "import gossamer.server.main, gossamer.cli.shell, gossamer.cli.cluster, gossamer.cli.quorum"
    subprocess.run([sys.executable, "-c", code], cwd=TOOLS.parent / "src", check=True)


@pytest.fixture(scope="module")
def python_for_servers():
    with forked_python(SERVER, environment=server_environment()) as words:
        yield words


@pytest.fixture
def clone(tmp_path, python_for_servers):
    made = Clone(tmp_path, python_for_servers)
    yield made
    for run in made.runs:
        if run.poll() is None:
            run.terminate()
            run.communicate()
    made.down()


@contextmanager
def writing(client):
    """Adds members to the set `written` all the time. Yields those that were acknowledged."""
    acknowledged, stop = set(), threading.Event()

    def write():
        number = 0
        while not stop.wait(0.01):
            number += 1
            try:
                client.sadd("written", number)
                acknowledged.add(b"%d" % number)
            except redis.RedisError:
                continue

    thread = threading.Thread(target=write)
    thread.start()
    try:
        wait_until(lambda: acknowledged)
        yield acknowledged
    finally:
        stop.set()
        thread.join()


def test_a_server_outlasts_every_failure_and_is_replaced_with_all_that_it_holds(clone):
    run = clone.up()
    assert "INTERPRETED" in clone.output and f"cli -p {clone.port}" in clone.output
    assert "PONG" in clone.run("venv/bin/gossamer", "cli", "-p", str(clone.port), "ping").communicate()[0]
    clone.client().config_set("save", "", "maxmemory", "77mb", "requirepass", "a 'b\" c")
    client = clone.client(password="a 'b\" c")
    client.function_load(LIBRARY)
    client.execute_command("ACL SETUSER reader on >word ~* +@read")

    def state():
        return client.config_get("*"), client.acl_list(), client.fcall("answer", 0)

    before, first_pid = state(), client.info()["process_id"]
    with writing(client) as acknowledged:
        run.send_signal(signal.SIGINT)
        assert run.wait() == 130 == clone.finish(run) and "INTERPRETED server keeps running" in clone.output
        assert clone.finish(clone.up(), status=1) == 1 and "INTERPRETED server keeps running" in clone.output

        (clone.directory / "data/dump.rdb").mkdir()
        assert clone.finish(clone.up()) == 1 and "could not save" in clone.output
        assert client.info()["process_id"] == first_pid
        (clone.directory / "data/dump.rdb").rmdir()

        (clone.directory / "broken").touch()
        assert clone.finish(clone.up()) == 1 and "INTERPRETED server keeps running" in clone.output
        (clone.directory / "broken").unlink()

        assert clone.finish(clone.up()) == 0 and "now running" in clone.output, clone.output
    client.connection_pool.disconnect()
    assert state() == before and client.smembers("written") >= acknowledged
    pid = int((clone.directory / f"data/gossamer-{clone.port}.pid").read_text())
    assert first_pid != pid == client.info()["process_id"] and clone.leftovers() == []
    assert clone.finish(clone.up()) == 0 and "EARLIER" not in clone.output

    (clone.directory / "venv/.stamps/installed").unlink()  # as `make clean` does
    assert clone.finish(clone.up()) == 0 and "EARLIER" in clone.output and "INTERPRETED" not in clone.output
    assert client.info()["process_id"] == pid


def test_the_doctors_advice_succeeds_and_outlasts_the_switch_a_restart_and_a_move(clone):
    run = clone.up()
    clone.client().set("key", 1)
    follow_first_advice(clone.port)
    client = clone.client(password="word")
    client.config_set("save", "100 1")
    client.acl_setuser("former", enabled=True)
    client.config_rewrite()
    client.config_set("save", "200 2")
    client.acl_deluser("former")
    assert clone.finish(run) == 0 and "stopped" in clone.down(), clone.output
    (clone.directory / "data").rename(clone.directory / "moved")
    clone.data = "moved"
    assert clone.finish(clone.up()) == 0 and "has a password" in clone.output, clone.output
    client = clone.client(password="word")
    assert client.config_get("maxmemory", "save") == {"maxmemory": str(77 << 20), "save": "200 2"}
    assert (client.get("key"), client.acl_users()) == (b"1", ["default"])
    assert (clone.directory / "moved/gossamer.conf").stat().st_mode & 0o077 == 0


def test_a_server_that_was_stopped_during_the_compilation_stays_stopped(clone):
    run = clone.up()
    assert "stopped" in clone.down()
    assert clone.finish(run) == 0 and "stopped meanwhile" in clone.output and clone.leftovers() == []


def test_the_copy_of_the_sources_stays_while_another_server_runs_from_it(clone):
    assert clone.finish(clone.up(), status=1) == 1
    assert clone.finish(clone.up("--port", str(clone.port + 1), "--data", "other")) == 0, clone.output
    assert "stopped" in clone.run(TOOLS / "down", str(clone.port + 1), "other").communicate()[0]
    assert clone.client().execute_command("BF.ADD filter member")  # imports a module
    assert clone.finish(clone.up()) == 0 and clone.leftovers() == []


def test_a_cluster_with_a_password_is_replaced_stopped_and_started_again(clone):
    run = clone.up("--cluster", "--shards", "3")
    assert "INTERPRETED" in clone.output, clone.output
    clone.client().set("b", 1)
    follow_first_advice(clone.port)
    assert clone.finish(run) == 0 and "now running" in clone.output, clone.output
    assert clone.client(password="word").dbsize() == 1 and clone.leftovers() == []
    assert clone.down().count("stopped (pid") == 3 and not list(clone.directory.glob("data/cluster/*/pid"))
    assert clone.finish(clone.up("--cluster", "--shards", "3")) == 0, clone.output
    assert clone.client(password="word").get("b") == b"1"
    assert clone.client(2, password="word").config_get("maxmemory") == {"maxmemory": str(77 << 20)}
    assert "3 of 3" in run_tool(["cluster", "down", "--dir", str(clone.directory / "data/cluster")])[1]


@pytest.mark.skipif(shutil.which("make") is None, reason="needs make")
def test_the_first_server_has_the_libraries_of_every_module():
    """Without them it could not load an existing data directory."""
    dry_run = ["make", "--dry-run", "--always-make", ".venv/.stamps/server-libraries"]
    commands = subprocess.check_output(dry_run, cwd=TOOLS.parent, text=True)
    (groups,) = re.findall(r"requirements\.py (.*) > \S+/requirements-server", commands)
    first = subprocess.check_output([sys.executable, TOOLS / "requirements.py", *groups.split()], text=True)
    assert all(library in first for library in ("msgspec", "numpy", "PyStemmer", "shapely"))


def test_a_group_is_replaced_member_by_member_and_starts_again(clone):
    assert clone.finish(clone.up("--group", "2")) == 2
    run = clone.up("--group", "3")
    assert "3 of 3 members online" in clone.output, clone.output
    assert clone.client().config_get("save") == {"save": ""}
    clone.client().config_set("timeout", "900")
    clone.client().execute_command("ACL SETUSER reader on >word ~* +@read")
    with writing(clone.client(1)) as acknowledged:
        assert clone.finish(run) == 0 and "now running" in clone.output, clone.output
    follow_first_advice(clone.port)
    assert clone.leftovers() == [] and clone.down().count("stopped") == 3
    assert clone.finish(clone.up("--group", "3")) == 0 and "has a password" in clone.output
    status = ["quorum", "status", f"word@127.0.0.1:{clone.port}"]
    wait_until(lambda: "3 of 3 members online" in run_tool(status)[1])
    assert clone.client(2, username="reader", password="word").smembers("written") >= acknowledged
    assert clone.client(2, password="word").config_get("maxmemory", "timeout") == {
        "maxmemory": str(77 << 20),
        "timeout": "900",
    }


def test_a_server_that_make_up_did_not_start_is_left_alone(clone):
    with ServerProcess("gossamer") as other:
        clone.port = other.port
        before = clone.client().info()["run_id"]
        assert clone.finish(clone.up()) == 0 and "is taken by Gossamer" in clone.output, clone.output
        assert clone.finish(clone.up("--group", "3")) == 1 and "outside this group" in clone.output
        assert clone.client().info()["run_id"] == before and not (clone.directory / "data").exists()


def test_a_configuration_file_that_is_not_used_is_reported(clone):
    (clone.directory / "data").mkdir()
    (clone.directory / "data/redis.conf").write_text("requirepass secret\n")
    clone.up()
    assert "this server runs without data/redis.conf" in clone.output
