"""The commands that create, change and drop indexes, aliases and synonyms.

The forms that start with `FT._` are what replicas and the AOF get. These forms are idempotent, and never get
valkey-search's defaults.
"""

from gossamer.keyspace.events import NOTIFY_GENERIC
from gossamer.modules.api import CommandError, Session, follows_others
from gossamer.modules.search.arguments import Arguments
from gossamer.modules.search.catalog import (
    catalog_of,
    check_access,
    drop_command,
    find_index,
    open_index,
    waits_for_index,
)
from gossamer.modules.search.definition import (
    create_command,
    field_arguments,
    parse_fields,
    parse_schema,
    with_fields,
)
from gossamer.modules.search.indexing.index import Index
from gossamer.modules.search.schema import Field
from gossamer.modules.search.valkey.clients import already_exists, expects_valkey, not_found

UNKNOWN_INDEX = b"Unknown index name"


def _is_lenient(argv: list[bytes]) -> bool:
    return argv[0][3:4] == b"_"


def _is_from_valkey_client(session: Session, argv: list[bytes]) -> bool:
    return expects_valkey(session) and not _is_lenient(argv) and not follows_others(session)


def _spelled_out(start: list[bytes], fields: list[Field], on_json: bool) -> list[list[bytes]]:
    """The effects of a command that got valkey-search's defaults."""
    first, *others = with_fields(start, [field_arguments(field, on_json) for field in fields])
    flags = [word for word in start[2:] if word == b"SKIPINITIALSCAN"][:1]
    return [first, *([b"FT._ALTERIFNX", argv[1], *flags, *argv[2:]] for argv in others)]


def _done(session: Session, *effects: list[bytes]) -> None:
    session.count_unwatched_changes()
    for effect in effects:
        session.propagate(effect)
    session.reply.ok()


def _refuse(session: Session, argv: list[bytes], message: bytes) -> None:
    if not _is_lenient(argv):
        raise CommandError(message)
    session.reply.ok()


def _revise(session: Session, index: Index, rescan: bool) -> None:
    catalog_of(session).revise(index, rescan)
    if not follows_others(session):
        index.build_in_command(session.keyspace.databases[0])


def _check_name(session: Session, argv: list[bytes]) -> None:
    """Giving the name argv[1] another meaning is a change of each index that has it as its name or alias."""
    catalog = catalog_of(session)
    for name in (argv[1], catalog.aliases.get(argv[1])):
        if name in catalog.indexes:
            check_access(session, argv, catalog.indexes[name].schema, True)


def _gives_way(session: Session, index: Index) -> bool:
    """Whether a command may take an index's name or alias, because it comes from a server that could not read it."""
    return index.schema.is_converted and session.state.is_replaying()


def create(session: Session, argv: list[bytes]) -> None:
    if session.db.index != 0:
        raise CommandError(b"Cannot create index on db != 0")
    catalog = catalog_of(session)
    existing = catalog.indexes.get(argv[1])
    if existing is not None and not _gives_way(session, existing):
        return _refuse(session, argv, already_exists(session, argv[1]))
    as_valkey = _is_from_valkey_client(session, argv)
    schema = parse_schema(argv, as_valkey)
    check_access(session, argv, schema, schema.temporary_s > 0)
    _check_name(session, argv)
    if existing is not None:
        catalog.drop(existing)
        session.keyspace.modules.keep_originals_unused()
    index = catalog.create(schema, False)
    index.lacks_documents = b"SKIPINITIALSCAN" not in schema.flags
    _revise(session, index, index.lacks_documents)
    if as_valkey:
        options = [*create_command(schema)[1:-1], *(schema.flags & {b"SKIPINITIALSCAN"})]
        start = [b"FT._CREATEIFNX", *options, b"SCHEMA"]
        return _done(session, *_spelled_out(start, schema.fields, schema.on_json))
    return _done(session, [b"FT._CREATEIFNX", *argv[1:]])


def alter(session: Session, argv: list[bytes]) -> None:
    index = find_index(session, argv, UNKNOWN_INDEX, for_write=True)
    args = Arguments(argv, 2)
    rescan = not args.accept(b"SKIPINITIALSCAN")
    if not args.accept(b"SCHEMA"):
        raise CommandError(b"ALTER must be followed by SCHEMA")
    if not args.accept(b"ADD"):
        raise CommandError(b"Unknown action passed to ALTER SCHEMA")
    as_valkey = index.schema.follows_valkey and _is_from_valkey_client(session, argv)
    start = [b"FT._ALTERIFNX", argv[1], *map(bytes.upper, argv[2 : args.at])]
    fields = parse_fields(args, index.schema.on_json, as_valkey)
    fields = [field for field in fields if not (_is_lenient(argv) and field.name in index.schema.by_name)]
    index.add_fields(fields)
    if rescan:
        index.pending_fields += fields
    _revise(session, index, rescan)
    if as_valkey:
        return _done(session, *_spelled_out(start, fields, index.schema.on_json))
    return _done(session, [b"FT._ALTERIFNX", *argv[1:]])


