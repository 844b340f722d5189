"""Formats replies as text, like redis-cli: raw, for a terminal, as CSV and as JSON.

Owns the exact bytes of each format: scripts expect those of redis-cli. Must not know the requests.
"""

from __future__ import annotations

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Final

    from gossamer.resp.reply_reader import KindReply

    type Reply = KindReply | Scalar

RAW: Final = "raw"
STANDARD: Final = "standard"
CSV: Final = "csv"
JSON: Final = "json"
QUOTED_JSON: Final = "quoted-json"

ERROR: Final = ord("-")
STATUS: Final = ord("+")
INTEGER: Final = ord(":")
DOUBLE: Final = ord(",")
STRING: Final = ord("$")
BIG_NUMBER: Final = ord("(")
NULL: Final = ord("_")
BOOLEAN: Final = ord("#")
MAP: Final = ord("%")
SET: Final = ord("~")
PUSH: Final = ord(">")
ARRAY: Final = ord("*")

EMPTY: Final = {
    ARRAY: b"(empty array)\n",
    MAP: b"(empty hash)\n",
    SET: b"(empty set)\n",
    PUSH: b"(empty push)\n",
}
LABELS: Final = {ERROR: b"(error) ", INTEGER: b"(integer) ", DOUBLE: b"(double) "}
MARKS: Final = {MAP: b"#", SET: b"~"}  # the character after the number of an element; else ")"
NUMBERS: Final = frozenset((INTEGER, DOUBLE, BIG_NUMBER))
JSON_ESCAPES: Final = {code: f"\\u{code:04x}" for code in range(32)} | {
    34: '\\"',
    92: "\\\\",
    10: "\\n",
    12: "\\f",
    13: "\\r",
    9: "\\t",
    8: "\\b",
}


class Scalar:
    """A reply without elements, with the fields of KindReply."""

    def __init__(self, kind: int, text: bytes) -> None:
        self.kind, self.text = kind, text
        self.items: list[object] = []


def quote(data: bytes) -> bytes:
    """Load the compiled library only for the forms that need it."""
    import gossamer.base.quoting

    return gossamer.base.quoting.quote(data)


def formatted(reply: Reply, form: str, between: bytes = b"\n", behind: bytes = b"\n") -> bytes:
    """Format a whole reply. In the raw form, `between` separates the elements, and `behind` follows them."""
    if form == RAW:
        return raw(reply, between) + behind
    if form == STANDARD:
        return standard(reply, b"")
    if form == CSV:
        return csv(reply) + b"\n"
    return json(reply, form == QUOTED_JSON) + b"\n"


def items_of(reply: Reply) -> list[Reply]:
    """The elements of an aggregate reply."""
    return reply.items  # type: ignore[return-value]  # the items of a KindReply are KindReplies


def truth(reply: Reply) -> bytes:
    return b"true" if reply.text == b"t" else b"false"


def raw(reply: Reply, between: bytes) -> bytes:
    """Only the values, for programs."""
    kind = reply.kind
    if kind == ERROR:
        return reply.text + b"\n"
    if kind == BOOLEAN:
        return b"(%b)" % truth(reply)
    if kind not in EMPTY:
        return reply.text
    parts = [raw(item, between) for item in items_of(reply)]
    if kind == MAP:
        parts = [parts[at] + b" " + parts[at + 1] for at in range(0, len(parts), 2)]
    return between.join(parts)


def standard(reply: Reply, prefix: bytes) -> bytes:
    """For people: types, quoted bytes and numbered elements. `prefix` indents all lines but the first."""
    kind = reply.kind
    if kind == STRING:
        return quote(reply.text) + b"\n"
    if kind == NULL:
        return b"(nil)\n"
    if kind == BOOLEAN:
        return b"(%b)\n" % truth(reply)
    if kind not in EMPTY:
        return LABELS.get(kind, b"") + reply.text + b"\n"
    items = items_of(reply)
    if not items:
        return EMPTY[kind]
    step = 2 if kind == MAP else 1
    width = len(str(len(items) // step))
    deeper = prefix + b" " * (width + 2)
    lines = []
    for at in range(0, len(items), step):
        number = b"%*d%b " % (width, at // step + 1, MARKS.get(kind, b")"))
        line = (prefix if at else b"") + number + standard(items[at], deeper)
        if kind == MAP:
            value = standard(items[at + 1], deeper)
            if items[at + 1].items and value.count(b"\n") > 1:
                value = b"\n" + deeper + value
            line = line[:-1] + b" => " + value
        lines.append(line)
    return b"".join(lines)


def csv(reply: Reply) -> bytes:
    """All values on one line, without any nesting."""
    kind = reply.kind
    if kind == ERROR:
        return b"ERROR," + quote(reply.text)
    if kind in NUMBERS:
        return reply.text
    if kind == NULL:
        return b"NULL"
    if kind == BOOLEAN:
        return truth(reply)
    if kind in EMPTY:
        return b",".join([csv(item) for item in items_of(reply)])
    return quote(reply.text)


def json_string(data: bytes, quoted: bool) -> bytes:
    """A text in JSON. Bytes that are not UTF-8 stay as they are or, if `quoted`, are escaped as by quote()."""
    if quoted:
        return b'"' + quote(data)[1:-1].replace(b"\\", b"\\\\") + b'"'
    return b'"%b"' % data.decode("latin-1").translate(JSON_ESCAPES).encode("latin-1")


def json(reply: Reply, quoted: bool) -> bytes:
    kind = reply.kind
    if kind == ERROR:
        return b"error:" + json_string(reply.text, quoted)
    if kind in NUMBERS:
        return reply.text
    if kind == NULL:
        return b"null"
    if kind == BOOLEAN:
        return truth(reply)
    if kind not in EMPTY:
        return json_string(reply.text, quoted)
    parts = [json(item, quoted) for item in items_of(reply)]
    if kind != MAP:
        return b"[%b]" % b",".join(parts)
    names = [part if part[:1] == b'"' else b'"%b"' % part for part in parts[::2]]  # JSON names are texts
    return b"{%b}" % b",".join([b"%b:%b" % pair for pair in zip(names, parts[1::2], strict=True)])
