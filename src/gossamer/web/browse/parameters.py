"""The parameters of one API request of the data browser, checked and converted.

Bytes arrive as escaped text (`name`), or as a "cell": a JSON object with the text and whether it is escaped.
ops/browse/text.py defines both.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any, Final

from gossamer.ops.browse.source import DataSource, Key
from gossamer.ops.browse.text import BrowseError, Document, bytes_of_cell, pattern_of, unescape
from gossamer.ops.browse.workspace import Workspace

INTEGER_MAX: Final = 1 << 53
DATABASE_MAX: Final = (1 << 31) - 1


class Parameters:
    def __init__(self, workspace: Workspace, values: object) -> None:
        if not isinstance(values, dict):
            raise BrowseError("The parameters must be a JSON object.")
        self.workspace = workspace
        self.values: dict[str, Any] = values
        if self.text("workspace", workspace.id) != workspace.id:
            raise BrowseError("gossamer browse was restarted, perhaps for another server. Reload the page.")

    def typed(self, name: str, default: Any) -> Any:
        value = self.values.get(name)
        if value is not None and type(value) is not type(default):
            raise BrowseError(f"The parameter {name} has the wrong type.")
        return default if value is None else value

    def text(self, name: str, default: str = "") -> str:
        return str(self.typed(name, default))

    def flag(self, name: str) -> bool:
        return bool(self.typed(name, False))

    def integer(self, name: str, default: int = 0, most: int = INTEGER_MAX) -> int:
        value: int = self.typed(name, default)
        if not min(default, 0) <= value <= most:
            raise BrowseError(f"The parameter {name} is out of range.")
        return value

    def database(self, default: int = 0) -> int:
        return self.integer("db", default, DATABASE_MAX)

    def name(self, name: str) -> bytes:
        """A required key or other name, in escaped form."""
        if self.values.get(name) is None:
            raise BrowseError(f"The parameter {name} is missing.")
        return unescape(self.text(name))

    def pattern(self) -> bytes:
        return pattern_of(self.text("pattern"))

    def cell(self, name: str) -> bytes:
        return bytes_of_cell(self.values.get(name) or {"text": ""})

    def position(self, *defaults: Any) -> list[Any]:
        """The parameter `start`, a list whose items have the types of `defaults`. Strings are unescaped to bytes."""
        start = self.typed("start", list(defaults))
        if list(map(type, start)) != list(map(type, defaults)) or not 0 <= start[-1] <= DATABASE_MAX:
            raise BrowseError("The parameter start is not a position.")
        return [unescape(each) if isinstance(each, str) else each for each in start]

    def source(self) -> DataSource:
        return self.workspace.source(self.text("source"))

    def key(self) -> AbstractContextManager[Key]:
        return self.source().key(self.database(), self.name("key"))


Route = Callable[[Parameters], Document]
