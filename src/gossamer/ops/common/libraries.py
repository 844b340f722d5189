"""The message for a missing library of the `ops` extra."""

from gossamer.base.extras import EXTRAS, install_command


def needs_library(name: str) -> str:
    """The end of a sentence whose subject cannot work without this library."""
    (requirement,) = (each for each in EXTRAS["ops"].split() if each.startswith(f"{name}>"))
    return f"needs {name}, from the ops extra: {install_command(requirement)}"
