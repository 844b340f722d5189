"""What has really happened to the servers of a history, whatever the tools believe."""

import re
from typing import NamedTuple
from unittest import mock

from gossamer.ops.cluster.move_job import MoveJob
from sim.tools.systems import saved_table

CRASH = "crash"  # of a server that is then the primary with what its files have
RESTART = "restart"  # the same after a clean shutdown
TAKEOVER = "takeover"  # a promotion in a shard that has had a failure
HANDOVER = "handover"  # any other promotion
SILENCE = "silence"  # a server is down, frozen, isolated or lagging
TRANSFER = re.compile(rb"\nMIGRATE(SLOTS)?\r")

MARKED_FAILING = re.compile(r"(?:Marking node|FAIL message received from \w+ about) (\w+)")


class Incident(NamedTuple):
    kind: str
    server: object
    shard: frozenset
    at_s: float
    open_slots: str  # in its cluster, as in CLUSTER NODES
    follows_transfer: bool  # a tool had begun to send a request that moves keys


class Incidents:
    """Promotions are seen only on the kit's servers."""

    def __init__(self, scenario):
        self.scenario, self.world = scenario, scenario.world
        self.all = []
        self.has_begun_transfer = False
        self.transfers = []  # the times and the data of those that were sent
        self.failed, self.crashed, self.restarted, self.replicas = set(), set(), set(), set()  # servers
        self.world.before_request.append(self.before_request)
        self.world.after_request.append(self.after_request)
        for server in self.world.servers.values() if self.world.is_simulated else ():
            if server.is_running:
                self.after_iteration(server, ())
        self.world.after_iteration.append(self.after_iteration)
        self.noticeable = 0  # how many incidents precede a tool's last request
        record_method = MoveJob.record_method

        def record_and_begin(job):
            record_method(job)
            self.begin_transfer()

        self.world.enter_context(mock.patch.object(MoveJob, "record_method", record_and_begin))

    def begin_transfer(self):
        """A tool's journal announces it first. No tool can notice a failure between its last check and that."""
        if not self.has_begun_transfer:
            for index in range(self.noticeable, len(self.all)):
                self.all[index] = self.all[index]._replace(follows_transfer=True)
        self.has_begun_transfer = True

    def before_request(self, sock, data):
        if TRANSFER.search(data):
            self.begin_transfer()
        self.noticeable = len(self.all)

    def after_request(self, sock, data):
        if TRANSFER.search(data):
            self.add_transfer(data)

    def add_transfer(self, data):
        self.has_begun_transfer = True
        self.transfers.append((self.world.now(), data))

    def after_iteration(self, server, lines):
        if server.is_sentinel:
            return
        for node_id in (
            MARKED_FAILING.findall("\n".join(lines)) if lines else ()
        ):  # also while a MIGRATE blocks it
            self.failed.update(each for each in self.shard_of(server) if vars(each).get("id") == node_id)
        if server.instance.server.engine.is_replica:
            self.replicas.add(server)
        elif server in self.replicas:
            self.replicas.remove(server)
            self.on_promotion(server)

    def on_promotion(self, server):
        """The snapshot of a restarted primary that yields does not matter, unless its successor has crashed too."""
        shard = self.shard_of(server)
        for index, each in enumerate(self.all):
            if (
                each.kind == CRASH
                and server in each.shard
                and each.server.is_running
                and server not in self.crashed
            ):
                self.all[index] = each._replace(kind=TAKEOVER)
        self.add(TAKEOVER if self.failed & shard else HANDOVER, server)
        if server in self.crashed:
            self.add(CRASH, server)
        elif server in self.restarted:
            self.add(RESTART, server)

    def system_of(self, server):
        return next((each for each in self.scenario.systems if server in each.servers), None)

    def shard_of(self, server):
        """Also the shard that it had at first, because a node that has just been promoted is alone in its file."""
        if (system := self.system_of(server)) is None:
            return frozenset([server])
        return system.shard_of(server).union(*(s for s in getattr(system, "shards", ()) if server in s))

    def add(self, kind, server):
        system = self.system_of(server)
        rows = [row for each in (system.servers if system else ()) for row in saved_table(each)]
        opened = "".join(slot for row in rows for slot in row.open_slots)
        self.all.append(
            Incident(kind, server, self.shard_of(server), self.world.now(), opened, self.has_begun_transfer)
        )

    def on_failure(self, server, kind=SILENCE):
        self.failed.add(server)
        if kind == CRASH:
            self.crashed.add(server)
        self.on_interruption(server, kind)

    def on_interruption(self, server, kind=SILENCE):
        self.add(SILENCE, server)
        if kind == RESTART:
            self.restarted.add(server)
        if kind != SILENCE and server not in self.replicas:
            self.add(kind, server)

    def has_ended_source(self, incident):
        """Whether a crash or restart has ended a primary from which slots were being imported at that incident."""
        return any(
            each.kind in (CRASH, RESTART, TAKEOVER) and f"-<-{server.id}" in incident.open_slots
            for each in self.all
            for server in each.shard - incident.shard
        )

    def had_moved(self, key, until_s):
        """Whether a transfer up to that time may have carried the key."""
        name = b"\n%b\r" % key.encode()
        return any(
            at_s <= until_s and (name in data or b"\nMIGRATESLOTS\r" in data) for at_s, data in self.transfers
        )
