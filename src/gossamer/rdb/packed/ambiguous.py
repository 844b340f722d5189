"""Finds and rewrites ambiguous listpack entries (`datatypes/back_lengths.py`) in values that are not decoded.

An entry is ambiguous if it has one of the three sizes whose back-length is encoded differently between releases. For
every type but the stream, writers choose an encoding without such entries. A stream must be written in the back-length
form (LONG or SHORT) of the server that will read it.
"""

from typing import Final

from mypy_extensions import i64

from gossamer.base.errors import CorruptError, UnsupportedError
from gossamer.datatypes import listpack
from gossamer.datatypes.back_lengths import (
    DESCRIPTION,
    LEAST_BYTES,
    LONG,
    SHORT,
    UNKNOWN,
    form_of_release,
    in_form,
    is_ambiguous,
)
from gossamer.rdb.format import (
    PAYLOAD_FOOTER_BYTES,
    QUICKLIST_NODE_PACKED,
    QUICKLIST_NODE_PLAIN,
    TYPE_HASH_LISTPACK,
    TYPE_HASH_LISTPACK_EX,
    TYPE_LIST_QUICKLIST_2,
    TYPE_SET_LISTPACK,
    TYPE_STREAM_LISTPACKS,
    TYPE_STREAM_LISTPACKS_2,
    TYPE_STREAM_LISTPACKS_3,
    TYPE_STREAM_LISTPACKS_4,
    TYPE_STREAM_LISTPACKS_5,
    TYPE_ZSET_LISTPACK,
    VERSION_VALKEY,
    VERSION_WITH_ARRAYS,
    VERSION_WITH_TEMPLATES,
)
from gossamer.rdb.input import LZF_MAX_RATIO, Input
from gossamer.rdb.output import Output
from gossamer.rdb.packed.sanitize import checked_count
from gossamer.rdb.types.streams import skip_after_nodes

LEAST_STORED_BYTES: Final = LEAST_BYTES // LZF_MAX_RATIO  # minimum size of a value with an ambiguous entry


def is_stream(value_type: i64) -> bool:
    return (
        value_type == TYPE_STREAM_LISTPACKS
        or value_type == TYPE_STREAM_LISTPACKS_2
        or value_type == TYPE_STREAM_LISTPACKS_3
        or value_type == TYPE_STREAM_LISTPACKS_4
        or value_type == TYPE_STREAM_LISTPACKS_5
    )


def is_one_listpack(value_type: i64) -> bool:
    return (
        value_type == TYPE_HASH_LISTPACK
        or value_type == TYPE_ZSET_LISTPACK
        or value_type == TYPE_SET_LISTPACK
        or value_type == TYPE_HASH_LISTPACK_EX
    )


def has_nodes(value_type: i64) -> bool:
    return value_type == TYPE_LIST_QUICKLIST_2 or is_stream(value_type)


def form_of_file(version: int, aux: dict[bytes, bytes]) -> i64:
    """The back-length form of the release that wrote a file; that release is the most likely to load it."""
    if VERSION_WITH_ARRAYS <= version < VERSION_VALKEY:
        return SHORT if version <= VERSION_WITH_TEMPLATES else LONG
    if version > VERSION_VALKEY:
        return SHORT
    is_valkey = b"valkey-ver" in aux
    form = form_of_release(is_valkey, aux.get(b"valkey-ver" if is_valkey else b"redis-ver", b""))
    if version == VERSION_VALKEY and not is_valkey:
        return SHORT  # Gossamer with `rdb-version 80`
    return LONG if form == UNKNOWN and version < VERSION_WITH_ARRAYS else form


def _first_listpack(value_type: i64, value: bytes) -> bytes:
    """The first listpack of a value that has an ambiguous entry; empty if there is none."""
    source = Input(value)
    nodes: i64 = source.count(2) if has_nodes(value_type) else 1
    if value_type == TYPE_HASH_LISTPACK_EX:
        source.int64()
    while nodes > 0:
        nodes -= 1
        if is_stream(value_type):
            source.skip_string()
        elif value_type == TYPE_LIST_QUICKLIST_2 and source.length() != QUICKLIST_NODE_PACKED:
            source.skip_string()
            continue
        start = source.position
        if source.pass_string() >= LEAST_BYTES:
            source.position = start
            packed = source.string()
            if is_ambiguous(packed):
                return packed
    return b""


