"""`contextlib.suppress` with a condition."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import Generic, TypeVar

E = TypeVar("E", bound=Exception)


@dataclass(frozen=True)
class SuppressIf(AbstractContextManager[object], Generic[E]):
    """A class, because mypy assumes that a `@contextmanager` never suppresses an exception."""

    kind: type[E]
    applies: Callable[[E], bool]

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> bool:
        return isinstance(error, self.kind) and self.applies(error)
