"""Context managers for errors: `contextlib.suppress` with a condition, and a clean-up after a failure."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass


@dataclass(frozen=True)
class SuppressIf[E: Exception](AbstractContextManager[object]):
    """A class, because mypy assumes that a `@contextmanager` never suppresses an exception."""

    kind: type[E]
    applies: Callable[[E], bool]

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> bool:
        return isinstance(error, self.kind) and self.applies(error)


@contextmanager
def cleanup_on_error(cleanup: Callable[[], object]) -> Iterator[None]:
    """Call `cleanup` if the block fails or is interrupted. The exception is not suppressed."""
    try:
        yield
    except BaseException:
        cleanup()
        raise
