"""The FILTER expressions of VSIM, compiled to postfix order and run on the JSON attributes of an element.

A value is a number (booleans are 1 and 0), a string, null or a list. An element does not match if an attribute that
the expression uses is missing or is an object.
"""

import json
import math
import operator
import re
from collections.abc import Callable, Iterable
from typing import Any, Final

from gossamer.base.errors import CommandError
from gossamer.base.numbers import NotANumber, parse_double

MAX_FILTER_BYTES: Final = 1 << 20
MAX_TOKENS: Final = 1024  # a list counts as one

_LITERAL: Final = r"""-?\d++\.?\d*+(?:[eE][-+]?\d++)?|"(?:[^"\\]++|\\.)*+"|'(?:[^'\\]++|\\.)*+'"""
_LIST: Final = rf"\[\s*+(?:(?:{_LITERAL})\s*+(?:,\s*+|(?=\])))*+\]"
_OPERAND: Final = re.compile(
    rf"(?as)({_LITERAL}|{_LIST}|\.[\w-]*+|[(!]|(?:not|null|true|false)(?![a-z]))\s*+"
)
_OPERATOR: Final = re.compile(r"(?a)(\*\*|[<>=!]=|&&|\|\||[-+*/%<>)]|(?:and|or|in)(?![a-z]))\s*+")
_WORDS: Final = {"null": None, "true": 1.0, "false": 0.0}
_parse: Final = json.JSONDecoder(parse_int=float, strict=False).raw_decode

# Instructions.
_CONSTANT: Final = 0
_SELECT: Final = 1
_NOT: Final = 2
_BINARY: Final = 3


def _number(value: Any) -> float:
    if isinstance(value, float):
        return value
    if isinstance(value, str):
        try:
            return parse_double(value.lstrip().encode(errors="replace")) if 0 < len(value) < 256 else 0.0
        except NotANumber:
            return 0.0
    return float(value is True)


def _equal(left: Any, right: Any) -> bool:
    if left is None or right is None or (isinstance(left, str) and isinstance(right, str)):
        return bool(left == right)
    return _number(left) == _number(right)


class _List:
    """Tests in constant time whether any item is _equal() to a value."""

    def __init__(self, items: Iterable[Any]) -> None:
        self.items = {item if item is None or isinstance(item, str) else _number(item) for item in items}
        self.numbers: set[float] | None = None

    def has(self, value: Any) -> bool:
        if value is None or isinstance(value, str):
            return value in self.items or (value is not None and _number(value) in self.items)
        if self.numbers is None:
            self.numbers = {_number(item) for item in self.items if item is not None}
        return _number(value) in self.numbers


def _within(left: Any, right: Any) -> bool:
    if isinstance(right, _List):
        return right.has(left)
    return isinstance(left, str) and isinstance(right, str) and left in right


def _divide(left: float, right: float) -> float:
    return left / right if right else left * math.copysign(math.inf, right)


def _remainder(left: float, right: float) -> float:
    return math.fmod(left, right) if right and math.isfinite(left) else math.nan


def _power(left: float, right: float) -> float:
    try:
        return math.pow(left, right)
    except OverflowError, ValueError:
        if left < 0 and not right.is_integer():
            return math.nan
        return math.copysign(math.inf, left) if right % 2 == 1 else math.inf


def _numeric(function: Callable[[float, float], Any]) -> Callable[[Any, Any], Any]:
    return lambda left, right: function(_number(left), _number(right))


# Precedence and function.
_OPERATORS: Final[dict[str, tuple[int, Callable[[Any, Any], Any]]]] = {
    **dict.fromkeys(("or", "||"), (1, lambda left, right: bool(left or right))),
    **dict.fromkeys(("and", "&&"), (2, lambda left, right: bool(left and right))),
    "==": (3, _equal),
    "!=": (3, lambda left, right: not _equal(left, right)),
    "<": (3, _numeric(operator.lt)),
    "<=": (3, _numeric(operator.le)),
    ">": (3, _numeric(operator.gt)),
    ">=": (3, _numeric(operator.ge)),
    "in": (3, _within),
    "+": (4, _numeric(operator.add)),
    "-": (4, _numeric(operator.sub)),
    "*": (5, _numeric(operator.mul)),
    "/": (5, _numeric(_divide)),
    "%": (5, _numeric(_remainder)),
    "**": (6, _numeric(_power)),
}


def _constant(token: str) -> Any:
    if token[0] == "[":
        return _List(map(_constant, re.findall("(?as)" + _LITERAL, token)))
    if token[0] in "'\"":
        return re.sub(r"""\\([\\'"])""", r"\1", token[1:-1])
    return _WORDS[token] if token in _WORDS else float(token)


def _syntax_error(rest: str) -> CommandError:
    shown = rest[:128].encode(errors="surrogateescape")
    return CommandError(b"ERR syntax error in FILTER expression near: " + shown)


class Filter:
    def __init__(self, expression: bytes) -> None:
        if len(expression) > MAX_FILTER_BYTES:
            raise CommandError(b"ERR FILTER expression is longer than %d bytes" % MAX_FILTER_BYTES)
        self.program: list[tuple[int, Any]] = []
        text = expression.strip().decode(errors="surrogateescape")
        pending: list[str] = []
        wants_operand = True
        at = tokens = 0
        while at < len(text):
            found = (_OPERAND if wants_operand else _OPERATOR).match(text, at)
            if found is None or (found[1] == ")" and "(" not in pending):
                raise _syntax_error(text[at:])
            token, at, tokens = found[1], found.end(), tokens + 1
            if tokens > MAX_TOKENS:
                raise CommandError(b"ERR FILTER expression has more than %d tokens" % MAX_TOKENS)
            if token in ("(", "!", "not"):
                pending.append(token)
            elif wants_operand:
                self.program.append(
                    (_SELECT, token[1:]) if token[0] == "." else (_CONSTANT, _constant(token))
                )
                wants_operand = False
            elif token == ")":
                self._emit(pending, 0)
                pending.pop()
            else:
                self._emit(pending, _OPERATORS[token][0] + (token == "**"))  # ** groups to the right
                pending.append(token)
                wants_operand = True
        self._emit(pending, 0)
        if wants_operand or pending:
            raise _syntax_error(text)
        self.selected = {name for instruction, name in self.program if instruction == _SELECT}

    def _emit(self, pending: list[str], precedence: int) -> None:
        """Move the pending operators of at least this precedence to the program. Negation binds tightest."""
        while pending and pending[-1] != "(":
            binary = _OPERATORS.get(pending[-1])
            if binary and binary[0] < precedence:
                return
            self.program.append((_BINARY, binary[1]) if binary else (_NOT, None))
            pending.pop()

    def accepts(self, attributes: bytes) -> bool:
        try:
            fields = _parse(attributes.lstrip().decode(errors="surrogateescape"))[0] if attributes else None
        except ValueError, RecursionError:
            return False
        if not isinstance(fields, dict):
            return False
        for name in self.selected:
            if name not in fields or isinstance(fields[name], dict):
                return False
            if isinstance(fields[name], list):
                fields[name] = _List(fields[name])
        stack: list[Any] = []
        for instruction, argument in self.program:
            if instruction == _BINARY:
                right = stack.pop()
                stack[-1] = argument(stack[-1], right)
            elif instruction == _NOT:
                stack[-1] = not stack[-1]
            else:
                stack.append(fields[argument] if instruction == _SELECT else argument)
        return bool(stack[0])
