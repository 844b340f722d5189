"""The labels of a series as one byte string: name, value, name, value ..., each after its length in 4 bytes."""

from librt.strings import BytesWriter

from gossamer.base.intrinsics import cut, same_bytes
from gossamer.datatypes.module_packing import Fields, write_string


def pack_labels(pairs: list[tuple[bytes, bytes]]) -> bytes:
    out = BytesWriter()
    for name, value in pairs:
        write_string(out, name)
        write_string(out, value)
    return out.getvalue()


def label_pairs(labels: bytes) -> list[tuple[bytes, bytes]]:
    fields = Fields(labels, 0)
    pairs: list[tuple[bytes, bytes]] = []
    while fields.has_more():
        pairs.append((fields.string(), fields.string()))
    return pairs


def single_labels(labels: bytes) -> list[bytes]:
    """Split a series' labels into one byte string per name-value pair."""
    fields = Fields(labels, 0)
    found: list[bytes] = []
    while fields.has_more():
        start = fields.at
        fields.skip_string()
        fields.skip_string()
        found.append(cut(labels, start, fields.at))
    return found


def next_value(fields: Fields, name: bytes) -> bytes | None:
    """The value of the next label of that name, which can occur more than once."""
    while fields.has_more():
        start = fields.skip_string()
        if fields.at - start == len(name) and same_bytes(fields.data, start, name, 0, len(name)):
            return fields.string()
        fields.skip_string()
    return None


def label_value(labels: bytes, name: bytes) -> bytes | None:
    return next_value(Fields(labels, 0), name)
