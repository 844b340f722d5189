"""A realistic command line for every subcommand, and the servers and files that it needs.

`Stage` creates what a line's placeholders name. `Stage.state` reads everything that a tool could change, with no
code of the tools.
"""

import os
import re
import shlex
import shutil
import socket
from collections import defaultdict
from contextlib import ExitStack
from functools import cached_property
from pathlib import Path

from support.servers import ServerAbsent, ServerProcess, free_port, program_of, wait_until
from support.systems.clusters import ClusterOfProcesses
from support.systems.quorum import QUORUM, await_group
from support.timeouts import NO_SLOW_LOG
from support.tools.manager import run_tool
from support.tools.standby_pairs import Run

# Lines that change something. <...> marks the target that they write to.
WRITING = [
    "cli <{cli}> SET new 1",
    "cli <{cli}> --pipe",
    "cli <{cli}> --eval {script}",
    "cli {cli} --rdb out.rdb",
    "stat {primary} 0.1 1 --record out.gz",
    "stat {primary} 0.1 1 --csv=out.csv",
    "browse <{primary}> --allow-actions --backup {dump} --port 0 --no-password",
    "config set <{pair}> hz 11 --yes",
    "config apply <{group}> {group_file} --yes",
    "keys delete <{primary}> k* --all-databases --yes",
    "keys expire <{cluster}> k* --in 1w --yes",
    "failover <{pair}> --yes",
    "failover <{replicated}> --step-down --yes",
    "quorum add <{group}> {empty} --yes",
    "quorum remove <{quorum_of_four}> {stopped_member} --yes",
    "quorum force <{survivor}> --yes",
    "quorum clone {member_copy} --yes",
    "backup {pair} {store} --keep last=1",
    "backup {replicated} new --scan",
    "backup follow {primary} new",
    "backup prune {store} --keep last=1",
    "restore {store} <{empty}>",
    "restore {primary} <{cluster}> --db 0 --replace",
    "restore {dump} out.rdb",
    "restore {primary} <{empty}> --follow",
    "standby run {primary} <{empty}>",
    "standby switchover <{primary}> {standby}",
    "standby promote <{standby}>",
    "standby rejoin <{primary}> {promoted}",
    "rdb {primary} --html out.html",
    "rdb report {primary} -c json -f out.json",
    "rdb convert {primary} out.rdb --to valkey-8",
    "rdb merge {dump} out.rdb",
    "rdb split {cluster} out-{{}}.rdb --like {cluster} --to redis-7.4",
    "check-rdb {torn_dump} --salvage out.rdb",
    "check-aof {torn_aof} --fix --yes",
    "link bin",
    "man pages",
    "cluster create <{node}> {node} {node} --yes",
    "cluster join --dns {node} --shards 1 --once",
    "cluster add-node {node} <{cluster}>",
    "cluster del-node <{replicated}> {last_id}",
    "cluster forget <{replicated}> {dead_id} --watch 0 --yes",
    "cluster reshard <{cluster}> --from all --to {last_id} --slots 300 --yes",
    "cluster rebalance <{cluster}> --weight {last_id}=1.05 --threshold 0.1",
    "cluster fix <{open_slot}> --yes",
    "cluster rolling <{replicated}> --restart-command {restart} --yes",
    "cluster move <{cluster}> --to {node} {node} --yes",
    "cluster call <{cluster}> FLUSHALL",
    "cluster set-timeout <{cluster}> 7000",
    "cluster import <{cluster}> --from {source} --copy --replace",
    "cluster import {cluster} --from <{source}> --replace",
    "cluster backup {cluster} .",
    "cluster up --dir local --port {ports}",
    "cluster down --dir {local}",
]
READING = [
    "cli {cli} --bigkeys",
    "cli {cli} --keystats",
    "stat {replicated} 0.5 4 --keys",
    "browse {replicated} --port 0 --no-password",
    "doctor {cluster} {pair}",
    "standby status {standby}",
    "stat {standby} 0.1 1 --standby",
    "doctor {standby} --standby",
    "config get {cluster} hz",
    "config diff {pair}",
    "quorum status {quorum_of_four}",
    "keys count {primary} k*",
    "backup check {pair} .",
    "rdb diff {dump} {primary}",
    "compare {dump} {primary}",
    "compare {cluster} {cluster}",
    "cluster check {cluster} --search-multiple-owners",
    "cluster info {cluster}",
    "cluster where {cluster} k1",
]
SETTINGS = ["--repl-diskless-sync-delay", "0", "--enable-debug-command", "yes", *NO_SLOW_LOG]
LIBRARY = "#!lua name=library\nredis.register_function('one', function() return 1 end)"


