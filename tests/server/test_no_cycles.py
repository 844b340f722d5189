"""A server's collector is off. So no background job, link, role change or failure may leave a reference cycle."""

import contextlib
import socket
import ssl
import sys
import weakref

import pytest
import redis

import gossamer
from gossamer.rdb.output import Output
from sim.cluster.run import Run as ClusterRun
from sim.quorum.campaign import run_simulation
from sim.replication.seeds import run_of
from sim.sentinel.run import Run as SentinelRun
from support.cycles import RUNS_PER_FULL_COLLECTION, leaked_cycles, reporting_cycles, without_imports
from support.in_process.kit import call, connection_to, wait_s
from support.network.certificates import make_certificates
from support.servers import ServerProcess, free_port, wait_until
from support.systems.cluster_load import tag_of
from support.systems.clusters import ClusterOfProcesses, tls_options
from support.tools.data_path import do

ROUNDS = 2
METHODS = ("fork", "forkless")
OPTIONS = {"enable_debug_command": "yes", "repl_diskless_sync_delay": 0, "seed": 1}


def field(node, name):
    lines = node.execute("INFO", "everything").decode().splitlines()
    return next(line.partition(":")[2] for line in lines if line.startswith(f"{name}:"))


def jobs_and_syncs(topology, primary, replica):
    """Every kind of snapshot: complete, cancelled and failing."""

    def wait_for_jobs():
        names = ("rdb_bgsave_in_progress", "aof_rewrite_in_progress")
        topology.wait_for(lambda: all(field(primary, name) == "0" for name in names))

    def resync():
        primary.execute("DEBUG", "CHANGE-REPL-ID")
        primary.execute("CLIENT", "KILL", "TYPE", "replica")

    primary.execute("SAVE")
    primary.execute("DEBUG", "RELOAD")
    for method, diskless in zip(METHODS * 2, ("yes", "no", "no", "yes"), strict=True):
        primary.execute("CONFIG", "SET", "bgsave-default-method", method, "repl-diskless-sync", diskless)
        replica.execute("CONFIG", "SET", "repl-diskless-load", "swapdb" if diskless == "yes" else "disabled")
        for start in (["BGSAVE"], ["BGREWRITEAOF"], ["CONFIG", "SET", "appendonly", "yes"]):
            primary.execute(*start)
            primary.execute("INCR", "n")
            wait_for_jobs()
        primary.execute("DEBUG", "LOADAOF")
        primary.execute("CONFIG", "SET", "appendonly", "no")
        resync()
        wait_s(topology, 0.3)
        topology.wait_for(lambda: field(replica, "master_link_status") == "up")
        wait_for_jobs()
        if method == "fork":
            continue
        primary.execute("CONFIG", "SET", "rdb-key-save-delay", 10_000_000)
        primary.execute("BGSAVE")
        primary.execute("FLUSHALL")
        primary.execute("DEBUG", "POPULATE", 50)
        primary.execute("CONFIG", "SET", "appendonly", "yes")
        primary.execute("CONFIG", "SET", "appendonly", "no")
        resync()
        topology.wait_for(lambda: field(primary, "rdb_bgsave_in_progress") == "1")
        primary.execute("CONFIG", "SET", "rdb-key-save-delay", 0)
        resync()
        topology.wait_until_ok()
        wait_for_jobs()


def crash_and_partition(topology, primary):
    """`primary` returns the current one."""
    old = primary()
    old.kill()
    topology.wait_for_failover()
    old.restart()
    topology.wait_until_ok()
    topology.partition(primary())
    topology.wait_for_failover()
    topology.heal()
    topology.wait_until_ok()


def sentinels():
    with gossamer.SentinelGroup(real_time=False, **OPTIONS) as servers:
        for _ in range(ROUNDS):
            jobs_and_syncs(servers, servers.primary, servers.replicas[0])
            crash_and_partition(servers, lambda: servers.primary)
        watcher = servers.sentinels[0]
        watcher.execute("SENTINEL", "RESET", "*")
        wait_s(servers, 3)
        watcher.execute("SENTINEL", "REMOVE", "mymaster")


