"""What other modules use to read stored JSON documents."""

from typing import Any, final

from gossamer.modules.json.library import dumps, loads
from gossamer.modules.json.nodes import LEAF_BYTES, OBJECT, Node, ObjectBranch, kind_of, members, text_of
from gossamer.modules.json.paths import Path, compile_path
from gossamer.modules.json.selection import find

__all__ = ["Path", "Reader", "compile_path", "dumps", "loads", "text_of"]


@final
class Reader:
    """Evaluates several paths on the content of one JSON value, which it never changes.

    Both methods raise CommandError for a path that visits too many values or has an invalid regular expression.
    """

    def __init__(self, content: Node) -> None:
        self.root: Node = content
        if isinstance(content, bytes) and len(content) > LEAF_BYTES and kind_of(content) == OBJECT:
            branch = ObjectBranch()  # so that a long text is scanned once, not once per path
            names, values = members(content)
            for index, name in enumerate(names):
                branch.put(name, values[index])
            self.root = branch

    def texts(self, path: Path) -> list[bytes]:
        """Each match as compact JSON."""
        return [text_of(node) for node in find(self.root, path)]

    def values(self, path: Path) -> list[Any]:
        """Each match as Python objects."""
        return [loads(text) for text in self.texts(path)]
