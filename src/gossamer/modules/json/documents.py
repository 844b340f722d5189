"""What the JSON commands share: finding a key's document, editing it, and their errors.

A document is a tree of nodes: canonical (minified, normalized) JSON text, or "branches" for large containers
(nodes.py). A legacy path is one without the leading `$`. A write is "replayed" if a primary or an AOF sent it.
"""

from typing import Final, final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.errors import CommandError
from gossamer.base.numbers import parse_int64
from gossamer.commands.session import Session
from gossamer.datatypes.module_values import ModuleValue
from gossamer.modules.api import has_foreign_replica, lookup, save
from gossamer.modules.json.declarations import JSON
from gossamer.modules.json.library import first_value
from gossamer.modules.json.nodes import Node, divided, kind_of, size_of, text_of
from gossamer.modules.json.parsing import MAX_DEPTH, canonical, scan_for_rewrites
from gossamer.modules.json.paths import Path, Term, compile_path
from gossamer.modules.json.selection import Match, Selection

NO_KEY: Final = b"ERR could not perform this operation on a key that doesn't exist"
ANY_KIND: Final = 0
MAX_BYTES: Final = 512 * 1024 * 1024  # maximum size of a document, and of a reply


def document(session: Session, key: bytes, for_write: bool) -> ModuleValue | None:
    return lookup(session, key, JSON, for_write, b"Existing key has wrong Redis type")


def entered(session: Session, key: bytes, value: ModuleValue) -> Node:
    """The root node of a document, prepared for path evaluation: a large text is split into branches.

    The split is stored, but does not count as a change.
    """
    stored: Node = value.content
    root = divided(stored)
    if root is not stored:
        value.content = root
        session.db.store(key, value)
    return root


def optional_path(argv: list[bytes], at: i64) -> Path:
    return compile_path(argv[at] if at < len(argv) else b".")


def integer(word: bytes) -> i64:
    valid, number = parse_int64(word)
    if not valid:
        raise CommandError(b"Couldn't parse as integer")
    return number


def new_value(session: Session, text: bytes) -> bytes:
    """The canonical form of a value argument. A replayed write may have trailing text, which Redis Stack ignores."""
    try:
        return canonical(text)
    except CommandError:
        if not session.state.is_replaying():
            raise
    return canonical(first_value(text))


def operand(text: bytes) -> bytes:
    """canonical() for the commands whose syntax errors begin with ERR."""
    try:
        return canonical(text)
    except CommandError as error:
        raise CommandError(b"ERR " + error.message) from None


def no_path(shown: bytes, otherwise: bytes = b"") -> CommandError:
    return CommandError(
        b"ERR Path '%b' does not exist%b" % (shown, b" or " + otherwise if otherwise else b"")
    )


def wrong_kind(expected: bytes, found: bytes) -> CommandError:
    return CommandError(b"WRONGTYPE wrong type of path value - expected %b but found %b" % (expected, found))


def wrong_arity(argv: list[bytes]) -> CommandError:
    return CommandError(b"ERR wrong number of arguments for '%b' command" % argv[0].lower())


def check_size(size: i64) -> None:
    if size > MAX_BYTES:
        raise CommandError(b"ERR JSON result would be larger than 512 MiB")


def propagate_documents(session: Session, keys: list[bytes]) -> None:
    """Replicate whole documents, for writes that a Redis replica may evaluate differently (filters, wildcards)."""
    if has_foreign_replica(session):
        for key in dict.fromkeys(keys):
            value = document(session, key, True)
            assert value is not None
            session.propagate([b"JSON.SET", key, b"$", text_of(value.content)])


@final
@mypyc_attr(acyclic=True)
class Edit:
    """One command's changes to a document. Everything that can fail is checked before the first put()."""

    def __init__(self, session: Session, key: bytes, value: ModuleValue, path: Path, kind: i64) -> None:
        self.session: Session = session
        self.key: bytes = key
        self.value: ModuleValue = value
        self.path: Path = path
        # No limits on replay: a replica may store the document in another form, so its work and size counts differ.
        self.limited: bool = not session.state.is_replaying()
        self.selection: Selection = Selection(entered(session, key, value), self.limited)
        self.changed: bool = False
        self.matches: list[Match] = []
        # Indexes of the matches of the wanted kind. Deepest first, so that changing one never moves a later one.
        self.targets: list[int] = []
        self.select(path.steps, kind)

    def select(self, steps: list[Term], kind: i64) -> None:
        self.matches = self.selection.matches(self.selection.root, steps)
        self.targets.clear()
        nested = False
        for index, match in enumerate(self.matches):
            if kind == ANY_KIND or kind_of(match.node) == kind:
                self.targets.append(index)
                # Charge the command's work budget for the match's text, and for that of its ancestors.
                self.selection.scan(match.node)
                self.selection.spend(match.depth * match.depth >> 4)
                nested = nested or match.depth != self.matches[0].depth
        if nested:
            self.targets.sort(key=self._height)

    def _height(self, index: int) -> int:
        return -self.matches[index].depth

    def check_room(self, texts: list[bytes], below: i64) -> None:
        """Refuse values that are too deep or too large to go `below` levels under every target."""
        if not self.targets:
            return
        depth = self.matches[self.targets[0]].depth + below
        size: i64 = 0
        for text in texts:
            size += len(text)
            if depth + (len(text) >> 1) > MAX_DEPTH:
                scan_for_rewrites(text, depth)  # raises if the text is nested too deeply
        if self.limited:
            check_size(size_of(self.selection.root.node) + size * len(self.targets))

    def current(self, match: Match) -> Node:
        if self.changed:
            match.refresh()
        return match.node

    def put(self, match: Match, node: Node) -> None:
        """Replace the value of a match. Call current() first."""
        match.replace(node)
        self.changed = True

    def undo(self, scalars: list[Node]) -> None:
        """Put back the scalar that each target had. The stored size may differ, so memory is counted again."""
        if self.changed:
            for index in self.targets:
                self.matches[index].refresh()
                self.matches[index].replace(scalars[index])
            self.session.db.store(self.key, self.value)

    def commit(self, event: bytes) -> None:
        if self.changed:
            self.value.content = self.selection.root.node
            save(self.session, self.key, self.value, event)
            if event == b"json.numpowby" or (not self.path.definite and event != b"json.mset"):
                propagate_documents(self.session, [self.key])

    def results(self) -> list[bytes | None]:
        """A slot for the result of each match."""
        return [None for _ in self.matches]

    def reply(self, results: list[bytes | None], as_integers: bool) -> None:
        """Reply with all results or, for a legacy path, with the result of the last target."""
        reply = self.session.reply
        if self.path.legacy:
            results = [results[max(self.targets)]]
        else:
            reply.array(len(results))
        for result in results:
            if as_integers and result is not None:
                reply.integer_text(result)
            else:
                reply.bulk_or_null(result)


def begin(session: Session, key: bytes, path: Path, kind: i64, otherwise: bytes) -> Edit:
    """Edit an existing key. With `otherwise` (such as "not an array"), a legacy path without a target is an error."""
    value = document(session, key, True)
    if value is None:
        raise CommandError(NO_KEY)
    edit = Edit(session, key, value, path, kind)
    if path.legacy and not edit.targets and len(otherwise):
        raise no_path(path.rooted, otherwise)
    return edit