def quorum():
    with gossamer.SentinelGroup(replicas=2, durability="quorum", real_time=False, **OPTIONS) as servers:
        for _ in range(ROUNDS):
            wait_s(servers, 3)
            servers.primary.client().incr("n")
            servers.primary.execute("BGREWRITEAOF")
            crash_and_partition(servers, lambda: servers.primary)


def group():
    with gossamer.Group(real_time=False, **OPTIONS) as members:
        for number in range(ROUNDS):
            forwarded, blocked = (connection_to(members.replicas[0]) for _ in range(2))
            call(forwarded, "ACL", "SETUSER", f"user{number}", "on")
            call(forwarded, "CONFIG", "SET", "maxmemory", 10**9 + number)
            call(forwarded, "INCR", "n")
            blocked.send_command("BLPOP", "never", 0)
            old = members.primary
            old.execute("FAILOVER")
            members.wait_for(lambda old=old: not old.is_primary)
            members.wait_until_ok()
            call(forwarded, "INCR", "n")
            forwarded.disconnect()
            crash_and_partition(members, lambda: members.primary)
            blocked.disconnect()
            members.replicas[0].reset()
            members.wait_until_ok()
        for leaving in (members.replicas[0], members.primary):
            leaving.execute("CONFIG", "SET", "group-members", "")
            wait_s(members, 1)


def cluster():
    queries = ("FT.SEARCH i *", "FT.SEARCH i ((", "FT.AGGREGATE i * LOAD *", "TS.MGET FILTER a=b")
    with gossamer.Cluster(real_time=False, **OPTIONS) as nodes:
        nodes.primaries[0].client().execute_command("FT.CREATE i SCHEMA t TEXT")
        for _ in range(ROUNDS):
            nodes.client().hset("document", "t", "fox")
            asked, cut_off = nodes.primaries[:2]
            for is_cut in (False, True):
                if is_cut:
                    cut_off.kill()
                connection = connection_to(asked)
                for query in queries:
                    with contextlib.suppress(redis.ResponseError):
                        call(connection, *query.split())
                connection.disconnect()
            cut_off.restart()
            nodes.wait_until_ok()
            wait_s(nodes, 2)
            replica = nodes.replicas[0]
            replica.execute("CLUSTER", "FAILOVER")
            nodes.wait_for(lambda replica=replica: replica.is_primary)
            nodes.wait_until_ok()
            crash_and_partition(nodes, lambda: nodes.primaries[0])


def simulators():
    ClusterRun(1)
    SentinelRun(1)
    run_of(3)
    for kind in ("group", "stack"):
        run_simulation(kind, 1)


@pytest.mark.slow
@pytest.mark.parametrize("drive", [sentinels, quorum, group, cluster, simulators])
def test_servers_in_this_process_leak_no_cycle(drive):
    with leaked_cycles() as names:
        drive()
    assert not names, "\n".join(names)


