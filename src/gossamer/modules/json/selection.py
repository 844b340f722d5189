"""Evaluates a compiled path (paths.py) on a stored JSON value (nodes.py), and replaces the values that match."""

from collections.abc import Callable
from typing import Final, final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.errors import CommandError
from gossamer.base.intrinsics import cut, find_byte
from gossamer.base.numbers import parse_int64
from gossamer.base.regex import InvalidPattern, compile_text_search
from gossamer.modules.json import paths
from gossamer.modules.json.library import loads
from gossamer.modules.json.nodes import (
    ARRAY,
    NUMBER,
    OBJECT,
    STRING,
    ArrayBranch,
    Node,
    element,
    elements,
    is_container,
    kind_of,
    length_of,
    member,
    members,
    size_of,
    text_of,
    with_element,
    with_member,
)
from gossamer.modules.json.parsing import unquoted
from gossamer.modules.json.paths import Path, Term

# A command may visit this many values, and two more for each byte of the document. 64 bytes of text count as a visit.
BASE_VISITS: Final = 250_000
_PATTERN_VISITS: Final = 250  # to compile a regular expression
_KEPT_PATTERNS: Final = 16


@final
@mypyc_attr(acyclic=True)
class Match:
    """A value and its location: the member `name` of its parent or, if that is empty, the element `index`."""

    def __init__(self, node: Node, parent: Match | None, name: bytes, index: i64) -> None:
        self.node: Node = node
        self.parent: Match | None = parent
        self.name: bytes = name
        self.index: i64 = index
        self.depth: i64 = i64(0) if parent is None else parent.depth + 1

    def replace(self, node: Node) -> None:
        """Change the value, and with it every ancestor. Other matches then need refresh()."""
        self.node = node
        parent = self.parent
        if parent is not None:
            if len(self.name):
                parent.replace(with_member(parent.node, self.name, node))
            else:
                parent.replace(with_element(parent.node, self.index, node))

    def refresh(self) -> bool:
        """Read the value again from the root; False if its location no longer exists."""
        parent = self.parent
        if parent is None:
            return True
        if not parent.refresh():
            return False
        node = member(parent.node, self.name) if len(self.name) else element(parent.node, self.index)
        if node is not None:
            self.node = node
        return node is not None


def _position(array: Node, index: i64) -> i64:
    if index < 0 and kind_of(array) == ARRAY:
        index += length_of(array)
    return index if index >= 0 else i64(paths.FAR)


def clamped(index: i64, length: i64) -> i64:
    """An index that may count from the end, within 0 to `length`."""
    if index < 0:
        return index + length if index > -length else i64(0)
    return index if index < length else length


def follow(node: Node, steps: list[Term]) -> Node | None:
    """The value reached by steps that each select at most one child, or None."""
    for step in steps:
        child = (
            member(node, step.texts[0])
            if step.kind == paths.NAMES
            else element(node, _position(node, step.numbers[0]))
        )
        if child is None:
            return None
        node = child
    return node


def find(root: Node, path: Path) -> list[Node]:
    if not path.definite:
        return Selection(root, True).nodes(path)
    node = follow(root, path.steps)
    return [] if node is None else [node]


def equal(left: Node, right: Node) -> bool:
    """Equality of type and content. The order of members does not count; 1 and 1.0 differ."""
    kind = kind_of(left)
    if kind != kind_of(right):
        return False
    if not is_container(left):
        return text_of(left) == text_of(right)
    if length_of(left) != length_of(right):
        return False
    if kind == ARRAY:
        others = elements(right)
        return all(equal(node, others[index]) for index, node in enumerate(elements(left)))
    names, values = members(left)
    for index, name in enumerate(names):
        other = member(right, name)
        if other is None or not equal(values[index], other):
            return False
    return True


def _order(kind: i64, left: bytes, right: bytes) -> i64:
    """-1, 0 or 1 for two scalars of one kind."""
    if left == right:
        return 0
    if kind == STRING:
        return -1 if unquoted(left) < unquoted(right) else 1
    if kind != NUMBER:
        return -1 if left < right else 1
    left_whole, left_integer = parse_int64(left)
    right_whole, right_integer = parse_int64(right)
    if left_whole and right_whole:
        return -1 if left_integer < right_integer else 1
    first: float = float(left_integer) if left_whole else loads(left)
    second: float = float(right_integer) if right_whole else loads(right)
    return 0 if first == second else -1 if first < second else 1


def _compare(operator: i64, left: Node, right: Node) -> bool:
    kind = kind_of(left)
    if operator == paths.EQUAL or operator == paths.UNEQUAL:
        if kind == NUMBER and kind_of(right) == NUMBER:
            return (_order(kind, text_of(left), text_of(right)) == 0) == (operator == paths.EQUAL)
        return equal(left, right) == (operator == paths.EQUAL)
    if kind != kind_of(right) or is_container(left):
        return False
    order = _order(kind, text_of(left), text_of(right))
    if operator == paths.LESS or operator == paths.GREATER:
        return order < 0 if operator == paths.LESS else order > 0
    return order <= 0 if operator == paths.AT_MOST else order >= 0


