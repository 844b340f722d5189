"""JSON.SET, MSET, MERGE, DEL and CLEAR: the commands that write values of any kind."""

from typing import final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.errors import CommandError
from gossamer.base.intrinsics import upper
from gossamer.commands.session import Session
from gossamer.datatypes.module_values import ModuleValue
from gossamer.keyspace.events import NOTIFY_MODULE
from gossamer.modules.api import save
from gossamer.modules.json.declarations import JSON
from gossamer.modules.json.documents import (
    ANY_KIND,
    Edit,
    begin,
    document,
    entered,
    new_value,
    optional_path,
    propagate_documents,
    wrong_arity,
)
from gossamer.modules.json.nodes import (
    NULL,
    NUMBER,
    OBJECT,
    Node,
    divided,
    is_container,
    kind_of,
    length_of,
    member,
    members,
    text_of,
    with_member,
    without_elements,
    without_member,
)
from gossamer.modules.json.parsing import unquoted
from gossamer.modules.json.paths import NAMES, Path, compile_path
from gossamer.modules.json.selection import Match


def _merged(target: Node | None, patch: Node) -> Node:
    """Apply a JSON merge patch (RFC 7396). The result may share mutable nodes (nodes.py) with the patch."""
    if kind_of(patch) != OBJECT:
        return patch
    result: Node = b"{}" if target is None or kind_of(target) != OBJECT else target
    names, values = members(patch)
    for index, name in enumerate(names):
        old = member(result, name)
        if kind_of(values[index]) != NULL:
            result = with_member(result, name, _merged(old, values[index]))
        elif old is not None:
            result = without_member(result, name)
    return result


@final
@mypyc_attr(acyclic=True)
class _Assignment:
    """A validated write of one value. It replaces the matches of a path or, if there are none, adds a new member."""

    def __init__(self, edit: Edit, text: bytes, may_add: bool, may_replace: bool) -> None:
        self.edit: Edit = edit
        self.text: bytes = text
        self.name: bytes = b""  # name of the new member; the target is then its parent
        path = edit.path
        if may_add and not path.definite and not (may_replace and edit.matches):
            raise CommandError(b"Err wrong static path")
        if may_add and not edit.matches:
            if path.steps[-1].kind != NAMES:
                raise CommandError(b"ERR array index out of range")
            self.name = path.steps[-1].texts[0]
            edit.select(path.steps[:-1], OBJECT)
        elif not may_replace:
            edit.targets.clear()
        edit.check_room([text], 1 if len(self.name) else 0)

    def rebase(self) -> None:
        """Reload the document, which an earlier part of JSON.MSET may have changed; drop targets that are gone."""
        edit = self.edit
        value = document(edit.session, edit.key, True)
        assert value is not None
        edit.value = value
        edit.selection.root.node = entered(edit.session, edit.key, value)
        edit.targets = [index for index in edit.targets if edit.matches[index].refresh()]
        if len(self.name) and edit.targets and kind_of(edit.matches[0].node) != OBJECT:
            edit.targets.clear()

    def apply(self, event: bytes, merges: bool) -> bool:
        edit = self.edit
        for index in edit.targets:
            match = edit.matches[index]
            old = edit.current(match)
            new = divided(self.text)
            if len(self.name):
                new = with_member(old, self.name, new)
            elif merges:
                new = _merged(old, new)
            edit.put(match, new)
        edit.commit(event)
        return edit.changed


def _edit(session: Session, key: bytes, value: ModuleValue | None, path: Path) -> Edit:
    if value is None:
        raise CommandError(b"ERR new objects must be created at the root")
    return Edit(session, key, value, path, ANY_KIND)


def _options(argv: list[bytes], conditional: bool) -> tuple[bool, bool]:
    """Whether the command may add a value, and whether it may replace one."""
    may_add = may_replace = True
    at: i64 = 4
    while at < len(argv):
        word = upper(argv[at])
        at += 1
        if conditional and may_add and may_replace and word in (b"NX", b"XX"):
            may_add = word == b"NX"
            may_replace = not may_add
        elif word == b"FORMAT" and at < len(argv) and argv[at] in (b"JSON", b"STRING"):
            at += 1
        elif word == b"FPHA":
            raise CommandError(b"ERR FPHA is not supported: numbers are stored at full precision")
        else:
            raise CommandError(b"ERR syntax error")
    return may_add, may_replace


