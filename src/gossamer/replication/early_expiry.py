"""Finds the forwarded writes that used a hash field or a set member after it had expired too early in the target.

Such a write succeeds with a wrong result, and only a later one shows it: the source renews the field, or renews or
removes the member. That follows soon in the stream, so only recent writes are kept. Must not know the connections.
"""

from typing import Final, final

from gossamer.base.numbers import format_int

Name = tuple[int, bytes]  # database and key
Field = tuple[Name, bytes]

COMBINING_SETS: Final = frozenset(
    b"SDIFFSTORE SINTERSTORE SUNIONSTORE ZDIFFSTORE ZINTERSTORE ZUNIONSTORE".split()
)
OBSERVED: Final = COMBINING_SETS | frozenset(b"HINCRBY HPEXPIREAT SREM SPEXPIREAT SPERSIST".split())


@final
class RecentWrites:
    def __init__(self) -> None:
        self.counters: set[Field] = set()  # the fields that HINCRBY has counted from 0
        self.results: dict[Name, set[Name]] = {}  # the keys that were computed from each set
        self.is_complete: bool = True  # False if an earlier process has forwarded some of them


@final
class EarlyExpiry:
    def __init__(self, doubtful: set[Name]) -> None:
        self.doubtful: set[Name] = doubtful  # see `Forwarder`
        self.doubtful_fields: set[Field] = set()  # usually new, and too frequent to copy their whole hashes
        self.recent: RecentWrites = RecentWrites()
        self.earlier: RecentWrites = RecentWrites()

    def forget_earlier(self) -> None:
        """The streams must have caught up with the source between two calls."""
        self.earlier = self.recent
        self.recent = RecentWrites()

    def observe(self, argv: list[bytes], names: list[Name], reply: object) -> None:
        """Take the target's reply to one of the OBSERVED commands."""
        command = argv[0]
        name = names[0]
        if command == b"HINCRBY":
            if isinstance(reply, int) and format_int(reply) == argv[3]:
                self.recent.counters.add((name, argv[2]))
        elif command == b"HPEXPIREAT":
            self._doubt_counters(name, argv)
        elif command in COMBINING_SETS:
            for source in names[1:]:
                self.recent.results.setdefault(source, set()).add(name)
        elif isinstance(reply, list):
            if -2 in reply:
                self._doubt_results(name)
        elif reply != len(argv) - 2:
            self._doubt_results(name)

    def _doubt_counters(self, name: Name, argv: list[bytes]) -> None:
        """An option that is taken for a field does no harm."""
        is_unknown = not (self.recent.is_complete and self.earlier.is_complete)
        for word in argv[5:]:
            field = (name, word)
            if is_unknown or field in self.recent.counters or field in self.earlier.counters:
                self.doubtful_fields.add(field)
                self.recent.counters.discard(field)
                self.earlier.counters.discard(field)

    def _doubt_results(self, name: Name) -> None:
        sources = [name]
        while sources:
            source = sources.pop()
            for writes in [self.recent, self.earlier]:
                if source in writes.results:
                    results = writes.results.pop(source)
                    self.doubtful.update(results)
                    sources.extend(results)
