"""The text of scripts before it is compiled: Lua 5.1 checks it, and what LuaJIT would read differently is
respelled.

Owns: a bare runtime of Lua 5.1 that only parses (it runs nothing), and the respelling. Must not know its
callers.

Invariants: what Lua 5.1 refuses is refused, with its message; lines stay where they are, since errors name
them.
"""

import re
from typing import Any, Final, final

from gossamer.engine.scripts.lupa_modules import load_lupa

_PARSE: Final = b"""
    local loadstring = loadstring
    return function(text, name)
      local _, problem = loadstring(text, name)
      return problem
    end
"""

# A comment, a long string, a string, a word, a number, three dots, or any other sign.
_TOKEN: Final = re.compile(
    rb"(--\[(=*)\[.*?\]\2\]|--[^\n]*)"
    rb"|\[(=*)\[.*?\]\3\]"
    rb"|(\"(?:\\.|[^\"\\])*\"|'(?:\\.|[^'\\])*')"
    rb"|[A-Za-z_][A-Za-z0-9_]*|([0-9][0-9.]*(?:[eE][+-]?)?[A-Za-z0-9_]*)|\.\.\.|[^\s]",
    re.DOTALL,
)
# In Lua 5.1 any other character after a backslash means itself. LuaJIT knows more escapes and refuses others.
_OTHER_ESCAPE: Final = re.compile(rb"\\[^abfnrtv\\\"'\r\n0-9]")
_NUMBER_AND_DOTS: Final = re.compile(rb"[0-9][A-Za-z0-9_]*\.\.")  # LuaJIT reads the dots as the number's
_ARGUMENTS: Final = b" local arg = {n = select('#', ...), ...}"
_ESCAPE: Final = re.compile(rb"\\(.)", re.DOTALL)
_KNOWN_ESCAPES: Final = b"abfnrtv\\\"'\r\n0123456789"
_BLOCK_BEGINS: Final = frozenset((b"function", b"if", b"do", b"repeat"))
_BLOCK_ENDS: Final = frozenset((b"end", b"until"))
_RETURN_ENDS: Final = frozenset((b"end", b"until", b"else", b"elseif", b";"))


# Globals that scripts only read. For each name: all uses, and those that read a field or the length, or pass
# the value on. Calls and sums do not count, since their errors would name the global; nor do assignments.
_USES: Final = rb"(?<![A-Za-z0-9_.])%b(?![A-Za-z0-9_])"
_READS: Final = (
    rb"(?<![A-Za-z0-9_.])%b\s*(?:\[|\.\s*[A-Za-z_])|(?<=#)%b(?![A-Za-z0-9_])|(?<=[A-Za-z0-9_]\()%b(?=\))"
)
_WORDS: Final = (b"KEYS", b"ARGV")
# Libraries. For each name: all places, and those that call one of its functions and do nothing else with it.
_PLACES: Final = rb"(?<![A-Za-z0-9_])%b(?![A-Za-z0-9_])"
_CALLS: Final = rb"(?<![A-Za-z0-9_])%b\s*\.\s*[A-Za-z_][A-Za-z0-9_]*\s*[({\"']"
_LIBRARIES: Final = (b"redis", b"string", b"table", b"cjson", b"cmsgpack", b"math", b"bit", b"struct")
_REPEATED: Final = re.compile(rb"\b(?:for|while|repeat|function)\b")
# `function string.len()` would be an assignment.
_FUNCTION: Final = re.compile(rb"\bfunction\b")
_PLAIN_FUNCTION: Final = re.compile(rb"\bfunction\s*(?:[A-Za-z_][A-Za-z0-9_]*\s*)?\(")
_UNNAMED: Final = (b"\x80k", b"\x80a")  # names for LuaJIT that no script can write


def _count(pattern: bytes, name: bytes, text: bytes) -> int:
    """How often the pattern for a name matches. It is compiled on first use, since all of them would slow the start."""
    return len(re.findall(pattern.replace(b"%b", name), text))


def opening(text: bytes) -> tuple[bytes, bytes] | None:
    """The head of a script's main function that makes reading globals faster, and the libraries for it.

    Scripts reach globals and libraries through tables that refuse writes, and each such look-up is slow. So
    KEYS and ARGV become parameters if a script only reads them. If a script uses the name of a library only
    to call functions, it gets the library's own table; else the library becomes a local if its name is read
    repeatedly. None if the script could see the parameters (`...`).
    """
    if b"..." in text:
        return None
    parameters: list[bytes] = []
    for name, unnamed in zip(_WORDS, _UNNAMED, strict=True):
        is_read = name in text and _count(_USES, name, text) == _count(_READS, name, text)
        parameters.append(name if is_read else unnamed)
    is_plain = len(_FUNCTION.findall(text)) == len(_PLAIN_FUNCTION.findall(text))
    repeats = _REPEATED.search(text) is not None
    given: list[bytes] = []
    names: list[bytes] = []
    for name in _LIBRARIES:
        if name not in text:
            continue
        if is_plain and _count(_PLACES, name, text) == _count(_CALLS, name, text):
            given.append(name)
            continue
        count = _count(_USES, name, text)
        if count > (0 if repeats else 1) and count == _count(_READS, name, text):
            names.append(name)
    joined = b", ".join(names)
    locals_of_it = b"local %b = %b " % (joined, joined) if names else b""
    return b"(%b) %b" % (b", ".join(parameters), locals_of_it), b", ".join(given)


