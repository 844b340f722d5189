"""The topologies of a world: how each starts, routes a request and fails over, and when it is healthy."""

from functools import cache
from itertools import count
from typing import NamedTuple

from gossamer.base.crc16 import SLOT_COUNT, key_slot
from gossamer.resp.reply_reader import ErrorReply
from sim.tools.world import HOST, NOT_SENT

QUORUM = {"durability": "quorum", "appendonly": "yes"}
SERVICE = "mymaster"


@cache
def slot_tags():
    tags = {}
    for number in count():
        tags.setdefault(key_slot(b"%d" % number), number)
        if len(tags) == SLOT_COUNT:
            return tags


def keys_in(slots, each=1):
    return [f"{{{slot_tags()[slot]}}}{slot}:{number}" for slot in slots for number in range(each)]


class KeyInDatabase(str):
    """A key for which `route` selects a database."""

    def __new__(cls, name, database):
        key = super().__new__(cls, name)
        key.database = database
        return key


class Replies(list):
    """The reply to a request, and those to the requests that have followed. `server` has sent them."""

    def __init__(self, replies, server=None):
        super().__init__(replies)
        self.server = server


def call_in_databases(server, requests, then, prefix=()):
    """The `Replies` for each request, on one connection. Each request follows the `prefix`."""
    sent, positions, selected = [], [], 0
    for words in requests:
        database = getattr(words[1], "database", 0) if words[1:] else 0
        sent += [["SELECT", database]] if database != selected else []
        sent += [*prefix, words]
        positions.append(len(sent) - 1)
        selected = database
    replies = server.call_each([*sent, *then])
    return [Replies([replies[position], *replies[len(sent) :]], server) for position in positions]


class System:
    """`servers` are the data servers that belong to it, and `replicas` is the number that each primary should have."""

    has_quorum = False  # from the start

    def __str__(self):
        return str(self.answering()[0] if self.answering() else self.servers[0])

    def answering(self):
        return [server for server in self.servers if server.is_running and not server.is_frozen]

    def settle(self, limit_s=None):
        """Wait until it is healthy. Returns the problem that remains."""
        limit_s = limit_s or 5 * self.world.failure_s
        is_healthy = self.world.until(lambda: not self.problem(), limit_s, self.world.failure_s / 4)
        return "" if is_healthy else self.problem()

    def wait_until_ok(self):
        problem = self.settle(120)
        assert not problem, problem
        return self

    def call(self, *words):
        """The reply of the server that has the key."""
        return self.route([words])[0][0]

    def save(self):
        for server in self.answering():
            assert self.world.until(lambda server=server: server.call("SAVE") == b"OK")


class Replicated(System):
    """A primary NAME0, and its replicas NAME1 and so on."""

    allows_chains = False  # of replicas
    databases = 16

    def __init__(self, world, replicas=1, name="s", **settings):
        self.world, self.replicas = world, replicas
        self.servers = [world.add(f"{name}{number}") for number in range(replicas + 1)]
        for server in self.servers:
            own = self.settings_of(server) | settings
            self.has_quorum = own.get("durability") == "quorum"
            server.configure(**own).start()
        self.wait_until_ok()

    def settings_of(self, server):
        return {} if server is self.servers[0] else {"replicaof": f"{HOST} {self.servers[0].port}"}

    def primary(self):
        """Of several, the one with the most replicas."""
        infos = {server: server.info() for server in self.answering()}
        claiming = [server for server, info in infos.items() if info.get("role") == "master"]
        return max(claiming, key=lambda server: int(infos[server]["connected_slaves"]), default=None)

    def route(self, requests, then=()):
        """For each request: its reply, and those of the requests `then`, which follow on the same connection."""
        if primary := self.primary():
            return call_in_databases(primary, requests, then)
        return [Replies([NOT_SENT] * (1 + len(then)))] * len(requests)

    def shard_of(self, server):
        return frozenset([server, *self.servers])

    def problem(self):
        if (primary := self.primary()) is None:
            return "no primary"
        for server in self.answering():
            info = server.info()
            link = info.get("master_port"), info.get("master_link_status")
            sources = self.answering() if self.allows_chains else [primary]
            if server is not primary and link not in [(str(each.port), "up") for each in sources]:
                return f"{server.name} does not follow {primary.name}"
        reply = primary.call("EXISTS", "key")
        return f"{primary.name} answers {reply}" if isinstance(reply, ErrorReply) else ""

    def fail_over(self, server):
        """Ask for a planned failover of the server's shard. Returns the primary that should step down."""
        primary = self.primary()
        return primary if primary and primary.call("FAILOVER", "TIMEOUT", 5000) == b"OK" else None


