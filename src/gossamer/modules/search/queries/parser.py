"""The query parser. The dialects differ in precedence, tightest first:

1:   adjacent words, `|`, `@field:`, intersection, `-`, `~`
2+:  `@field:`, `-` and `~`, intersection, `|`
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.base.numbers import parse_int64
from gossamer.modules.search.arguments import number_or_nan
from gossamer.modules.search.queries import syntax
from gossamer.modules.search.queries.lexer import (
    ARROW,
    END,
    FIELD,
    NUMBER,
    PARAMETER,
    PATTERN,
    QUOTED,
    WORD,
    Lexer,
)
from gossamer.modules.search.queries.syntax import QueryNode, circle_node, joined, range_node, wrapped
from gossamer.modules.search.text.tokenizer import CLASSES, fold, localize, unescape, written_words

MAX_QUERY_BYTES: Final = 1024 * 1024
MAX_PARAMETER_BYTES: Final = 16 * 1024 * 1024  # over all uses
MAX_DEPTH: Final = 128
MAX_TERMS: Final = 32768


@final
class Parser:
    """The grammar: one method for each rule."""

    def __init__(self, text: bytes, dialect: i64, params: dict[bytes, bytes], stopwords: set[bytes]) -> None:
        self.lexer: Lexer = Lexer(text, dialect)
        self.legacy: bool = dialect == 1
        self.params: dict[bytes, bytes] = params
        self.stopwords: set[bytes] = stopwords
        self.language: bytes = b""
        self.classes: bytes = CLASSES
        self.depth: i64 = 0
        self.terms: i64 = 0
        self.parameter_bytes: i64 = 0
        self.negated: bool = False
        self.in_field: bool = False
        self.knn_follows: bool = False

    def parse(self) -> QueryNode:
        lexer = self.lexer
        if len(lexer.text) > MAX_QUERY_BYTES:
            raise CommandError(b"A query is limited to %d bytes" % MAX_QUERY_BYTES)
        lexer.advance()
        if lexer.accept(END):
            return QueryNode(syntax.EMPTY, b"")
        node = self.expression()
        if self.knn_follows:
            node = self.knn(node)
        lexer.expect(END)
        return node

    def require_dialect_2(self, feature: bytes) -> None:
        if self.legacy:
            raise self.lexer.error(feature + b" requires DIALECT 2")

    def count_terms(self, count: i64) -> None:
        self.terms += count
        if self.terms > MAX_TERMS:
            raise CommandError(b"A query is limited to %d terms" % MAX_TERMS)

    def parameter(self, name: bytes) -> bytes:
        self.require_dialect_2(b"a parameter")
        value = self.params.get(name)
        if value is None:
            raise CommandError(b"No such parameter `" + name + b"`")
        self.parameter_bytes += len(value)
        if self.parameter_bytes > MAX_PARAMETER_BYTES:
            raise CommandError(b"The parameters of a query are limited to %d bytes" % MAX_PARAMETER_BYTES)
        return value

    def resolved(self, word: bytes) -> bytes:
        return self.parameter(word[1:]) if word.startswith(b"$") else word

    def at_operand(self) -> bool:
        kind: i64 = self.lexer.kind
        return WORD <= kind <= FIELD or kind == ord("(") or kind == ord("%") or self.at_sign()

    def at_sign(self) -> bool:
        return self.lexer.kind == ord("-") or self.lexer.kind == ord("~")

    def at_word(self) -> bool:
        return WORD <= self.lexer.kind <= PARAMETER and not self.lexer.has_star()

    def at_attached(self) -> bool:
        """Whether the token is a pattern, number or parameter.

        As in Redis, a `-`, `~` or `@field:` before the previous operand also applies to such a token.
        """
        kind: i64 = self.lexer.kind
        return (
            self.lexer.has_star()
            or kind == ord("%")
            or kind == NUMBER
            or kind == PATTERN
            or kind == PARAMETER
        )

    def expression(self) -> QueryNode:
        return self.intersection(END) if self.legacy else self.union()

    def union(self) -> QueryNode:
        node = QueryNode(syntax.EMPTY, b"")
        while True:
            node = joined(syntax.OR, node, self.operand() if self.legacy else self.intersection(END))
            if not self.lexer.accept(ord("|")):
                return node

    def intersection(self, sign: i64) -> QueryNode:
        """Parse an intersection. In dialect 1, `sign` is the `-` or `~` that applies to it; otherwise it is END."""
        node = QueryNode(syntax.EMPTY, b"")
        while True:
            node = joined(syntax.AND, node, self.union() if self.legacy else self.operand())
            kind: i64 = self.lexer.kind
            if not self.at_operand() or kind == sign:
                return node
            if sign == ord("-") and (kind == ord("~") or kind == QUOTED):
                return node

    def bound_operand(self) -> QueryNode:
        """Parse the operand that a `-`, `~` or `@field:` applies to in dialect 2."""
        node = self.operand()
        while self.at_attached():
            node = joined(syntax.AND, node, self.operand())
        return node

    def operand(self) -> QueryNode:
        lexer = self.lexer
        self.count_terms(1)
        self.depth += 1
        if self.depth > MAX_DEPTH:
            raise CommandError(b"A query is limited to %d levels of nesting" % MAX_DEPTH)
        kind: i64 = lexer.kind
        if self.at_sign():
            lexer.advance()
            negated = self.negated
            self.negated = negated or kind == ord("-")
            inner = self.intersection(kind) if self.legacy else self.bound_operand()
            self.negated = negated
            node = wrapped(syntax.NOT if kind == ord("-") else syntax.OPTIONAL, inner)
        elif lexer.accept(ord("(")):
            node = self.expression()
            lexer.expect(ord(")"))
        elif kind == FIELD:
            node = self.predicate()
        elif kind == ord("*") and not self.in_field:
            if self.depth > 1:
                self.require_dialect_2(b"`*` inside an expression")
            lexer.advance()
            node = QueryNode(syntax.ALL, b"")
        else:
            node = self.text()
        self.depth -= 1
        self.attributes(node)
        return node

    def attributes(self, node: QueryNode) -> None:
        lexer = self.lexer
        while lexer.accept(ARROW):
            if lexer.kind == ord("["):
                self.knn_follows = True
                return
            if lexer.kind != ord("{"):
                raise lexer.unexpected()
            for entry in lexer.enclosed(b"}").split(b";"):
                name, colon, value = entry.strip().partition(b":")
                if name.startswith(b"$") and value:
                    self.count_terms(1)
                    node.set_attribute(name[1:].strip(), self.resolved(value.strip()))
                elif name or colon:
                    raise lexer.error(b"an attribute has the form `$name: value`")
            lexer.advance()

    def term(self) -> QueryNode:
        """A word or pattern in its original case."""
        lexer = self.lexer
        kind: i64 = lexer.kind
        if kind == PATTERN and not lexer.has_star():
            self.require_dialect_2(b"a wildcard pattern")
            node = QueryNode(syntax.WILDCARD, self.resolved(lexer.value))
        elif WORD <= kind <= QUOTED:
            text = self.parameter(lexer.value) if kind == PARAMETER else unescape(lexer.value, False)
            if lexer.star_before:
                node = QueryNode(syntax.INFIX if lexer.star_after else syntax.SUFFIX, text)
            else:
                node = QueryNode(syntax.PREFIX if lexer.star_after else syntax.TERM, text)
        else:
            raise lexer.unexpected()
        lexer.advance()
        return node

    def text(self) -> QueryNode:
        lexer = self.lexer
        if lexer.kind == ord("%"):
            return self.fuzzy()
        if lexer.kind == QUOTED and not lexer.has_star():
            return self.phrase()
        if lexer.kind == WORD and lexer.code(lexer.end) == ord("(") and fold(lexer.value) == b"ismissing":
            return self.missing()
        node = self.word()
        if self.legacy and node.kind == syntax.TERM:
            while self.at_word() and (node.kind == syntax.AND or fold(lexer.value) not in self.stopwords):
                self.count_terms(1)
                node = joined(syntax.AND, node, self.word())
        return node

    def folded(self, node: QueryNode) -> QueryNode:
        node.localized = localize(node.text, self.language)
        node.text = fold(node.text)
        return node

    def is_stopword(self, node: QueryNode) -> bool:
        return node.text in self.stopwords or node.localized in self.stopwords

    def word(self) -> QueryNode:
        """Parse a word. A stop word is dropped unless it is a parameter, since `@user:$name` must still filter."""
        is_literal = self.lexer.kind != PARAMETER
        node = self.folded(self.term())
        node.negated = self.negated
        if is_literal and node.kind == syntax.TERM and self.is_stopword(node):
            node.kind = syntax.EMPTY
        return node

    def fuzzy(self) -> QueryNode:
        distance: i64 = 0
        while distance < 3 and self.lexer.accept(ord("%")):
            distance += 1
        if not self.at_word():
            raise self.lexer.unexpected()
        node = self.folded(QueryNode(syntax.FUZZY, self.term().text))
        node.count = distance
        for _ in range(distance):
            self.lexer.expect(ord("%"))
        return node

    def phrase(self) -> QueryNode:
        text = self.lexer.value
        if not text:
            self.require_dialect_2(b"an empty string")
            return self.term()
        words = written_words(text, self.classes)
        self.count_terms(len(words))
        node = QueryNode(syntax.PHRASE, b"")
        terms = [self.folded(QueryNode(syntax.TERM, word)) for word in words]
        node.children = [term for term in terms if not self.is_stopword(term)]
        self.lexer.advance()
        return node

    def missing(self) -> QueryNode:
        lexer = self.lexer
        self.require_dialect_2(b"ismissing()")
        lexer.advance()
        lexer.expect(ord("("))
        node = QueryNode(syntax.MISSING, unescape(lexer.value, False))
        lexer.expect(FIELD)
        lexer.expect(ord(")"))
        return node

    def predicate(self) -> QueryNode:
        lexer = self.lexer
        if self.in_field and not self.legacy:
            raise lexer.error(b"a field cannot be named inside another")
        names = [unescape(lexer.value, False)]
        if lexer.code(lexer.end) != ord(":"):
            operator = lexer.run_of(b"=!<>", False)
            if operator:
                return self.comparison(names[0], operator)
        lexer.advance()
        while lexer.accept(ord("|")):
            self.count_terms(1)
            names.append(unescape(lexer.value, False))
            lexer.expect(WORD)
        lexer.expect(ord(":"))
        if len(names) == 1 and lexer.accept(ord("{")):
            return self.tags(names[0])
        if len(names) == 1 and lexer.kind == ord("["):
            node = self.brackets(names[0], lexer.enclosed(b"]"))
            lexer.advance()
            return node
        outer = self.in_field
        self.in_field = True
        node = self.union() if self.legacy else self.bound_operand()
        self.in_field = outer
        inner = node.scope
        node.scope = names if inner is None else list(set(names) & set(inner))
        return node

    def tags(self, field: bytes) -> QueryNode:
        node = QueryNode(syntax.TAGS, field)
        while True:
            self.count_terms(1)
            tag = self.term()
            if tag.kind == syntax.TERM and self.at_word():
                words = [tag.text]
                while self.at_word():
                    self.count_terms(1)
                    words.append(self.term().text)
                tag.text = b" ".join(words)
            node.children.append(tag)
            if not self.lexer.accept(ord("|")):
                self.lexer.expect(ord("}"))
                return node

    def number(self, word: bytes) -> bytes:
        """A bound of a range with its parameter replaced."""
        if word.find(b"$") < 0:
            if not abs(number_or_nan(word[1:] if word.startswith(b"(") else word)) >= 0.0:
                raise self.lexer.error(b"expected a number")
            return word
        signs, _, name = word.partition(b"$")
        if signs.strip(b"(+-"):
            raise self.lexer.error(b"expected a number")
        return (signs + self.parameter(name)).replace(b"--", b"").replace(b"-+", b"-").replace(b"+", b"")

    def comparison(self, field: bytes, operator: bytes) -> QueryNode:
        self.require_dialect_2(b"a comparison")
        value = self.number(self.lexer.run_of(b"$+-.", True))
        if operator == b"==" or operator == b"!=":
            node = range_node(field, value, value)
        elif operator == b">" or operator == b">=":
            node = range_node(field, b"(" + value if operator == b">" else value, b"inf")
        elif operator == b"<" or operator == b"<=":
            node = range_node(field, b"-inf", b"(" + value if operator == b"<" else value)
        else:
            raise self.lexer.error(b"unknown operator `" + operator[:8] + b"`")
        self.lexer.advance()
        return wrapped(syntax.NOT, node) if operator == b"!=" else node

    def brackets(self, field: bytes, content: bytes) -> QueryNode:
        words = content.replace(b",", b" ").replace(b"( ", b"(").split()
        if len(words) == 4:
            return circle_node(field, [self.number(word) for word in words[:3]] + [self.resolved(words[3])])
        if len(words) == 3 and words[0].upper() == b"VECTOR_RANGE":
            node = self.vector(syntax.VECTOR_RANGE, field, words[2])
            radius = self.resolved(words[1])
            node.numbers = [number_or_nan(radius)]
            if not node.numbers[0] >= 0.0:
                raise CommandError(b"Error parsing vector similarity query: invalid radius " + radius[:64])
            return node
        if len(words) == 2 and words[1].startswith(b"$") and words[0].isalpha() and fold(words[0]) != b"inf":
            node = QueryNode(syntax.SHAPE, field)
            node.words = [words[0].upper(), self.resolved(words[1])]
            return node
        if len(words) == 1 and not words[0].startswith(b"("):
            self.require_dialect_2(b"a range of one number")
        elif len(words) != 2:
            raise self.lexer.error(b"expected a numeric range, a circle, a shape or VECTOR_RANGE")
        return range_node(field, self.number(words[0]), self.number(words[-1]))

    def vector(self, kind: i64, field: bytes, operand: bytes) -> QueryNode:
        self.require_dialect_2(b"a vector query")
        if not operand.startswith(b"$"):
            raise self.lexer.error(b"the vector must be a parameter")
        node = QueryNode(kind, field)
        node.words = [operand, self.resolved(operand)]
        return node

    def knn(self, candidates: QueryNode) -> QueryNode:
        lexer = self.lexer
        words = lexer.enclosed(b"]").split()
        if len(words) < 4 or len(words) % 2 or words[0].upper() != b"KNN" or not words[2].startswith(b"@"):
            raise lexer.error(b"expected `KNN count @field $vector [name value ...]`")
        self.count_terms(len(words))
        node = self.vector(syntax.KNN, unescape(words[2][1:], False), words[3])
        valid, node.count = parse_int64(self.resolved(words[1]))
        if not valid or node.count < 0:
            raise lexer.error(b"the count of KNN must be a non-negative integer")
        for at in range(4, len(words), 2):
            node.set_attribute(words[at], unescape(self.resolved(words[at + 1]), False))
        node.children.append(candidates)
        lexer.advance()
        self.attributes(node)
        if not node.alias:
            node.alias = b"__" + node.text + b"_score"
        return node
