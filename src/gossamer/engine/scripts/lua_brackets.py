"""Long strings and comments that contain `[[`, which Redis's Lua accepts and a standard Lua 5.1 refuses.

The standard one refuses `[[` only between `[[` and `]]`, so such brackets get a higher level, as in `[=[` and `]=]`.
That changes neither a string's value nor a line number. The text may be invalid Lua.
"""

import re
from itertools import count
from typing import Final

NESTING_REFUSED: Final = b"nesting of [[...]] is deprecated"

# The tokens in which brackets have no meaning. A long string or comment that is not closed ends with the text.
_TOKEN: Final = re.compile(
    rb"""
      (?P<dashes>(?:--)?) \[(?P<level>=*)\[ (?P<content>.*?) (?P<end>\](?P=level)\]|\Z)
    | --[^\r\n]*
    | "(?:[^"\\]|\\.)*+"?
    | '(?:[^'\\]|\\.)*+'?
    """,
    re.DOTALL | re.VERBOSE,
)
_CLOSING: Final = re.compile(rb"\](=+)(?=\]|\Z)")
_QUOTED_TOKEN: Final = re.compile(rb" near '(\[(=+)\[(.*)\]\2\])'\Z", re.DOTALL)


def with_raised_levels(text: bytes) -> bytes:
    """The same program, without `[[` between `[[` and `]]`."""
    return _TOKEN.sub(_raised, text)


def _raised(token: re.Match[bytes]) -> bytes:
    if token["level"] != b"" or b"[[" not in token["content"]:
        return token[0]
    taken = {len(level) for level in _CLOSING.findall(token["content"])}
    level = b"=" * next(size for size in count(1) if size not in taken)
    end = b"]" + level + b"]" if token["end"] else b""
    return token["dashes"] + b"[" + level + b"[" + token["content"] + end


def as_written(problem: bytes, text: bytes) -> bytes:
    """Lua's error message for with_raised_levels(text), with the brackets of `text` in the token that it quotes."""
    quoted = _QUOTED_TOKEN.search(problem)
    # Lua changes the line breaks within a token, so compare without them.
    if quoted is None or quoted[1].translate(None, b"\r\n") in text.translate(None, b"\r\n"):
        return problem
    return problem[: quoted.start()] + b" near '[[" + quoted[3] + b"]]'"
