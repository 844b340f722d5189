"""Indexes, aliases and dictionaries as entries of the cluster's definitions (modules/shards/definitions.py).

Changes that nodes make without hearing of each other are all kept: each word of a dictionary is an entry, and an index
keeps its version when it gains fields or synonyms, so that such copies are joined.
"""

from collections.abc import Iterable
from typing import Final

from gossamer.modules.api import Session, module_state
from gossamer.modules.search.catalog import catalog_of
from gossamer.modules.search.definition import create_command, field_arguments
from gossamer.modules.search.dictionaries import Dictionaries
from gossamer.modules.search.schema import Schema
from gossamer.modules.shards.definitions import Definitions, Entries
from gossamer.modules.shards.encoding import decode, encode

type Contents = dict[bytes, bytes]  # by the name of the entry
# The start of FT.CREATE, the arguments of each field, and each synonym with its group.
type Definition = tuple[list[bytes], list[list[bytes]], list[tuple[bytes, bytes]]]

INDEX: Final = b"index "
ALIAS: Final = b"alias "
WORD: Final = b"word "
_PRESENT: Final = encode(True)


def definition_of(schema: Schema) -> Definition:
    fields = [field_arguments(field, schema.on_json) for field in schema.fields]
    synonyms = [(word, group) for word, groups in schema.synonyms.items() for group in groups]
    return create_command(schema), fields, synonyms


def options_of(start: list[bytes]) -> list[bytes]:
    """The part of FT.CREATE that no later command changes. FT.ALTER sets MAXTEXTFIELDS when it is needed."""
    return [word for word in start if word != b"MAXTEXTFIELDS"]


def names_for(session: Session, name: bytes) -> list[bytes]:
    """The entries that a command can change, if it names this index or alias."""
    names = [INDEX + name, ALIAS + name]
    index = catalog_of(session).find(name)
    if index is not None:
        names.append(INDEX + index.schema.name)
        names += [ALIAS + alias for alias in index.schema.aliases]
    return names


def all_index_names(session: Session) -> list[bytes]:
    catalog = catalog_of(session)
    return [INDEX + name for name in catalog.indexes] + [ALIAS + alias for alias in catalog.aliases]


def index_contents(session: Session, names: Iterable[bytes]) -> Contents:
    """The content of each of these indexes and aliases that this node has."""
    catalog = catalog_of(session)
    contents: Contents = {}
    for name in names:
        own_name = name.partition(b" ")[2]
        if name.startswith(INDEX) and own_name in catalog.indexes:
            contents[name] = encode(definition_of(catalog.indexes[own_name].schema))
        elif name.startswith(ALIAS) and own_name in catalog.aliases:
            contents[name] = encode(catalog.aliases[own_name])
    return contents


def aliases_of(entries: Entries, names: Iterable[bytes]) -> list[bytes]:
    """The entries of the aliases that point to the indexes among these entries."""
    targets = {encode(name[len(INDEX) :]) for name in names if name.startswith(INDEX)}
    if not targets:
        return []
    return [name for name, entry in entries.items() if entry[1] in targets]


def dictionary_prefix(dictionary: bytes) -> bytes:
    """What the names of a dictionary's entries begin with. The word follows."""
    return b"%b%d %b " % (WORD, len(dictionary), dictionary)


def dictionary_and_word(name: bytes) -> tuple[bytes, bytes]:
    length, _, rest = name[len(WORD) :].partition(b" ")
    return rest[: int(length)], rest[int(length) + 1 :]


def word_names(dictionary: bytes, words: Iterable[bytes]) -> list[bytes]:
    prefix = dictionary_prefix(dictionary)
    return [prefix + word for word in words]


def all_word_names(session: Session) -> list[bytes]:
    dictionaries = module_state(session, Dictionaries).by_name
    return [name for dictionary, words in dictionaries.items() for name in word_names(dictionary, words)]


def word_contents(session: Session, names: Iterable[bytes]) -> Contents:
    """This node's content for each of these words' entries."""
    dictionaries = module_state(session, Dictionaries).by_name
    contents: Contents = {}
    for name in names:
        dictionary, word = dictionary_and_word(name)
        contents[name] = _PRESENT if word in dictionaries.get(dictionary, ()) else b""
    return contents


def alias_target(entries: Entries, name: bytes) -> bytes | None:
    """The index of an alias's entry. None if a node has dropped that index without having heard of the alias."""
    target: bytes | None = decode(entries[name][1]) if entries[name][1] else None
    is_dropped = target is not None and INDEX + target in entries and not entries[INDEX + target][1]
    return None if is_dropped else target


def is_same(name: bytes, local: bytes, wanted: bytes) -> bool:
    if local == wanted or not (local and wanted and name.startswith(INDEX)):
        return local == wanted
    one, other = decode(local), decode(wanted)  # synonyms may have been added in another order
    return bool(
        options_of(one[0]) == options_of(other[0]) and one[1] == other[1] and set(one[2]) == set(other[2])
    )


def changes(definitions: Definitions, before: Contents, after: Contents, now_ms: int) -> Entries:
    """The entries that record a command's effect on this node."""
    changed = {name: after.get(name, b"") for name in before | after if before.get(name) != after.get(name)}
    for alias in aliases_of(definitions.entries, [name for name in changed if name not in before]):
        changed[alias] = b""  # aliases of an earlier index of this name must not return
    entries = definitions.successors(changed, now_ms)
    for name, content in changed.items():
        if name.startswith(INDEX) and content and name in before:
            version, shared = definitions.entries.get(name, (0, b""))
            if shared and options_of(decode(shared)[0]) == options_of(decode(content)[0]):
                entries[name] = version, content
            else:  # the cluster has yet to adopt this index, or has replaced it
                del entries[name]
    return entries


def _field_name(arguments: list[bytes]) -> bytes:
    return arguments[2] if arguments[1] == b"AS" else arguments[0]


def _precedence(definition: Definition) -> tuple[list[bytes], int, int, Definition]:
    return options_of(definition[0]), len(definition[1]), len(definition[2]), definition


def joined(name: bytes, one: bytes, other: bytes) -> bytes:
    """One content from two of the same version: an index with the fields and synonyms of both, or else the greater.

    The result never has a lower precedence than either, so all copies end up equal.
    """
    if not (one and other and name.startswith(INDEX)):
        return max(one, other)
    lesser, greater = sorted([decode(one), decode(other)], key=_precedence)
    start, fields, synonyms = greater
    if options_of(start) == options_of(lesser[0]):
        names = {_field_name(field) for field in fields}
        fields += [field for field in lesser[1] if _field_name(field) not in names]
        synonyms = list(dict.fromkeys(synonyms + lesser[2]))
    return encode((start, fields, synonyms))