def server_kind():
    """A real server checks ACL rules best; without one, Gossamer does. $GOSSAMER_TEST_PEER selects another."""
    kind = os.environ.get("GOSSAMER_TEST_PEER", "redis-server-7.4")
    try:
        program_of(kind)
    except ServerAbsent:
        return "gossamer"
    return kind


class Server(ServerProcess):
    """A server with a configuration file, so that CONFIG REWRITE works."""

    def command_line(self):
        file = self.directory / "server.conf"
        file.touch()
        program = program_of(self.kind)
        return [*program, str(file), *super().command_line()[len(program) :]]

    def __str__(self):
        return f"127.0.0.1:{self.port}"

    def state(self):
        if not self.answers():
            return None
        wanted = (
            b"run_id",
            b"role",
            b"master_port",
            b"rdb_changes",
            b"cluster_enabled",
            b"quorum_group",
            b"quorum_members:",
        )
        info = [line for line in self.value("INFO").splitlines() if line.startswith(wanted)]
        nodes = self.value("CLUSTER", "NODES").splitlines() if b"cluster_enabled:1" in info else []
        settings = self.value("CONFIG", "GET", "*")
        try:
            functions = self.value("FUNCTION", "LIST")
        except ConnectionError:  # how a primary without a majority refuses
            assert self.info()["quorum_members"] == "1"
            functions = None
        return {
            "info": info,
            "data": [self.value("DEBUG", "DIGEST"), functions],
            "nodes": sorted([line.split()[0], *line.split()[8:]] for line in nodes),
            "settings": dict(zip(settings[::2], settings[1::2], strict=True)),
            "file": (self.directory / "server.conf").read_bytes(),
        }


class Cluster(ClusterOfProcesses):
    def new_node(self, index, kind, options):
        return Server(kind, options)


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def succeed(line):
    status, output, errors = run_tool(shlex.split(line))
    assert status == 0, output + errors
    return output


