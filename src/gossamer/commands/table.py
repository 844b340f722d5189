"""The declarative record of a command: what COMMAND reports, and what dispatch needs to route it.

Owns the names of flags, key specifications and ACL categories (Redis 7.2's). Every command is listed in the
COMMANDS tuple at the end of its own file; nothing registers itself on import.
"""

from collections.abc import Callable
from typing import Any, Final

from librt.vecs import vec
from mypy_extensions import i64

from gossamer.base.compat import Compat
from gossamer.commands.revisions import REVISIONS

Handler = Callable[[Any, list[bytes]], None]
# Finds the positions of keys, and what is done to each, where no KeySpec can describe them
# (key_positions.py).
KeyFinder = Callable[[list[bytes]], list[tuple[int, tuple[str, ...]]]]
# Names the large library that a request needs, if any (see AwaitsLibrary in base/lazy.py).
LibraryFinder = Callable[[list[bytes]], str]

# Flags in the order in which COMMAND prints them.
FLAG_NAMES: Final = (
    "write", "readonly", "denyoom", "module", "admin", "pubsub", "noscript", "blocking", "loading", "stale",
    "skip_monitor", "skip_slowlog", "asking", "fast", "no_auth", "may_replicate", "no_mandatory_keys",
    "no_async_loading", "no_multi", "movablekeys", "allow_busy", "touches_arbitrary_keys", "protected",
    "sentinel", "only_sentinel", "script_runner",
)  # fmt: skip

WRITE: Final = 1 << 0
READONLY: Final = 1 << 1
DENYOOM: Final = 1 << 2
MODULE: Final = 1 << 3
ADMIN: Final = 1 << 4
PUBSUB: Final = 1 << 5
NOSCRIPT: Final = 1 << 6
BLOCKING: Final = 1 << 7
LOADING: Final = 1 << 8
STALE: Final = 1 << 9
SKIP_MONITOR: Final = 1 << 10
SKIP_SLOWLOG: Final = 1 << 11
FAST: Final = 1 << 13
NO_AUTH: Final = 1 << 14
MAY_REPLICATE: Final = 1 << 15
NO_ASYNC_LOADING: Final = 1 << 17
NO_MULTI: Final = 1 << 18
ALLOW_BUSY: Final = 1 << 20
PROTECTED: Final = 1 << 22


# What an ACL key pattern grants.
KEY_READ: Final = 1
KEY_WRITE: Final = 2


def needed_permission(flags: tuple[str, ...]) -> i64:
    """The key permission required by a key specification's flags."""
    needed: i64 = 0
    for flag in flags:
        if flag == "access":
            needed |= KEY_READ
        elif flag in ("insert", "delete", "update"):
            needed |= KEY_WRITE
    return needed


class KeySpec:
    """Where keys are in the arguments and what is done with them (Redis: "Command key specifications").

    The search begins at `index` (if above 0), or after `keyword`, which is looked for from `start_from` on. The keys
    are then either a range (`last`, `step`, `limit`; `last` is relative to the first key or, if negative, to the end),
    or are counted by the argument at `count_at` (relative to the beginning; -1: not counted).
    """

    def __init__(
        self,
        flags: str,
        index: int = 0,
        keyword: bytes = b"",
        start_from: int = 0,
        last: int = 0,
        step: int = 1,
        limit: int = 0,
        count_at: int = -1,
        first: int = 0,
        unknown_begin: bool = False,
        unknown_find: bool = False,
        notes: bytes = b"",
    ) -> None:
        self.flags: tuple[str, ...] = tuple(flags.split())
        self.is_key: bool = "not_key" not in self.flags
        self.permission: i64 = needed_permission(self.flags)
        self.index = index
        self.keyword = keyword
        self.start_from = start_from
        self.last = last
        self.step = step
        self.limit = limit
        self.count_at = count_at
        self.first = first
        self.unknown_begin = unknown_begin
        self.unknown_find = unknown_find
        self.notes = notes


