"""The fields of a document for a reply. They are read from the key, not from the index."""

from mypy_extensions import i64

from gossamer.commands.session import Session
from gossamer.datatypes.hashes import Hash
from gossamer.datatypes.module_values import ModuleValue
from gossamer.modules.search.indexing.index import Index
from gossamer.modules.search.indexing.sources import Source, is_document, json_reader, plain
from gossamer.modules.search.schema import Schema


def load_document(session: Session, schema: Schema, key: bytes) -> object:
    """The value of a key, or None. This never deletes an expired key, so the hits of a running query stay valid."""
    db = session.keyspace.databases[0]
    if not db.locate(key) or 0 < db.found_expire(key) < db.state.now_ms:
        return None
    value = db.found_value(key)
    return value if is_document(value, schema.on_json) else None


def all_fields(schema: Schema, value: object, dialect: i64) -> list[bytes]:
    """Name, value, name, value ... without the fields that hold the score, language and payload."""
    if isinstance(value, ModuleValue):
        text: bytes = json_reader().text_of(value.content)
        return [b"$", b"[" + text + b"]" if dialect > 2 else text]
    assert isinstance(value, Hash)
    items = value.items()
    if schema.score_field is None and schema.language_field is None and schema.payload_field is None:
        return items
    hidden = [schema.score_field, schema.language_field, schema.payload_field]
    return [items[at] for at in range(len(items)) if items[at & ~1] not in hidden]


def one_field(schema: Schema, source: Source, name: bytes, dialect: i64) -> tuple[bool, bytes | None]:
    """Whether an attribute, hash field or JSON path is present, and its value; None for JSON's null."""
    field = schema.by_name.get(name)
    if field is None and schema.on_json and not name.startswith(b"$"):
        return False, None
    found = source.matches(name if field is None else field.path)
    if not found:
        return False, None
    if not schema.on_json:
        return True, found[0]
    return True, b"[" + b",".join(found) + b"]" if dialect > 2 else plain(found[0])


def load_fields(
    session: Session, index: Index, key: bytes, names: list[bytes] | None, dialect: int
) -> dict[bytes, bytes] | None:
    """The named fields that have a value, or all; None if the key is gone."""
    document = load_document(session, index.schema, key)
    if document is None:
        return None
    if names is None:
        items = all_fields(index.schema, document, dialect)
        return {items[at]: items[at + 1] for at in range(0, len(items), 2)}
    source = Source(document)
    fields: dict[bytes, bytes] = {}
    for name in names:
        value = one_field(index.schema, source, name, dialect)[1]
        if value is not None:
            fields[name] = value
    return fields


def load_payload(session: Session, index: Index, doc: i64) -> bytes | None:
    document = load_document(session, index.schema, index.documents.keys[doc])
    return None if document is None else Source(document).first(index.schema.payload_field)
