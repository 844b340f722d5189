"""Clients of a copy that keep changing the same keys: counters, and values with TTLs, in up to two databases.

A key's name says in which database it belongs, and its value when it expires. No fault excuses a difference from that,
or a counter that is higher than the number of its INCRs.
"""

from collections import defaultdict

from gossamer.resp.reply_reader import ErrorReply
from sim.tools.systems import Cluster, keys_in
from sim.tools.world import NO_REPLY

CHANGING = ":changing:"  # in each name
SLOTS = (1, 6000, 16000)
SECOND_DATABASE = 3
NO_TTL = -1
ADDING_ROUNDS = 8  # these also add a key, whose damage no later write conceals


class Changes:
    """For a copy between these systems."""

    def __init__(self, *systems):
        self.world = systems[0].world
        has_cluster = any(isinstance(each, Cluster) for each in systems)
        self.databases = (0,) if has_cluster else (0, SECOND_DATABASE)
        self.names = {
            db: [f"{key}{CHANGING}{db}" for key in keys_in(SLOTS if has_cluster else SLOTS[:1])]
            for db in self.databases
        }
        self.allowed = defaultdict(lambda: {None})  # by key: its values, if no acknowledged write was lost
        self.written = set()  # the systems that may have accepted a write
        self.count = 0

    def route(self, system, db, requests):
        selection = [["SELECT", db]] if db else []
        return [reply for (reply,) in system.route(selection + requests)][len(selection) :]

    def write(self, system):
        """Every third value has no TTL. A round ends with an INCR, in each database in turn."""
        self.count += 1
        expiry_ms = int(self.world.unix_time() + 86_400) * 1000 + self.count if self.count % 3 else NO_TTL
        value, ttl = b"%d %d" % (self.count, expiry_ms), ["PXAT", expiry_ms] if expiry_ms != NO_TTL else []
        for db in self.databases[:: 1 if self.count % 2 else -1]:
            requests = [["SET", f"{name}:value", value, *ttl] for name in self.names[db]]
            if self.count <= ADDING_ROUNDS:
                name = self.names[db][self.count % len(self.names[db])]
                requests.append(["SET", f"{name}:{self.count}", value, *ttl])
            requests += [["INCR", f"{name}:counter"] for name in self.names[db]]
            for (command, key, *_), reply in zip(requests, self.route(system, db, requests), strict=True):
                if reply == NO_REPLY or not isinstance(reply, ErrorReply):
                    before = self.allowed[key]
                    after = {value} if command == "SET" else {b"%d" % (int(n or 0) + 1) for n in before}
                    self.allowed[key] = before | after if reply == NO_REPLY else after
                    self.written.add(system)

    def contents(self, system):
        """The value and the expiry time of each key, by database and key."""
        found, keys = {}, list(self.allowed)
        for db in self.databases if keys else ():
            replies = self.route(system, db, [[name, key] for key in keys for name in ("GET", "PEXPIRETIME")])
            found |= {(db, key): pair for key, *pair in zip(keys, replies[::2], replies[1::2], strict=True)}
        return found

    def has_last_values(self, system):
        return all(
            isinstance(value, bytes) and value.startswith(b"%d " % self.count)
            for db, names in self.names.items()
            for value in self.route(system, db, [["GET", f"{name}:value"] for name in names])
        )

    def differences(self, system, is_complete=False):
        """The wrong keys, by kind. `is_complete`: no fault may have lost a write. Stop the clients first."""
        found = defaultdict(list)
        for (db, key), (value, expiry_ms) in self.contents(system).items():
            is_counter = key.endswith(":counter")
            if isinstance(value, ErrorReply) or isinstance(expiry_ms, ErrorReply):
                found["unserved"].append(key)
            elif f"{CHANGING}{db}:" not in key:
                found["wrong database"] += [key] if value else []
            elif value and expiry_ms != (NO_TTL if is_counter else int(value.split()[1])):
                found["wrong TTL"].append(key)
            elif is_counter and int(value or 0) > max(int(n or 0) for n in self.allowed[key]):
                found["doubled"].append(key)
            elif is_complete and value not in self.allowed[key]:
                found["stale" if value else "lost"].append(key)
        return {kind: keys for kind, keys in found.items() if keys}
