"""Redis's DUMP leaves out the compaction rules of a time series. Whoever reads keys that way must report it."""

from typing import Final

from gossamer.ops.common.client import Refused, pairs
from gossamer.ops.data.router import Router
from gossamer.ops.data.server_facts import info_of
from gossamer.rdb.entries import Entry
from gossamer.rdb.format import TYPE_MODULE_2
from gossamer.rdb.input import Input
from gossamer.rdb.modules import decoded_module, module_type_name

RULES: Final = b"compaction rules of time series"


def lacks_rules(source: Router, entry: Entry) -> bool:
    """Whether a dumped series is part of a rule that its payload does not have, or may be: TS.INFO is denied."""
    if entry.value_type != TYPE_MODULE_2 or module_type_name(Input(entry.value).unsigned()) != b"TSDB-TYPE":
        return False
    try:
        info = pairs(source.call(entry.db_index, entry.key, "TS.INFO", entry.key))
    except Refused as error:
        if error.error.code() != b"NOPERM":
            return b"does not exist" not in error.error.message
        return not all("gossamer_version" in fields for fields in source.on_primaries(info_of).values())
    if not info.get("rules") and info.get("sourceKey") is None:
        return False
    value = decoded_module(entry.value)
    return value is None or not (value.content.rules or value.content.source is not None)
