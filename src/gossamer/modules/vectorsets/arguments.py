"""The vectors and options of VADD and VSIM."""

from typing import Final

import numpy as np

from gossamer.base.errors import CommandError
from gossamer.base.numbers import NotANumber, parse_double, parse_int64
from gossamer.modules.vectorsets.filters import Filter
from gossamer.modules.vectorsets.graph import MAX_M, MIN_M
from gossamer.modules.vectorsets.vectors import BINARY, FLOAT32, INT8, MAX_DIMENSIONS, Array

INVALID_VECTOR: Final = b"ERR invalid vector specification"
LARGEST: Final = 2**63 - 1
_MAX_EF: Final = 1_000_000
_QUANTIZATIONS: Final = {b"NOQUANT": FLOAT32, b"Q8": INT8, b"BIN": BINARY}


def integer(word: bytes, error: bytes, low: int = -LARGEST, high: int = LARGEST) -> int:
    valid, number = parse_int64(word)
    if not valid or not low <= number <= high:
        raise CommandError(error)
    return number


def _doubles(words: list[bytes], error: bytes) -> list[float]:
    try:
        return list(map(parse_double, words))
    except NotANumber:
        raise CommandError(error) from None


def wrong_arity(argv: list[bytes]) -> CommandError:
    return CommandError(b"ERR wrong number of arguments for '%b' command" % argv[0].upper())


def read_vector(argv: list[bytes], at: int) -> tuple[Array, int]:
    """Parse `FP32 blob` or `VALUES count value ...`; return the vector and the position after it."""
    form = argv[at].upper() if at + 1 < len(argv) else b""
    if form == b"FP32" and 0 < len(argv[at + 1]) <= 4 * MAX_DIMENSIONS and len(argv[at + 1]) % 4 == 0:
        return np.frombuffer(argv[at + 1], "<f4"), at + 2
    if form != b"VALUES":
        raise CommandError(INVALID_VECTOR)
    end = at + 2 + integer(argv[at + 1], INVALID_VECTOR, 1, min(MAX_DIMENSIONS, len(argv) - at - 2))
    return np.array(_doubles(argv[at + 2 : end], INVALID_VECTOR), np.float32), end


def check_finite(vector: Array) -> None:
    if not np.isfinite(vector @ vector):
        raise CommandError(INVALID_VECTOR + b": its length is not a finite float32")


class VaddArguments:
    """The arguments of VADD."""

    def __init__(self, argv: list[bytes]) -> None:
        reduces = argv[2].upper() == b"REDUCE"
        self.vector, at = read_vector(argv, 4 if reduces else 2)
        self.reduced = integer(argv[3], INVALID_VECTOR, 1, len(self.vector)) if reduces else 0
        if at == len(argv):
            raise wrong_arity(argv)
        self.name = argv[at]
        self.quantization = INT8
        self.m = 16
        self.width = 200
        self.attributes: bytes | None = None
        words = argv[:at:-1]
        while words:
            option = words.pop().upper()
            if option in _QUANTIZATIONS:
                self.quantization = _QUANTIZATIONS[option]
            elif option == b"EF" and words:
                self.width = integer(words.pop(), b"ERR invalid EF", 1, _MAX_EF)
            elif option == b"M" and words:
                self.m = integer(words.pop(), b"ERR invalid M", MIN_M, MAX_M)
            elif option == b"SETATTR" and words:
                self.attributes = words.pop()
            elif option != b"CAS":  # CAS only affects threading in Redis
                raise CommandError(b"ERR invalid option after element")


class Query:
    """The options of VSIM."""

    def __init__(self, options: list[bytes]) -> None:
        self.flags: set[bytes] = set()
        self.count = 10
        self.width = 100
        self.epsilon = 1.0
        self.filter: Filter | None = None
        self.filter_effort = 0
        words = options[::-1]
        while words:
            option = words.pop().upper()
            if option in (b"WITHSCORES", b"WITHATTRIBS", b"TRUTH", b"NOTHREAD"):
                self.flags.add(option)
            elif option == b"COUNT" and words:
                self.count = integer(words.pop(), b"ERR invalid COUNT", 1)
            elif option == b"EF" and words:
                self.width = integer(words.pop(), b"ERR invalid EF", 1, _MAX_EF)
            elif option == b"FILTER-EF" and words:
                self.filter_effort = integer(words.pop(), b"ERR invalid FILTER-EF", 1)
            elif option == b"FILTER" and words:
                self.filter = Filter(words.pop())
            elif option == b"EPSILON" and words:
                self.epsilon = _doubles([words.pop()], b"ERR invalid EPSILON")[0]
                if self.epsilon <= 0:
                    raise CommandError(b"ERR invalid EPSILON")
            else:
                raise CommandError(b"ERR syntax error in VSIM command")
