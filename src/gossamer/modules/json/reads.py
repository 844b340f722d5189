"""The JSON commands that read. A JSONPath (`$.a`) gives one result per match; a legacy path (`.a`), only the first."""

from typing import Final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.base.intrinsics import upper
from gossamer.base.numbers import parse_int64
from gossamer.commands.session import Session
from gossamer.datatypes.module_values import ModuleValue
from gossamer.modules.json.declarations import JSON
from gossamer.modules.json.documents import (
    NO_KEY,
    check_size,
    document,
    entered,
    integer,
    no_path,
    operand,
    optional_path,
    wrong_arity,
    wrong_kind,
)
from gossamer.modules.json.nodes import (
    ARRAY,
    BOOLEAN,
    NULL,
    NUMBER,
    OBJECT,
    STRING,
    ArrayBranch,
    Node,
    array_text,
    divided,
    elements,
    kind_of,
    length_of,
    members,
    size_of,
    text_of,
)
from gossamer.modules.json.parsing import quoted, unquoted
from gossamer.modules.json.paths import Path, compile_path
from gossamer.modules.json.replies import indented, write_structure
from gossamer.modules.json.selection import Selection, clamped, equal, find
from gossamer.resp.writer import LIMIT_STEP_BYTES, ReplyWriter

_TYPE_NAMES: Final = {
    OBJECT: b"object",
    ARRAY: b"array",
    STRING: b"string",
    NUMBER: b"number",
    BOOLEAN: b"boolean",
    NULL: b"null",
}
_LAYOUT_OPTIONS: Final = {b"INDENT": 0, b"NEWLINE": 1, b"SPACE": 2}
_HELP: Final = [b"MEMORY <key> [path] - reports memory usage", b"HELP                - this message"]


def _type_name(node: Node) -> bytes:
    kind = kind_of(node)
    return b"integer" if kind == NUMBER and parse_int64(text_of(node))[0] else _TYPE_NAMES[kind]


def _total_size(nodes: list[Node]) -> i64:
    size: i64 = 0
    for node in nodes:
        size += len(node) if isinstance(node, bytes) else node.size
    return size


def _find(session: Session, key: bytes, value: ModuleValue, path: Path) -> list[Node]:
    nodes = find(entered(session, key, value), path)
    if len(nodes) > 1:
        if path.legacy:
            return nodes[:1]
        check_size(_total_size(nodes))
    return nodes


def _matches(session: Session, key: bytes, path: Path) -> list[Node] | None:
    """The nodes that a path matches; None if the key does not exist."""
    value = document(session, key, False)
    return None if value is None else _find(session, key, value, path)


def _array_text(reply: ReplyWriter, nodes: list[Node]) -> bytes:
    """The nodes as a JSON array; b"" if that would exceed the client's output limit.

    The array can be far larger than the document: a path can match a node many times, and that node's ancestors too.
    """
    if len(nodes) < 2 or _total_size(nodes) <= LIMIT_STEP_BYTES:
        return array_text(nodes)
    texts: list[Node] = []
    size: i64 = 0
    for node in nodes:
        text = text_of(node)
        size += len(text)
        if not reply.accepts(size):
            return b""
        texts.append(text)
    return array_text(texts)


def _serialized(session: Session, key: bytes, value: ModuleValue, path: Path) -> bytes | None:
    nodes: list[Node] = _find(session, key, value, path) if path.steps else [value.content]
    if not path.legacy:
        return _array_text(session.reply, nodes)
    return text_of(nodes[0]) if nodes else None


