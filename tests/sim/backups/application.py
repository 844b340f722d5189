"""The application that writes to the system, and the model: each version of the data, with its true time."""

import math
from bisect import bisect_left
from contextlib import contextmanager
from typing import NamedTuple

from gossamer.resp.reply_reader import ErrorReply
from sim.tools.systems import Cluster, keys_in

SLOTS = (0, 1, 2, 5000, 8192, 8193, 12000, 16383)  # a reshard moves a shard's first slots
PREFIXES = [key.encode() for key in keys_in(SLOTS)]
USERS = 48
TTL_PRECISION_S = 5


class Version(NamedTuple):
    begun_s: float  # the change happened between these two times
    ended_s: float
    data: dict | None  # (database, key) -> (value, Unix time of its expiry or infinity); None: unknown


def read_server(server, databases):
    """A server's keys, as in `Version.data`."""
    data = {}
    for index in databases:
        select = [["SELECT", index]] if index else []
        keys = server.call_each([*select, ["KEYS", "*"]])[-1]
        assert isinstance(keys, list), f"{server!r}: {keys}"
        reads = [["LRANGE", key, 0, -1] if key.endswith(b":log") else ["GET", key] for key in keys]
        replies = server.call_each([*select, *reads, *(["PEXPIRETIME", key] for key in keys)])[len(select) :]
        for key, value, expiry_ms in zip(keys, replies, replies[len(keys) :], strict=False):
            data[index, key] = value, expiry_ms / 1000 if expiry_ms > 0 else math.inf
    return data


def live_at(data, at_s):
    return {name: entry for name, entry in data.items() if entry[1] > at_s}


class Application:
    def __init__(self, world, system):
        self.world, self.system, self.random = world, system, world.random
        self.is_sharded = isinstance(system, Cluster)
        self.databases = [0] if self.is_sharded else [0, 1]
        self.versions = [Version(0, 0, {})]
        self.is_paused = False
        self.fill()

    @property
    def data(self):
        return self.versions[-1].data

    def user(self, number):
        return b"%b:user:%d" % (PREFIXES[number % len(PREFIXES)], number)

    def fill(self):
        self.send([(0, "SET", self.user(number), self.random.randbytes(64)) for number in range(USERS)])

    def write(self):
        """A few writes, on the first and the last shard at least. One that is applied twice changes the data."""
        if self.is_paused or self.data is None:
            return
        rng = self.random
        expiry_ms = int(self.world.unix_time() + rng.choice([3000, 100_000, 300_000])) * 1000
        writes = [
            (0, "INCR", PREFIXES[0] + b":counter"),
            (0, "INCR", PREFIXES[-1] + b":counter"),
            (0, "SET", self.user(rng.randrange(USERS)), rng.randbytes(64)),
            (0, "SET", rng.choice(PREFIXES) + b":session", rng.randbytes(4), "PXAT", expiry_ms),
            (self.databases[-1], rng.choice(["RPUSH", "RPUSH", "DEL"]), rng.choice(PREFIXES) + b":log", b"x"),
            (0, "DEL", self.user(rng.randrange(4 * USERS))),
        ]
        self.send([each[:3] if each[1] == "DEL" else each for each in writes])

    def send(self, writes):
        begun_s, requests, positions = self.world.unix_time(), [], []
        for index, *words in writes:
            requests += [["SELECT", index], words, ["SELECT", 0]] if index else [words]
            positions.append(len(requests) - (2 if index else 1))
        replies = self.system.route(requests)
        data = live_at(self.data, begun_s)
        for (index, command, key, *arguments), position in zip(writes, positions, strict=True):
            reply, name = replies[position][0], (index, key)
            if isinstance(reply, ErrorReply):
                if reply.code() in (b"NOREPLY", b"NOQUORUM"):
                    data = None
                    break
            elif command == "SET":
                data[name] = arguments[0], arguments[2] / 1000 if arguments[1:] else math.inf
            elif command == "INCR":
                data[name] = b"%d" % reply, math.inf
            elif command == "RPUSH":
                data[name] = [arguments[0]] * reply, math.inf
            else:
                data.pop(name, None)
        self.versions.append(Version(begun_s, self.world.unix_time(), data))

    def read(self):
        system = self.system
        if self.is_sharded:
            primaries = [each for each in system.answering() if each.info()["role"] == "master"]
        else:
            primaries = [system.primary()]
        return {
            name: entry for each in primaries for name, entry in read_server(each, self.databases).items()
        }

    def check_model(self):
        """After a write without a reply, the primary decides. Otherwise the servers must have lost nothing."""
        now_s, data = self.world.unix_time(), self.read()
        if self.data is None:
            self.versions.append(Version(now_s, now_s, data))
        assert live_at(data, now_s + 1) == live_at(self.data, now_s + 1), "the servers differ from the model"

    @contextmanager
    def changed_by_others(self):
        """For a restore, or the loss of a server. The data is unknown during the block."""
        self.versions.append(Version(self.world.unix_time(), self.world.unix_time(), None))
        yield
        self.check_model()

    def versions_between(self, first_s, last_s):
        """The data of each version that may have been current at some time of this period."""
        first = max(0, bisect_left(self.versions, first_s, key=lambda each: each.ended_s) - 1)
        last = bisect_left(self.versions, last_s + 1e-6, key=lambda each: each.begun_s)
        return [version.data for version in self.versions[first : max(last, first + 1)]]

    def difference(self, found, first_s, last_s):
        """How data that has just been restored differs from that of every moment of a period; empty if it does not.

        A restore gives each key the TTL that it had left. The shards of a cluster may be from different moments.
        """
        versions, now_s = self.versions_between(first_s, last_s), self.world.unix_time()
        if None in versions:
            return ""

        def is_right(name, wanted):
            if name not in found:
                return wanted is None or wanted[1] <= last_s + TTL_PRECISION_S
            if wanted is None or wanted[0] != found[name][0] or wanted[1] < first_s - TTL_PRECISION_S:
                return False
            if math.inf in (wanted[1], found[name][1]):
                return wanted[1] == found[name][1]
            taken_s = wanted[1] - (found[name][1] - now_s)
            return first_s - TTL_PRECISION_S <= taken_s <= last_s + TTL_PRECISION_S

        wrong = [
            {name for name in found.keys() | data.keys() if not is_right(name, data.get(name))}
            for data in versions
        ]
        names = sorted(set.intersection(*wrong) if self.is_sharded else min(wrong, key=len))
        if not names:
            return ""
        name = names[0]
        return f"{len(names)} keys are wrong; {name} is {found.get(name)}, not {versions[-1].get(name)}"
