"""Recreates search indexes, with their aliases and synonyms, and dictionaries in a live server."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from gossamer.ops.common.client import Refused, Reply, pairs, text_of
from gossamer.ops.common.discovery import as_list
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.data.dataset import Scope
from gossamer.ops.data.extras import LOST_MODULE_DATA, Commands, Extras
from gossamer.ops.data.router import Router, RouterLink, is_transient
from gossamer.ops.data.server_info import NEEDS_ALL_SLOTS, is_unknown, search_indexes_of, shares_definitions
from gossamer.rdb.loss import Loss
from gossamer.rdb.transfer.conversion import Losses

PROBE: Final = b"gossamer:restore:probe"
DEFINING_FIELDS: Final = ("index_options", "index_definition", "attributes", "stopwords_list")
CONFLICT: Final = LOST_MODULE_DATA.because("the target has another definition, which was kept")
OTHER_DATABASE: Final = LOST_MODULE_DATA.because("they exist only in database 0")
TEMPORARY: Final = LOST_MODULE_DATA.because(
    "a temporary index would delete keys outside the selection when it expires"
)
ALIAS_TAKEN: Final = LOST_MODULE_DATA.because("the index was created, but another one has its alias")


def has_shared_definitions(router: Router) -> bool:
    return router.is_cluster() and all(router.on_primaries(shares_definitions, 1).values())


def for_all_shards[T](router: Router, action: Callable[[RouterLink], T]) -> list[T]:
    """Change definitions on every primary, or on one if the cluster passes them on."""
    return list(router.on_primaries(action, 1 if has_shared_definitions(router) else None).values())


def covers_indexes(scope: Scope) -> bool:
    """Whether a job has all keys of database 0, to which the indexes belong. Only such a job fails for an index."""
    return scope.covers_db(0) and not scope.patterns


def carry_indexes(router: Router, extras: Extras, scope: Scope, replaces: bool, losses: Losses) -> None:
    """Create the indexes and dictionaries in every shard. Those that fail are added to `losses`.

    Unless the job `covers_indexes`, only the missing ones are created, and the caller passes its notes as `losses`.
    """
    if covers_indexes(scope) or (scope.covers_db(0) and scope.target_db(0) != 0):
        define_all(router, extras, scope, replaces, losses)
    elif scope.into_db in (-1, scope.source_db(0)):  # a job that moves another database copies only its keys
        for label, commands in extras.definitions().items():
            for loss in set(filter(None, for_all_shards(router, partial(define_if_missing, commands)))):
                losses.add(loss, label)


def define_all(router: Router, extras: Extras, scope: Scope, replaces: bool, losses: Losses) -> None:
    """Give every shard the source's definitions, if the scope has keys of database 0."""
    for label, commands in extras.definitions().items() if scope.covers_db(0) else ():
        failures = {OTHER_DATABASE}
        if scope.target_db(0) == 0:
            failures = set(filter(None, for_all_shards(router, partial(define, commands, replaces))))
        for loss in failures:
            losses.add(loss, label)


def warn_of_shards(router: Router, extras: Extras, scope: Scope, print_line: Callable[[str], None]) -> None:
    """Warn if the target has Gossamer shards that cannot share the search indexes.

    This can be called before the first key is written, because a snapshot lists its indexes before its keys.
    """
    names = sorted(extras.index_names()) if len(router.addresses) > 1 and scope.covers_db(0) else []
    if not names or has_shared_definitions(router):
        return
    if any(router.on_primaries(lambda link: "gossamer_version" in info_of(link, "server")).values()):
        listed = ", ".join(map(text_of, names))
        print_line(f"warning: the search indexes {listed} will not exist in the target: {NEEDS_ALL_SLOTS}")


def define(commands: Commands, replaces: bool, link: RouterLink) -> Loss | None:
    """Create one index or dictionary on a node. Returns None on success."""
    try:
        link.select(0)
        return None if all(run(link, argv, replaces) for argv in commands) else CONFLICT
    except Refused as error:
        return loss_by(error)


