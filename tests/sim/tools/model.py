"""Clients that write and delete during a history, and the values that each key may have afterwards.

An acknowledged write must last, unless a later fault may lose it even without a tool: see `Model.allow_loss`.
Half of the keys are never written again after they were replicated and saved, so no fault excuses their loss.
A later write conceals the loss of an earlier one, so the clients also add keys, which they change at most once.
Some values have a TTL, and some keys are in a second database. Counters and lists show a write that was applied twice.
"""

import math
from dataclasses import dataclass
from typing import NamedTuple

from gossamer.resp.reply_reader import ErrorReply
from sim.tools.systems import KeyInDatabase
from sim.tools.world import NO_REPLY

UNKNOWN, ACKNOWLEDGED, REPLICATED, SAVED = range(4)  # how far a write is known to have got
CONFIRMATION_MS = 20
LONG_TTL_S, SHORT_TTL_S = 86_400, 1  # no history outlasts the first, and most outlast the second


@dataclass(eq=False)
class Write:
    value: bytes | None
    level: int
    at_s: float
    expires_ms: float = math.inf  # Unix time
    server: object = None  # that has acknowledged it
    shard: frozenset | None = None  # of that server at the time; None if it is unknown


class Excuse(NamedTuple):
    below: int
    until_s: float
    server: object
    from_s: float

    def covers(self, write):
        is_of_shard = self.server is None or write.shard is None or self.server in write.shard
        return is_of_shard and write.level < self.below and self.from_s <= write.at_s <= self.until_s


def request_for(key, write):
    if write.value is None:
        return ["DEL", key]
    return ["SET", key, write.value, *(["PXAT", write.expires_ms] if write.expires_ms < math.inf else [])]