def _serialized_by_path(reply: ReplyWriter, root: Node, paths: list[Path]) -> bytes:
    legacy = all(path.legacy for path in paths)
    selection = Selection(root, True)
    parts: dict[bytes, bytes] = {}
    text_bytes: i64 = 0
    size: i64 = 0
    for path in paths:
        nodes = selection.nodes(path)
        if legacy and not nodes:
            raise no_path(path.text)
        size += _total_size(nodes)
        check_size(size)
        if path.text in parts:
            continue
        text = text_of(nodes[0]) if legacy else _array_text(reply, nodes)
        text_bytes += len(text)
        if not reply.accepts(text_bytes):
            return b""
        parts[path.text] = quoted(path.text) + b":" + text
    return b"{" + b",".join(parts.values()) + b"}"


def json_get(session: Session, argv: list[bytes]) -> None:
    layout: list[bytes] = []
    paths: list[Path] = []
    at: i64 = 2
    while at < len(argv):
        word = argv[at]
        option = upper(word) if len(word) and word[0] >= 65 else b""
        at += 1
        if option in _LAYOUT_OPTIONS:
            if at == len(argv):
                raise wrong_arity(argv)
            layout = layout or [b"", b"", b""]
            layout[_LAYOUT_OPTIONS[option]] = argv[at]
            at += 1
        elif option == b"FORMAT":
            raise CommandError(b"ERR FORMAT argument is not supported on RESP%d" % session.reply.protocol)
        elif option != b"NOESCAPE":
            paths.append(compile_path(word))
    value = document(session, argv[1], False)
    if value is None:
        session.reply.null()
        return
    if len(paths) > 1:
        text: bytes | None = _serialized_by_path(session.reply, entered(session, argv[1], value), paths)
    else:
        text = _serialized(session, argv[1], value, paths[0]) if paths else text_of(value.content)
    if text is None:
        raise no_path(paths[0].rooted)
    session.reply.bulk(indented(session.reply, text, layout[0], layout[1], layout[2]) if layout else text)


def json_mget(session: Session, argv: list[bytes]) -> None:
    path = compile_path(argv[-1])
    texts: list[bytes | None] = []
    size: i64 = 0
    for key in argv[1:-1]:
        value = session.db.lookup_read(key)
        text = (
            _serialized(session, key, value, path)
            if isinstance(value, ModuleValue) and value.data_type is JSON
            else None
        )
        if text is not None:
            size += len(text)
            check_size(size)
            if not session.reply.accepts(size):
                return
        texts.append(text)
    session.reply.array(len(texts))
    for text in texts:
        session.reply.bulk_or_null(text)


def json_type(session: Session, argv: list[bytes]) -> None:
    path = optional_path(argv, 2)
    nodes = _matches(session, argv[1], path)
    reply = session.reply
    if reply.protocol == 3:
        reply.array(1)
    if nodes is None or path.legacy:
        reply.bulk_or_null(_type_name(nodes[0]) if nodes else None)
    else:
        reply.bulk_array([_type_name(node) for node in nodes])


def _begin_reply(session: Session, path: Path, nodes: list[Node]) -> None:
    if not path.legacy:
        session.reply.array(len(nodes))
    elif not nodes:
        raise no_path(path.rooted)


def _check_legacy_kind(path: Path, nodes: list[Node], kind: i64) -> None:
    if path.legacy and nodes and kind_of(nodes[0]) != kind:
        raise wrong_kind(_TYPE_NAMES[kind], _type_name(nodes[0]))


def _reply_no_key(session: Session, path: Path) -> None:
    if not path.legacy:
        raise CommandError(NO_KEY)
    session.reply.null()


def _reply_lengths(session: Session, path: Path, nodes: list[Node] | None, kind: i64) -> None:
    if nodes is None:
        _reply_no_key(session, path)
        return
    _check_legacy_kind(path, nodes, kind)
    _begin_reply(session, path, nodes)
    for node in nodes:
        if kind_of(node) != kind:
            session.reply.null()
        elif kind == STRING:
            session.reply.integer(len(unquoted(text_of(node))))
        else:
            session.reply.integer(length_of(node))