def form_of_value(value_type: i64, value: bytes) -> i64:
    """The back-length form of a value's ambiguous entries; UNKNOWN if it has none, or is damaged."""
    if len(value) < LEAST_STORED_BYTES or not (is_one_listpack(value_type) or has_nodes(value_type)):
        return UNKNOWN
    try:
        packed = _first_listpack(value_type, value)
    except CorruptError:
        return UNKNOWN  # the decoder reports that
    if not packed:
        return UNKNOWN
    return LONG if len(in_form(packed, LONG)) == len(packed) else SHORT


def form_of_payload(payload: bytes) -> i64:
    if len(payload) < LEAST_STORED_BYTES or not (is_one_listpack(payload[0]) or has_nodes(payload[0])):
        return UNKNOWN
    return form_of_value(payload[0], payload[1:-PAYLOAD_FOOTER_BYTES])


def stored_string(source: Input) -> bytes:
    """The next string as it is encoded in the input. Sets `source.skipped_bytes` to its decoded length."""
    pieces: list[bytes] = []
    source.begin_copy(pieces.append)
    source.skipped_bytes = source.pass_string()
    pieces.append(source.end_copy())
    return b"".join(pieces)


def copy_nodes(source: Input, value_type: i64, key: bytes, output: Output) -> None:
    """Copy a list or a stream node by node, in the form `output.back_lengths`. Raises UnsupportedError."""
    nodes = source.count(2)
    output.length(nodes)
    while nodes > 0:
        nodes -= 1
        if value_type != TYPE_LIST_QUICKLIST_2:
            output.raw(stored_string(source))
            _copy_listpack(source, False, key, output)
            continue
        container = source.length()
        if container == QUICKLIST_NODE_PACKED:
            _copy_listpack(source, True, key, output)
        else:
            output.length(container)
            source.begin_copy(output.copy)
            source.skip_string()
            output.copy(source.end_copy())
    if value_type != TYPE_LIST_QUICKLIST_2:
        source.begin_copy(output.copy)
        skip_after_nodes(source, value_type)
        output.copy(source.end_copy())


def _copy_listpack(source: Input, is_list: bool, key: bytes, output: Output) -> None:
    offset = source.offset()
    stored = stored_string(source)
    packed = Input(stored).listpack() if source.skipped_bytes >= LEAST_BYTES else b""
    if not is_ambiguous(packed):
        if is_list:
            output.length(QUICKLIST_NODE_PACKED)
        output.copy(stored)
        return
    if checked_count(packed, offset) == 1 and is_list:
        output.length(QUICKLIST_NODE_PLAIN)
        output.string(listpack.element_at(packed, listpack.HEADER_BYTES))
    elif output.back_lengths == UNKNOWN:
        raise unknown_reader(key)
    else:
        if is_list:
            output.length(QUICKLIST_NODE_PACKED)
        output.listpack(packed)
    output.flush_if_large()


def form_notice(form: i64) -> str:
    """The warning for a file with an ambiguous stream."""
    crashing = "Redis 8.8 to 8.10 and Valkey since 9.1"
    if form == SHORT:
        crashing = "Redis before 8.8 or since 8.12 and Valkey before 9.1"
    return (
        f"The snapshot has a stream with {DESCRIPTION}. {crashing} crash when they read that: "
        "use 'gossamer rdb convert --to' before one of them loads this file"
    )


def unknown_reader(key: bytes) -> UnsupportedError:
    return UnsupportedError(
        f"key {repr(key[:60])[1:]} has {DESCRIPTION}, which Redis 8.8 to 8.10 and Valkey since 9.1 encode "
        "differently from other releases: name the exact release with --to, such as redis-8.6 or valkey-9.1"
    )
