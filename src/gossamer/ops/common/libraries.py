"""The messages for a missing library: one of the `ops` extra, or redis-py."""

from collections.abc import Iterator
from contextlib import contextmanager

from gossamer.base.extras import EXTRAS, install_command, needs_extra


def needs_library(name: str) -> str:
    """The end of a sentence whose subject cannot work without this library."""
    (requirement,) = (each for each in EXTRAS["ops"].split() if each.startswith(f"{name}>"))
    return f"needs {name}, from the ops extra: {install_command(requirement)}"


@contextmanager
def importing_redis_py(extra: str) -> Iterator[None]:
    """Around imports of redis-py: if it is not installed, the error names `extra` and the command that installs it."""
    try:
        yield
    except ModuleNotFoundError as error:
        if error.name != "redis":
            raise
        message = f"redis-py is not installed. This feature {needs_extra(extra)}"
        raise ModuleNotFoundError(message, name="redis") from None
