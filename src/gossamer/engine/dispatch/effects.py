"""Effects on their way to AOF and replicas: in order, as one unit or each alone, each to the feeds that it is for.

Owns the feeds, and the effects of the command or transaction under way. An effect is an argument list and a number.
The number holds the database, and above it the kinds of feeds that may hear of the effect (redis.set_repl); for a
message to subscribers it is ~database.

Invariant: nothing is `waiting` between two requests.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.compat import Compat
from gossamer.base.limits import Limits
from gossamer.engine.interfaces import WriteFeed

TARGETS_SHIFT: Final = 40  # above the database: which kinds of feed hear of it; 0: all
DATABASE_MASK: Final = 0xFFFFFFFFFF


@final
class Effects:
    """What one server tells its append only file and its replicas."""

    def __init__(self, limits: Limits) -> None:
        self.limits: Limits = limits
        self.feeds: list[WriteFeed] = []
        self.waiting: list[list[bytes]] = []
        self.databases: list[i64] = []  # of each of them
        self.differ: bool = False  # some effects are not for all feeds

    def switch_feed(self, feed: WriteFeed, on: bool) -> None:
        """Add or remove a feed. The list is replaced, since it may be being iterated."""
        if on != (feed in self.feeds):
            self.feeds = [*self.feeds, feed] if on else [other for other in self.feeds if other is not feed]

    def add(self, db_index: i64, argv: list[bytes]) -> None:
        """Remember an effect until flush()."""
        self.waiting.append(argv)
        self.databases.append(db_index)

    def add_message(self, db_index: i64, argv: list[bytes]) -> None:
        """Remember an effect for replicas alone: a message to subscribers, a slot on its way."""
        if self.feeds:
            self.add(~db_index, argv)

    def restrict(self, mark: i64, hearers: i64) -> None:
        """Let only some kinds of feeds (0: none) hear of the effects from number `mark` on (redis.set_repl)."""
        if hearers == 0:
            del self.waiting[mark:]
            del self.databases[mark:]
            return
        databases = self.databases
        n: i64 = len(databases)
        for i in range(mark, n):
            db_index: i64 = databases[i]
            if db_index >= 0:
                databases[i] = db_index | hearers << TARGETS_SHIFT
                self.differ = True

    def flush(self, as_unit: bool) -> None:
        """Hand the effects that wait to the feeds, as one unit or each alone."""
        effects = self.waiting
        if not effects:
            return
        databases = self.databases
        self.waiting = []
        self.databases = []
        differ: bool = self.differ
        self.differ = False
        for feed in self.feeds:
            if differ:
                feed_effects(
                    feed, *effects_for(feed.target_mask(), effects, databases), as_unit, self.limits.compat
                )
            else:
                feed_effects(feed, effects, databases, as_unit, self.limits.compat)


def feed_effects(
    feed: WriteFeed, effects: list[list[bytes]], databases: list[i64], as_unit: bool, compat: Compat
) -> None:
    """Hand effects to one feed."""
    n: i64 = len(effects)
    if as_unit and n > 0:
        if not compat.since_72:
            feed.select(databases[0] if databases[0] >= 0 else ~databases[0])
        feed.begin()
    for i in range(n):
        db_index: i64 = databases[i]
        if db_index >= 0:
            feed.feed(db_index, effects[i])
        else:
            feed.feed_message(~db_index, effects[i])
    if as_unit and n > 0:
        feed.end()


def effects_for(
    feed: i64, effects: list[list[bytes]], databases: list[i64]
) -> tuple[list[list[bytes]], list[i64]]:
    """The effects, and their databases, that one kind of feed may hear."""
    own: list[list[bytes]] = []
    own_databases: list[i64] = []
    for i in range(len(effects)):
        db_index: i64 = databases[i]
        hearers: i64 = db_index >> TARGETS_SHIFT if db_index >= 0 else 0
        if hearers == 0 or hearers & feed:
            own.append(effects[i])
            own_databases.append(db_index if db_index < 0 else db_index & DATABASE_MASK)
    return own, own_databases