@final
@mypyc_attr(acyclic=True)
class Selection:
    """The evaluation of one command's paths on one document."""

    def __init__(self, root: Node, limited: bool) -> None:
        self.root: Match = Match(root, None, b"", 0)
        self.visits_left: i64 = BASE_VISITS + 2 * size_of(root) if limited else i64(paths.FAR)
        self.patterns: dict[bytes, Callable[[bytes], object]] = {}

    def spend(self, visits: i64) -> None:
        """Charge the command's work budget. Raises CommandError once it is used up."""
        self.visits_left -= visits
        if self.visits_left < 0:
            raise CommandError(b"ERR JSON path visits too many values")

    def scan(self, node: Node) -> None:
        self.spend(1 + (len(node) >> 6) if isinstance(node, bytes) else 1)

    def nodes(self, path: Path) -> list[Node]:
        nodes = [match.node for match in self.matches(self.root, path.steps)]
        for node in nodes:
            self.spend(size_of(node) >> 6)
        return nodes

    def matches(self, start: Match, steps: list[Term]) -> list[Match]:
        current = [start]
        for number, step in enumerate(steps):
            found: list[Match] = []
            for match in current:
                if step.kind == paths.DESCENT:
                    self.descend(match, steps[number + 1], found)
                else:
                    self.apply(match, step, found)
            if not found:
                return found
            current = found
        return current

    def descend(self, match: Match, following: Term, found: list[Match]) -> None:
        """Collect the value and its descendants (`..`). Those in which `following` cannot match may be skipped."""
        node = match.node
        if not is_container(node):
            if following.kind == paths.FILTER:
                found.append(match)
            return
        self.scan(node)
        found.append(match)
        if following.kind == paths.NAMES and isinstance(node, bytes):
            if find_byte(cut(node, 1, len(node)), OBJECT) < 0:
                return
            if following.definite and node.find(following.texts[0]) < 0:
                return
        for child in self.children(match):
            self.descend(child, following, found)

    def children(self, match: Match) -> list[Match]:
        kind = kind_of(match.node)
        found: list[Match] = []
        if kind == OBJECT:
            names, values = members(match.node)
            for index, node in enumerate(values):
                found.append(Match(node, match, names[index], 0))
        elif kind == ARRAY:
            for index, node in enumerate(elements(match.node)):
                self.spend(len(node) >> 6 if isinstance(node, bytes) else 0)
                found.append(Match(node, match, b"", index))
        self.spend(len(found))
        return found

    def apply(self, match: Match, step: Term, found: list[Match]) -> None:
        node = match.node
        if step.kind == paths.NAMES:
            for name in step.texts:
                self.scan(node)
                child = member(node, name)
                if child is not None:
                    found.append(Match(child, match, name, 0))
        elif step.kind == paths.INDEXES:
            for index in step.numbers:
                self.pick(match, _position(node, index), found)
        elif step.kind == paths.SLICE:
            self.slice(match, step, found)
        elif step.kind == paths.WILDCARD:
            self.scan(node)
            found.extend(self.children(match))
        else:
            self.scan(node)
            for candidate in self.children(match) if is_container(node) else [match]:
                if self.holds(step.parts[0], candidate):
                    found.append(candidate)

    def pick(self, match: Match, index: i64, found: list[Match]) -> None:
        self.scan(match.node)
        child = element(match.node, index)
        if child is not None:
            self.scan(child)
            found.append(Match(child, match, b"", index))

    def slice(self, match: Match, step: Term, found: list[Match]) -> None:
        node = match.node
        self.scan(node)
        length = length_of(node) if kind_of(node) == ARRAY else i64(0)
        index = clamped(step.numbers[0], length)
        stop = clamped(step.numbers[1], length)
        picks = isinstance(node, ArrayBranch) or index >= stop
        children: list[Match] = [] if picks else self.children(match)
        while index < stop:
            if picks:
                self.pick(match, index, found)
            else:
                found.append(children[index])
            index += step.numbers[2]

    def holds(self, condition: Term, match: Match) -> bool:
        kind = condition.kind
        if kind == paths.ANY or kind == paths.ALL:
            for part in condition.parts:
                if self.holds(part, match) == (kind == paths.ANY):
                    return kind == paths.ANY
            return kind == paths.ALL
        self.spend(1)
        left = self.operand(condition.parts[0], match)
        if kind == paths.EXISTS:
            return left is not None
        right = self.operand(condition.parts[1], match)
        if left is None or right is None:
            return kind == paths.UNEQUAL
        if kind_of(left) == kind_of(right):
            self.spend((size_of(left) + size_of(right)) >> (4 if is_container(left) else 7))
        if kind != paths.MATCHES:
            return _compare(kind, left, right)
        if kind_of(left) != STRING or kind_of(right) != STRING:
            return False
        return self.search(text_of(right), text_of(left), condition.parts[1].kind == paths.LITERAL)

    def operand(self, term: Term, match: Match) -> Node | None:
        """The value of a filter operand. A path has a value only if it matches exactly once."""
        if term.kind == paths.LITERAL:
            return term.texts[0]
        start = match if term.kind == paths.CURRENT else self.root
        node = start.node
        if term.definite and isinstance(node, bytes):
            self.spend(len(term.parts) * (len(node) >> 7))
            return follow(node, term.parts)
        found = self.matches(start, term.parts)
        return found[0].node if len(found) == 1 else None

    def search(self, pattern: bytes, subject: bytes, literal: bool) -> bool:
        """Evaluate `=~`. An invalid pattern is an error if it is a literal in the path; else it matches nothing."""
        if pattern not in self.patterns:
            self.spend(_PATTERN_VISITS)
            if len(self.patterns) >= _KEPT_PATTERNS:
                self.patterns.clear()
            try:
                self.patterns[pattern] = compile_text_search(unquoted(pattern))
            except InvalidPattern:
                if literal:
                    raise
                return False
        return self.patterns[pattern](unquoted(subject)) is not None