def json_strlen(session: Session, argv: list[bytes]) -> None:
    path = optional_path(argv, 2)
    _reply_lengths(session, path, _matches(session, argv[1], path), STRING)


def json_arrlen(session: Session, argv: list[bytes]) -> None:
    path = optional_path(argv, 2)
    nodes = _matches(session, argv[1], path)
    if path.legacy and nodes is not None and (not nodes or kind_of(nodes[0]) != ARRAY):
        raise no_path(path.text, b"not an array" if nodes else b"")
    _reply_lengths(session, path, nodes, ARRAY)


def json_objlen(session: Session, argv: list[bytes]) -> None:
    path = optional_path(argv, 2)
    nodes = _matches(session, argv[1], path)
    if nodes is None and not path.legacy:
        raise no_path(path.text, b"not an object")
    _reply_lengths(session, path, None if path.legacy and not nodes else nodes, OBJECT)


def json_objkeys(session: Session, argv: list[bytes]) -> None:
    path = optional_path(argv, 2)
    nodes = _matches(session, argv[1], path)
    if nodes is None or (path.legacy and not nodes):
        _reply_no_key(session, path)
        return
    if path.legacy and kind_of(nodes[0]) != OBJECT:
        raise no_path(path.rooted, b"not an object")
    _begin_reply(session, path, nodes)
    for node in nodes:
        if kind_of(node) == OBJECT:
            session.reply.bulk_array([unquoted(name) for name in members(node)[0]])
        else:
            session.reply.null()


def _index_in(array: Node, needle: Node, start: i64, stop: i64) -> i64:
    length: i64 = length_of(array)
    index = min(clamped(start, length), length - 1)
    end = length if stop == 0 else clamped(stop, length)
    first: i64 = 0  # the index of the page's first element
    for page in range(len(array.pages) if isinstance(array, ArrayBranch) else 1):
        if not 0 <= index < end:
            break
        nodes = array.unpack(page, page + 1) if isinstance(array, ArrayBranch) else elements(array)
        while index < end and index - first < len(nodes):
            if equal(nodes[index - first], needle):
                return index
            index += 1
        first += len(nodes)
    return -1


def json_arrindex(session: Session, argv: list[bytes]) -> None:
    start: i64 = integer(argv[4]) if len(argv) > 4 else 0
    stop: i64 = integer(argv[5]) if len(argv) > 5 else 0
    if len(argv) > 6:
        raise wrong_arity(argv)
    needle = divided(operand(argv[3]))
    path = compile_path(argv[2])
    nodes = _matches(session, argv[1], path)
    if nodes is None:
        raise no_path(path.text)
    _check_legacy_kind(path, nodes, ARRAY)
    _begin_reply(session, path, nodes)
    for node in nodes:
        if kind_of(node) == ARRAY:
            session.reply.integer(_index_in(node, needle, start, stop))
        else:
            session.reply.null()


def json_resp(session: Session, argv: list[bytes]) -> None:
    path = optional_path(argv, 2)
    nodes = _matches(session, argv[1], path)
    if nodes is None:
        session.reply.null()
        return
    _begin_reply(session, path, nodes)
    for node in nodes:
        write_structure(session.reply, node)


def json_debug(session: Session, argv: list[bytes]) -> None:
    subcommand = upper(argv[1])
    if subcommand == b"HELP":
        session.reply.bulk_array(_HELP)
        return
    if subcommand != b"MEMORY":
        raise CommandError(b"ERR unknown subcommand - try `JSON.DEBUG HELP`")
    if len(argv) < 3:
        raise wrong_arity(argv)
    path = optional_path(argv, 3)
    value = document(session, argv[2], False)
    if value is None and path.legacy:
        session.reply.integer(0)
        return
    nodes: list[Node] = []
    if value is not None:
        nodes = _find(session, argv[2], value, path) if path.steps else [value.content]
    _begin_reply(session, path, nodes)
    for node in nodes:
        session.reply.integer(size_of(node))
