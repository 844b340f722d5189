"""The expression language of APPLY, FILTER and FT.CREATE's FILTER.

An expression compiles to functions that each evaluate one node for many rows. `&&`, `||` and `case` evaluate an operand
only for the rows that need it, so `exists(@a) && @a > 1` never reads a missing `a`.

A "property" (`@name`) is a column of the rows: a document's field, or the result of an earlier step.
"""

import re
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, NamedTuple

from gossamer.base.errors import CommandError
from gossamer.modules.search.aggregate.functions import FUNCTIONS, OPERATORS, Operator
from gossamer.modules.search.aggregate.values import MISSING, Budget, Value, to_integer, weight

LENGTH_LIMIT: Final = 65536
DEPTH_LIMIT: Final = 64
MATCHED_TERMS: Final = b"\0matched_terms"  # the hidden property behind matched_terms()
TOKEN: Final = re.compile(
    rb"""(?P<number>(?:\d+\.?\d*|\.\d+)(?:[eE][-+]?\d+)?)
      | (?P<property>@(?:[\w\x80-\xff]|\\.)+)
      | (?P<parameter>\$\w+)
      | (?P<string>"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*')
      | (?P<symbol>[A-Za-z_]\w*)
      | (?P<operator>[=!<>]=|&&|\|\||[-+*/%^<>!(),])
      | (?P<invalid>\S.*)""",
    re.VERBOSE | re.DOTALL,
)
ESCAPE: Final = re.compile(rb"\\([^A-Za-z0-9\x80-\xff])")
LEVELS: Final = (b"||", b"&&", b"== != < <= > >=", b"+ -", b"* / %", b"^")
PRECEDENCE: Final = {sign: level for level, signs in enumerate(LEVELS) for sign in signs.split()}


class Scope(NamedTuple):
    columns: dict[bytes, list[Value]]
    budget: Budget
    lenient: bool = False  # a missing property is NULL instead of an error


Rows = Sequence[int]
Node = Callable[[Scope, Rows], list[Value]]


def _constant(value: Value, scope: Scope, rows: Rows) -> list[Value]:
    return [value] * len(rows)


def _property(name: bytes, scope: Scope, rows: Rows) -> list[Value]:
    column = scope.columns[name]
    values = column[:] if len(rows) == len(column) else [column[row] for row in rows]
    if MISSING not in values:
        return values
    if not scope.lenient:
        raise CommandError(name + b": has no value, consider using EXISTS if applicable")
    return [None if value is MISSING else value for value in values]


def _exists(operand: Node, scope: Scope, rows: Rows) -> list[Value]:
    return [float(value is not None) for value in operand(scope._replace(lenient=True), rows)]


def _not(operand: Node, scope: Scope, rows: Rows) -> list[Value]:
    return [0.0 if value else 1.0 for value in operand(scope, rows)]


def _case(condition: Node, then: Node, otherwise: Node, scope: Scope, rows: Rows) -> list[Value]:
    tests = condition(scope, rows)
    yes = iter(then(scope, [row for row, test in zip(rows, tests, strict=True) if test]))
    no = iter(otherwise(scope, [row for row, test in zip(rows, tests, strict=True) if not test]))
    return [next(yes if test else no) for test in tests]


def _chain(first: Node, rest: list[tuple[bytes, Node]], scope: Scope, rows: Rows) -> list[Value]:
    """Apply operators from left to right, in a loop, so that a long sum is not a deep recursion."""
    values = first(scope, rows)
    for sign, operand in rest:
        operator: Operator | None = OPERATORS.get(sign)
        if operator:
            values = list(map(operator, values, operand(scope, rows), strict=True))
            continue
        short_circuit = sign == b"||"
        open_at = [at for at, value in enumerate(values) if bool(value) is not short_circuit]
        values = [float(short_circuit)] * len(rows)
        for at, value in zip(open_at, operand(scope, [rows[at] for at in open_at]), strict=True):
            values[at] = 1.0 if value else 0.0
    return values


