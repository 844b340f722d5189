"""Script preprocessing: Lua 5.1 checks the syntax, and constructs that LuaJIT would read differently are rewritten.

Owns: a bare Lua 5.1 runtime that only parses (it runs nothing), and the rewriting. Must not know its callers.

Invariants: whatever Redis's Lua 5.1 rejects is rejected, with its message; line numbers are preserved, because errors
report them; `Source` finds the same tokens as LuaJIT, or a script could get a library without its read-only proxy.
"""

from typing import Any, Final, final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.intrinsics import find_byte, same_bytes
from gossamer.engine.scripts.lua_brackets import NESTING_REFUSED, as_written, with_raised_levels
from gossamer.engine.scripts.lupa_modules import load_lupa

_PARSE: Final = b"""
    local loadstring = loadstring
    return function(text, name)
      local _, problem = loadstring(text, name)
      return problem
    end
"""

# The kinds of token. The names of _NAMES come first, and the kind of each is its index.
_NAMES: Final = (
    b"KEYS ARGV redis string table cjson cmsgpack math bit struct "
    b"arg function return if do repeat for while end until else elseif and or not in then"
).split()
_KEYS: Final = 0
_ARGV: Final = 1
_LAST_GLOBAL: Final = 9  # those after ARGV are libraries
_BITS: Final = [1 << kind for kind in range(_LAST_GLOBAL + 1)]
_ARG: Final = 10
_FUNCTION: Final = 11
_RETURN: Final = 12
_IF: Final = 13
_DO: Final = 14
_REPEAT: Final = 15
_FOR: Final = 16
_WHILE: Final = 17
_END: Final = 18
_UNTIL: Final = 19
_ELSE: Final = 20
_ELSEIF: Final = 21  # the other keywords that `(` can follow come after it
# These are also the classes of a token's first byte.
_NAME: Final = 32
_NUMBER: Final = 33
_SPACE: Final = 34
_QUOTE: Final = 35
_MINUS: Final = 36
_DOT: Final = 37
_COLON: Final = 38
_COMMA: Final = 39
_SEMICOLON: Final = 40
_LENGTH: Final = 41
_PARENTHESIS: Final = 42
_BRACE: Final = 43
_BRACKET: Final = 44
_CLOSING: Final = 45
_OTHER: Final = 46
_ARGUMENTS_BEGIN: Final = 47  # `(` directly after a name

_DOT_BYTE: Final = 46
_MINUS_BYTE: Final = 45
_PLUS_BYTE: Final = 43
_EQUALS_BYTE: Final = 61
_BACKSLASH_BYTE: Final = 92
_BRACKET_BYTE: Final = 91
_CLOSING_PARENTHESIS_BYTE: Final = 41
_POWER_BYTE: Final = 94
_EXPONENT_BYTE: Final = 101

# In Lua 5.1 any other character after a backslash is literal. LuaJIT has more escapes and rejects unknown ones.
_KNOWN_ESCAPES: Final = b"abfnrtv\\\"'\r\n0123456789"
_DROPPED_MIN_BYTES: Final = 128  # LuaJIT skips shorter comments faster than they can be removed
_CALL_ENDS: Final = b")}]\"'"
_ARGUMENTS: Final = b" local arg = {n = select('#', ...), ...}"


