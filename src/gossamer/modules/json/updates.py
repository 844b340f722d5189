"""The commands that change numbers, booleans, strings and arrays in place."""

import math
from typing import Final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.base.numbers import format_int, parse_int64
from gossamer.commands.session import Session
from gossamer.modules.json.documents import (
    begin,
    integer,
    new_value,
    no_path,
    operand,
    optional_path,
    wrong_arity,
    wrong_kind,
)
from gossamer.modules.json.library import dumps, loads
from gossamer.modules.json.nodes import (
    ARRAY,
    BOOLEAN,
    NUMBER,
    STRING,
    Node,
    array_text,
    element,
    kind_of,
    length_of,
    text_of,
    with_range,
)
from gossamer.modules.json.parsing import unquoted
from gossamer.modules.json.paths import compile_path
from gossamer.modules.json.replies import write_scalar
from gossamer.modules.json.selection import clamped

_ADD: Final = 0
_MULTIPLY: Final = 1
_POWER: Final = 2
_NOT_AN_ARRAY: Final = b"not an array"
_OVERFLOW: Final = b"ERR numeric overflow"


def _integer_result(operation: i64, left: int, right: int) -> bytes:
    if operation == _POWER and right > 63 and abs(left) > 1:
        raise CommandError(_OVERFLOW)
    result: int = (
        left + right if operation == _ADD else left * right if operation == _MULTIPLY else left**right
    )
    if not -0x8000000000000000 <= result <= 0x7FFFFFFFFFFFFFFF:
        raise CommandError(_OVERFLOW)
    return format_int(result)


def _result(operation: i64, left: bytes, right: bytes) -> bytes:
    left_whole, left_integer = parse_int64(left)
    right_whole, right_integer = parse_int64(right)
    if left_whole and right_whole and (operation != _POWER or right_integer >= 0):
        return _integer_result(operation, left_integer, right_integer)
    first = float(loads(left))
    second = float(loads(right))
    result = first + second if operation == _ADD else first * second
    if operation == _POWER:
        try:
            result = math.pow(first, second)
        except OverflowError, ValueError:
            result = math.nan
    if result - result != 0.0:
        raise CommandError(b"ERR result is not a number")
    return dumps(result)


def _calculate(session: Session, argv: list[bytes], operation: i64, event: bytes) -> None:
    reply = session.reply
    otherwise = b"" if reply.protocol == 3 else b"does not contains a number"
    edit = begin(session, argv[1], compile_path(argv[2]), NUMBER, otherwise)
    right = operand(argv[3]) if edit.targets else b"0"
    if kind_of(right) != NUMBER:
        raise CommandError(b"bad input number")
    results: list[Node] = [b"null" for _ in edit.matches]
    # A path may match one number twice, so an overflow cannot be foreseen and has to be undone.
    originals = [match.node for match in edit.matches]
    try:
        for index in edit.targets:
            results[index] = _result(operation, text_of(edit.current(edit.matches[index])), right)
            edit.put(edit.matches[index], results[index])
    except CommandError:
        edit.undo(originals)
        raise
    edit.commit(event)
    if reply.protocol == 3:
        reply.array(len(results))
        for result in results:
            write_scalar(reply, text_of(result))
    else:
        reply.bulk(text_of(results[max(edit.targets)]) if edit.path.legacy else array_text(results))


def json_numincrby(session: Session, argv: list[bytes]) -> None:
    _calculate(session, argv, _ADD, b"json.numincrby")


def json_nummultby(session: Session, argv: list[bytes]) -> None:
    _calculate(session, argv, _MULTIPLY, b"json.nummultby")


def json_numpowby(session: Session, argv: list[bytes]) -> None:
    _calculate(session, argv, _POWER, b"json.numpowby")