class Group(Replicated):
    def __init__(self, world, members=3, name="g", **settings):
        super().__init__(world, members - 1, name, **settings)

    def settings_of(self, server):
        server.prelude = [["READONLY"]]  # or a follower would forward the connection
        return {**QUORUM, "group_members": ",".join(map(str, self.servers))}


class Sentinels(Replicated):
    """A primary and its replicas, with the Sentinels NAMEw0 to NAMEw2."""

    def __init__(self, world, replicas=1, name="s", **settings):
        self.sentinels = []
        super().__init__(world, replicas, name, **settings)
        lines = [f"sentinel monitor {SERVICE} {HOST} {self.servers[0].port} 2"]
        if world.password:
            lines.append(f"sentinel auth-pass {SERVICE} {world.password}")
        if world.is_simulated:
            lines.append(f"sentinel down-after-milliseconds {SERVICE} {world.failure_s * 1000}")
            lines.append(f"sentinel failover-timeout {SERVICE} {world.failure_s * 5000}")
        self.sentinels = [world.add(f"{name}w{number}").configure(*lines).start() for number in range(3)]
        self.wait_until_ok()

    def views(self):
        replies = [each.call("SENTINEL", "MASTER", SERVICE) for each in self.sentinels if not each.is_frozen]
        return [dict(zip(each[::2], each[1::2], strict=True)) for each in replies if isinstance(each, list)]

    def primary(self):
        ports = [int(view[b"port"]) for view in self.views()]
        return self.world.server_at(max(ports, key=ports.count)) if ports else super().primary()

    def settle(self, limit_s=None):
        return super().settle(limit_s or 30 * self.world.failure_s)  # a failed attempt delays the next

    def problem(self):
        views = self.views()
        if any((view[b"flags"], view[b"port"]) != (b"master", views[0][b"port"]) for view in views):
            return "the Sentinels agree on no working primary"
        if any(int(v[b"num-other-sentinels"]) < 2 or int(v[b"num-slaves"]) < self.replicas for v in views):
            return "a Sentinel does not know every server"
        return super().problem()

    def fail_over(self, server):
        primary = self.primary()
        return primary if self.sentinels[-1].call("SENTINEL", "FAILOVER", SERVICE) == b"OK" else None


class Row(NamedTuple):
    """A line of CLUSTER NODES."""

    id: str
    port: int
    flags: list
    primary_id: str
    ranges: list
    open_slots: list

    @property
    def slot_count(self):
        return sum(int(each.split("-")[-1]) - int(each.split("-")[0]) + 1 for each in self.ranges)


def table_of(server):
    return rows_in(server.text("CLUSTER", "NODES").splitlines())


def saved_table(server):
    """From its nodes.conf, without a request. Empty outside a cluster."""
    path = server.directory / "nodes.conf"
    return rows_in(line for line in path.read_text().splitlines() if "@" in line) if path.exists() else []


def rows_in(lines):
    rows = []
    for words in map(str.split, lines):
        port = int(words[1].partition("@")[0].rpartition(":")[2])
        ranges = [word for word in words[8:] if word[0] != "["]
        rows.append(Row(words[0], port, words[2].split(","), words[3], ranges, words[8 + len(ranges) :]))
    return rows


def own_row(server):
    return next((row for row in table_of(server) if "myself" in row.flags), None)


