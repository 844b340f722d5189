"""Keeps a node's indexes, aliases and dictionaries equal to the cluster's definitions (modules/shards/definitions.py).

A primary runs ordinary commands to that end, which reach its replicas and its AOF like any others. What it has and the
cluster has never heard of, as after an upgrade or from a snapshot, becomes a definition.

Invariant: no key is deleted here.
"""

from contextlib import suppress
from typing import Any, Final, final

from gossamer.modules.api import CommandError, Keyspace, ModuleState, Session, module_state
from gossamer.modules.search.catalog import catalog_of, drop_command
from gossamer.modules.search.definition import create_command, field_arguments, with_fields
from gossamer.modules.search.dictionaries import WORDS_PER_COMMAND, Dictionaries
from gossamer.modules.search.index import Index
from gossamer.modules.search.schema import Schema
from gossamer.modules.shards.definitions import Definitions, digest_of
from gossamer.modules.shards.encoding import decode, encode
from gossamer.modules.shards.service import Shards

INDEX: Final = b"index "
ALIAS: Final = b"alias "
DICTIONARY: Final = b"dictionary "
ADOPTED_VERSIONS_END: Final = 1_000_000  # a command's version is a Unix time in milliseconds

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
        self.compared: Definitions | None = None  # None after a local change
        self.behind: set[bytes] = set()  # the names of the entries that differ
        self.problems: dict[bytes, bytes] = {}  # why some of those cannot be applied
        self.digests: dict[tuple[bytes, ...], bytes] = {}
        self.contexts: dict[bytes, Opened] = {}  # see serving.py
        self.next_checks_ms: dict[bytes, int] = {}  # of TEMPORARY indexes that are idle here

    def reloaded(self, db_index: int) -> None:
        self.forget()

    def forget(self) -> None:
        self.compared = None
        self.contexts = {}  # they would keep a dropped index in memory

    def flushed(self, db_index: int) -> None:
        """As on one server, flushing database 0 drops everything. Emptying a node without slots does not."""
        self.forget()
        shards = self.shards
        running = None if shards is None else shards.engine.loop_state.running
        if shards is None or running is None or running.last_command is None or running.is_replay_source:
            return
        if db_index == 0 and running.last_command.name in (b"flushall", b"flushdb"):
            if shards.network.own_id() in shards.network.slot_owners():
                entries = shards.definitions.entries
                # A failure to save the file is logged, and must not stop the flush.
                with suppress(CommandError):
                    record(shards, {name: b"" for name, (_, content) in entries.items() if content})

    def digest(self, definitions: Definitions, names: tuple[bytes, ...]) -> bytes:
        """A digest of the contents of these entries."""
        if names not in self.digests:
            contents = [
                definitions.entries[name][1] if name in definitions.entries else b"" for name in names
            ]
            if len(self.digests) > 2 * len(definitions.entries):
                self.digests = {}
            self.digests[names] = digest_of(encode(contents))
        return self.digests[names]


def applied_of(shards: Shards) -> Applied:
    applied = module_state(shards.client, Applied)
    applied.shards = shards
    return applied


def record(shards: Shards, contents: dict[bytes, bytes]) -> None:
    shards.store(shards.definitions.successors(contents, int(shards.engine.state.now_ms)))


def _definition(schema: Schema) -> tuple[list[bytes], Commands, list[tuple[bytes, bytes]]]:
    """The start of FT.CREATE, the arguments of each field, and each synonym with its group."""
    fields = [field_arguments(field, schema.on_json) for field in schema.fields]
    synonyms = [(word, group) for word, groups in schema.synonyms.items() for group in groups]
    return create_command(schema), fields, synonyms


def index_contents(session: Session) -> dict[bytes, bytes]:
    catalog = catalog_of(session)
    contents = {INDEX + name: encode(_definition(index.schema)) for name, index in catalog.indexes.items()}
    return contents | {ALIAS + alias: encode(name) for alias, name in catalog.aliases.items()}


def dictionary_contents(session: Session, names: list[bytes] | None) -> dict[bytes, bytes]:
    by_name = module_state(session, Dictionaries).by_name
    return {DICTIONARY + name: encode(sorted(by_name[name])) for name in names or by_name if name in by_name}


def _is_same(name: bytes, local: bytes, wanted: bytes) -> bool:
    if local == wanted or not (local and wanted and name.startswith(INDEX)):
        return local == wanted
    one, other = decode(local), decode(wanted)  # synonyms may have been added in another order
    return bool(one[:2] == other[:2] and set(one[2]) == set(other[2]))