class Command:
    """One command or subcommand. `arity` counts the name (and the container's); negative means at least.

    `flags` and `categories` are blank-separated names; categories that follow from flags (@write, @read,
    @fast, @slow, @admin, @dangerous, @pubsub, @blocking) are added by implicit_categories(). `only` is a
    condition for Compat.has() that selects the releases that have the command in this form; "" means all. A `newer`
    command is available whichever release is emulated, even one that predates the command.
    """

    def __init__(
        self,
        name: bytes,
        function: Handler | None,
        arity: int,
        flags: str,
        categories: str,
        keys: tuple[KeySpec, ...] = (),
        tips: tuple[bytes, ...] = (),
        subcommands: tuple[Command, ...] = (),
        key_finder: KeyFinder | None = None,
        only: str = "",
        newer: bool = False,
        declared: Command | None = None,
    ) -> None:
        self.name: bytes = name
        self.full_name: bytes = name
        self.in_container: bool = False
        self.function: Handler | None = function
        self.arity: i64 = arity
        self.flag_names: tuple[str, ...] = ()
        self.flags: i64 = 0
        self.all_categories: tuple[str, ...] = ()
        self.categories: tuple[str, ...] = (
            tuple(categories.split()) if declared is None else declared.categories
        )
        self.keys = keys
        self.tips = tips
        self.key_finder = key_finder
        self.only = only
        self.newer = newer
        self.module: bytes = b"" if declared is None else declared.module  # the built-in module it belongs to
        self.needs_replica_support: bool = False  # a replica that may lack this command has connected
        self.library_finder: LibraryFinder | None = None if declared is None else declared.library_finder
        self.declared_subcommands = subcommands  # for all releases; `subcommands` holds those in use
        self.subcommands: dict[bytes, Command] = {}
        for sub in subcommands:
            sub.full_name = name + b"|" + sub.name
            sub.in_container = True
            self.subcommands[sub.name] = sub
        self.single_key: i64 = single_key_of(keys)  # the position of the only key; 0: use the specifications
        self.may_only_read: bool = (
            may_only_read(name, flags, keys) if declared is None else declared.may_only_read
        )
        # Statistics of the running server (INFO commandstats, latencystats).
        self.was_requested: bool = False
        self.calls: i64 = 0
        self.reruns: i64 = 0  # runs after being unblocked; counted in `histogram`, but not in `calls`
        self.rejected_calls: i64 = 0
        self.failed_calls: i64 = 0
        self.total_us: i64 = 0
        self.histogram: vec[i64] = vec[
            i64
        ]()  # latencies (see engine/observation/statistics.py); empty until the command's first call
        if declared is None:
            self.set_flags(flags.split())
        else:  # this is a server's own copy of `declared`; see copy_for()
            self.flag_names = declared.flag_names
            self.flags = declared.flags
            self.all_categories = declared.all_categories

    def set_flags(self, names: list[str]) -> None:
        self.flag_names = tuple(names)
        self.flags = 0
        for flag in names:
            self.flags |= 1 << FLAG_NAMES.index(flag)
        self.all_categories = implicit_categories(self)

    def revise(self, change: str) -> None:
        """Apply one per-release override from revisions.py, such as `+flag` or `arity=n`, to this server's copy."""
        what, _, value = change.partition("=")
        if what == "arity":
            self.arity = int(value)
        elif what == "tips":
            self.tips = tuple([tip.encode() for tip in value.split(",") if tip])
        elif what == "key":
            self.keys = (KeySpec(value.replace(",", " "), index=self.keys[0].index), *self.keys[1:])
        else:
            others = [flag for flag in self.flag_names if flag != change[1:]]
            self.set_flags([*others, change[1:]] if change.startswith("+") else others)

    def exists_in(self, compat: Compat) -> bool:
        return compat.has(self.only)

    def copy_for(self, compat: Compat) -> Command:
        """A copy for one server, with fresh statistics and the subcommands that `compat` has."""
        subcommands = tuple(
            [sub.copy_for(compat) for sub in self.declared_subcommands if sub.exists_in(compat)]
        )
        copy = Command(
            self.name, self.function, self.arity, "", "", self.keys, self.tips, subcommands,
            self.key_finder, self.only, self.newer, self,
        )  # fmt: skip
        if self.full_name in REVISIONS:
            for marks, change in REVISIONS[self.full_name]:
                if compat.has(marks):
                    copy.revise(change)
        return copy


def may_only_read(name: bytes, flags: str, keys: tuple[KeySpec, ...]) -> bool:
    """Whether this is a write command that leaves some of its keys unchanged, at least with some options."""
    if "write" not in flags.split():
        return False
    if name == b"xreadgroup":
        return False  # it declares its streams read-only, but changes their groups
    return name in (b"bitfield", b"getex", b"migrate") or any(["RO" in spec.flags for spec in keys])


def single_key_of(keys: tuple[KeySpec, ...]) -> i64:
    """The position of the key of a command that has exactly one, else 0."""
    if len(keys) != 1:
        return 0
    spec = keys[0]
    if spec.keyword or spec.unknown_begin or spec.unknown_find or spec.count_at >= 0 or spec.last != 0:
        return 0
    return 0 if "not_key" in spec.flags or "incomplete" in spec.flags else spec.index


# The order in which COMMAND prints ACL categories.
CATEGORY_ORDER: Final = (
    "keyspace", "read", "write", "set", "sortedset", "list", "hash", "string", "array", "bitmap", "hyperloglog", "geo",
    "stream", "pubsub", "admin", "fast", "slow", "blocking", "dangerous", "connection", "transaction",
    "scripting",
)  # fmt: skip
MODULE_CATEGORIES: Final = ("json", "search", "bloom", "cuckoo", "cms", "topk", "tdigest", "timeseries")


def implicit_categories(command: Command) -> tuple[str, ...]:
    """All ACL categories of a command, without '@': those declared and those that follow from its flags."""
    found = set(command.categories)
    flags = command.flag_names
    if "write" in flags:
        found.add("write")
    if "readonly" in flags and "scripting" not in found:
        found.add("read")
    if "admin" in flags:
        found.update(("admin", "dangerous"))
    if "pubsub" in flags:
        found.add("pubsub")
    if "blocking" in flags:
        found.add("blocking")
    found.add("fast" if "fast" in flags else "slow")
    ordered: list[str] = [name for name in CATEGORY_ORDER if name in found]
    if command.flags & MODULE:
        ordered += [name for name in MODULE_CATEGORIES if name in found]
    return tuple(ordered)


def build_table(groups: tuple[tuple[Command, ...], ...], compat: Compat) -> dict[bytes, Command]:
    """The commands of one server by lower-case name: copies of what the groups declare for `compat`."""
    table: dict[bytes, Command] = {}
    for group in groups:
        for command in group:
            if command.exists_in(compat):
                assert command.name not in table, command.name
                table[command.name] = command.copy_for(compat)
    return table
