"""Chooses the output format of `gossamer rdb` from those in `rdb/text.py`, and encodes keys as CSV cells."""

from __future__ import annotations

import re
from tempfile import SpooledTemporaryFile
from typing import Final

from gossamer.rdb.escapes import ESCAPES, backslashed, pieces_of, spelled, spelled_key, utf8_of
from gossamer.rdb.text import DiffText, JsonText, KeysText, KeyValsText, ProtocolText, TextVisitor, Write

__all__ = ["ESCAPES", "backslashed", "pieces_of", "spelled", "spelled_cell", "text_format", "utf8_of"]

FORMULA: Final = re.compile(rb"[=+\-@\t\r]")
NEEDS_QUOTES: Final = re.compile(rb'[,"\r\n]')


def text_format(
    command: str, write: Write, escape: str, expires: bool, later_s: int, first_database: int = 0
) -> TextVisitor:
    if command == "protocol":
        return ProtocolText(write, escape, expires, later_s)
    if command == "json":
        return JsonText(write, escape, lambda: SpooledTemporaryFile(1 << 20), first_database)
    formats = {"diff": DiffText, "justkeys": KeysText, "justkeyvals": KeyValsText}
    return formats[command](write, escape)


def spelled_cell(key: bytes, escape: str) -> bytes:
    """Encode a key for CSV: it cannot end its cell, control a terminal, or act as a formula in a spreadsheet.

    `escape` is one of ESCAPES. If it is empty, all printable characters stay as they are.
    """
    if escape:
        text = spelled_key(key, escape)
    else:
        letters = utf8_of(key)
        text = "".join(
            [c if c.isprintable() else c.encode("unicode_escape").decode() for c in letters]
        ).encode()
    if FORMULA.match(text):
        text = b"'" + text
    return b'"' + text.replace(b'"', b'""') + b'"' if NEEDS_QUOTES.search(text) or not text else text