class Model:
    """`system` is where the clients write and `check` reads. A scenario may change it."""

    ttls_may_pause = False  # as in a backup, from which a key gets the TTL that it had left

    def __init__(self, system, keys, added_limit=100, databases=1):
        self.added_limit = added_limit
        self.system, self.world = system, system.world
        keys = list(keys)
        self.writes, self.changing = {}, keys[1::2]
        for number, key in enumerate(keys):
            self.writes[key] = [Write(b"first", SAVED, 0, self.expiry(LONG_TTL_S if number % 4 > 1 else 0))]
        for key in [key for key in keys if key.endswith((":0", ":1"))] if databases > 1 else ():
            twin = KeyInDatabase(f"{key}+db1", 1)  # of the first two keys of each slot or prefix
            self.writes[twin] = [Write(b"first", SAVED, 0, self.writes[key][0].expires_ms)]
            self.changing += [twin] if key in self.changing else []
        self.added = []  # each is the name of a changing key, a plus sign and a number
        self.additions = {}  # the writes, by command and key
        if added_limit:
            self.additions = {("INCR", f"{keys[0]}+counter"): [], ("RPUSH", f"{keys[-1]}+list"): []}
        self.excuses = []
        self.unconfirmed = []  # acknowledged writes
        self.count = self.refused = 0
        self.is_prompted = self.is_stopped = False
        self.thread = None
        requests = [request_for(key, write) for key, (write,) in self.writes.items()]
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

    def expiry(self, ttl_s):
        return int(1000 * (self.world.unix_time() + ttl_s)) if ttl_s else math.inf

    def changes(self, count):
        """The keys to write next, with their values and TTLs."""
        keys = self.world.random.sample(self.changing, min(count, len(self.changing)))
        for key in keys:
            self.count += 1
            value = b"%d" % self.count if self.count % 2 or not self.writes[key][-1].value else None
            yield key, value, LONG_TTL_S if self.count % 4 == 1 else 0
        number = len(self.added)
        if keys and number < self.added_limit:
            self.added.append(KeyInDatabase(f"{keys[0]}+{number}", getattr(keys[0], "database", 0)))
            self.writes[self.added[-1]] = [Write(None, SAVED, 0)]
            yield self.added[-1], b"added", {3: SHORT_TTL_S, 5: LONG_TTL_S}.get(number % 8, 0)
            if number % 2 and number > 1:
                yield self.added[number - 3], b"changed" if number % 4 == 1 else None, 0

    def write(self, count):
        requests, histories, now_s = [], [], self.world.now()
        for key, value, ttl_s in self.changes(count):
            histories.append(self.writes[key])
            histories[-1].append(Write(value, UNKNOWN, now_s, self.expiry(ttl_s)))
            requests.append(request_for(key, histories[-1][-1]))
        for (name, key), history in self.additions.items():
            histories.append(history)
            history.append(Write(b"%d" % self.count, UNKNOWN, now_s))
            requests.append([name, key, history[-1].value] if name == "RPUSH" else [name, key])
        writes = [history[-1] for history in histories]
        replies = self.system.route(requests, [["WAIT", self.system.replicas, CONFIRMATION_MS]])
        shards = {
            server: self.system.shard_of(server) for server in {each.server for each in replies} - {None}
        }
        for history, write, each in zip(histories, writes, replies, strict=True):
            if (level := self.level_of(*each)) is None:
                self.refused += 1
                history.remove(write)
            else:
                write.level, write.server, write.shard = level, each.server, shards.get(each.server)
        self.confirm(writes)

    def confirm(self, writes):
        """A replica that has a write has the server's earlier ones too, unless a failure has come between."""
        servers = {write.server for write in writes if write.level == REPLICATED}
        earlier, self.unconfirmed = self.unconfirmed, []
        for write in earlier:
            if write.server not in servers:
                self.unconfirmed.append(write)
            elif self.must_last(write):
                write.level = REPLICATED
        if self.system.replicas:
            self.unconfirmed += [write for write in writes if write.level == ACKNOWLEDGED]

    def level_of(self, reply, confirmed):
        """None for a write that was refused."""
        if isinstance(reply, ErrorReply):
            return UNKNOWN if reply == NO_REPLY else None
        is_replicated = reply != 0 and isinstance(confirmed, int) and confirmed >= self.system.replicas > 0
        return REPLICATED if is_replicated else ACKNOWLEDGED

    def allow_loss(self, below, until_s=math.inf, server=None, from_s=0):
        """The writes to that server's shard in that period may be lost if they have not reached this level."""
        self.excuses.append(Excuse(below, until_s, server, from_s))

    def must_last(self, write):
        return write.level >= ACKNOWLEDGED and not any(each.covers(write) for each in self.excuses)

    def allowed(self, key):
        """The writes that may be the key's last."""
        writes, is_bound = [], False
        for write in reversed(self.writes[key]):
            if not is_bound or write.level == UNKNOWN:  # a frozen server may execute it much later
                writes.append(write)
            is_bound = is_bound or self.must_last(write)
        return writes

    def servers_of(self, key, until_s=math.inf):
        """Those that have acknowledged a write of it up to that time."""
        history = self.writes.get(key) or next(v for (_, name), v in self.additions.items() if name == key)
        return {write.server for write in history if write.at_s <= until_s}

    def reads(self):
        additions = [
            ["GET", key] if name == "INCR" else ["LRANGE", key, 0, -1] for name, key in self.additions
        ]
        return additions + [["GET", key] for key in self.writes]

    def values_in(self, system):
        return [value for (value,) in system.route(self.reads())]

    def differences(self):
        """The wrong keys, by the kind of difference. Stop the clients first."""
        found, reads, before_ms = {}, self.reads(), 1000 * self.world.unix_time()
        replies = [reply for (reply,) in self.system.route(reads + [["PTTL", key] for key in self.writes])]
        period_ms = before_ms, 1000 * self.world.unix_time()
        ttls = dict(zip(self.writes, replies[len(reads) :], strict=True))
        additions = {key: writes for (_, key), writes in self.additions.items()}
        for (_, key, *_), value in zip(reads, replies, strict=False):
            if error := next((each for each in (value, ttls.get(key)) if isinstance(each, ErrorReply)), None):
                found.setdefault("unserved", []).append(f"{key} {error}")
            elif kind := (
                self.difference_of_additions(additions[key], value)
                if key in additions
                else self.difference_of_value(key, value, ttls[key], period_ms)
            ):
                found.setdefault(kind, []).append(key)
        return found

    def transit_ms(self, key, write):
        """MIGRATE sends the TTL that is left, as in Redis. So that time does not count until the target has the key."""
        transits = [each for each in self.world.transits[key] if each.sent_s >= write.at_s]
        return 1000 * sum(each.confirmed_s - each.sent_s for each in transits)

    def difference_of_value(self, key, value, ttl_ms, period_ms):
        """`lost`, `returned`, `stale`, `wrong TTL` or nothing. The key was read during the period."""
        allowed, first_ms, last_ms = self.allowed(key), period_ms[0] - 2, period_ms[1] + 2
        if value is None or ttl_ms == -2:
            return "" if any(each.value is None or each.expires_ms <= last_ms for each in allowed) else "lost"
        if not (writes := [each for each in allowed if each.value == value]):
            return "stale" if any(each.value for each in allowed) else "returned"
        if ttl_ms == -1:
            is_right = any(each.expires_ms == math.inf for each in writes)
        else:
            first_ms -= 1000 * self.world.now() if self.ttls_may_pause else 0
            is_right = any(
                first_ms - self.transit_ms(key, each) <= each.expires_ms - ttl_ms <= last_ms
                for each in writes
            )
        return "" if is_right else "wrong TTL"

    def difference_of_additions(self, writes, value):
        """`doubled`, `incomplete` or nothing."""
        needed = {write.value for write in writes if self.must_last(write)}
        if isinstance(value, list):
            is_doubled, is_incomplete = len(set(value)) < len(value), bool(needed - set(value))
        else:
            is_doubled, is_incomplete = int(value or 0) > len(writes), int(value or 0) < len(needed)
        return "doubled" if is_doubled else "incomplete" if is_incomplete else ""