def json_toggle(session: Session, argv: list[bytes]) -> None:
    edit = begin(session, argv[1], compile_path(argv[2]), BOOLEAN, b"not a bool")
    results = edit.results()
    for index in edit.targets:
        match = edit.matches[index]
        new = b"false" if text_of(edit.current(match)) == b"true" else b"true"
        edit.put(match, new)
        results[index] = new if edit.path.legacy else b"1" if new == b"true" else b"0"
    edit.commit(b"json.toggle")
    edit.reply(results, not edit.path.legacy)


def json_strappend(session: Session, argv: list[bytes]) -> None:
    has_path = len(argv) > 3
    edit = begin(session, argv[1], compile_path(argv[2] if has_path else b"."), STRING, b"not a string")
    suffix = operand(argv[3 if has_path else 2]) if edit.targets else b'""'
    if kind_of(suffix) != STRING:
        raise wrong_kind(b"string", suffix)
    edit.check_room([suffix], 0)
    results = edit.results()
    for index in edit.targets:
        match = edit.matches[index]
        new = text_of(edit.current(match))[:-1] + suffix[1:]
        edit.put(match, new)
        results[index] = format_int(len(unquoted(new)))
    edit.commit(b"json.strappend")
    edit.reply(results, True)


def _insert(session: Session, argv: list[bytes], appends: bool) -> None:
    position: i64 = 0 if appends else integer(argv[3])
    texts = [new_value(session, word) for word in argv[3 if appends else 4 :]]
    edit = begin(session, argv[1], compile_path(argv[2]), ARRAY, b"" if appends else _NOT_AN_ARRAY)
    if edit.path.legacy and not edit.targets:
        raise no_path(edit.path.text, _NOT_AN_ARRAY)
    edit.check_room(texts, 1)
    if position != 0:
        for index in edit.targets:
            length = length_of(edit.matches[index].node)
            if position > length or position < -length:
                raise CommandError(b"ERR index out of bounds")
    results = edit.results()
    for index in edit.targets:
        match = edit.matches[index]
        array = edit.current(match)
        length = length_of(array)
        at = length if appends else clamped(position, length)
        edit.put(match, with_range(array, at, at, texts))
        results[index] = format_int(length + len(texts))
    edit.commit(b"json.arrappend" if appends else b"json.arrinsert")
    edit.reply(results, True)


def json_arrappend(session: Session, argv: list[bytes]) -> None:
    _insert(session, argv, True)


def json_arrinsert(session: Session, argv: list[bytes]) -> None:
    _insert(session, argv, False)


def json_arrpop(session: Session, argv: list[bytes]) -> None:
    if len(argv) > 4:
        raise wrong_arity(argv)
    position: i64 = integer(argv[3]) if len(argv) > 3 else -1
    edit = begin(session, argv[1], optional_path(argv, 2), ARRAY, _NOT_AN_ARRAY)
    results = edit.results()
    for index in edit.targets:
        match = edit.matches[index]
        array = edit.current(match)
        length = length_of(array)
        at = min(clamped(position, length), length - 1)
        popped = element(array, at) if length > 0 else None
        if popped is not None:
            results[index] = text_of(popped)
            edit.put(match, with_range(array, at, at + 1, []))
        elif edit.path.legacy:  # Redis reports this as a change
            edit.put(match, array)
    edit.commit(b"json.arrpop")
    edit.reply(results, False)


def json_arrtrim(session: Session, argv: list[bytes]) -> None:
    first = integer(argv[3])
    last = integer(argv[4])
    edit = begin(session, argv[1], compile_path(argv[2]), ARRAY, _NOT_AN_ARRAY)
    results = edit.results()
    for index in edit.targets:
        match = edit.matches[index]
        array = edit.current(match)
        length = length_of(array)
        start = clamped(first, length)
        stop = min(clamped(last, length) + 1, length)
        if start < stop:
            edit.put(match, with_range(with_range(array, stop, length, []), 0, start, []))
        else:
            edit.put(match, b"[]")
        results[index] = format_int(stop - start if start < stop else 0)
    edit.commit(b"json.arrtrim")
    edit.reply(results, True)
