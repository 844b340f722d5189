"""Propagation: sends effects (the commands to replay) to feeds (the AOF, the replicas), atomically or one by one.

Owns the feeds and the effects of the running command or transaction, and keeps their order. An effect is an argument
list in `waiting` plus an integer in `databases`. That integer has the database number in its low bits and the target
feeds (redis.set_repl) above them. For a pub/sub message it is ~database instead.

Invariant: `waiting` is empty between requests.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.compat import Compat
from gossamer.base.limits import Limits
from gossamer.engine.interfaces import WriteFeed

TARGETS_SHIFT: Final = 40  # target mask, above the database number; 0: all feeds
DATABASE_MASK: Final = 0xFFFFFFFFFF


@final
class Effects:
    """The commands that one server propagates to its AOF and replicas."""

    def __init__(self, limits: Limits) -> None:
        self.limits: Limits = limits
        self.feeds: list[WriteFeed] = []
        self.waiting: list[list[bytes]] = []
        self.databases: list[i64] = []  # one per effect
        self.differ: bool = False  # some effects are not for all feeds

    def switch_feed(self, feed: WriteFeed, on: bool) -> None:
        """Add or remove a feed. The list is replaced, because a caller may be iterating over it."""
        if on != (feed in self.feeds):
            self.feeds = [*self.feeds, feed] if on else [other for other in self.feeds if other is not feed]

    def add(self, db_index: i64, argv: list[bytes]) -> None:
        """Queue an effect until flush()."""
        self.waiting.append(argv)
        self.databases.append(db_index)

    def add_message(self, db_index: i64, argv: list[bytes]) -> None:
        """Queue an effect for replicas only, such as a pub/sub message or a slot migration command."""
        if self.feeds:
            self.add(~db_index, argv)

    def restrict(self, mark: i64, targets: i64) -> None:
        """Restrict the effects from index `mark` on to the feeds in a target mask (0: none), for redis.set_repl."""
        if targets == 0:
            del self.waiting[mark:]
            del self.databases[mark:]
            return
        databases = self.databases
        n: i64 = len(databases)
        for i in range(mark, n):
            db_index: i64 = databases[i]
            if db_index >= 0:
                databases[i] = db_index | targets << TARGETS_SHIFT
                self.differ = True

    def flush(self, as_unit: bool) -> None:
        """Send the queued effects to the feeds, as one transaction or individually."""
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
    """Send effects to one feed."""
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
    """The effects, with their databases, whose target mask includes this feed."""
    own: list[list[bytes]] = []
    own_databases: list[i64] = []
    for i in range(len(effects)):
        db_index: i64 = databases[i]
        targets: i64 = db_index >> TARGETS_SHIFT if db_index >= 0 else i64(0)
        if targets == 0 or targets & feed:
            own.append(effects[i])
            own_databases.append(db_index if db_index < 0 else db_index & DATABASE_MASK)
    return own, own_databases