def _delete(session: Session, key: bytes) -> int:
    if not session.db.delete(key):
        return 0
    session.changed(key, NOTIFY_GENERIC, b"del")
    session.propagate([b"DEL", key])
    return 1


def delete_document(session: Session, argv: list[bytes]) -> None:
    """FT.DEL. As in Redis, the key is deleted with or without DD."""
    find_index(session, argv, b"Unknown Index name")
    if b" ".join(argv[3:]).upper() not in (b"", b"DD"):
        raise CommandError(b"Unknown argument `%b`" % argv[-1][:128])
    session.reply.integer(_delete(session, argv[2]))


def deletes_documents(index: Index, argv: list[bytes]) -> bool:
    """FT.DROPINDEX keeps the documents by default; the older FT.DROP deletes them."""
    option = b" ".join(argv[2:]).upper()
    if option not in (b"", b"DD", b"KEEPDOCS", b"_FORCEKEEPDOCS"):
        raise CommandError(b"Unknown argument `%b`" % option[:128])
    deletes_by_default = b"INDEX" not in argv[0].upper() or index.schema.temporary_s > 0
    return option == b"DD" or (deletes_by_default and not option)


def drop(session: Session, argv: list[bytes]) -> None:
    catalog = catalog_of(session)
    # In valkey-search each database has its own indexes, so a client of another one does not mean this index.
    if catalog.find(argv[1]) is None or (session.db.index != 0 and _is_from_valkey_client(session, argv)):
        message = UNKNOWN_INDEX if expects_valkey(session) else b"Unknown Index name"  # mem0 needs the first
        return _refuse(session, argv, not_found(session, argv[1], message))
    index = find_index(session, argv, UNKNOWN_INDEX, for_write=True)
    if deletes_documents(index, argv):
        if session.state.is_replaying():
            index.build(session.db, 2**62)
        elif waits_for_index(session, argv):
            return None
        for key in open_index(session, argv).documents.live_keys():
            _delete(session, key)
    catalog.drop(index)
    return _done(session, drop_command(index))


def alias_target(session: Session, argv: list[bytes], for_write: bool) -> Index:
    """The index that the last argument names."""
    if argv[-1] not in catalog_of(session).indexes:
        raise CommandError(not_found(session, argv[-1], b"Unknown index name (or name is an alias itself)"))
    return find_index(session, argv, UNKNOWN_INDEX, len(argv) - 1, for_write)


def _set_alias(session: Session, argv: list[bytes], target: Index | None) -> None:
    _check_name(session, argv)
    catalog = catalog_of(session)
    alias, aliases = argv[1], catalog.aliases
    if alias in aliases:
        catalog.indexes[aliases.pop(alias)].schema.aliases.remove(alias)
    if target is not None:
        target.schema.aliases.append(alias)
        aliases[alias] = target.schema.name


def alias_add(session: Session, argv: list[bytes]) -> None:
    target = alias_target(session, argv, True)
    catalog = catalog_of(session)
    if argv[1] in catalog.aliases and not _gives_way(session, catalog.indexes[catalog.aliases[argv[1]]]):
        return _refuse(session, argv, b"Alias already exists")
    _set_alias(session, argv, target)
    return _done(session, [b"FT._ALIASADDIFNX", *argv[1:]])


def alias_update(session: Session, argv: list[bytes]) -> None:
    _set_alias(session, argv, alias_target(session, argv, True))
    _done(session, argv)


def alias_delete(session: Session, argv: list[bytes]) -> None:
    if argv[1] not in catalog_of(session).aliases:
        return _refuse(session, argv, b"Alias does not exist")
    _set_alias(session, argv, None)
    return _done(session, [b"FT._ALIASDELIFX", argv[1]])


def synonym_update(session: Session, argv: list[bytes]) -> None:
    index = find_index(session, argv, UNKNOWN_INDEX, for_write=True)
    args = Arguments(argv, 3)
    rescan = not args.accept(b"SKIPINITIALSCAN")
    for word in argv[args.at :]:
        index.schema.add_synonym(word, argv[2])
    if rescan:
        index.pending_groups.add(argv[2])
    _revise(session, index, rescan)
    _done(session, argv)