def move_slot(nodes, source, target, is_cancelled):
    def states():
        jobs = [job for node in nodes.nodes for job in node.value("CLUSTER", "GETSLOTMIGRATIONS")]
        return [job[job.index(b"state") + 1] for job in jobs], jobs

    successes = states()[0].count(b"success")
    migrate = ("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 7, 7, "NODE", nodes.node_id(target))
    do(nodes.nodes[source], migrate, *(["CLUSTER CANCELSLOTMIGRATIONS"] if is_cancelled else []))
    wait_until(lambda: set(states()[0]) <= {b"success", b"cancelled", b"failed"})
    assert states()[0].count(b"success") == successes + (0 if is_cancelled else 2), states()[1]


def use_real_resources(nodes, alone):
    """Forks, threads, files, TLS and host names."""
    node = nodes.nodes[0]
    for method in METHODS:
        node.value("CONFIG", "SET", "bgsave-default-method", method)
        for start in ("BGSAVE", "BGREWRITEAOF"):
            assert not node.call(start).is_error
            node.wait_for_info(rdb_bgsave_in_progress=0, aof_rewrite_in_progress=0)
        with node.client() as client:
            client.pipeline([("BGSAVE",), ("BGSAVE", "CANCEL")])
        (node.directory / "dump.rdb").unlink()
        (node.directory / "dump.rdb").mkdir()
        assert node.call("SAVE").is_error
        node.value("BGSAVE")
        node.wait_for_info(rdb_bgsave_in_progress=0, rdb_last_bgsave_status="err")
        (node.directory / "dump.rdb").rmdir()
        alone.value("REPLICAOF", "localhost", nodes.tls_ports[0])
        alone.wait_for_info(master_link_status="up")
        alone.value("REPLICAOF", "localhost", free_port())
        alone.value("REPLICAOF", "NO", "ONE")
        node.wait_for_info(rdb_bgsave_in_progress=0)
    for source, target, is_cancelled in ((0, 1, True), (0, 1, False), (1, 0, False)):
        move_slot(nodes, source, target, is_cancelled)
    key = f"{{{tag_of(7)}}}stream"
    assert node.value("MIGRATE", "localhost", nodes.tls_ports[2], key, 0, 60_000, "COPY", "REPLACE") == b"OK"
    assert node.call("MIGRATE", "localhost", free_port(), key, 0, 60_000).is_error
    for is_tls in (False, True):
        with socket.create_connection(("127.0.0.1", nodes.tls_ports[0])) as plain:
            if is_tls:
                with pytest.raises(ssl.SSLError):  # the client does not trust the certificate
                    ssl.create_default_context().wrap_socket(plain, server_hostname="localhost")
            else:
                plain.sendall(b"PING\r\n")
                plain.recv(100)
    node.value("CONFIG", "SET", "tls-session-cache-size", 1000 + free_port())
    node.value("DEBUG", "CLUSTERLINK", "KILL", "ALL", "ALL")


@pytest.mark.processes
@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_server_processes_leak_no_cycle(tmp_path, monkeypatch):
    monkeypatch.setattr(ServerProcess, "checks_cycles", True)
    certificates = make_certificates(tmp_path)
    options = ["--enable-debug-command", "yes", "--repl-diskless-sync-delay", "0", "--hz", "100"]
    with ClusterOfProcesses(
        ["gossamer"], 2, 0, options, compat="valkey:9.1", certificates=certificates
    ) as nodes:
        nodes.tls_ports.append(free_port())
        with ServerProcess("gossamer", [*options, *tls_options(certificates, nodes.tls_ports[2])]) as alone:
            key = f"{{{tag_of(7)}}}"
            do(
                nodes.nodes[0],
                f"BF.RESERVE {key}filter 0.001 400000",
                f"XADD {key}stream * f v",
                f"XGROUP CREATE {key}stream g 0",
                f"XREADGROUP GROUP g c STREAMS {key}stream >",
            )
            do(nodes.nodes[1], f"BF.ADD {tag_of(16383)} a")  # an import could delay the handover
            for _ in range(ROUNDS):  # the first includes what importing libraries leaves behind
                use_real_resources(nodes, alone)
                leaked = [server.leaked_cycles() for server in (*nodes.nodes, alone)]
                assert not without_imports(sum(leaked, [])), leaked
            assert leaked == [[], [], []], leaked


def test_a_failure_names_the_cycle():
    with leaked_cycles() as names:
        for _ in range(3):
            output = Output()
            output.sink = output.raw
        del output
    assert len(names) == 1 and names[0].startswith("3 x gossamer.rdb.output.Output -> ")


@pytest.mark.slow
def test_a_campaign_frees_its_finished_runs():
    with reporting_cycles([], "a run with scripts and functions"):
        run = run_of(3)
    assert len(run.simulator.engines) >= 2
    simulator = weakref.ref(run.simulator)
    del run
    for _ in range(RUNS_PER_FULL_COLLECTION):
        with reporting_cycles([], "a later run"):
            pass
    assert simulator() is None
