"""Compiles JSONPath (`$.a[0]`) and legacy paths (`.a[0]`, `a[0]`) into steps.

path     = "$" step*
step     = "." name | ".*" | "."? bracket | ".." (name | "*" | bracket)
bracket  = "[" ("*" | string ("," string)* | index ("," index)* | slice | "?" any) "]"
any      = all ("||" all)*        all = test ("&&" test)*
test     = "(" any ")" | operand (operator operand)?
operand  = ("@" | "$") step* | string | number | "true" | "false" | "null"
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.base.intrinsics import cut, same_bytes
from gossamer.modules.json.library import check_utf8
from gossamer.modules.json.parsing import canonical, quoted
from gossamer.modules.json.scanning import BACKSLASH, QUOTE

MAX_PATH_BYTES: Final = 65536
MAX_NESTING: Final = 32  # depth of parentheses and filters
FAR: Final = 1 << 60  # an index beyond every array

# Kinds of step.
NAMES: Final = 0
INDEXES: Final = 1
SLICE: Final = 2  # numbers: start, stop, stride
WILDCARD: Final = 3
DESCENT: Final = 4
FILTER: Final = 5  # parts: one condition
# Kinds of condition; their parts are conditions or operands. Comparisons are in the order of _OPERATORS.
ANY: Final = 6
ALL: Final = 7
EXISTS: Final = 8
EQUAL: Final = 9
UNEQUAL: Final = 10
AT_MOST: Final = 11
AT_LEAST: Final = 12
LESS: Final = 13
GREATER: Final = 14
MATCHES: Final = 15
# Kinds of operand.
LITERAL: Final = 16  # texts: the value
CURRENT: Final = 17  # parts: steps
ROOT: Final = 18

_OPERATORS: Final = (b"==", b"!=", b"<=", b">=", b"<", b">", b"=~")
_IN_NAME: Final = bytes([bytes([code]).isalnum() or chr(code) in "#$%+-/:^_`~" for code in range(256)])
_EXPECTED_IN_BRACKET: Final = b"'<string>[,<string>,...]', '<number>', ['start:end:steps'], '*'"
_EXPECTED_OPERAND: Final = b"decimal, from_current, from_root, boolean_true, boolean_false, null"


@final
class Term:
    """A step, a condition or an operand."""

    def __init__(self, kind: i64, parts: list[Term]) -> None:
        self.kind: i64 = kind
        self.parts: list[Term] = parts
        self.texts: list[bytes] = []  # member names or a literal, as canonical JSON (parsing.py)
        self.numbers: list[int] = []
        self.definite: bool = False  # selects at most one value


@final
class Path:
    def __init__(self, text: bytes) -> None:
        self.text: bytes = text
        self.legacy: bool = not (text == b"$" or text.startswith(b"$.") or text.startswith(b"$["))
        rooted = text
        if self.legacy:
            rooted = b"$" if text == b"." else (b"$" if text.startswith(b".") else b"$.") + text
        self.rooted: bytes = rooted
        self.steps: list[Term] = _Parser(rooted).path()
        self.definite: bool = _all_definite(self.steps)


def _all_definite(steps: list[Term]) -> bool:
    return all(step.definite for step in steps)


# Paths are immutable, so all servers of a process share them.
_CACHE: Final[dict[bytes, Path]] = {}
_CACHED_PATHS: Final = 1024
_CACHED_PATH_BYTES: Final = 128


def compile_path(text: bytes) -> Path:
    """Parse a path, or take it from the cache. Raises CommandError."""
    known = _CACHE.get(text)
    if known is not None:
        return known
    if len(text) > MAX_PATH_BYTES:
        raise CommandError(b"ERR JSON path is longer than %d bytes" % MAX_PATH_BYTES)
    check_utf8(text)
    path = Path(text)
    if len(text) <= _CACHED_PATH_BYTES:
        if len(_CACHE) >= _CACHED_PATHS:
            _CACHE.clear()
        _CACHE[text] = path
    return path


@final
class _Parser:
    def __init__(self, text: bytes) -> None:
        self.text: bytes = text
        self.at: i64 = 1
        self.nesting: i64 = 0

    def fail(self, expected: bytes) -> CommandError:
        rest = self.text[self.at :]
        shown = self.text[: self.at] + (b" ---->>>> " + rest if rest else b" <<<<----")
        return CommandError(
            b'Error occurred on position %d, "%b", expected one of the following: %b.'
            % (self.at, shown, expected)
        )

    def code(self) -> i64:
        return self.text[self.at] if self.at < len(self.text) else 0

    def peek(self) -> i64:
        while self.code() == 32:
            self.at += 1
        return self.code()

    def accept(self, word: bytes) -> bool:
        length: i64 = len(word)
        self.peek()
        if self.at + length > len(self.text) or not same_bytes(self.text, self.at, word, 0, length):
            return False
        self.at += length
        return True

    def path(self) -> list[Term]:
        steps = self.steps()
        if self.at < len(self.text):
            error = self.fail(b"EOI, '..'")
            if self.code() > 127:
                raise CommandError(error.message + b" Write a name with such characters as ['name'].")
            raise error
        return steps

    def steps(self) -> list[Term]:
        steps: list[Term] = []
        while True:
            descends = self.accept(b"..")
            if descends:
                steps.append(Term(DESCENT, []))
            dotted = descends or self.accept(b".")
            if self.accept(b"["):
                steps.append(self.bracket())
                if not self.accept(b"]"):
                    raise self.fail(b"']'")
            elif dotted:
                steps.append(Term(WILDCARD, []) if self.accept(b"*") else self.name())
            else:
                return steps

    def name(self) -> Term:
        start = self.at
        while _IN_NAME[self.code()]:
            self.at += 1
        if self.at == start:
            raise self.fail(b"<string>, '*'")
        step = Term(NAMES, [])
        step.texts.append(b'"' + cut(self.text, start, self.at) + b'"')
        step.definite = True
        return step

    def bracket(self) -> Term:
        if self.accept(b"*"):
            return Term(WILDCARD, [])
        if self.accept(b"?"):
            return Term(FILTER, [self.condition()])
        if self.at_string():
            step = Term(NAMES, [])
            while not step.texts or self.accept(b","):
                step.texts.append(self.string(_EXPECTED_IN_BRACKET))
            step.definite = len(step.texts) == 1
            return step
        step = Term(INDEXES, [])
        step.numbers.append(0 if self.peek() == 58 else self.index(_EXPECTED_IN_BRACKET))
        if self.accept(b":"):
            step.kind = SLICE
            step.numbers.append(self.index(b"'<number>'") if self.at_number() else FAR)
            strided = self.accept(b":") and self.at_number()
            if strided and self.peek() <= 48:
                raise self.fail(b"pos_number")
            step.numbers.append(self.index(b"pos_number") if strided else 1)
            return step
        while self.accept(b","):
            step.numbers.append(self.index(b"'<number>'"))
        step.definite = len(step.numbers) == 1
        return step

    def at_string(self) -> bool:
        return self.peek() == QUOTE or self.code() == 39

    def at_number(self) -> bool:
        return self.peek() == 45 or 48 <= self.code() <= 57

    def digits(self, expected: bytes) -> i64:
        start = self.at
        value: i64 = 0
        while 48 <= self.code() <= 57:
            value = value * 10 + self.code() - 48 if value < FAR >> 4 else i64(FAR)
            self.at += 1
        if self.at == start:
            raise self.fail(expected)
        return value

    def index(self, expected: bytes) -> i64:
        negative = self.accept(b"-")
        start = self.at
        value = self.digits(expected)
        if self.text[start] == 48 and self.at > start + 1:
            self.at = start
            raise self.fail(b"['start:end:steps']")
        return -value if negative else value

    def string(self, expected: bytes) -> bytes:
        """Parse a quoted string. A backslash escapes only a backslash or the string's own quote."""
        if not self.at_string():
            raise self.fail(expected)
        text = self.text
        quote = self.code()
        pieces: list[bytes] = []
        start = at = self.at + 1
        while at < len(text):
            if text[at] == quote:
                pieces.append(cut(text, start, at))
                self.at = at + 1
                return quoted(b"".join(pieces))
            if text[at] == BACKSLASH:
                pieces.append(cut(text, start, at))
                at += 1
                start = at
                if at == len(text) or (text[at] != quote and text[at] != BACKSLASH):
                    break
            at += 1
        raise self.fail(expected)

    def condition(self) -> Term:
        self.nesting += 1
        if self.nesting > MAX_NESTING:
            raise CommandError(b"ERR JSON path has more than %d nested filters and parentheses" % MAX_NESTING)
        alternatives: list[Term] = []
        while not alternatives or self.accept(b"||"):
            tests = [self.test()]
            while self.accept(b"&&"):
                tests.append(self.test())
            alternatives.append(Term(ALL, tests) if len(tests) > 1 else tests[0])
        self.nesting -= 1
        return Term(ANY, alternatives) if len(alternatives) > 1 else alternatives[0]

    def test(self) -> Term:
        if self.accept(b"("):
            inner = self.condition()
            if not self.accept(b")"):
                raise self.fail(b"and, or")
            return inner
        left = self.operand(b"single_filter")
        for number, operator in enumerate(_OPERATORS):
            if self.accept(operator):
                return Term(EQUAL + number, [left, self.operand(_EXPECTED_OPERAND)])
        return Term(EXISTS, [left])

    def operand(self, expected: bytes) -> Term:
        relative = self.accept(b"@")
        if relative or self.accept(b"$"):
            term = Term(CURRENT if relative else ROOT, self.steps())
            term.definite = _all_definite(term.parts)
            return term
        term = Term(LITERAL, [])
        start = self.at
        if self.at_number():
            self.index(expected)
            if self.code() == 46:
                self.at += 1
                self.digits(expected)
        elif not (self.accept(b"true") or self.accept(b"false") or self.accept(b"null")):
            term.texts.append(self.string(expected))
            return term
        term.texts.append(canonical(cut(self.text, start, self.at)))
        return term
