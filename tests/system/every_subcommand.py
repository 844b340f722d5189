"""Runs every subcommand, `gossamer.open()` and the test kit in the working directory. See test_as_windows.py.

The tools run in this process, on servers of the test kit. A line that would wait seconds for a cluster or a quorum
to change is a dry run.
"""

import contextlib
import io
import os
import pkgutil
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import threading
from importlib import import_module
from pathlib import Path
from unittest import mock

import redis

import gossamer
from gossamer.cli.main import main
from gossamer.cli.tools import SERVERS, all_subcommands
from gossamer.ops.common.targets import parse_target
from gossamer.ops.data.router import SystemRouter
from gossamer.ops.standby.status import read_status
from gossamer.system.kind import IS_WINDOWS
from support.servers import free_port, wait_until

LINES = """
cli -p {port} SET shell 1
cli -p {port} --rdb dump.rdb
stat {server} 10ms 1 --record samples.gz
doctor {server}
config get {server} hz
config set {server} hz 11 --yes --dry-run
config diff {server}
config apply {group} group.conf --yes
keys count {server} *
keys expire {server} shell --in 1w --yes
keys delete {server} shell --yes
backup {server} store
backup {server} store
backup check {server} store
backup prune store --keep last=1
backup list store
backup verify store
backup follow {server} archive
restore store {empty}
compare {server} {empty}
standby run {server} {standby}
standby status {standby}
standby switchover {server} {standby} --dry-run
standby promote {standby}
standby rejoin {server} {standby} --dry-run
browse {server} --port {page} --no-password
rdb dump.rdb
rdb report dump.rdb -c json -f keys.json
rdb convert dump.rdb converted.rdb --to valkey-8
rdb diff dump.rdb converted.rdb
rdb merge dump.rdb merged.rdb
rdb split dump.rdb part-{{}}.rdb --like {cluster}
check-rdb merged.rdb
check-aof torn.aof --fix --yes
acl backup
link bin
completion bash
man pages
failover {group} --yes --dry-run
quorum status {group}
quorum add {group} {spare} --yes --dry-run
quorum remove {group} {member} --yes --dry-run
quorum force {group} --yes --dry-run
quorum clone copy --yes
cluster check {cluster}
cluster info {cluster}
cluster where {cluster} text
cluster import {cluster} --from {server} --copy
cluster reshard {cluster} --from all --to {first_id} --slots 2 --yes
cluster rebalance {cluster}
cluster fix {cluster} --yes
cluster call {cluster} DBSIZE
cluster backup {cluster} .
cluster set-timeout {cluster} 7000 --dry-run
cluster create {nodes} --yes --dry-run
cluster join --dns {node} --shards 1 --once --dry-run
cluster add-node {node} {cluster} --dry-run
cluster del-node {cluster} {replica_id} --dry-run
cluster forget {cluster} {replica_id} --yes --dry-run
cluster rolling {cluster} --restart-command true --yes --dry-run
cluster move {cluster} --to {nodes} --yes --dry-run
cluster up --dir local --port {page} --dry-run
cluster down --dir local
"""
# What a line says when it has examined the healthy servers, and then declines or gives advice.
ANSWERS = {
    "doctor": "[no-maxmemory]",
    "standby status": "nothing is copying",
    "quorum remove": "would join again",
    "quorum force": "majority",
    "cluster forget": "del-node",
}
TEXT = b"a\r\nb\x1a"
WRITE = b"*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n"


def run(line):
    output = io.TextIOWrapper(io.BytesIO(), "utf-8", write_through=True)
    with contextlib.redirect_stdout(output), contextlib.redirect_stderr(output):
        status = main(shlex.split(line))
    return status, output.buffer.getvalue().decode()


def stop_when(condition):
    threading.Thread(target=lambda: (wait_until(condition), os.kill(os.getpid(), signal.SIGTERM))).start()


def serves_page(port):
    with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)) as sock:
        sock.sendall(b"GET / HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n")
        return b" 200 " in sock.recv(100)


def is_complete(address):
    with SystemRouter(parse_target(address)) as router:
        return read_status(router).complete_until_ms


def import_everything():
    for package in ("cli", "ops", "web", "server", "embedded", "testing", "fakeredis", "system"):
        path = import_module(f"gossamer.{package}").__path__
        for module in pkgutil.walk_packages(path, f"gossamer.{package}."):
            try:
                if ".pyinstaller." not in module.name:
                    import_module(module.name)
            except ModuleNotFoundError as error:  # an extra that is not installed
                assert error.name.partition(".")[0] not in {*sys.stdlib_module_names, "gossamer"}, module.name