def _differences(shards: Shards) -> tuple[dict[bytes, bytes], dict[bytes, bytes]]:
    """The contents to adopt, and the entries' contents that differ from the local ones."""
    local = index_contents(shards.client) | dictionary_contents(shards.client, None)
    entries = shards.definitions.entries
    unknown = {name: content for name, content in local.items() if name not in entries}
    for name, content in local.items():  # each shard may have come with its own words
        if name.startswith(DICTIONARY) and name in entries and entries[name][0] < ADOPTED_VERSIONS_END:
            words = sorted({*decode(content), *decode(entries[name][1])})
            if encode(words) != entries[name][1]:
                unknown[name] = encode(words)
    return unknown, {
        name: content
        for name, (_, content) in entries.items()
        if not _is_same(name, local.get(name, b""), content)
    }


def apply(shards: Shards, skips_scan: bool) -> dict[bytes, bytes]:
    """Bring a primary up to date, and find out whether a replica is. Returns the errors by entry."""
    applied = applied_of(shards)
    network = shards.network
    if applied.compared is shards.definitions and len(applied.behind) == len(applied.problems):
        return applied.problems
    may_write = shards.is_sharded() and network.refusal(True) is None
    if applied.compared is shards.definitions and not may_write:
        return applied.problems
    unknown, wanted = _differences(shards)
    applied.problems = {}
    if unknown and may_write and network.refusal(False) is None:  # not a primary that is about to be demoted
        _adopt(shards, unknown)
        unknown, wanted = _differences(shards)
    wanted = {name: content for name, content in wanted.items() if name not in unknown}
    if wanted and may_write:
        problems = _change(shards, wanted, skips_scan)
        wanted = _differences(shards)[1]
        applied.problems = {
            name: problems.get(name, b"ERR It conflicts with another definition") for name in wanted
        }
        for name, problem in applied.problems.items():
            shards.engine.backends.log.warning(f"Cannot apply the cluster's {name!r}: {problem!r}")
    applied.behind = {*unknown, *wanted}
    applied.compared = shards.definitions
    applied.digests = {}
    applied.contexts = {}
    return applied.problems


def _adopt(shards: Shards, contents: dict[bytes, bytes]) -> None:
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
    entries = shards.definitions.entries
    first = 2 if has_slots else 1
    shards.store(
        {name: (entries[name][0] + 1 if name in entries else first, each) for name, each in contents.items()}
    )


def _change(shards: Shards, wanted: dict[bytes, bytes], skips_scan: bool) -> dict[bytes, bytes]:
    session = shards.client
    entries = shards.definitions.entries
    problems: dict[bytes, bytes] = {}
    aliases = [name for name in entries if name.startswith(ALIAS)]  # replacing an index drops its aliases
    for name in [name for name in wanted if not name.startswith(ALIAS)] + aliases:
        kind, _, own_name = name.partition(b" ")
        value = decode(entries[name][1]) if entries[name][1] else None
        if name.startswith(INDEX):
            commands = _index_commands(session, own_name, value, [b"SKIPINITIALSCAN"] if skips_scan else [])
        else:
            commands = (_alias_commands if kind == b"alias" else _dictionary_commands)(
                session, own_name, value
            )
        try:
            for argv in commands:
                shards.execute(argv)
            if value is None and commands:
                shards.engine.backends.log.notice(f"Removed {name!r}, which the cluster has dropped.")
        except CommandError as error:
            problems[name] = error.message
    return problems


def _index_commands(session: Session, name: bytes, wanted: Any, flags: list[bytes]) -> Commands:
    index = catalog_of(session).indexes.get(name)
    dropping = [] if index is None else [drop_command(index)]
    if wanted is None:
        return dropping
    start, fields, synonyms = wanted
    own_start, own_fields, own_synonyms = ([], [], []) if index is None else _definition(index.schema)
    known = set(own_synonyms)
    if own_start == start and own_fields == fields[: len(own_fields)] and known <= set(synonyms):
        added = fields[len(own_fields) :]
        commands = with_fields([b"FT.ALTER", name, *flags, b"SCHEMA", b"ADD"], added) if added else []
    else:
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


def _dictionary_commands(session: Session, name: bytes, wanted: Any) -> Commands:
    own = module_state(session, Dictionaries).by_name.get(name, set())
    words = set(wanted or ())
    return [
        [command, name, *changed[at : at + WORDS_PER_COMMAND]]
        for command, changed in ((b"FT.DICTADD", sorted(words - own)), (b"FT.DICTDEL", sorted(own - words)))
        for at in range(0, len(changed), WORDS_PER_COMMAND)
    ]
