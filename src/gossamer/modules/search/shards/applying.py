"""Keeps a node's indexes, aliases and dictionaries equal to the cluster's definitions (modules/shards/definitions.py).

A primary runs ordinary commands to that end, which reach its replicas and its AOF like any others. What it has and the
cluster has never heard of, as after an upgrade or from a snapshot, becomes a definition.

Invariant: no key is deleted here.
"""

from contextlib import suppress
from typing import Any, Final, final

from gossamer.modules.api import CommandError, Keyspace, ModuleState, Session, module_state
from gossamer.modules.search.catalog import catalog_of, drop_command
from gossamer.modules.search.definition import with_fields
from gossamer.modules.search.dictionaries import WORDS_PER_COMMAND
from gossamer.modules.search.indexing.index import Index
from gossamer.modules.search.shards.entries import (
    ALIAS,
    INDEX,
    WORD,
    Contents,
    alias_target,
    aliases_of,
    all_index_names,
    all_word_names,
    definition_of,
    dictionary_and_word,
    index_contents,
    is_same,
    options_of,
    word_contents,
)
from gossamer.modules.shards.definitions import Definitions, digest_of
from gossamer.modules.shards.encoding import decode, encode
from gossamer.modules.shards.service import Shards

DIGESTS_MAX: Final = 1000

Commands = list[list[bytes]]


@final
class Opened:
    """An index that has the definition that a coordinator asked for, with that coordinator's settings."""

    def __init__(self, index: Index, settings: dict[bytes, int], scorer: bytes, protocol: int) -> None:
        self.index: Index = index
        self.settings: dict[bytes, int] = settings
        self.scorer: bytes = scorer
        self.protocol: int = protocol


@final
class Applied(ModuleState):
    """The result of the last comparison of the local state with the definitions."""

    def __init__(self, keyspace: Keyspace) -> None:
        super().__init__(keyspace)
        self.shards: Shards | None = None
        self.compared: bytes | None = None  # the digest of the definitions; None after a local change
        self.behind: set[bytes] = set()  # the names of the entries that differ
        self.problems: dict[bytes, bytes] = {}  # why some of those cannot be applied
        self.digests: dict[tuple[bytes, ...], bytes] = {}
        self.contexts: dict[bytes, Opened] = {}  # see serving.py
        self.next_checks_ms: dict[bytes, int] = {}  # of TEMPORARY indexes that are idle here

    def reloaded(self, db_index: int) -> None:
        self.forget()
        if self.shards is not None:
            self.shards.keeper.unchecked = None

    def forget(self) -> None:
        self.compared = None
        self.contexts = {}  # they would keep a dropped index in memory

    def flushed(self, db_index: int) -> None:
        """As on one server, flushing database 0 drops everything. Emptying a node without slots does not."""
        self.reloaded(db_index)
        shards = self.shards
        running = None if shards is None else shards.engine.loop_state.running
        if shards is None or running is None or running.last_command is None or running.is_replay_source:
            return
        if db_index == 0 and running.last_command.name in (b"flushall", b"flushdb"):
            if shards.network.own_id() in shards.network.slot_owners():
                dropped = {
                    name: b"" for name, (_, content) in shards.keeper.definitions.entries.items() if content
                }
                # A failure to save the file is logged, and must not stop the flush.
                with suppress(CommandError):
                    shards.keeper.store(
                        shards.keeper.definitions.successors(dropped, int(shards.engine.state.now_ms))
                    )

    def digest(self, definitions: Definitions, names: tuple[bytes, ...]) -> bytes:
        """A digest of the contents of the entries that these names select."""
        if names not in self.digests:
            entries = definitions.entries
            contents = [entries[name][1] if name in entries else b"" for name in names]
            for prefix in [name for name in names if name.startswith(WORD)]:
                contents += sorted([name for name in entries if selects(prefix, name) and entries[name][1]])
            if len(self.digests) >= DIGESTS_MAX:
                self.digests = {}
            self.digests[names] = digest_of(encode(contents))
        return self.digests[names]