def run_tools(stack):
    server, empty, spare, standby = (stack.enter_context(gossamer.Server()) for _ in range(4))
    nodes = [
        stack.enter_context(gossamer.Server(cluster_enabled=True, cluster_port=free_port())) for _ in range(3)
    ]
    cluster, group = stack.enter_context(gossamer.Cluster()), stack.enter_context(gossamer.Group())
    server.execute("SET", "text", TEXT)
    Path("gossamer.exe").write_bytes(b"launcher")
    stack.enter_context(mock.patch("gossamer.cli.link.installed_command", lambda name: Path(f"{name}.exe")))
    Path("group.conf").write_bytes(b"maxmemory 1gb\r\n")
    shutil.copytree(Path(__file__).parents[1] / "data/released/group/member", "copy")
    Path("torn.aof").write_bytes(WRITE + WRITE[:9])
    for each in (server, empty, spare, standby, cluster, group, *nodes):
        assert each.url  # from now on it answers over TCP
    named = dict(server=server, empty=empty, spare=spare, node=nodes[0], cluster=cluster.primaries[0])
    named |= dict(group=group.primary, member=group.replicas[0], standby=standby)
    words = {name: f"127.0.0.1:{each.port}" for name, each in named.items()}
    words |= dict(
        port=server.port, page=free_port(6), nodes=" ".join(f"127.0.0.1:{each.port}" for each in nodes)
    )
    words["first_id"] = cluster.primaries[0].execute("CLUSTER", "MYID").decode()
    words["replica_id"] = cluster.replicas[0].execute("CLUSTER", "MYID").decode()
    declared, ran, failures = all_subcommands(), set(), []
    for line in LINES.format_map(words).strip().splitlines():
        name = next(each for each in (" ".join(line.split()[:2]), line.split()[0]) if each in declared)
        if name == "browse":
            stop_when(lambda: serves_page(words["page"]))
        if name == "backup follow":
            stop_when(lambda: list(Path("archive").rglob("manifest.json")))
        if name == "standby run":
            stop_when(lambda: is_complete(words["standby"]))
        status, output = run(line)
        if status != 0 and not (name in ANSWERS and ANSWERS[name] in output):
            failures.append(f"{line}: {status}\n{output}")
        ran.add(name)
    assert not failures, "\n".join(failures)
    assert ran == set(declared), set(declared) - ran
    assert empty.execute("GET", "text") == cluster.client().get("text") == TEXT
    assert Path("torn.aof").read_bytes() == WRITE
    assert Path("bin", "redis-server.exe").read_bytes() == b"launcher"
    for line in ("pod", f"stat {words['server']} --server=0 --daemon", "serve --syslog-enabled yes"):
        status, output = run(line)
        assert status == 1 and "not available on Windows" in output and output.count("\n") == 1, output


def replicate(primary, port):
    """A snapshot of many pieces reaches a replica without a fork."""
    data = {f"key:{number}": os.urandom(100_000) for number in range(100)}
    primary.mset(data)
    primary.config_set("repl-diskless-sync-delay", 0, "rdbcompression", "no", "save", "")
    with gossamer.Server(process=True, replicaof=f"127.0.0.1 {port}") as replica:
        wait_until(lambda: b"master_link_status:up" in replica.execute("INFO"))
        assert replica.execute("MGET", *data) == list(data.values())


def run_servers():
    assert set(SERVERS) == {"serve", "sentinel", "test-server", "pod"}
    Path("sentinel.conf").touch()
    for command in ("serve --appendonly yes", "sentinel sentinel.conf"):
        port = free_port()
        options = f"--bind 127.0.0.1 --port {port} --daemonize yes --pidfile pid"
        subprocess.run([sys.executable, "-m", "gossamer", *command.split(), *options.split()], check=True)
        with redis.Redis("127.0.0.1", port, retry=None) as client:
            try:
                assert client.info()["os"].startswith("Windows")
                if command.startswith("serve"):
                    replicate(client, port)
            finally:
                os.kill(int(Path("pid").read_text()), signal.SIGBREAK)
        wait_until(lambda: not os.path.exists("pid"))
    os.mkdir("kit")
    with gossamer.Server(dir="kit", process=True, save="3600 1") as server:  # a test-server
        server.execute("SET", "text", TEXT)
    # The server's path begins with the standard library, where Debian has a sitecustomize.py of its own.
    path = mock.patch("gossamer.embedded.opener.module_path", lambda: os.environ["PYTHONPATH"])
    with path, gossamer.open("kit") as db:
        db.bgrewriteaof()
        assert db.append("text", TEXT) == 2 * len(TEXT)
    with gossamer.Server(dir="kit", appendonly=True) as server:
        assert server.execute("GET", "text") == 2 * TEXT


if __name__ == "__main__":
    assert IS_WINDOWS
    if sys.argv[1] == "tools":
        with contextlib.ExitStack() as servers:
            run_tools(servers)
    else:
        import_everything()
        run_servers()
    print("done")
