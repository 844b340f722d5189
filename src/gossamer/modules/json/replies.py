"""JSON values as RESP structures and as indented text."""

from librt.strings import BytesWriter
from mypy_extensions import i64

from gossamer.base.intrinsics import write_span
from gossamer.base.numbers import parse_int64
from gossamer.modules.json.documents import check_size
from gossamer.modules.json.nodes import (
    ARRAY,
    BOOLEAN,
    NULL,
    OBJECT,
    STRING,
    Node,
    elements,
    kind_of,
    members,
    text_of,
)
from gossamer.modules.json.parsing import unquoted
from gossamer.modules.json.scanning import BRACE_BIT, CLOSE_OBJECT, COMMA, OPEN_OBJECT, QUOTE, string_end
from gossamer.resp.writer import ReplyWriter


def write_scalar(reply: ReplyWriter, text: bytes) -> None:
    kind = kind_of(text)
    if kind == STRING:
        reply.bulk(unquoted(text))
    elif kind == NULL:
        reply.null()
    elif kind == BOOLEAN:
        reply.simple(text)
    elif parse_int64(text)[0]:
        reply.integer_text(text)
    else:
        reply.double(float(text))


def write_structure(reply: ReplyWriter, node: Node) -> None:
    """The form of JSON.RESP: a container is an array that begins with its opening bracket."""
    kind = kind_of(node)
    if kind == OBJECT:
        names, values = members(node)
        reply.array(1 + 2 * len(names))
        reply.simple(b"{")
        for index, name in enumerate(names):
            reply.bulk(unquoted(name))
            write_structure(reply, values[index])
    elif kind == ARRAY:
        values = elements(node)
        reply.array(1 + len(values))
        reply.simple(b"[")
        for value in values:
            write_structure(reply, value)
    else:
        write_scalar(reply, text_of(node))


def indented(reply: ReplyWriter, text: bytes, indent: bytes, newline: bytes, space: bytes) -> bytes:
    """Pretty-print JSON text. Returns b"" if the result would exceed the client's output limit."""
    out = BytesWriter()
    size: i64 = len(text)
    depth: i64 = 0
    written: i64 = 0
    at: i64 = 0
    while at < size:
        code: i64 = text[at]
        at = string_end(text, at) if code == QUOTE else at + 1
        gap = at
        if code | BRACE_BIT == OPEN_OBJECT:
            if text[at] == code + 2:  # empty
                at += 1
                continue
            depth += 1
        elif code | BRACE_BIT == CLOSE_OBJECT:
            depth -= 1
            gap -= 1
        elif code != COMMA and code != 58:
            continue
        check_size(len(out) + depth * len(indent))
        if not reply.accepts(len(out)):
            return b""
        write_span(out, text, written, gap)
        written = gap
        out.write(space if code == 58 else newline + indent * depth)
    write_span(out, text, written, size)
    return out.getvalue()