@final
class SyntaxChecker:
    """Says what Lua 5.1 finds wrong in a text."""

    def __init__(self, max_bytes: int) -> None:
        lupa = load_lupa("lua51")
        self.error_type: Any = lupa.LuaError
        self.runtime: Any = lupa.LuaRuntime(
            encoding=None, register_eval=False, register_builtins=False, max_memory=max_bytes
        )
        self.parse: Any = self.runtime.execute(_PARSE)

    def problem(self, text: bytes, name: bytes) -> bytes | None:
        """Lua's error message; None if the text is valid."""
        try:
            found = self.parse(text, name)
        except self.error_type as error:
            return str(error).encode("utf-8", "replace") or b"not enough memory"
        return found if isinstance(found, bytes) else None

    def memory_bytes(self) -> int:
        used: int = self.runtime.get_memory_used()
        return used


def _plain_escape(match: re.Match[bytes]) -> bytes:
    letter: bytes = match[1]
    return match[0] if letter in _KNOWN_ESCAPES else letter


def respelled(text: bytes, is_main: bool) -> bytes:
    """A valid text of Lua 5.1, respelled so that LuaJIT reads it in the same way.

    In a script's main function, returned calls get brackets: `return f(x)` would leave the function before
    the call, and an error could not name the line. Brackets keep one result, and a main function has only
    one.
    """
    has_escapes = _OTHER_ESCAPE.search(text) is not None
    has_others = _NUMBER_AND_DOTS.search(text) is not None or (b"arg" in text and b"..." in text)
    if not has_escapes and not has_others and not (is_main and b"return" in text):
        return text
    pieces: list[bytes] = []
    copied = 0
    for at, end, new in _changes(text, has_escapes, is_main):
        pieces.append(text[copied:at])
        pieces.append(new)
        copied = end
    pieces.append(text[copied:])
    return b"".join(pieces)


def _changes(text: bytes, has_escapes: bool, is_main: bool) -> list[tuple[int, int, bytes]]:
    """What to put in place of text[begin:end], in order."""
    changes: list[tuple[int, int, bytes]] = []
    blocks: list[bytes] = []  # the words that opened the present blocks
    functions: list[_Function] = []
    value = _Returned()
    before = b""
    for match in _TOKEN.finditer(text):
        if match[1] is not None:
            continue
        word: bytes = match[0]
        quoted = match[4] is not None
        if quoted and has_escapes:
            plain = _ESCAPE.sub(_plain_escape, word)
            if plain != word:
                changes.append((match.start(), match.end(), plain))
        if match[5] is not None and text[match.end() : match.end() + 1] == b".":
            changes.append((match.end(), match.end(), b" "))
        if functions:
            functions[-1].follow(word, before, match.end())
        before = word
        if value.begin >= 0 and value.is_over(word, len(blocks)):
            changes += value.brackets()
        value.follow(word, match.end(), len(blocks))
        if word in _BLOCK_BEGINS:
            blocks.append(word)
            if word == b"function":
                functions.append(_Function())
        elif word in _BLOCK_ENDS:
            if blocks.pop() == b"function":
                ended = functions.pop()
                changes += ended.arguments()
                if functions and ended.names_arg and not ended.takes_more:
                    functions[-1].names_arg = True  # `arg` belongs to the outer function
        elif word == b"return" and is_main and not functions:
            value.start(match.end(), len(blocks))
    if value.begin >= 0:
        changes += value.brackets()
    changes.sort()
    return changes


@final
class _Function:
    """A function that is being read. In Lua 5.1 it has a table `arg` if it takes `...` without using it."""

    def __init__(self) -> None:
        self.body_at = -1  # where the list of parameters ends
        self.takes_more = False  # that list ends in `...`
        self.uses_more = False
        self.names_arg = False

    def follow(self, word: bytes, before: bytes, end: int) -> None:
        if self.body_at < 0:
            self.takes_more = self.takes_more or word == b"..."
            if word == b")":
                self.body_at = end
        elif word == b"...":
            self.uses_more = True
        elif word == b"arg" and before not in (b".", b":"):
            self.names_arg = True

    def arguments(self) -> list[tuple[int, int, bytes]]:
        if self.takes_more and self.names_arg and not self.uses_more:
            return [(self.body_at, self.body_at, _ARGUMENTS)]
        return []


@final
class _Returned:
    """What follows a `return` of the main function, while it is read."""

    def __init__(self) -> None:
        self.begin = -1  # -1: none is read
        self.end = -1
        self.depth = 0  # of blocks around it
        self.open = 0  # brackets
        self.is_one = True
        self.last = b""

    def start(self, at: int, depth: int) -> None:
        self.begin, self.end, self.depth, self.open, self.is_one, self.last = at, at, depth, 0, True, b""

    def is_over(self, word: bytes, depth: int) -> bool:
        return depth == self.depth and self.open == 0 and word in _RETURN_ENDS

    def follow(self, word: bytes, end: int, depth: int) -> None:
        self.end, self.last = end, word
        if word in (b"(", b"{", b"["):
            self.open += 1
        elif word in (b")", b"}", b"]"):
            self.open -= 1
        elif word == b"," and self.open == 0 and depth == self.depth:
            self.is_one = False

    def brackets(self) -> list[tuple[int, int, bytes]]:
        begin, end = self.begin, self.end
        self.begin = -1
        is_call = self.last[-1:] in (b")", b"}", b'"', b"'", b"]")
        return [(begin, begin, b" ("), (end, end, b")")] if is_call and self.is_one else []
