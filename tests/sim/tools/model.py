"""Clients that write and delete during a history, and the values that each key may have afterwards.

An acknowledged write must last, unless a later fault may lose it even without a tool: see `Model.allow_loss`.
Half of the keys are never written again after they were replicated and saved, so no fault excuses their loss.
A later write conceals the loss of an earlier one, so the clients also add keys, which they change at most once.
"""

import math
from dataclasses import dataclass

from gossamer.resp.reply_reader import ErrorReply
from sim.tools.world import NO_REPLY

UNKNOWN, ACKNOWLEDGED, REPLICATED, SAVED = range(4)  # how far a write is known to have got
CONFIRMATION_MS = 20


@dataclass
class Write:
    value: bytes | None
    level: int
    at_s: float


class Model:
    """`system` is where the clients write and `check` reads. A scenario may change it."""

    def __init__(self, system, keys, added_limit=100):
        self.added_limit = added_limit
        self.system, self.world = system, system.world
        self.writes = {key: [Write(b"first", SAVED, 0)] for key in keys}
        self.changing = list(keys)[1::2]
        self.added = []  # each is the name of a changing key, a plus sign and a number
        self.risks = []
        self.count = self.refused = 0
        self.is_prompted = self.is_stopped = False
        self.thread = None
        requests = [["SET", key, "first"] for key in keys]
        confirmation = [["WAIT", system.replicas, 1000]]

        def fill():
            replies = system.route(requests, confirmation)
            return all(
                self.level_of(*each) == (REPLICATED if system.replicas else ACKNOWLEDGED) for each in replies
            )

        assert self.world.until(fill), system.route(requests[:1], confirmation)
        system.save()

    def start(self):
        self.is_stopped = False
        self.thread = self.world.spawn(self.keep_writing)

    def stop(self):
        self.is_stopped = self.is_prompted = True
        if self.thread:
            self.thread.join()

    def keep_writing(self):
        """Write at each step of the tool, and now and then between them."""
        while not self.is_stopped:
            self.is_prompted = False
            self.write(3)
            self.world.scheduler.wait(lambda: self.is_prompted, self.world.failure_s / 4)

    def changes(self, count):
        """The keys to write next, and their values."""
        keys = self.world.random.sample(self.changing, min(count, len(self.changing)))
        for key in keys:
            self.count += 1
            yield key, b"%d" % self.count if self.count % 2 or not self.writes[key][-1].value else None
        number = len(self.added)
        if keys and number < self.added_limit:
            self.added.append(f"{keys[0]}+{number}")
            self.writes[self.added[-1]] = [Write(None, SAVED, 0)]
            yield self.added[-1], b"added"
            if number % 2 and number > 1:
                yield self.added[number - 3], b"changed" if number % 4 == 1 else None

    def write(self, count):
        requests, writes = [], []
        for key, value in self.changes(count):
            requests.append(["SET", key, value] if value else ["DEL", key])
            writes.append(Write(value, UNKNOWN, self.world.now()))
            self.writes[key].append(writes[-1])
        replies = self.system.route(requests, [["WAIT", self.system.replicas, CONFIRMATION_MS]])
        for words, write, each in zip(requests, writes, replies, strict=True):
            write.level = self.level_of(*each)
            if write.level is None:
                self.refused += 1
                self.writes[words[1]].remove(write)

    def level_of(self, reply, confirmed):
        """None for a write that was refused."""
        if isinstance(reply, ErrorReply):
            return UNKNOWN if reply == NO_REPLY else None
        is_replicated = reply != 0 and isinstance(confirmed, int) and confirmed >= self.system.replicas > 0
        return REPLICATED if is_replicated else ACKNOWLEDGED

    def allow_loss(self, below, until_s=math.inf):
        """The writes up to that time may be lost if they have not reached this level."""
        self.risks.append((below, until_s))

    def allowed(self, key):
        values, is_bound = set(), False
        for write in reversed(self.writes[key]):
            if not is_bound or write.level == UNKNOWN:  # a frozen server may execute it much later
                values.add(write.value)
            needed = max([ACKNOWLEDGED, *(level for level, until_s in self.risks if write.at_s <= until_s)])
            is_bound |= write.level >= needed
        return values

    def differences(self):
        """The keys that are `unserved`, `lost`, `returned` or `stale`. Stop the clients first."""
        found = {}
        replies = self.system.route([["GET", key] for key in self.writes])
        for key, (value,) in zip(self.writes, replies, strict=True):
            if isinstance(value, ErrorReply):
                found.setdefault("unserved", []).append(f"{key} {value}")
            elif value not in (allowed := self.allowed(key)):
                kind = "lost" if value is None else "returned" if allowed == {None} else "stale"
                found.setdefault(kind, []).append(key)
        return found