def _call(name: bytes, operands: list[Node], scope: Scope, rows: Rows) -> list[Value]:
    function = FUNCTIONS[name]
    columns = [operand(scope, rows) for operand in operands]
    for at, column in enumerate(columns):
        if at in function.strings:
            if set(map(type, column)) - {bytes}:
                raise CommandError(
                    b"Invalid type for argument %d in function '%b'. Expected string" % (at, name)
                )
            scope.budget.spend(sum(map(len, column)) // 256)
    values = []
    for value in map(function.run, *columns, strict=True):
        if type(value) is not float:
            scope.budget.spend(weight(value))
        values.append(value)
    return values


def _matched_terms(most: Node, scope: Scope, rows: Rows) -> list[Value]:
    pairs = zip(_property(MATCHED_TERMS, scope, rows), most(scope, rows), strict=True)
    return [terms[: max(1, to_integer(count))] or None for terms, count in pairs]


class Parser:
    def __init__(self, text: bytes, parameters: dict[bytes, bytes]) -> None:
        if len(text) > LENGTH_LIMIT:
            raise CommandError(b"An expression can have at most %d bytes" % LENGTH_LIMIT)
        self.tokens = [(found.lastgroup, found[0], found.start()) for found in TOKEN.finditer(text)]
        self.tokens.append((None, b"", len(text)))
        self.at = 0
        self.parameters = parameters
        self.names: dict[bytes, None] = {}

    def error(self) -> CommandError:
        _, text, offset = self.tokens[self.at]
        return CommandError(b"Syntax error at offset %d near '%b'" % (offset, text[:32]))

    def accept(self, text: bytes) -> bool:
        found = self.tokens[self.at][1] == text
        self.at += found
        return found

    def expect(self, text: bytes) -> None:
        if not self.accept(text):
            raise self.error()

    def expression(self, lowest: int, depth: int) -> Node:
        if depth > DEPTH_LIMIT:
            raise CommandError(b"An expression can be nested at most %d levels deep" % DEPTH_LIMIT)
        first = self.operand(depth + 1)
        rest = []
        while (level := PRECEDENCE.get(sign := self.tokens[self.at][1], -1)) >= lowest:
            self.at += 1
            rest.append((sign, self.expression(level if sign == b"^" else level + 1, depth + 1)))
        return partial(_chain, first, rest) if rest else first

    def operand(self, depth: int) -> Node:
        kind, text, _ = self.tokens[self.at]
        self.at += 1
        if kind == "number":
            return partial(_constant, float(text))
        if kind == "string":
            return partial(_constant, ESCAPE.sub(rb"\1", text[1:-1]))
        if kind == "property":
            name = ESCAPE.sub(rb"\1", text[1:])
            self.names[name] = None
            return partial(_property, name)
        if kind == "parameter":
            if text[1:] not in self.parameters:
                raise CommandError(b"No such parameter `%b`" % text[1:])
            return partial(_constant, self.parameters[text[1:]])
        if kind == "symbol":
            if self.accept(b"("):
                return self.call(text.lower(), depth)
            if text not in (b"NULL", b"inf"):
                raise CommandError(b"Unknown symbol '%b'" % text)
            return partial(_constant, None if text == b"NULL" else float(text))
        if text == b"!":
            return partial(_not, self.expression(PRECEDENCE[b"=="], depth))
        if text in (b"-", b"+"):
            return partial(_chain, partial(_constant, 0.0), [(text, self.expression(len(LEVELS), depth))])
        self.at -= 1
        self.expect(b"(")
        inner = self.expression(0, depth)
        self.expect(b")")
        return inner

    def call(self, name: bytes, depth: int) -> Node:
        operands: list[Node] = []
        while not self.accept(b")"):
            if operands:
                self.expect(b",")
            operands.append(self.expression(0, depth))
        count = len(operands)
        if name == b"exists":
            if count == 1:
                return partial(_exists, operands[0])
        elif name == b"case":
            if count == 3:
                return partial(_case, operands[0], operands[1], operands[2])
        elif name == b"matched_terms":
            if count <= 1:
                self.names[MATCHED_TERMS] = None
                return partial(_matched_terms, operands[0] if operands else partial(_constant, 100.0))
        elif name not in FUNCTIONS:
            raise CommandError(b"Unknown function name '%b'" % name)
        elif FUNCTIONS[name].fewest <= count <= FUNCTIONS[name].most:
            return partial(_call, name, operands)
        raise CommandError(b"Invalid arguments for function '%b'" % name)


class Expression:
    def __init__(self, text: bytes, parameters: dict[bytes, bytes]) -> None:
        parser = Parser(text, parameters)
        self.root = parser.expression(0, 0)
        parser.expect(b"")
        self.names = list(parser.names)  # the properties that it reads
        self.cost = len(parser.tokens) // 2

    def evaluate(self, scope: Scope, count: int) -> list[Value]:
        scope.budget.spend(self.cost * count)
        return self.root(scope, range(count))

    def accepts(self, values: dict[bytes, bytes | float]) -> bool:
        """Whether one document passes. A missing field is NULL, and a document that causes an error does not pass."""
        columns: dict[bytes, list[Value]] = {name: [values.get(name)] for name in self.names}
        try:
            return bool(self.evaluate(Scope(columns, Budget(1)), 1)[0])
        except CommandError:
            return False


def document_filter(text: bytes) -> Expression:
    expression = Expression(text, {})
    if MATCHED_TERMS in expression.names:
        raise CommandError(b"matched_terms is not supported in the FILTER of an index")
    return expression
