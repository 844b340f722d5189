"""A cursor over the arguments of a search command."""

import math
from typing import final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.base.intrinsics import upper
from gossamer.base.numbers import NotANumber, parse_double, parse_int64


def number_or_nan(text: bytes) -> float:
    try:
        return parse_double(text)
    except NotANumber:
        return math.nan


def bad_argument(option: bytes, reason: bytes) -> CommandError:
    return CommandError(b"Bad arguments for " + option + b": " + reason)


@final
class Arguments:
    """Reads a command's arguments one by one. The `option` parameter of a method is used in its error messages."""

    def __init__(self, argv: list[bytes], at: i64) -> None:
        self.argv: list[bytes] = argv
        self.at: i64 = at

    def more(self) -> bool:
        return self.at < len(self.argv)

    def peek(self) -> bytes:
        """The next argument in upper case; empty at the end."""
        return upper(self.argv[self.at]) if self.more() else b""

    def accept(self, word: bytes) -> bool:
        """Consume the next argument if it is this keyword."""
        if self.more() and len(self.argv[self.at]) == len(word) and self.peek() == word:
            self.at += 1
            return True
        return False

    def value_of(self, option: bytes) -> bytes:
        if not self.more():
            raise bad_argument(option, b"Expected an argument, but none provided")
        self.at += 1
        return self.argv[self.at - 1]

    def integer(self, option: bytes) -> i64:
        """An integer that is not negative."""
        valid, value = parse_int64(self.value_of(option))
        if not valid:
            raise bad_argument(option, b"Could not convert argument to expected type")
        if value < 0:
            raise bad_argument(option, b"Value is outside acceptable bounds")
        return value

    def number(self, option: bytes) -> float:
        value = number_or_nan(self.value_of(option))
        if math.isnan(value):
            raise bad_argument(option, b"Could not convert argument to expected type")
        return value

    def counted(self, option: bytes) -> list[bytes]:
        """Read a count, and return that many following arguments."""
        count: i64 = self.integer(option)
        if count > len(self.argv) - self.at:
            raise bad_argument(option, b"Expected an argument, but none provided")
        self.at += count
        return self.argv[self.at - count : self.at]