def _byte_classes() -> bytes:
    classes = bytearray([_OTHER]) * 256
    for members, kind in (
        (b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ_" + bytes(range(128, 256)), _NAME),
        (b"0123456789", _NUMBER),
        (b" \t\n\v\f\r", _SPACE),
        (b"\"'", _QUOTE),
        (b"-", _MINUS),
        (b".", _DOT),
        (b":", _COLON),
        (b",", _COMMA),
        (b";", _SEMICOLON),
        (b"#", _LENGTH),
        (b"(", _PARENTHESIS),
        (b"{", _BRACE),
        (b"[", _BRACKET),
        (b")}]", _CLOSING),
    ):
        for member in members:
            classes[member] = kind
    return bytes(classes)


def _name_hash(text: bytes, start: i64, end: i64) -> i64:
    return (i64(text[start]) * 3 + i64(text[end - 1]) * 3 + end - start) & 255


def _kinds_by_hash() -> bytes:
    kinds = bytearray([_NAME]) * 256
    for kind, name in enumerate(_NAMES):
        slot = _name_hash(name, 0, len(name))
        assert kinds[slot] == _NAME, "two names have the same hash"
        kinds[slot] = kind
    return bytes(kinds)


_CLASSES: Final = _byte_classes()
_KINDS_BY_HASH: Final = _kinds_by_hash()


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

    def checked(self, text: bytes, name: bytes, is_main: bool) -> Source | bytes:
        """The scanned source, or the error message of Redis's Lua."""
        problem = self.problem(text, name)
        if problem is None or NESTING_REFUSED not in problem:
            return Source(text, is_main) if problem is None else problem
        raised = with_raised_levels(text)
        problem = self.problem(raised, name)
        return Source(raised, is_main) if problem is None else as_written(problem, text)

    def problem(self, text: bytes, name: bytes) -> bytes | None:
        """Lua's error message; None if the text is valid."""
        if text.startswith(b"\x1b"):
            return b"attempt to load byte code"
        try:
            found = self.parse(text, name)
        except self.error_type as error:
            return str(error).encode("utf-8", "replace") or b"not enough memory"
        return found if isinstance(found, bytes) else None

    def memory_bytes(self) -> int:
        used: int = self.runtime.get_memory_used()
        return used


def _byte_at(text: bytes, at: i64) -> i64:
    return i64(text[at]) if at < len(text) else i64(0)


def _class_at(text: bytes, at: i64) -> i64:
    return i64(_CLASSES[_byte_at(text, at)])


def _begins_arguments(kind: i64) -> bool:
    return kind == _PARENTHESIS or kind == _BRACE or kind == _QUOTE


def _after_spaces(text: bytes, at: i64) -> i64:
    while _class_at(text, at) == _SPACE:
        at += 1
    return at


def _after_name(text: bytes, at: i64) -> i64:
    classes = _CLASSES
    size: i64 = len(text)
    while at < size and i64(classes[i64(text[at])]) <= _NUMBER:
        at += 1
    return at


def _after_number(text: bytes, at: i64) -> i64:
    while _class_at(text, at) == _NUMBER or _class_at(text, at) == _DOT:
        at += 1
    if _byte_at(text, at) | 32 == _EXPONENT_BYTE:
        sign = _byte_at(text, at + 1)
        if sign == _PLUS_BYTE or sign == _MINUS_BYTE:
            at += 2
    return _after_name(text, at)


def _after_long_bracket(text: bytes, start: i64) -> i64:
    """The end of the long string that begins at `start`, or -1 if none does."""
    if _byte_at(text, start) != _BRACKET_BYTE:
        return -1
    at = start + 1
    while _byte_at(text, at) == _EQUALS_BYTE:
        at += 1
    if _byte_at(text, at) != _BRACKET_BYTE:
        return -1
    closing = b"]" + text[start + 1 : at] + b"]"
    return _position(text, closing, at) + len(closing)


def _position(text: bytes, wanted: bytes, start: i64) -> i64:
    """The next position of `wanted`, or the end of the text."""
    found: i64 = text.find(wanted, start)
    return found if found >= 0 else i64(len(text))


def _kind_of_name(text: bytes, start: i64, end: i64) -> i64:
    kind = i64(_KINDS_BY_HASH[_name_hash(text, start, end)])
    if kind != _NAME:
        name = _NAMES[kind]
        if len(name) == end - start and same_bytes(text, start, name, 0, end - start):
            return kind
    return _NAME


@final
@mypyc_attr(acyclic=True)
class _Function:
    """A function being scanned. In Lua 5.1 it has an `arg` table if it declares `...` without using it."""

    def __init__(self, outer: _Function | None) -> None:
        self.outer: _Function | None = outer
        self.blocks: i64 = 0  # the open blocks within it
        self.body_at: i64 = -1  # where the list of parameters ends
        self.takes_more: bool = False  # that list ends in `...`
        self.uses_more: bool = False
        self.names_arg: bool = False


@final
@mypyc_attr(acyclic=True)
class Source:
    """What one pass over valid Lua 5.1 source finds. `is_main`: the text is a script's main function."""

    def __init__(self, text: bytes, is_main: bool) -> None:
        self.text: bytes = text
        self.is_main: bool = is_main
        self.changes: list[tuple[int, int, bytes]] = []  # the replacements for text[begin:end]
        self.function: _Function | None = None  # the innermost open one
        # Either ends a comment. A position is kept until the scan passes it, so that no byte is searched twice.
        self.newline_at: i64 = -1
        self.carriage_return_at: i64 = -1
        self.returned_at: i64 = -1  # where the single value of the main function's open `return` begins
        self.has_dots: bool = False  # `...`
        self.repeats: bool = False  # it has a loop or a function
        # Sets of the globals of _NAMES, with one bit for each.
        self.used: i64 = 0
        self.used_again: i64 = 0
        self.not_only_read: i64 = 0
        self.not_only_called: i64 = 0
        self.scan()

    def respelled(self) -> bytes:
        """The text, rewritten so that LuaJIT gives it the same meaning as Lua 5.1.

        In a script's main function, returned calls are parenthesized: `return f(x)` is a tail call, so an error could
        not report the line. Parentheses keep only one result, which is all that a main function returns.
        """
        return self.respelled_between([], b"") if self.changes else self.text

    def enclosed(self) -> bytes:
        """A chunk that takes a table of the libraries, and returns a script's main function with faster globals.

        Scripts reach globals and libraries through read-only proxies, which are slow. So KEYS and ARGV become
        parameters if the script only reads them. A library that is only used to call functions is passed in without its
        proxy; any other library is copied to a local variable if it is read repeatedly. A script that `has_dots` must
        not be enclosed, because it could see the added parameters.
        """
        read = self.used & ~self.not_only_read
        pieces: list[bytes] = []
        _declare_libraries(pieces, self.used & ~self.not_only_called, b"=(...).")
        # No script can write the names of the unused parameters.
        pieces.append(b"return function(KEYS," if read >> _KEYS & 1 else b"return function(\x80k,")
        pieces.append(b"ARGV) " if read >> _ARGV & 1 else b"\x80a) ")
        _declare_libraries(
            pieces, read & self.not_only_called & (self.used if self.repeats else self.used_again), b"="
        )
        return self.respelled_between(pieces, b"\nend")

    def respelled_between(self, pieces: list[bytes], ending: bytes) -> bytes:
        text = self.text
        self.changes.sort()
        copied = 0
        for at, end, new in self.changes:
            pieces.append(text[copied:at])
            pieces.append(new)
            copied = end
        pieces.append(text[copied:])
        pieces.append(ending)
        return b"".join(pieces)

    def scan(self) -> None:
        text = self.text
        classes = _CLASSES
        size: i64 = len(text)
        brackets: i64 = 0  # the open ones
        before: i64 = _OTHER  # the kind of the previous token
        before_end: i64 = 0
        at: i64 = 0
        while at < size:
            start = at
            kind = i64(classes[i64(text[at])])
            at += 1
            if kind == _SPACE:
                continue
            if kind == _NAME:
                at = _after_name(text, at)
                if before != _DOT and before != _COLON:
                    kind = _kind_of_name(text, start, at)
                    if kind <= _LAST_GLOBAL:
                        self.follow_global(kind, before, at)
                    elif kind <= _ELSEIF:
                        self.follow_keyword(kind, before_end, at)
            elif kind == _PARENTHESIS or kind == _BRACE:
                brackets += 1
                if kind == _PARENTHESIS and before_end == start and (before == _NAME or before <= _ARG):
                    kind = _ARGUMENTS_BEGIN
            elif kind == _CLOSING:
                brackets -= 1
                function = self.function
                if function is not None and function.body_at < 0:
                    function.body_at = at
            elif kind == _COMMA:
                if brackets == 0 and self.function is None:
                    self.returned_at = -1
            elif kind == _QUOTE:
                at = self.follow_string(start)
            elif kind == _DOT:
                if _byte_at(text, at) == _DOT_BYTE:
                    kind = _OTHER
                    at += 1
                    if _byte_at(text, at) == _DOT_BYTE:
                        at += 1
                        self.follow_dots()
            elif kind == _NUMBER:
                at = _after_number(text, at)
                if _byte_at(text, at) == _DOT_BYTE:  # LuaJIT would read the dots as part of the number
                    self.changes.append((at, at, b" "))
            elif kind == _BRACKET:
                end = _after_long_bracket(text, start)
                if end < 0:
                    brackets += 1
                else:
                    at = end
            elif kind == _MINUS:
                if _byte_at(text, at) == _MINUS_BYTE:
                    at = self.follow_comments(start)
                    continue
            elif kind == _SEMICOLON and brackets == 0 and self.function is None:
                self.end_return(before_end)
            before = kind
            before_end = at
        self.end_return(before_end)

    def follow_comments(self, start: i64) -> i64:
        """Skip adjacent comments. Of long ones only the line breaks are kept, so that LuaJIT has less to read."""
        text = self.text
        if self.carriage_return_at < start:
            self.carriage_return_at = _position(text, b"\r", start)
        plain_end = self.carriage_return_at  # Lua counts some pairs of "\r" and "\n" as one line break
        end = at = start
        while _byte_at(text, at) == _MINUS_BYTE and _byte_at(text, at + 1) == _MINUS_BYTE:
            end = self.after_comment(at + 2)
            at = _after_spaces(text, end)
        if end - start >= _DROPPED_MIN_BYTES and end <= plain_end:
            self.changes.append((start, end, b" " + b"\n" * text.count(b"\n", start, end) + b" "))
        return at

    def after_comment(self, start: i64) -> i64:
        """The end of the comment whose `--` ends at `start`."""
        text = self.text
        end = _after_long_bracket(text, start)
        if end >= 0:
            return end
        if self.newline_at < start:
            self.newline_at = _position(text, b"\n", start)
        if self.carriage_return_at < start:
            self.carriage_return_at = _position(text, b"\r", start)
        return min(self.newline_at, self.carriage_return_at)

    def follow_string(self, start: i64) -> i64:
        """Drop the backslash of each escape that Lua 5.1 does not know. Returns the end of the string."""
        text = self.text
        quote = i64(text[start])
        at = start + 1
        while True:
            byte = i64(text[at])
            at += 1
            if byte == quote:
                return at
            if byte == _BACKSLASH_BYTE:
                if find_byte(_KNOWN_ESCAPES, text[at]) < 0:
                    self.changes.append((at - 1, at, b""))
                at += 1

    def follow_dots(self) -> None:
        self.has_dots = True
        function = self.function
        if function is not None:
            if function.body_at < 0:
                function.takes_more = True
            else:
                function.uses_more = True

    def follow_global(self, kind: i64, before: i64, end: i64) -> None:
        """Classify a use of a global.

        It is "read" if the script takes a field or the length, or passes it on as the only argument. A call of the
        global itself and arithmetic do not count, because their error messages would change if it became a local.
        It is "called" if the script calls one of its functions. `function string.len()` assigns to one instead.
        """
        text = self.text
        at = _after_spaces(text, end)
        following = _class_at(text, at)
        is_read: bool = False
        is_called: bool = False
        if following == _DOT:
            at = _after_spaces(text, at + 1)
            is_read = _class_at(text, at) == _NAME
            if is_read and before != _FUNCTION:
                following = _class_at(text, _after_spaces(text, _after_name(text, at)))
                is_called = _begins_arguments(following)
        elif following == _BRACKET:
            is_read = _after_long_bracket(text, at) < 0
        elif before == _ARGUMENTS_BEGIN:
            is_read = _byte_at(text, at) == _CLOSING_PARENTHESIS_BYTE
        elif before == _LENGTH:
            is_read = (
                not _begins_arguments(following) and following != _COLON and _byte_at(text, at) != _POWER_BYTE
            )
        bit: i64 = _BITS[kind]
        self.used_again |= self.used & bit
        self.used |= bit
        if not is_read:
            self.not_only_read |= bit
        if not is_called:
            self.not_only_called |= bit

    def follow_keyword(self, kind: i64, before_end: i64, end: i64) -> None:
        function = self.function
        if kind == _FUNCTION or _REPEAT <= kind <= _WHILE:
            self.repeats = True
        if kind == _FUNCTION:
            self.function = _Function(function)
        elif function is None:
            if kind == _RETURN and self.is_main:
                self.returned_at = end
            elif kind >= _END:
                self.end_return(before_end)
        elif kind == _ARG:
            function.names_arg = function.names_arg or function.body_at >= 0
        elif _IF <= kind <= _REPEAT:
            function.blocks += 1
        elif kind == _END or kind == _UNTIL:
            function.blocks -= 1
            if function.blocks < 0:
                self.end_function(function)

    def end_function(self, function: _Function) -> None:
        outer = self.function = function.outer
        if not function.names_arg:
            return
        if not function.takes_more:
            if outer is not None:
                outer.names_arg = True
        elif not function.uses_more:
            self.changes.append((function.body_at, function.body_at, _ARGUMENTS))

    def end_return(self, end: i64) -> None:
        """Parenthesize the value of the main function's open `return`, if it may be a call."""
        begin = self.returned_at
        self.returned_at = -1
        if begin >= 0 and find_byte(_CALL_ENDS, self.text[end - 1]) >= 0:
            self.changes.append((begin, begin, b" ("))
            self.changes.append((end, end, b")"))


def _declare_libraries(pieces: list[bytes], members: i64, equals: bytes) -> None:
    """Append a local variable for each library in a set of globals. `equals` precedes the name in its value."""
    kind: i64 = _ARGV + 1
    while members >> kind != 0:
        if members >> kind & 1:
            pieces.append(b"".join([b"local ", _NAMES[kind], equals, _NAMES[kind], b";"]))
        kind += 1
