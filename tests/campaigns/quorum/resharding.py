"""Moves the clients' slots between shards all the time, key by key and atomically. It repeats a move that failed."""

from __future__ import annotations

import random
import threading
from collections import Counter
from typing import Any, Final

from campaigns.quorum.topologies import Member, Topology, call
from support.network.machines import SERVER_PORT
from support.wire import Argument

ATOMIC_SHARE: Final = 0.8  # of the moves; one that goes key by key takes much longer


class Interrupted(OSError):
    pass


class Mover(threading.Thread):
    def __init__(self, topology: Topology, rng: random.Random) -> None:
        super().__init__(daemon=True)
        self.topology = topology
        self.rng = rng
        self.slots = [call(topology.servers()[0], "CLUSTER", "KEYSLOT", tag) for tag in topology.tags]
        self.may_run = threading.Event()  # cleared while the cluster must recover without an operator
        self.stopping = threading.Event()
        self.moves: Counter[str] = Counter()
        self.last_error = ""

    def call(self, server: Member, *words: Argument) -> Any:
        if self.stopping.is_set() or not self.may_run.is_set():
            raise Interrupted
        return call(server, *words)

    def run(self) -> None:
        while not self.stopping.wait(0.3):
            slot = self.rng.choice(self.slots)
            try:
                primaries = self.primaries()
                source = next((index for index, each in enumerate(primaries) if self.owns(each, slot)), None)
                if source is None:
                    continue
                target = (source + self.rng.randrange(1, len(primaries))) % len(primaries)
                if self.rng.random() < ATOMIC_SHARE:
                    self.move_atomically(slot, primaries[source], primaries[target])
                    continue
            except OSError as error:
                self.last_error = str(error)
                continue
            while not self.move_keys(slot, source, target) and not self.stopping.wait(0.3):
                pass

    def primaries(self) -> list[Member]:
        if not self.may_run.is_set():
            raise Interrupted
        return [self.topology.primary(shard) for shard in self.topology.shards]

    def owns(self, server: Member, slot: int) -> bool:
        self.call(server, "DBSIZE")  # refused unless a majority confirms this server
        own = next(line for line in self.call(server, "CLUSTER", "NODES").splitlines() if b"myself" in line)
        if b"master" not in own:
            raise OSError("no primary")
        ranges = [word.split(b"-") for word in own.split()[8:] if not word.startswith(b"[")]
        return any(int(each[0]) <= slot <= int(each[-1]) for each in ranges)

    def is_busy(self, server: Member) -> bool:
        jobs = self.call(server, "CLUSTER", "GETSLOTMIGRATIONS")
        return any(not {b"success", b"failed", b"cancelled"} & set(job) for job in jobs[:3])

    def move_atomically(self, slot: int, source: Member, target: Member) -> None:
        target_id = self.call(target, "CLUSTER", "MYID")
        self.call(source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target_id)
        while self.is_busy(source):
            self.stopping.wait(0.1)
        self.moves["atomic"] += self.owns(target, slot)

    def move_keys(self, slot: int, source_index: int, target_index: int) -> bool:
        """The steps of `redis-cli --cluster reshard`, slowly enough for faults to fall between them."""
        try:
            primaries = self.primaries()
            source, target = primaries[source_index], primaries[target_index]
            source_id, target_id = (self.call(each, "CLUSTER", "MYID") for each in (source, target))
            if not self.owns(target, slot):
                if self.owns(primaries[3 - source_index - target_index], slot):
                    return True  # an atomic move was still under way
                self.call(target, "CLUSTER", "SETSLOT", slot, "IMPORTING", source_id)
                self.call(source, "CLUSTER", "SETSLOT", slot, "MIGRATING", target_id)
                count = self.call(source, "CLUSTER", "COUNTKEYSINSLOT", slot)
                while keys := self.call(source, "CLUSTER", "GETKEYSINSLOT", slot, count // 4 + 1):
                    self.stopping.wait(0.15)
                    place = (target.machine.address, SERVER_PORT)
                    self.call(source, "MIGRATE", *place, "", 0, 500, "REPLACE", "KEYS", *keys)
            self.call(target, "CLUSTER", "SETSLOT", slot, "NODE", target_id)
            self.call(source, "CLUSTER", "SETSLOT", slot, "NODE", target_id)
        except OSError as error:
            self.last_error = str(error) or self.last_error
            return False
        self.moves["key by key"] += 1
        return True
