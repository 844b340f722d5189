"""The built-in modules."""

from typing import Final

from gossamer.datatypes.module_values import DataType
from gossamer.modules.json.declarations import MODULE as JSON
from gossamer.modules.probabilistic.declarations import MODULE as PROBABILISTIC
from gossamer.modules.search.declarations import MODULE as SEARCH
from gossamer.modules.timeseries.declarations import MODULE as TIMESERIES
from gossamer.modules.vectorsets.declarations import MODULE as VECTORSETS

MODULES: Final = (JSON, SEARCH, PROBABILISTIC, TIMESERIES, VECTORSETS)
COMMANDS: Final = tuple(each.declared for module in MODULES for each in module.commands)
VERSIONS: Final = {module.name: module.version for module in MODULES}
STORED_TYPES: Final = {each.name: each for module in MODULES for each in module.stored_types}
INLINE_TYPES: Final = [each for each in STORED_TYPES.values() if isinstance(each, DataType) and each.inline]
assert len(INLINE_TYPES) <= 1, "an entry of a database has room for one such kind"
