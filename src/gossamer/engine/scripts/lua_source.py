"""Script preprocessing: Lua 5.1 checks the syntax, and constructs that LuaJIT would read differently are rewritten.

Owns: a bare Lua 5.1 runtime that only parses (it runs nothing), and the rewriting. Must not know its callers.

Invariants: whatever Lua 5.1 rejects is rejected, with its message; line numbers are preserved, because errors
report them.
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

# A comment, a long string, a string, a name, a number, three dots, or any other character.
_TOKEN: Final = re.compile(
    rb"(--\[(=*)\[.*?\]\2\]|--[^\n]*)"
    rb"|\[(=*)\[.*?\]\3\]"
    rb"|(\"(?:\\.|[^\"\\])*\"|'(?:\\.|[^'\\])*')"
    rb"|[A-Za-z_][A-Za-z0-9_]*|([0-9][0-9.]*(?:[eE][+-]?)?[A-Za-z0-9_]*)|\.\.\.|[^\s]",
    re.DOTALL,
)
# In Lua 5.1 any other character after a backslash is literal. LuaJIT has more escapes and rejects unknown ones.
_OTHER_ESCAPE: Final = re.compile(rb"\\[^abfnrtv\\\"'\r\n0-9]")
_NUMBER_AND_DOTS: Final = re.compile(rb"[0-9][A-Za-z0-9_]*\.\.")  # LuaJIT lexes the dots into the number
_ARGUMENTS: Final = b" local arg = {n = select('#', ...), ...}"
_ESCAPE: Final = re.compile(rb"\\(.)", re.DOTALL)
_KNOWN_ESCAPES: Final = b"abfnrtv\\\"'\r\n0123456789"
_BLOCK_BEGINS: Final = frozenset((b"function", b"if", b"do", b"repeat"))
_BLOCK_ENDS: Final = frozenset((b"end", b"until"))
_RETURN_ENDS: Final = frozenset((b"end", b"until", b"else", b"elseif", b";"))


# Detect globals that a script only reads. For each name, _USES matches all uses, and _READS those that read a field or
# the length, or pass the value on. _READS excludes assignments. It also excludes calls and arithmetic, because their
# error messages would change if the global became a local.
_USES: Final = rb"(?<![A-Za-z0-9_.])%b(?![A-Za-z0-9_])"
_READS: Final = (
    rb"(?<![A-Za-z0-9_.])%b\s*(?:\[|\.\s*[A-Za-z_])|(?<=#)%b(?![A-Za-z0-9_])|(?<=[A-Za-z0-9_]\()%b(?=\))"
)
_WORDS: Final = (b"KEYS", b"ARGV")
# Detect libraries that a script only calls. For each name, _OCCURRENCES matches all occurrences, and _CALLS those
# that only call one of its functions.
_OCCURRENCES: Final = rb"(?<![A-Za-z0-9_])%b(?![A-Za-z0-9_])"
_CALLS: Final = rb"(?<![A-Za-z0-9_])%b\s*\.\s*[A-Za-z_][A-Za-z0-9_]*\s*[({\"']"
_LIBRARIES: Final = (b"redis", b"string", b"table", b"cjson", b"cmsgpack", b"math", b"bit", b"struct")
_REPEATED: Final = re.compile(rb"\b(?:for|while|repeat|function)\b")
# Detect definitions such as `function string.len()`, which look like a call of a library but assign to it.
_FUNCTION: Final = re.compile(rb"\bfunction\b")
_PLAIN_FUNCTION: Final = re.compile(rb"\bfunction\s*(?:[A-Za-z_][A-Za-z0-9_]*\s*)?\(")
_UNNAMED: Final = (b"\x80k", b"\x80a")  # LuaJIT identifiers that no script can write


def _count(pattern: bytes, name: bytes, text: bytes) -> int:
    """Count the pattern's matches for a name. Patterns are compiled on first use to keep startup fast."""
    return len(re.findall(pattern.replace(b"%b", name), text))


def opening(text: bytes) -> tuple[bytes, bytes] | None:
    """A prologue for a script's main function that speeds up access to globals, and the libraries that it needs.

    Scripts reach globals and libraries through read-only proxies, which are slow. So KEYS and ARGV become
    parameters if the script only reads them. A library that is only used to call functions is passed in without its
    proxy; any other library is copied to a local variable if it is read repeatedly. Returns None if the script
    contains `...`, through which it could see the added parameters.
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
        if is_plain and _count(_OCCURRENCES, name, text) == _count(_CALLS, name, text):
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
    """Checks source text with Lua 5.1's parser."""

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
    """Rewrite valid Lua 5.1 source so that LuaJIT gives it the same meaning.

    In a script's main function, returned calls are parenthesized: `return f(x)` is a tail call, so an error could
    not report the line. Parentheses keep only one result, which is all that a main function returns.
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
    """The replacements for text[begin:end], in order."""
    changes: list[tuple[int, int, bytes]] = []
    blocks: list[bytes] = []  # the keywords of the open blocks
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
    """A function being scanned. In Lua 5.1 it has an `arg` table if it declares `...` without using it."""

    def __init__(self) -> None:
        self.body_at = -1  # where the list of parameters ends
        self.takes_more = False  # that list ends in `...`
        self.uses_more = False
        self.names_arg = False

    def follow(self, word: bytes, before: bytes, end: int) -> None:
        """Scan the next token; `before` is the previous one."""
        if self.body_at < 0:
            self.takes_more = self.takes_more or word == b"..."
            if word == b")":
                self.body_at = end
        elif word == b"...":
            self.uses_more = True
        elif word == b"arg" and before not in (b".", b":"):
            self.names_arg = True

    def arguments(self) -> list[tuple[int, int, bytes]]:
        """The insertion that declares `arg`, if the function needs it."""
        if self.takes_more and self.names_arg and not self.uses_more:
            return [(self.body_at, self.body_at, _ARGUMENTS)]
        return []


@final
class _Returned:
    """The expression after a `return` in the main function, while it is being scanned."""

    def __init__(self) -> None:
        self.begin = -1  # -1: not inside one
        self.end = -1
        self.depth = 0  # enclosing blocks
        self.open = 0  # open brackets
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
        """End the expression. Returns the insertions that parenthesize it, if it may be a single call."""
        begin, end = self.begin, self.end
        self.begin = -1
        is_call = self.last[-1:] in (b")", b"}", b'"', b"'", b"]")
        return [(begin, begin, b" ("), (end, end, b")")] if is_call and self.is_one else []
