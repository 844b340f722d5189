"""Finds the forwarded writes that may have used a key, a hash field or a set member after it had expired in the target.

Such a write succeeds with a wrong result, and other keys may be computed from that. Only a later write shows it: the
source renews the TTL. That follows soon in the stream, so only recent writes are kept. Nothing need show that a set
lacked a member, so once the source has had expiring members, every result of a set operation is doubtful.

Must not know the connections.
"""

from typing import Final, final

from gossamer.base.numbers import format_int

Name = tuple[int, bytes]  # database and key
Field = tuple[Name, bytes]

COUNTING: Final = frozenset(b"INCR INCRBY DECR DECRBY".split())
RENAMING: Final = frozenset(b"RENAME RENAMENX".split())
MOVING: Final = RENAMING | frozenset(b"LMOVE RPOPLPUSH SMOVE".split())  # into the second key
COMBINING_SETS: Final = frozenset(
    b"SDIFFSTORE SINTERSTORE SUNIONSTORE ZDIFFSTORE ZINTERSTORE ZUNIONSTORE".split()
)
# These store their result in the first key.
STORING: Final = COMBINING_SETS | frozenset(b"ZRANGESTORE GEOSEARCHSTORE BITOP PFMERGE".split())
OBSERVED: Final = MOVING | STORING | frozenset(b"HINCRBY HPEXPIREAT".split())
COUNTED_MAX: Final = 8192


@final
class RecentWrites:
    def __init__(self) -> None:
        self.counters: set[Name] = set()  # the keys whose TTL was set soon after they were counted
        self.fields: dict[Name, set[bytes]] = {}  # the fields of each hash that were counted from 0
        self.results: dict[Name, set[Name]] = {}  # the keys that were computed from each key
        self.is_complete: bool = True  # False if an earlier process has forwarded some of them


@final
class Doubts:
    """What to check against the source. Most of it is merely new."""

    def __init__(self) -> None:
        self.keys: list[Name] = []
        self.counters: list[Name] = []  # keys that are cheaper to compare than to copy
        self.fields: list[Field] = []


@final
class EarlyExpiry:
    def __init__(self, doubtful: set[Name]) -> None:
        self.doubtful: set[Name] = doubtful  # see `Forwarder`
        self.doubtful_fields: set[Field] = set()
        self.set_results: set[Name] = set()
        self.has_expiring_sets: bool = False  # the source has had some
        self.checked: list[Name] = []  # the keys of the last `Doubts`
        self.counted: set[bytes] = set()  # the keys of the last COUNTING commands
        self.recent: RecentWrites = RecentWrites()
        self.earlier: RecentWrites = RecentWrites()

    def forget_earlier(self) -> None:
        """The streams must have caught up with the source between two calls."""
        self.earlier = self.recent
        self.recent = RecentWrites()

    def record_count(self, key: bytes) -> None:
        """Only a hint: a counter that is forgotten is copied instead of compared."""
        if len(self.counted) >= COUNTED_MAX:
            self.counted.clear()
        self.counted.add(key)

    def record_renewal(self, name: Name) -> None:
        if name[1] in self.counted:
            self.recent.counters.add(name)

    def observe(self, argv: list[bytes], names: list[Name], reply: object) -> None:
        """Take the target's reply to one of the OBSERVED commands."""
        command = argv[0]
        name = names[0]
        if command == b"HINCRBY":
            if isinstance(reply, int) and format_int(reply) == argv[3]:
                self.recent.fields.setdefault(name, set()).add(argv[2])
        elif command == b"HPEXPIREAT":
            self._doubt_fields(name, argv)
        elif command in MOVING:
            self._add_result(name, names[1])
            if command in RENAMING:
                for writes in [self.recent, self.earlier]:
                    if name in writes.fields:
                        writes.fields[names[1]] = writes.fields.pop(name)
        else:
            for source in names:
                self._add_result(source, name)
            if command in COMBINING_SETS:
                self.set_results.add(name)

    def pop_doubts(self, stale: set[Name]) -> Doubts:
        """Adds to `stale` the keys that were computed from the last ones, perhaps before those were corrected."""
        stale.update(self._pop_results(self.checked))
        if self.has_expiring_sets:
            self.doubtful.update(self.set_results)
        hashes = [field[0] for field in self.doubtful_fields]
        results = self._pop_results(list(self.doubtful) + hashes)
        self.doubtful.update(results)
        self.checked = list(self.doubtful) + hashes
        doubts = Doubts()
        for name in self.doubtful - stale:
            if (name in self.recent.counters or name in self.earlier.counters) and name not in results:
                doubts.counters.append(name)
            else:
                doubts.keys.append(name)
        doubts.fields = [field for field in self.doubtful_fields if field[0] not in stale]
        self.doubtful.clear()
        self.doubtful_fields.clear()
        self.set_results.clear()
        return doubts

    def _add_result(self, source: Name, result: Name) -> None:
        if source != result:
            self.recent.results.setdefault(source, set()).add(result)

    def _doubt_fields(self, name: Name, argv: list[bytes]) -> None:
        """An option that is taken for a field does no harm."""
        for writes in [self.recent, self.earlier]:
            counted = writes.fields.get(name)
            for word in argv[5:]:
                if counted is not None and word in counted:
                    counted.remove(word)
                elif writes.is_complete:
                    continue
                self.doubtful_fields.add((name, word))

    def _pop_results(self, sources: list[Name]) -> set[Name]:
        """The keys that were computed from these, also through others. Consumes the list."""
        found: set[Name] = set()
        while sources:
            source = sources.pop()
            for writes in [self.recent, self.earlier]:
                if source in writes.results:
                    results = writes.results.pop(source)
                    found.update(results)
                    sources.extend(results)
        return found
