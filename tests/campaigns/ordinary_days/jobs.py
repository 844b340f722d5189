"""The routine jobs, each with the warnings that are true while it runs."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from campaigns.ordinary_days.systems import TOOL_TIMEOUT_S, Server, System, succeed
from support.servers import wait_until

# A server that is being restarted is really absent or loading, and nothing tells a tool that it will return.
ABSENCE = ("down", "loading")
MEMBER_ABSENCE = (*ABSENCE, "quorum-absent", "quorum-at-risk")


class Job(NamedTuple):
    perform: Callable[[System], None]
    topology: str
    true_kinds: Sequence[str]
    lines: Sequence[str]  # of the servers' configuration files


JOBS: dict[str, Job] = {}


def job(lines: Sequence[str] = (), **true_kinds: Sequence[str]) -> Callable[[Any], Any]:
    """Declare a job for each topology that is named, with the kinds of findings that are true there."""

    def declare(perform: Callable[[System], None]) -> Callable[[System], None]:
        for topology, kinds in true_kinds.items():
            JOBS[f"{perform.__name__.replace('_', '-')}/{topology}"] = Job(perform, topology, kinds, lines)
        return perform

    return declare


def visit(client: Any, number: int) -> None:
    """The application's request during every job."""
    client.get(f"user:{number % 1000}")
    client.set(f"session:{number % 5000}", "x" * 200, ex=3600)


def slow_down_snapshots(system: System) -> None:
    """A snapshot takes as long as one of a larger data set, but needs no more CPU time."""
    for server in system.servers:
        delay_us = int(system.size.phase_s * 1e6 / max(server.value("DBSIZE"), 1))
        assert server.value("CONFIG", "SET", "rdb-key-save-delay", delay_us) == b"OK"


def node_id(server: Server) -> str:
    return server.value("CLUSTER", "MYID").decode()


@job(single=(), plain=(), cluster=())
def add_replica(system: System) -> None:
    slow_down_snapshots(system)
    if system.topology == "cluster":
        new = system.add_server("cluster-enabled yes")
        system.run("cluster", "add-node", new.address, system.target(), "--replica")
    else:
        system.add_server(f"replicaof 127.0.0.1 {system.primary().port}")
    system.settle()


@job(plain=ABSENCE)
def remove_replica(system: System) -> None:
    system.servers.pop().terminate()


@job(plain=(), sentinel=(), cluster=(), group=())
def failover(system: System) -> None:
    system.run("failover", system.target(), "--to", system.replicas()[0].address, "--yes")
    system.settle()


@job(plain=ABSENCE, sentinel=ABSENCE, cluster=ABSENCE, group=MEMBER_ABSENCE)
def rolling_restart(system: System) -> None:
    if system.topology == "cluster":
        restart_cluster(system)
        return
    primary = system.primary()
    for server in [*system.sentinels, *system.replicas(), primary]:
        if server is primary and system.topology != "group":  # a member hands over when it is stopped
            failover(system)
        server.restart()
        system.settle()


def restart_cluster(system: System) -> None:
    """The servers are children of this process, so the tool's command asks for each restart with a file."""
    request = f"{system.folder}/{{port}}/restart"
    command = f"touch {request}; while [ -e {request} ]; do sleep 0.1; done"
    tool = system.spawn("cluster", "rolling", system.target(), "--restart-command", command, "--yes")
    while tool.poll() is None:
        time.sleep(0.1)
        for server in system.servers:
            if (server.directory / "restart").exists():
                server.restart()
                (server.directory / "restart").unlink()
    succeed(tool)


@job(cluster=())
def add_and_remove_shard(system: System) -> None:
    primary, replica = (system.add_server("cluster-enabled yes") for _ in range(2))
    system.run("cluster", "add-node", primary.address, system.target())
    system.run(
        "cluster", "add-node", replica.address, system.target(), "--replica", "--primary-id", node_id(primary)
    )
    for weight in (0.1, 0):
        words = ("--use-empty-primaries", "--weight", f"{node_id(primary)}={weight}")
        system.run("cluster", "rebalance", system.target(), *words, "--yes")
    for server in (replica, primary):
        system.run("cluster", "del-node", system.target(), node_id(server), "--yes")
        time.sleep(system.size.phase_s / 2)
        system.servers.remove(server)
        server.terminate()


