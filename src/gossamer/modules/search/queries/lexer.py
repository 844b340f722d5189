"""The tokens of a query. A punctuation token's kind is its character; punctuation without a meaning is skipped."""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.base.intrinsics import cut
from gossamer.modules.search.text.tokenizer import CLASSES, ESCAPE, LETTER

END: Final = 0
WORD: Final = 1
NUMBER: Final = 2
PARAMETER: Final = 3
QUOTED: Final = 4
PATTERN: Final = 5  # w'...'
FIELD: Final = 6
ARROW: Final = 7

_OPERATORS: Final = bytes([code in b'()[]{}|-~%*:;"' for code in range(256)])


@final
class Lexer:
    """Holds the current token. Its `value` still has the escapes."""

    def __init__(self, text: bytes, dialect: i64) -> None:
        self.text: bytes = text
        self.dialect: i64 = dialect
        self.kind: i64 = END
        self.value: bytes = b""
        self.start: i64 = 0
        self.end: i64 = 0
        self.star_before: bool = False
        self.star_after: bool = False

    def error(self, reason: bytes) -> CommandError:
        error_prefix = b"Syntax error at offset %d near " % int(self.start)
        return CommandError(error_prefix + self.value[:64] + b": " + reason)

    def unexpected(self) -> CommandError:
        if self.kind == END:
            return self.error(b"unexpected end of the query")
        return self.error(b"unexpected `" + cut(self.text, self.start, self.end)[:64] + b"`")

    def accept(self, kind: i64) -> bool:
        if self.kind != kind:
            return False
        self.advance()
        return True

    def expect(self, kind: i64) -> None:
        if not self.accept(kind):
            raise self.unexpected()

    def has_star(self) -> bool:
        return self.star_before or self.star_after

    def code(self, at: i64) -> i64:
        return self.text[at] if 0 <= at < len(self.text) else 0

    def advance(self) -> None:
        self.star_before = False
        self.star_after = False
        at: i64 = self.end
        while at < len(self.text):
            self.start = at
            if self.scan(at):
                return
            at += 1
        self.kind = END
        self.start = at
        self.end = at

    def scan(self, at: i64) -> bool:
        code: i64 = self.code(at)
        starred = code == ord("*")
        if self.scan_term(at + 1 if starred else at):
            self.star_before = starred
            if self.code(self.end) == ord("*"):
                self.star_after = True
                self.end += 1
            return True
        if code == ord("@"):
            if not self.found(FIELD, at + 1, self.word_end(at + 1)):
                raise self.error(b"a field name must follow `@`, with its punctuation escaped")
        elif code == ord("=") and self.code(at + 1) == ord(">"):
            self.kind = ARROW
            self.end = at + 2
        elif _OPERATORS[code]:
            self.kind = code
            self.end = at + 1
        else:
            return False
        return True

    def scan_term(self, at: i64) -> bool:
        code: i64 = self.code(at)
        if code == ord("$"):
            return self.found(PARAMETER, at + 1, self.word_end(at + 1))
        if code == ord('"'):
            return self.scan_quoted(QUOTED, at)
        if self.dialect > 1 and code == ord("'") and CLASSES[self.code(at - 1)] != LETTER:
            return self.scan_quoted(QUOTED, at)
        if code == ord("w") and self.code(at + 1) == ord("'") and self.scan_quoted(PATTERN, at + 1):
            return True
        word: i64 = self.word_end(at)
        number: i64 = self.number_end(at)
        return self.found(WORD, at, word) if word > number else self.found(NUMBER, at, number)

    def scan_quoted(self, kind: i64, start: i64) -> bool:
        at: i64 = start + 1
        while at < len(self.text):
            if self.text[at] == self.text[start]:
                self.kind = kind
                self.value = cut(self.text, start + 1, at)
                self.end = at + 1
                return True
            at += 2 if self.text[at] == ord("\\") else 1
        return False

    def found(self, kind: i64, start: i64, end: i64) -> bool:
        if end == start:
            return False
        self.kind = kind
        self.value = cut(self.text, start, end)
        self.end = end
        return True

    def word_end(self, at: i64) -> i64:
        while True:
            kind: i64 = CLASSES[self.code(at)]
            if kind == LETTER:
                at += 1
            elif kind == ESCAPE and at + 1 < len(self.text):
                at += 2
            else:
                return at

    def digits_end(self, at: i64, otherwise: i64) -> i64:
        while 48 <= self.code(at) <= 57:
            at += 1
            otherwise = at
        return otherwise

    def number_end(self, start: i64) -> i64:
        at: i64 = self.digits_end(start + 1 if self.code(start) == ord("-") else start, start)
        if at > start and self.code(at) == ord("."):
            at = self.digits_end(at + 1, at)
        if at > start and self.code(at) | 32 == ord("e"):
            at = self.digits_end(at + 2 if self.code(at + 1) == ord("-") else at + 1, at)
        return at

    def enclosed(self, closer: bytes) -> bytes:
        """The raw text from the current opening bracket to `closer`, for separate parsing. Call advance() next."""
        end: i64 = self.text.find(closer, self.end)
        if end < 0:
            raise self.error(b"missing `" + closer + b"`")
        self.value = cut(self.text, self.end, end)
        self.end = end + 1
        return self.value

    def run_of(self, allowed: bytes, letters: bool) -> bytes:
        """Skip blanks after this token, then consume a run of `allowed` characters (and letters, if `letters`)."""
        while self.code(self.end) == ord(" "):
            self.end += 1
        start: i64 = self.end
        while self.code(self.end) in allowed or (letters and CLASSES[self.code(self.end)] == LETTER):
            self.end += 1
        return cut(self.text, start, self.end)
