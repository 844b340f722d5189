"""The built-in modules."""

from importlib import import_module
from importlib.util import find_spec
from typing import Final

from gossamer.datatypes.module_values import DataType
from gossamer.modules.declaration import Module

MODULES: Final[list[Module]] = [
    import_module(f"gossamer.modules.{name}.declarations").MODULE
    for name in ("json", "search", "probabilistic", "timeseries", "vectorsets")
    if find_spec(f"gossamer.modules.{name}") and find_spec(f"gossamer.modules.{name}.declarations")
]
COMMANDS: Final = tuple(each.declared for module in MODULES for each in module.commands)
VERSIONS: Final = {module.name: module.version for module in MODULES}
STORED_TYPES: Final = {each.name: each for module in MODULES for each in module.stored_types}
INLINE_TYPES: Final = [each for each in STORED_TYPES.values() if isinstance(each, DataType) and each.inline]
assert len(INLINE_TYPES) <= 1, "an entry of a database has room for one such kind"