def selects(needed: bytes, name: bytes) -> bool:
    """A query names each index and alias that it needs, and the prefix of each dictionary."""
    return name.startswith(needed) if needed.startswith(WORD) else name == needed


def applied_of(shards: Shards) -> Applied:
    applied = module_state(shards.client, Applied)
    if applied.shards is None:  # it is new, as after a rollback in the test kit
        applied.shards = shards
        shards.keeper.unchecked = None
    return applied


def _unchecked_names(shards: Shards) -> list[bytes]:
    """The entries that may differ from the local state. Dropping or replacing an index also affects its aliases."""
    entries = shards.keeper.definitions.entries
    unchecked = shards.keeper.unchecked
    if unchecked is None:
        return [*entries, *all_index_names(shards.client), *all_word_names(shards.client)]
    return [*unchecked, *aliases_of(entries, unchecked)]


def _differences(shards: Shards, names: list[bytes]) -> tuple[Contents, Contents]:
    """Among these entries: the contents to adopt, and those that differ from the local ones.

    Entries of unknown kinds are ignored.
    """
    entries = shards.keeper.definitions.entries
    local = word_contents(shards.client, [name for name in names if name.startswith(WORD)])
    local.update(index_contents(shards.client, names))
    shared = {name: entries[name][1] for name in local if name in entries}
    for name in [name for name in names if name in entries]:
        if name.startswith(INDEX):
            shared[name] = entries[name][1]
        elif name.startswith(ALIAS):
            shared[name] = b"" if alias_target(entries, name) is None else entries[name][1]
    unknown = {name: content for name, content in local.items() if content and name not in entries}
    return unknown, {
        name: content for name, content in shared.items() if not is_same(name, local.get(name, b""), content)
    }


def apply(shards: Shards, skips_scan: bool) -> dict[bytes, bytes]:
    """Bring a primary up to date, and find out whether a replica is. Returns the errors by entry."""
    applied = applied_of(shards)
    network = shards.network
    if applied.compared == shards.keeper.definitions.digest and len(applied.behind) == len(applied.problems):
        return applied.problems
    may_write = shards.is_sharded() and network.may_apply_definitions()
    if applied.compared == shards.keeper.definitions.digest and not may_write:
        return applied.problems
    names = _unchecked_names(shards)
    unknown, wanted = _differences(shards, names)
    applied.problems = {}
    if unknown and may_write and network.refusal(False) is None:  # not a primary that is about to be demoted
        _adopt(shards, unknown)
        unknown, wanted = _differences(shards, names)
    if wanted and may_write:
        problems = _change(shards, wanted, skips_scan)
        wanted = _differences(shards, _unchecked_names(shards))[1]
        applied.problems = {
            name: problems.get(name, b"ERR It conflicts with another definition") for name in wanted
        }
        _log_problems(shards, applied.problems)
    applied.behind = {*unknown, *wanted}
    applied.compared = shards.keeper.definitions.digest
    shards.keeper.unchecked = dict.fromkeys([*unknown, *wanted])
    applied.digests = {}
    applied.contexts = {}
    return applied.problems


def _log_problems(shards: Shards, problems: dict[bytes, bytes]) -> None:
    """A line for each index, alias and dictionary."""
    lines: dict[bytes, None] = {}
    for name, problem in problems.items():
        subject = b"dictionary " + dictionary_and_word(name)[0] if name.startswith(WORD) else name
        lines[b"Cannot apply the cluster's %r: %b" % (subject, problem)] = None
    for line in lines:
        shards.keeper.warn(line)