def _assign(session: Session, argv: list[bytes], event: bytes, merges: bool) -> None:
    key = argv[1]
    may_add, may_replace = _options(argv, not merges)
    value = document(session, key, True)
    text = new_value(session, argv[3])
    path = compile_path(argv[2])
    done = may_add if value is None else may_replace
    if not path.steps and (value is None or not merges):
        if done:
            save(session, key, ModuleValue(JSON, text), event)
    elif value is not None or may_add:
        done = _Assignment(_edit(session, key, value, path), text, may_add, may_replace).apply(event, merges)
    if done:
        session.reply.ok()
    else:
        session.reply.null()


def json_set(session: Session, argv: list[bytes]) -> None:
    _assign(session, argv, b"json.set", False)


def json_merge(session: Session, argv: list[bytes]) -> None:
    _assign(session, argv, b"json.merge", True)


def json_mset(session: Session, argv: list[bytes]) -> None:
    """JSON.MSET. Every path is evaluated on the documents as they were before the command."""
    if len(argv) % 3 != 1:
        raise wrong_arity(argv)
    plans: list[bytes | _Assignment] = []
    for at in range(1, len(argv), 3):
        value = document(session, argv[at], True)
        path = compile_path(argv[at + 1])
        if path.steps:
            plans.append(
                _Assignment(
                    _edit(session, argv[at], value, path), new_value(session, argv[at + 2]), True, True
                )
            )
        else:
            plans.append(new_value(session, argv[at + 2]))
    for index, plan in enumerate(plans):
        if isinstance(plan, bytes):
            save(session, argv[1 + 3 * index], ModuleValue(JSON, plan), b"json.mset")
        else:
            plan.rebase()
            plan.apply(b"json.mset", False)
    propagate_documents(session, argv[1::3])
    session.reply.ok()


def _sort_key(match: Match) -> bytes:
    """A sort key for a match's location, prefixed by its parent's key. Members sort by name, elements last to first."""
    parent = match.parent
    if parent is None:
        return b""
    if len(match.name):
        return _sort_key(parent) + unquoted(match.name).replace(b"\0", b"\0\1") + b"\0\0"
    return _sort_key(parent) + int(0xFFFFFFFFFF - match.index).to_bytes(5, "big")


def _outermost(edit: Edit) -> list[Match]:
    """The distinct matches that are not nested in another, ordered so that removing one does not move a later one."""
    if len(edit.matches) < 2:
        return edit.matches
    by_sort_key: dict[bytes, Match] = {}
    for match in edit.matches:
        sort_key = _sort_key(match)
        edit.selection.spend(len(sort_key) >> 6)
        by_sort_key[sort_key] = match
    kept: list[Match] = []
    outer = b""
    for sort_key in sorted(by_sort_key):
        if not kept or not sort_key.startswith(outer):
            kept.append(by_sort_key[sort_key])
            outer = sort_key
    return kept


def json_del(session: Session, argv: list[bytes]) -> None:
    key = argv[1]
    value = document(session, key, True)
    if value is None:
        session.reply.integer(0)
        return
    path = optional_path(argv, 2)
    if not path.steps:
        session.db.delete(key)
        session.changed(key, NOTIFY_MODULE, b"json.del")
        session.reply.integer(1)
        return
    edit = Edit(session, key, value, path, ANY_KIND)
    count: i64 = 0
    matches = _outermost(edit)
    indexes: list[int] = []  # a run of elements of one array
    for match in matches:
        parent = match.parent
        if parent is None:  # a filter has matched a scalar root
            break
        count += 1
        if len(match.name):
            edit.put(parent, without_member(edit.current(parent), match.name))
            continue
        indexes.append(match.index)
        if count == len(matches) or matches[count].parent is not parent:
            edit.put(parent, without_elements(edit.current(parent), indexes))
            indexes = []
    edit.commit(b"json.del")
    session.reply.integer(count)


def json_clear(session: Session, argv: list[bytes]) -> None:
    edit = begin(session, argv[1], optional_path(argv, 2), ANY_KIND, b"")
    count: i64 = 0
    for match in _outermost(edit):
        node = edit.current(match)
        if is_container(node) and length_of(node) > 0:
            edit.put(match, b"{}" if kind_of(node) == OBJECT else b"[]")
            count += 1
        elif kind_of(node) == NUMBER and text_of(node) not in (b"0", b"0.0", b"-0.0"):
            edit.put(match, b"0")
            count += 1
    edit.commit(b"json.clear")
    session.reply.integer(count)
