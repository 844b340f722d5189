"""The pods of a release as `gossamer pod` processes, each on a loopback address of its own."""

import json
import os
import shutil
import signal
import subprocess
import sys
import threading
import urllib.error
import urllib.request
from contextlib import contextmanager, suppress

from gossamer.base.info import info_fields
from gossamer.ops.common.client import Connection, Refused, Unreachable
from gossamer.ops.common.targets import Access, Address
from support.servers import PACKAGE_ROOT, free_port, wait_until
from support.systems.forked_pods import PodTemplate
from support.timeouts import failure_timeout_ms
from support.variables import REALISTIC

AWKWARD = "a \"b\\ #'é"
SENTINEL_CONF = """sentinel monitor mymaster PRIMARY {port} 2
sentinel down-after-milliseconds mymaster {down_after_ms}
sentinel failover-timeout mymaster 6000
"""
ALL_SERVERS = [f"127.0.0.1{number}" for number in range(5)]
SERVERS = ALL_SERVERS[:3]
SENTINELS = [f"127.0.0.2{number}" for number in range(3)]
ENVIRONMENT = {"PYTHONPATH": str(PACKAGE_ROOT)}
TEMPLATE = PodTemplate(ENVIRONMENT)


class Pods:
    def __init__(self, directory, network="127.0.0", user="own", forks=False):
        """Another namespace is another `network` and `user`."""
        self.directory, self.network, self.user, self.forks = directory, network, user, forks
        self.all_servers, self.sentinels = (
            [ip.replace("127.0.0", network) for ip in ips] for ips in (ALL_SERVERS, SENTINELS)
        )
        self.topology = "sentinel"
        self.port, self.sentinel_port, self.status_port = free_port(), free_port(), free_port()
        self.processes = {}
        self.nodes = {}  # of Kubernetes, by address
        self.password = AWKWARD
        self.write("secret/REDISCLI_AUTH", AWKWARD + "\n")
        self.configure()

    def write(self, name, text):
        path = self.directory / name
        path.parent.mkdir(exist_ok=True)
        path.with_suffix(".new").write_text(text, encoding="utf-8")
        path.with_suffix(".new").rename(path)

    def configure(self, directives=(), **changes):
        """Write the ConfigMap. The pods watch it, so each file changes in one step."""
        server = "\n".join(["appendonly yes", "repl-diskless-sync-delay 0", *directives])
        sentinel = SENTINEL_CONF.format(port=self.port, down_after_ms=failure_timeout_ms(5000))
        settings = {"servers": 3, "sentinels": 3, "users": {}, "primaryGraceSeconds": 600} | changes
        for ip in self.all_servers + self.sentinels:
            self.write(f"config-{ip}/pod.json", json.dumps(settings))
            self.write(f"config-{ip}/server.conf", f"bind {ip}\n{server}")
            self.write(f"config-{ip}/sentinel.conf", f"bind {ip}\n{sentinel}")

    def start(self, *ips):
        for ip in ips:
            for name in (f"data-{ip}", f"run-{ip}"):
                (self.directory / name).mkdir(exist_ok=True)
            line = (
                f"server --memory-limit 2000000000 --run-dir run-{ip}"
                if ip in self.all_servers
                else "sentinel"
            )
            line += f" --name {ip} --ip {ip} --node={self.nodes.get(ip, '')} --dir {self.directory}/data-{ip}"
            self.processes[ip] = self.spawn(line, ip, ip)

    def spawn(self, line, name, ip=SERVERS[0]):
        """Start `gossamer pod` with the ConfigMap as the pod at `ip` has it."""
        line += f" --topology {self.topology} --user {self.user}"
        line += f" --servers {self.network}.1{{}} --sentinels {self.network}.2{{}}"
        line += f" --port {self.port} --sentinel-port {self.sentinel_port} --status-port {self.status_port}"
        line += f" --secret secret --config config-{ip}"
        command = [sys.executable, "-m", "gossamer", "pod", *line.split()]
        with (self.directory / f"{name}.log").open("a") as log:
            if self.forks:
                return TEMPLATE.start_pod(command, self.directory, log.fileno())
            return subprocess.Popen(command, cwd=self.directory, stdout=log, stderr=log, env=ENVIRONMENT)

    def replace(self, ip):
        """Delete a pod, and start its successor on the same volume."""
        self.stop(ip)
        shutil.rmtree(self.directory / f"run-{ip}")
        self.start(ip)

    def child(self, ip):
        """The process ID of a pod's server or Sentinel."""
        return int(info_fields(self.call(ip, "INFO", "server").decode())["process_id"])

    @contextmanager
    def frozen(self, *ips):
        pids = [self.child(ip) for ip in ips]
        for pid in pids:
            os.kill(pid, signal.SIGSTOP)
        try:
            yield
        finally:
            for pid in pids:
                os.kill(pid, signal.SIGCONT)

    @contextmanager
    def writing(self):
        """Write to every server in turn. Yields the members of the set `numbers` that were acknowledged."""
        acknowledged, done = [], threading.Event()

        def write():
            for number in range(1, 100_000):
                for ip in SERVERS:
                    with suppress(Refused, Unreachable):
                        self.call(ip, "SADD", "numbers", number)
                        acknowledged.append(b"%d" % number)
                if done.wait(0.05 if REALISTIC else 0.2):
                    return

        writer = threading.Thread(target=write)
        writer.start()
        try:
            yield acknowledged
        finally:
            done.set()
            writer.join()

    def info(self, ip):
        return info_fields(self.call(ip, "INFO", "replication").decode())

    def configure_shard(self, directives=()):
        """Returns the bus port."""
        self.topology, bus_port = "cluster", free_port()
        self.configure(directives, sentinels=0)
        for ip in self.all_servers:
            with (self.directory / f"config-{ip}/server.conf").open("a") as file:
                file.write(f"\ncluster-port {bus_port}\nbind-source-addr {ip}")
        return bus_port

    def start_shard(self, directives=()):
        """A cluster of one shard."""
        bus_port, primary = self.configure_shard(directives), SERVERS[0]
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
        except urllib.error.URLError, ConnectionError:
            return False

    def wait_ready(self):
        wait_until(lambda: all(map(self.is_ready, self.processes)), 180, "readiness", pause_s=0.3)

    def call(self, ip, *words, user="", password=None):
        address = Address(ip, self.port if ip in self.all_servers else self.sentinel_port)
        with Connection(address, Access(user, password or self.password), 30) as connection:
            return connection.call(*words)

    def accepts(self, ip, password, user=""):
        try:
            return self.call(ip, "PING", user=user, password=password) == b"PONG"
        except Refused, Unreachable:
            return False

    def primary(self):
        return next(
            ip for ip in self.all_servers if ip in self.processes and self.call(ip, "ROLE")[0] == b"master"
        )