class Stage(ExitStack):
    """The servers and files for the placeholders. `directory` must be the working directory."""

    def __init__(self, directory, kind=""):
        super().__init__()
        self.directory = directory
        self.kind = kind or server_kind()
        self.servers = []
        self.watched_ports = []

    def __getitem__(self, placeholder):
        return getattr(self, placeholder)

    def state(self):
        files = {path: path.is_file() and path.read_bytes() for path in self.directory.rglob("*")}
        if "local" in vars(self):  # its running nodes write their logs
            files = {}
        return [files, [is_listening(port) for port in self.watched_ports], *map(Server.state, self.servers)]

    def start(self, *arguments):
        self.servers.append(self.enter_context(Server(self.kind, [*SETTINGS, *arguments])))
        return self.servers[-1]

    def fill(self, server, replicas=0):
        """In a cluster, each node takes the keys of its slots."""
        with server.client() as client:
            client.call("FUNCTION", "LOAD", LIBRARY)
            client.call("HSET", "hash", "port", server.port)
            client.call("SET", "{06S}", "in slot 0", "EX", 3600)
            for number in range(100):
                client.call("SET", f"k{number}", number)
            assert client.call("WAIT", replicas, 50_000).plain() >= replicas
        return server

    def start_cluster(self, shards, replicas):
        self.members = self.enter_context(Cluster([self.kind], shards, replicas, SETTINGS))
        self.servers += self.members.nodes
        return [self.fill(node, replicas) for node in self.members.nodes[:shards]][0]

    def file(self, name, content):
        (self.directory / name).write_bytes(content)
        return name

    @cached_property
    def empty(self):
        return self.start()

    @cached_property
    def source(self):
        return self.fill(self.start())

    @cached_property
    def primary(self):
        self.source.value("COPY", "k1", "k1", "DB", 3)
        return self.source

    @property
    def cli(self):
        return f"-p {self.primary.port}"

    @cached_property
    def pair(self):
        replica = self.start("--replicaof", "127.0.0.1", str(self.primary.port))
        wait_until(lambda: b"master_link_status:up" in replica.value("INFO"), 60, "the replica")
        wait_until(lambda: b"state=online" in self.primary.value("INFO"), 60, "the primary")
        return self.primary

    @cached_property
    def standby(self):
        """The standby of `primary`. Nothing is copying, so neither changes."""
        with Run(self.primary, self.empty) as run:
            run.wait_for("follows")
        return self.empty

    @cached_property
    def promoted(self):
        """`primary` has a key that this one lacks."""
        succeed(f"standby promote {self.standby}")
        self.primary.value("SET", "unsent", 1)
        return self.standby

    @property
    def node(self):
        """Each use is another empty cluster node."""
        return self.start("--cluster-enabled", "yes", "--cluster-port", str(free_port()))

    @cached_property
    def cluster(self):
        return self.start_cluster(2, 0)

    @cached_property
    def replicated(self):
        return self.start_cluster(1, 1)

    @cached_property
    def quorum_of_four(self):
        self.kind = "gossamer"
        primary = self.start(*QUORUM)
        for _ in range(3):
            self.start(*QUORUM, "--replicaof", "127.0.0.1", str(primary.port))
        await_group(primary, 4)
        return self.fill(primary, 3)

    @cached_property
    def group(self):
        """A member of a self-electing group."""
        self.kind = "gossamer"
        members = [self.start() for _ in range(3)]
        succeed(f"config set {self.fill(members[0])} group-members {','.join(map(str, members))} --yes")
        return members[1]

    @property
    def member_copy(self):
        shutil.copytree(Path(__file__).parents[2] / "data/released/group/member", self.directory / "copy")
        return "copy"

    @property
    def group_file(self):
        return self.file("group.conf", b"maxmemory 1gb\nuser app on >pw ~app:* +@read\n")

    @property
    def stopped_member(self):
        self.servers[-1].crash()
        self.quorum_of_four.wait_for_info(quorum_members_online=3)
        return self.servers[-1]

    @property
    def survivor(self):
        assert self.quorum_of_four
        for server in self.servers[:-1]:
            server.crash()
        return self.servers[-1]

    @property
    def last_id(self):
        return self.members.node_id(-1)

    @property
    def dead_id(self):
        node_id = self.last_id
        self.members.nodes[-1].crash()
        return node_id

    @property
    def open_slot(self):
        self.cluster.value("CLUSTER", "SETSLOT", 0, "MIGRATING", self.last_id)
        self.members.call(-1, "CLUSTER", "SETSLOT", 0, "IMPORTING", self.members.node_id(0))
        return self.cluster

    @property
    def restart(self):
        """A command that asks `restart_if_asked` for a restart, and waits for it."""
        return shlex.quote("touch restart-{port}; while test -e restart-{port}; do sleep 0.1; done")

    def restart_if_asked(self):
        for server in self.servers:
            if (request := self.directory / f"restart-{server.port}").exists():
                assert server.value("ACL", "LOG") == []
                server.value("CONFIG", "REWRITE")  # keeps the ACL user
                server.crash()
                server.start()
                request.unlink()

    @cached_property
    def ports(self):
        """The first of three consecutive free ports."""
        first = free_port(3)
        self.watched_ports = [first, first + 1, first + 2]
        self.callback(run_tool, ["cluster", "down", "--dir", str(self.directory / "local")])
        return first

    @cached_property
    def local(self):
        succeed(f"cluster up --dir local --port {self.ports}")
        return "local"

    @cached_property
    def store(self):
        for _ in range(2):
            succeed(f"backup {self.primary} store")
        return "store"

    @cached_property
    def dump(self):
        self.primary.value("SAVE")
        return self.file("dump.rdb", (self.primary.directory / "dump.rdb").read_bytes())

    @property
    def torn_dump(self):
        return self.file("torn.rdb", (self.directory / self.dump).read_bytes()[:-100])

    @property
    def torn_aof(self):
        return self.file("torn.aof", b"*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n*2\r\n$4\r\nIN")

    @property
    def script(self):
        return self.file("set.lua", b"return redis.call('SET', 'new', 1)")


def words_of(name, address):
    """The subcommand's line from the tables, with one address for all its servers."""
    line = next(
        line
        for line in READING + WRITING
        if line.startswith(f"{name} ") and line.split()[len(name.split())][0] in "{<-"
    )
    Path("group.conf").touch()
    values = defaultdict(
        lambda: address, group_file="group.conf", last_id="a" * 40, dead_id="b" * 40, restart="true"
    )
    if name != "restore":
        values["store"] = "store"
    return shlex.split(re.sub("[<>]", "", line).removeprefix(name).format_map(values))
