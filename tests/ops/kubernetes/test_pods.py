"""`gossamer pod` on real processes, with a loopback address for each pod. `make kubernetes` has the real thing."""

import json
import shutil
import socket
import subprocess
import sys
import threading
import urllib.error
import urllib.request
from contextlib import suppress

import pytest

from gossamer.base.info import info_fields
from gossamer.ops.common.client import Connection, Refused, Unreachable
from gossamer.ops.common.session import Stop
from gossamer.ops.common.targets import Access, Address
from gossamer.ops.kubernetes.config_files import sentinel_file, sentinel_state
from gossamer.ops.kubernetes.release import ReleaseError
from gossamer.ops.kubernetes.self_test import check_rules
from support.servers import PACKAGE_ROOT, free_port, start_gossamer, wait_until

AWKWARD = "a \"b\\ #'é"
SENTINEL_CONF = """sentinel monitor mymaster PRIMARY {} 2
sentinel down-after-milliseconds mymaster 5000
sentinel failover-timeout mymaster 6000
"""
SERVERS = [f"127.0.0.1{number}" for number in range(3)]
SENTINELS = [f"127.0.0.2{number}" for number in range(3)]


class Pods:
    def __init__(self, directory):
        self.directory = directory
        self.topology = "sentinel"
        self.port, self.sentinel_port, self.status_port = free_port(), free_port(), free_port()
        self.processes = {}
        self.password = AWKWARD
        self.write("secret/REDISCLI_AUTH", AWKWARD + "\n")
        self.configure()

    def write(self, name, text):
        path = self.directory / name
        path.parent.mkdir(exist_ok=True)
        path.with_suffix(".new").write_text(text, encoding="utf-8")
        path.with_suffix(".new").rename(path)

    def configure(self, **changes):
        settings = {"servers": 3, "sentinels": 3, "users": {}, "primaryGraceSeconds": 600} | changes
        for ip in SERVERS + SENTINELS:
            self.write(f"config-{ip}/pod.json", json.dumps(settings))
            self.write(f"config-{ip}/server.conf", f"bind {ip}\nappendonly yes\nrepl-diskless-sync-delay 0")
            self.write(f"config-{ip}/sentinel.conf", f"bind {ip}\n{SENTINEL_CONF.format(self.port)}")

    def start(self, *ips):
        for ip in ips:
            for name in (f"data-{ip}", f"run-{ip}"):
                (self.directory / name).mkdir(exist_ok=True)
            line = f"server --run-dir run-{ip} --memory-limit 2000000000" if ip in SERVERS else "sentinel"
            line += (
                f" --topology {self.topology} --user own --servers 127.0.0.1{{}} --sentinels 127.0.0.2{{}}"
            )
            line += (
                f" --port {self.port} --sentinel-port {self.sentinel_port} --status-port {self.status_port}"
            )
            line += f" --name {ip} --ip {ip} --secret secret --config config-{ip} --dir {self.directory}/data-{ip}"
            with (self.directory / f"{ip}.log").open("a") as log:
                self.processes[ip] = subprocess.Popen(
                    [sys.executable, "-m", "gossamer", "pod", *line.split()], cwd=self.directory,
                    stdout=log, stderr=log, env={"PYTHONPATH": str(PACKAGE_ROOT)},
                )  # fmt: skip

    def start_shard(self):
        """A cluster of one shard."""
        self.topology, bus_port, primary = "cluster", free_port(), SERVERS[0]
        self.configure(sentinels=0)
        for ip in SERVERS:
            with (self.directory / f"config-{ip}/server.conf").open("a") as file:
                file.write(f"\ncluster-port {bus_port}\nbind-source-addr {ip}")
        self.start(*SERVERS)
        wait_until(lambda: all(self.accepts(ip, self.password) for ip in SERVERS), 120, "the nodes")
        self.call(primary, "CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        node_id = self.call(primary, "CLUSTER", "MYID")
        for ip in SERVERS[1:]:
            self.call(ip, "CLUSTER", "MEET", primary, self.port, bus_port)
            wait_until(lambda ip=ip: node_id in self.call(ip, "CLUSTER", "NODES"), 60, "the meeting")
            self.call(ip, "CLUSTER", "REPLICATE", node_id)

    def stop(self, *ips):
        for ip in ips:
            self.processes[ip].terminate()
        assert [self.processes.pop(ip).wait(120) for ip in ips] == [0] * len(ips)

    def log(self, ip):
        return (self.directory / f"{ip}.log").read_text()

    def is_ready(self, ip):
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            return opener.open(f"http://{ip}:{self.status_port}/ready", timeout=30).status == 200
        except (urllib.error.URLError, ConnectionError):
            return False

    def wait_ready(self):
        wait_until(lambda: all(map(self.is_ready, self.processes)), 180, "readiness", pause_s=0.3)

    def call(self, ip, *words, user="", password=None):
        address = Address(ip, self.port if ip in SERVERS else self.sentinel_port)
        with Connection(address, Access(user, password or self.password), 30) as connection:
            return connection.call(*words)

    def accepts(self, ip, password, user=""):
        try:
            return self.call(ip, "PING", user=user, password=password) == b"PONG"
        except (Refused, Unreachable):
            return False

    def primary(self):
        return next(ip for ip in SERVERS if ip in self.processes and self.call(ip, "ROLE")[0] == b"master")


@pytest.fixture
def pods(tmp_path):
    with socket.socket() as probe:
        try:
            probe.bind((SERVERS[0], 0))
        except OSError:
            pytest.skip("this system has only one loopback address")
    made = Pods(tmp_path)
    try:
        yield made
    finally:
        for path in sorted(tmp_path.glob("*.log")):
            print(f"--- {path.name}\n{path.read_text()[-4000:]}")
        made.stop(*[ip for ip, process in made.processes.items() if process.poll() is None])


@pytest.mark.slow
def test_a_group_keeps_every_write_through_a_new_password_a_handover_and_a_lost_volume(pods):
    pods.write("secret/USER_shop", "own")
    pods.configure(users={"shop": "~shop:* +get"})
    pods.start(*SERVERS, *SENTINELS)
    pods.wait_ready()
    assert pods.call(SENTINELS[0], "SENTINEL", "MASTERS", user="shop", password="own")
    with pytest.raises(Refused, match="NOPERM"):
        pods.call(SENTINELS[0], "SENTINEL", "FAILOVER", "mymaster", user="shop", password="own")
    acknowledged, done = [], threading.Event()

    def write():
        for number in range(1, 100_000):
            for ip in SERVERS:
                with suppress(Refused, Unreachable):
                    pods.call(ip, "SADD", "numbers", number)
                    acknowledged.append(b"%d" % number)
            if done.wait(0.05):
                return

    writer = threading.Thread(target=write)
    writer.start()
    try:
        pods.write("secret/REDISCLI_AUTH", "second")
        pods.password = "second"
        wait_until(
            lambda: all("another password" in pods.log(ip) for ip in pods.processes), 120, "the rotation"
        )
        assert not any(pods.accepts(ip, AWKWARD) for ip in pods.processes)

        first = pods.primary()
        pods.stop(first)
        assert "is the primary" in pods.log(first) and pods.primary() != first
        pods.start(first)
        pods.wait_ready()

        second = pods.primary()
        pods.stop(*SERVERS)
        shutil.rmtree(pods.directory / f"data-{second}")
        pods.start(*SERVERS)
        pods.wait_ready()
    finally:
        done.set()
        writer.join()
    assert pods.primary() != second and len(acknowledged) > 10
    for ip in SERVERS:
        wait_until(lambda ip=ip: set(acknowledged) <= set(pods.call(ip, "SMEMBERS", "numbers")), 60, ip)


def test_users_and_passwords_follow_the_files_without_a_restart(pods):
    pods.topology, ip = "standalone", SERVERS[0]
    pods.configure(servers=1, sentinels=0)
    pods.start(ip)
    pods.wait_ready()
    assert pods.call(ip, "CONFIG", "GET", "maxmemory")[1] == b"1000000000"
    pods.write("secret/REDISCLI_AUTH_PREVIOUS", AWKWARD)
    pods.write("secret/REDISCLI_AUTH", "rotated-secret")
    pods.configure(servers=1, sentinels=0, users={"shop": "+ping"})
    wait_until(lambda: "the Secret has no value for USER_shop" in pods.log(ip), 60, "the complaint")
    assert pods.is_ready(ip)
    pods.write("secret/USER_shop", "third")
    wait_until(lambda: pods.accepts(ip, "third", "shop"), 60, "the user")
    assert pods.accepts(ip, "rotated-secret") and pods.accepts(ip, AWKWARD)
    (pods.directory / "secret/REDISCLI_AUTH_PREVIOUS").unlink()
    pods.configure(servers=1, sentinels=0)
    wait_until(
        lambda: not pods.accepts(ip, AWKWARD) and not pods.accepts(ip, "third", "shop"), 60, "their end"
    )
    assert "rotated-secret" not in pods.log(ip) and AWKWARD not in pods.log(ip)


def test_a_user_with_a_bad_rule_or_no_password_does_not_keep_a_server_from_starting(pods):
    pods.topology, ip = "standalone", SERVERS[0]
    pods.write("secret/USER_good", "one")
    pods.write("secret/USER_bad", "two")
    pods.configure(
        servers=1, sentinels=0, users={"bad": "+gett", "keyless": "+get", "good": "~it's:* +ping +get"}
    )
    pods.start(ip)
    pods.wait_ready()
    assert pods.call(ip, "GET", "it's:1", user="good", password="one") is None
    assert not pods.accepts(ip, "two", "bad")
    wait_until(lambda: "the user bad is not updated" in pods.log(ip), 60, "the reason")


def test_the_self_test_notices_rules_that_are_invalid_or_not_applied():
    with (
        start_gossamer("redis:7.2") as server,
        Connection(Address("127.0.0.1", server.port), Access(), 30) as connection,
    ):
        connection.call("ACL", "SETUSER", "shop", "on", ">one", "~shop:*", "+get", "(~x +set)")
        check_rules(connection, "shop", "~shop:* +get (~x +set)")
        for name, rules in (("shop", "~shop:* +get"), ("absent", "+get")):
            with pytest.raises(Stop, match="does not have the rules"):
                check_rules(connection, name, rules)
        with pytest.raises(ReleaseError, match="gett"):
            check_rules(connection, "shop", "+gett")
        assert connection.call("ACL", "USERS") == [b"default", b"shop"]


def test_the_volume_of_a_cluster_node_is_not_used_by_another_topology(pods):
    pods.write(f"data-{SERVERS[0]}/nodes.conf", "vars currentEpoch 1\n")
    pods.start(SERVERS[0])
    assert pods.processes[SERVERS[0]].wait(60) == 1
    assert "holds a cluster node" in pods.log(SERVERS[0])


@pytest.mark.slow
@pytest.mark.parametrize("topology", ["sentinel", "cluster"])
def test_running_servers_switch_the_durability_the_primary_first(pods, topology):
    def states():
        infos = [info_fields(pods.call(ip, "INFO", "replication").decode()) for ip in SERVERS]
        return [(info.get("quorum_is_member"), info.get("quorum_is_saved")) for info in infos]

    if topology == "cluster":
        pods.start_shard()
    else:
        pods.start(*SERVERS, *SENTINELS)
    pods.wait_ready()
    plain = {ip: (pods.directory / f"config-{ip}/server.conf").read_text() for ip in SERVERS}
    for line, state in (("\ndurability quorum", ("1", "1")), ("", (None, None))):
        for ip in reversed(SERVERS):
            pods.write(f"config-{ip}/server.conf", plain[ip] + line)
        wait_until(lambda state=state: states() == [state] * 3, 120, "the switch", pause_s=0.3)
        assert pods.call(pods.primary(), "SET", "key", line) == b"OK"


def test_a_server_waits_for_the_sentinels_and_is_not_ready(pods):
    pods.start(SERVERS[0])
    wait_until(lambda: "no majority of the 3 Sentinels" in pods.log(SERVERS[0]), 60, "the reason")
    assert not pods.is_ready(SERVERS[0]) and not pods.accepts(SERVERS[0], AWKWARD)


@pytest.mark.parametrize(("announced", "is_added"), [(SERVERS[1], True), ("another-release-1", False)])
def test_the_own_user_is_added_to_an_older_pod_of_this_release_only(pods, announced, is_added):
    pods.write("secret/REDISCLI_AUTH", "shared")
    arguments = [
        "--bind",
        "127.0.0.1",
        SERVERS[1],
        "--requirepass",
        "shared",
        "--replica-announce-ip",
        announced,
    ]
    with start_gossamer("redis:7.2", *arguments) as older:
        pods.port = older.port
        pods.start(SERVERS[0])
        wait_until(lambda: "no majority" in pods.log(SERVERS[0]), 60, "the negotiation")
        # A peer that answers late is skipped until the next negotiation.
        wait_until(lambda: pods.accepts(SERVERS[1], "shared", "own") == is_added, 60, "the user")


def test_a_directive_that_the_pod_sets_is_refused(pods):
    pods.topology = "standalone"
    pods.write(f"config-{SERVERS[0]}/server.conf", "RequirePass mine\n")
    pods.start(SERVERS[0])
    assert pods.processes[SERVERS[0]].wait(60) == 1
    assert "`requirepass` is set by the pod" in pods.log(SERVERS[0])


def test_a_sentinel_keeps_its_state_and_reloads_its_settings():
    previous = """sentinel monitor mymaster redis-1.nodes 6379 2
sentinel parallel-syncs mymaster 9
requirepass "old"
sentinel myid abc
sentinel leader-epoch mymaster 4
sentinel known-replica mymaster redis-0.nodes 6379
"""
    primary, state = sentinel_state(previous, "mymaster")
    assert sentinel_file("sentinel monitor mymaster PRIMARY 6379 3", primary, state).splitlines() == [
        "sentinel monitor mymaster redis-1.nodes 6379 3",
        *previous.splitlines()[3:],
    ]