def _adopt(shards: Shards, contents: Contents) -> None:
    """Make local contents the cluster's, with versions below that of any command. A slot owner's take precedence."""
    has_slots = shards.network.own_id() in shards.network.slot_owners()
    for name, index in list(catalog_of(shards.client).indexes.items()):
        if index.schema.temporary_s and not has_slots and INDEX + name in contents:
            shards.engine.backends.log.warning(
                f"Dropping the TEMPORARY index {name!r}: its expiry would delete the other shards' keys."
            )
            for each in (INDEX + name, *(ALIAS + alias for alias in index.schema.aliases)):
                contents.pop(each, None)
            shards.execute(drop_command(index))
    version = 2 if has_slots else 1
    shards.keeper.store({name: (version, content) for name, content in contents.items()})


def _change(shards: Shards, wanted: Contents, skips_scan: bool) -> dict[bytes, bytes]:
    session = shards.client
    entries = shards.keeper.definitions.entries
    problems = _change_words(shards, wanted)
    aliases = [name for name in wanted if name.startswith(ALIAS)]
    aliases += aliases_of(entries, wanted)  # replacing an index drops its aliases
    for name in [name for name in wanted if name.startswith(INDEX)] + aliases:
        own_name = name.partition(b" ")[2]
        if name.startswith(INDEX):
            value = decode(entries[name][1]) if entries[name][1] else None
            commands = _index_commands(session, own_name, value, [b"SKIPINITIALSCAN"] if skips_scan else [])
        else:
            value = alias_target(entries, name)
            commands = _alias_commands(session, own_name, value)
        try:
            for argv in commands:
                shards.execute(argv)
            if value is None and commands:
                shards.engine.backends.log.notice(f"Removed {name!r}, which the cluster has dropped.")
        except CommandError as error:
            problems[name] = error.message
    return problems


def _change_words(shards: Shards, wanted: Contents) -> dict[bytes, bytes]:
    by_command: dict[tuple[bytes, bytes], list[bytes]] = {}
    for name, content in wanted.items():
        if name.startswith(WORD):
            start = (b"FT.DICTADD" if content else b"FT.DICTDEL", dictionary_and_word(name)[0])
            by_command.setdefault(start, []).append(name)
    problems: dict[bytes, bytes] = {}
    for start, names in by_command.items():
        words = [dictionary_and_word(name)[1] for name in names]
        try:
            for at in range(0, len(words), WORDS_PER_COMMAND):
                shards.execute([*start, *words[at : at + WORDS_PER_COMMAND]])
        except CommandError as error:
            problems.update(dict.fromkeys(names, error.message))
    return problems


def _index_commands(session: Session, name: bytes, wanted: Any, flags: list[bytes]) -> Commands:
    index = catalog_of(session).indexes.get(name)
    dropping = [] if index is None else [drop_command(index)]
    if wanted is None:
        return dropping
    start, fields, synonyms = wanted
    own_start, own_fields, own_synonyms = ([], [], []) if index is None else definition_of(index.schema)
    known = set(own_synonyms)
    if (
        options_of(own_start) == options_of(start)
        and own_fields == fields[: len(own_fields)]
        and known <= set(synonyms)
    ):
        added = fields[len(own_fields) :]
        commands = with_fields([b"FT.ALTER", name, *flags, b"SCHEMA", b"ADD"], added) if added else []
    else:
        flags = [] if dropping else flags  # the documents that were indexed stay so
        commands = dropping + with_fields([*start[:-1], *flags, start[-1]], fields)
        known = set()
    head: list[bytes] = []
    for word, group in synonyms:
        if (word, group) not in known:
            if head != [b"FT.SYNUPDATE", name, group, *flags]:
                head = [b"FT.SYNUPDATE", name, group, *flags]
                commands.append(list(head))
            commands[-1].append(word)
    return commands


def _alias_commands(session: Session, alias: bytes, target: Any) -> Commands:
    catalog = catalog_of(session)
    if catalog.aliases.get(alias) == target:
        return []
    return [[b"FT._ALIASDELIFX", alias] if target is None else [b"FT.ALIASUPDATE", alias, target]]
