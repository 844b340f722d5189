"""The built-in modules."""

from typing import Any, Final

from gossamer.datatypes.module_values import TAGS_END, DataType
from gossamer.modules.json.declarations import MODULE as JSON
from gossamer.modules.probabilistic.declarations import MODULE as PROBABILISTIC
from gossamer.modules.search.declarations import MODULE as SEARCH
from gossamer.modules.timeseries.declarations import MODULE as TIMESERIES
from gossamer.modules.vectorsets.declarations import MODULE as VECTORSETS

MODULES: Final = (JSON, SEARCH, PROBABILISTIC, TIMESERIES, VECTORSETS)
COMMANDS: Final = tuple(each.declared for module in MODULES for each in module.commands)
VERSIONS: Final = {module.name: module.version for module in MODULES}
STORED_TYPES: Final = {each.name: each for module in MODULES for each in module.stored_types}


def command_docs() -> dict[str, dict[str, Any]]:
    """The records of COMMAND DOCS for the commands of all modules."""
    from gossamer.modules.docs import records

    return records(MODULES)


def _by_tag(types: list[DataType]) -> list[DataType]:
    """List the types whose small values a database stores as bytes (see DataType), the `inline` one first.

    Each type's `tag`, which identifies it in those bytes, is set to its position in the list.
    """
    (inline,) = [each for each in types if each.inline]
    found = [inline, *[each for each in types if each.packer_class.path]]
    assert len(found) <= TAGS_END
    for tag, each in enumerate(found):
        each.tag = tag
    return found


INLINE_TYPES: Final = _by_tag([each for each in STORED_TYPES.values() if isinstance(each, DataType)])
