r"""Decides which names of keys or elements the text in a filter field finds.

The text may be a glob pattern, or a name that was pasted from a program, from this page or from redis-cli. A name is
found if any of these readings fits it:

    a:[1]          contains `a:[1]`, or matches the pattern
    App\User       contains `App\User`
    bin:\xff\n     contains these ten characters, or the six bytes that they stand for
    "a b"          contains `"a b"`, or is `a b`

Text with an asterisk is compared only with whole names: `cache:*` does not find `lock:cache:*`.
"""

from __future__ import annotations

import re
from typing import Final

from gossamer.base.glob import match
from gossamer.ops.browse.text import encoded, glob_literal, pattern_of

ESCAPE: Final = re.compile(rb'\\(x[0-9a-fA-F]{2}|[\\"nrtab])')
ESCAPED: Final = dict(zip(b'\\"nrtab', b'\\"\n\r\t\a\b', strict=True))
GLOB_ESCAPE: Final = re.compile(rb"\\(x[0-9a-fA-F]{2}|[\\*?\[\]^-])")
WILDCARD: Final = re.compile(rb"[*?\[]")
# The parts of a text on which its readings may disagree.
AMBIGUOUS: Final = re.compile(rb'\\(?:x[0-9a-fA-F]{2}|.|\Z)|\[.*|[*?"]', re.DOTALL)


def unescaped(text: bytes) -> bytes:
    return ESCAPE.sub(
        lambda found: bytes([int(found[1][1:], 16) if len(found[1]) == 3 else ESCAPED[found[1][0]]]), text
    )


class NameSearch:
    """`pattern` is for SCAN: it matches every name that is found. `names` are those that the text may spell out."""

    def __init__(self, text: str, finds_parts: bool = True) -> None:
        typed = encoded(text)
        self.names = {typed, unescaped(typed)}
        margin = b"*" if finds_parts and b"*" not in typed else b""
        self.globs = {margin + glob_literal(name) + margin for name in self.names}
        unquoted = GLOB_ESCAPE.sub(b"", typed)
        if b"\\" not in unquoted:
            glob = pattern_of(text)
            self.globs.add(b"*" + glob + b"*" if finds_parts and not WILDCARD.search(unquoted) else glob)
        if not margin and not re.search(rb"[\[\\]", typed):
            self.globs = {typed}  # such a pattern matches its own text
        if len(typed) > 1 and typed[0] == typed[-1] == ord('"'):
            self.names.add(quoted := unescaped(typed[1:-1]))
            self.globs.add(glob_literal(quoted))
        if len(self.globs) == 1:
            (self.pattern,) = self.globs
        else:
            self.pattern = re.sub(rb"\*+", b"*", b"*" + AMBIGUOUS.sub(b"*", typed) + b"*")

    def __contains__(self, key: bytes) -> bool:
        return any(matches(glob, key) for glob in self.globs)

    def narrowed(self, names: list[bytes]) -> list[bytes]:
        """The names that are found, of some that match `pattern`."""
        return names if len(self.globs) == 1 else [name for name in names if name in self]


def matches(pattern: bytes, key: bytes) -> bool:
    """As in SCAN, only a single * matches the empty name."""
    return pattern == b"*" or match(pattern, key, False)