def define_if_missing(commands: Commands, link: RouterLink) -> Loss | None:
    """Like `define`. An existing index or dictionary stays as it is, and gets no alias, synonym or word back."""
    command, name, *options = commands[0]
    try:
        link.select(0)
        if words_in(link, name) if command == b"FT.DICTADD" else name in search_indexes_of(link):
            return None
        if command == b"FT.CREATE" and is_temporary(options):
            return TEMPORARY
        return None if all([run(link, argv, False) for argv in commands]) else ALIAS_TAKEN
    except Refused as error:
        return loss_by(error)


def loss_by(error: Refused) -> Loss:
    """Raises the error if it is transient, so that the router repeats the action."""
    if is_transient(error.error):
        raise error
    reason = text_of(error.error.message).partition(", with args")[0]
    return LOST_MODULE_DATA.because(reason, lacks_permission=error.error.code() == b"NOPERM")


def is_temporary(options: list[bytes]) -> bool:
    """Whether the options of FT.CREATE let the index expire, which deletes its documents."""
    return b"TEMPORARY" in options[: options.index(b"SCHEMA")]


def words_in(link: RouterLink, dictionary: bytes) -> set[bytes]:
    return {word for word in listing(link, "FT.DICTDUMP", dictionary) if isinstance(word, bytes)}


def listing(link: RouterLink, command: str, name: bytes) -> list[Reply]:
    """The reply; empty if the dictionary does not exist, or the server has no such thing."""
    try:
        return as_list(link.call(command, name))
    except Refused as error:
        if is_unknown(error) or b"could not open dict" in error.error.message:
            return []
        raise


def run(link: RouterLink, argv: list[bytes], replaces: bool) -> bool:
    """Run one defining command. Returns False if the target keeps another definition under the same name."""
    if argv[0] == b"FT.CREATE" and adds_valkey_defaults(link):
        return create_exactly(link, argv, replaces)
    try:
        link.call(*argv)
        return True
    except Refused as error:
        if b"already exists" not in error.error.message:
            raise
    if argv[0] == b"FT.ALIASADD":
        if replaces:
            link.call("FT.ALIASUPDATE", *argv[1:])
        return pairs(link.call("FT.INFO", argv[1])).get("index_name") == argv[2]
    if is_defined_by(link, argv):
        return True
    if replaces:
        drop_indexes({argv[1]}, link)
        link.call(*argv)
    return replaces


def adds_valkey_defaults(link: RouterLink) -> bool:
    """Whether the server is Gossamer in one of Valkey's modes, whose FT.CREATE would alter a stored definition."""
    return {"gossamer_version", "valkey_version"} <= info_of(link, "server").keys()


def create_exactly(link: RouterLink, create: list[bytes], replaces: bool) -> bool:
    """Like run(), without those defaults. An index that differs only by them is no conflict."""
    exact = [b"FT._CREATEIFNX", *create[1:]]
    if create[1] in search_indexes_of(link):
        if is_defined_by(link, exact):
            return True
        if not replaces:
            return is_defined_by(link, create)
        drop_indexes({create[1]}, link)
    link.call(*exact)
    return True


def is_defined_by(link: RouterLink, create: list[bytes]) -> bool:
    """Whether the existing index matches an FT.CREATE command.

    No command returns an index's definition, so a probe index is created and the FT.INFO of both is compared.
    """
    options = create[2:]
    if is_temporary(options):  # an expiring probe would delete the documents
        at = options.index(b"TEMPORARY")
        del options[at : at + 2]
    drop_indexes({PROBE}, link)
    link.call(create[0], PROBE, *options)
    try:
        return description(link, PROBE) == description(link, create[1])
    finally:
        drop_indexes({PROBE}, link)


def description(link: RouterLink, index: bytes) -> list[Reply]:
    info = pairs(link.call("FT.INFO", index))
    return [info.get(field) for field in DEFINING_FIELDS]


def drop_indexes(names: set[bytes], link: RouterLink) -> None:
    """Drop indexes but keep their documents. For a temporary index, that requires _FORCEKEEPDOCS."""
    for name in names.intersection(search_indexes_of(link)):
        link.select(0).call("FT.DROPINDEX", name, "_FORCEKEEPDOCS")


def is_definition(command: bytes) -> bool:
    """Whether a write changes indexes or dictionaries. Redis Stack declares their names as keys."""
    return command.startswith(b"FT.") and command not in (b"FT.SUGADD", b"FT.SUGDEL")