class Cluster(System):
    """Shards a, b and so on, with the primaries NAMEa0, NAMEb0. `sizes` has the number of slots of each.

    Each server has its first node ID in `id`. A server without slots that knows no other is not a member.
    """

    def __init__(self, world, sizes=(5461, 5462, 5461), replicas=1, name="", **settings):
        self.world, self.replicas, self.settings = world, replicas, settings
        self.has_quorum = settings.get("durability") == "quorum"
        self.databases = settings.get("cluster_databases", 1)
        self.servers = []
        self.shards = [
            [self.new_node(f"{name}{chr(ord('a') + shard)}{number}") for number in range(replicas + 1)]
            for shard in range(len(sizes))
        ]
        for server in self.servers:
            self.start_node(server, self.shards, sizes)
        if sizes:
            self.wait_until_ok()

    def __str__(self):
        return str(next(reversed(self.tables()), self.servers[-1]))

    def new_node(self, name, **settings):
        server = self.world.add(name).configure(cluster_enabled="yes", **self.settings | settings)
        server.id = self.world.random.randbytes(20).hex()
        self.servers.append(server)
        return server

    def start_node(self, myself, shards, sizes):
        lines, epoch = [], 0
        for index, (shard, size) in enumerate(zip(shards, sizes, strict=True)):
            first, epoch = sum(sizes[:index]), index + 1 if any(sizes) else 0
            for each in shard:
                role = "master -" if each is shard[0] else f"slave {shard[0].id}"
                slots = f" {first}-{first + size - 1}" if size and each is shard[0] else ""
                address = f"{each}@{each.port + 10_000},,shard-id={shard[0].id[::-1]}"
                flags = f"myself,{role}" if each is myself else role
                lines.append(f"{each.id} {address} {flags} 0 0 {epoch} connected{slots}\n")
        lines.append(f"vars currentEpoch {epoch} lastVoteEpoch 0\n")
        (myself.directory / "nodes.conf").write_text("".join(lines))
        return myself.start()

    def add_spare(self, name, **settings):
        """An empty node that is not a member yet."""
        server = self.new_node(name, **settings)
        return self.start_node(server, [[server]], [0])

    def tables(self):
        """What each answering member believes."""
        tables = {server: table_of(server) for server in self.answering()}
        return {server: rows for server, rows in tables.items() if rows and (rows[1:] or rows[0].ranges)}

    def primary_of(self, shard):
        """The one among these servers that is their primary now, or None."""
        rows = {server: row for server in shard if (row := own_row(server)) and "master" in row.flags}
        return max(rows, key=lambda server: rows[server].slot_count, default=None)

    def shard_of(self, server):
        """As far as that server knows."""
        rows = saved_table(server)
        heads = {row.id if row.primary_id == "-" else row.primary_id for row in rows if "myself" in row.flags}
        ports = [row.port for row in rows if heads & {row.id, row.primary_id}]
        return frozenset([server, *filter(None, map(self.world.server_at, ports))])

    def route(self, requests, then=()):
        """As `Replicated.route`. It begins at a random node, and follows redirections."""
        replies = [Replies([NOT_SENT] * (1 + len(then)))] * len(requests)
        entries = self.answering()
        self.world.random.shuffle(entries)
        pending = {(entries.pop(), False): range(len(requests))} if entries else {}
        for _ in range(4 + len(entries)):
            batches, pending = pending, {}
            other = entries.pop() if entries else None
            for (server, asks), numbers in batches.items():
                sent = [requests[number] for number in numbers]
                got = call_in_databases(server, sent, then, [["ASKING"]] if asks else [])
                for number, each in zip(numbers, got, strict=True):
                    replies[number], reply = each, each[0]
                    code = reply.code() if isinstance(reply, ErrorReply) else b""
                    if code in (b"MOVED", b"ASK"):
                        target = self.world.server_at(int(reply.message.rpartition(b":")[2]))
                    else:
                        target = other if code and b"not served" in reply.message else None
                    if target in self.servers:
                        pending.setdefault((target, code == b"ASK"), []).append(number)
        return replies

    def problem(self):
        """While a server is down, a shard may lack replicas."""
        tables, own = self.tables(), {}
        for server, rows in tables.items():
            own[server] = next(row for row in rows if "myself" in row.flags)
            if own[server].open_slots:
                return f"{server.name} has open slots"
        if sum(row.slot_count for row in own.values()) != SLOT_COUNT:
            return "not every slot has one answering owner"
        owners = {row.id: row.ranges for row in own.values() if row.ranges}
        is_complete = self.answering() == self.servers
        for server, row in own.items():
            if {each.id: each.ranges for each in tables[server] if each.ranges} != owners:
                return f"{server.name} disagrees on the slots"
            if "cluster_state:ok" not in server.text("CLUSTER", "INFO"):
                return f"{server.name} says that the cluster is down"
            if (is_complete or row.primary_id in owners) and server.info().get(
                "master_link_status"
            ) == "down":
                return f"{server.name} has no link to its primary"
            if (
                is_complete
                and row.ranges
                and sum(e.primary_id == row.id for e in own.values()) < self.replicas
            ):
                return f"{server.name} lacks a replica"
        return ""

    def fail_over(self, server):
        rows = {each: row for each in self.answering() if (row := own_row(each))}
        for replica, row in rows.items():
            if server in rows and "slave" in row.flags and rows[server].id in (row.id, row.primary_id):
                if replica.call("CLUSTER", "FAILOVER") == b"OK":
                    return next((each for each in rows if rows[each].id == row.primary_id), None)
        return None