@job(cluster=())
def reshard(system: System) -> None:
    """Key by key, which keeps slots open for longest."""
    words = (
        "--from",
        "all",
        "--to",
        node_id(system.primary()),
        "--slots",
        "1000",
        "--no-atomic",
        "--pipeline",
        "1",
    )
    system.run("cluster", "reshard", system.target(), *words, "--yes")


@job(plain=(), group=())
def save_and_rewrite(system: System) -> None:
    slow_down_snapshots(system)
    for command in ("BGSAVE", "BGREWRITEAOF"):
        for server in system.servers:
            assert not server.call(command).is_error
        for server in system.servers:
            server.wait_for_info(rdb_bgsave_in_progress=0, aof_rewrite_in_progress=0)


@job(single=(), sentinel=(), cluster=(), group=())
def back_up(system: System) -> None:
    """Two backups, and then an archiver that starts and stops."""
    store = system.folder / "backups"
    system.run("backup", system.target(), str(store))
    system.run("backup", system.target(), str(store), "--scan")
    archiver = system.spawn("backup", "follow", system.target(), str(system.folder / "archive"))
    wait_until(lambda: any(system.folder.glob("archive/*/manifest.json")), TOOL_TIMEOUT_S, "its backup", 0.2)
    time.sleep(system.size.phase_s)
    archiver.terminate()
    succeed(archiver)


@job(plain=(), cluster=())
def restore(system: System) -> None:
    store = str(system.folder / "backups")
    system.run("backup", system.target(), store)
    system.run("restore", store, system.target(), "--replace", "--yes")


@job(plain=(), cluster=(), group=(), lines=["appendonly no"])
def config_set(system: System) -> None:
    slow_down_snapshots(system)
    for settings in ("maxmemory 512mb slowlog-max-len 256", "appendonly yes", "maxmemory 200mb"):
        system.run("config", "set", system.target(), *settings.split(), "--yes")


@job(single=(), lines=["appendonly no", 'save ""', "maxmemory-policy allkeys-lru"])
def evict(system: System) -> None:
    """A cache fills up, and goes on evicting."""
    server = system.primary()
    server.call("CONFIG", "SET", "maxmemory", int(server.info()["used_memory"]) + (1 << 20))
    system.keep_doing(lambda client, number: client.set(f"page:{number}", "x" * 1000), 0.005)
    wait_until(lambda: int(server.info()["evicted_keys"]), what="an eviction", pause_s=0.2)
    time.sleep(2 * system.size.phase_s)


@job(single=())
def work_through_queues(system: System) -> None:
    """A list and a stream get 1,500 tasks each. A worker needs four seconds for one, and new ones come more slowly."""
    server = system.primary()
    server.call("XGROUP", "CREATE", "events", "workers", "$", "MKSTREAM")

    def work_on_item(client: Any, _: int) -> None:
        if client.brpop("celery", 1):
            time.sleep(4)

    def work_on_entry(client: Any, _: int) -> None:
        for _stream, [(entry, _fields)] in client.xreadgroup(
            "workers", "first", {"events": ">"}, count=1, block=1000
        ):
            time.sleep(4)
            client.xack("events", "workers", entry)

    # The workers come first: a warning about tasks without any worker would be true.
    system.keep_doing(work_on_item)
    system.keep_doing(work_on_entry)
    server.wait_for_info(blocked_clients=2)
    with server.client() as client:
        client.pipeline([["LPUSH", "celery", "x" * 1000], ["XADD", "events", "*", "task", "x" * 1000]] * 1500)
    system.keep_doing(
        lambda client, _: client.pipeline().lpush("celery", "x").lpush("celery", "x").execute(), 10
    )
    time.sleep(6 * system.size.phase_s)
