"""The vector set type and its commands."""

from typing import Final

from gossamer.modules.declaration import READ_KEY, WRITE_KEY, DataType, Module, ModuleCommand, command

VECTOR_SET: Final = DataType(b"vectorset", 0, "storage:VectorSetCodec")


def _library(argv: list[bytes]) -> str:
    return "numpy hashlib json"


def _command(name: str, arity: int, flags: str, syntax: str, summary: str) -> ModuleCommand:
    keys = WRITE_KEY if "write" in flags else READ_KEY
    return command(name, f"commands:{name}", arity, flags, "", keys, syntax, summary, library_finder=_library)


_COMMANDS: Final = (
    _command("vadd", -5, "write denyoom",
             "key [REDUCE dimensions] FP32|VALUES vector element [CAS] [NOQUANT|Q8|BIN] [EF width] "
             "[SETATTR attributes] [M links]",
             "Adds an element to a vector set, or replaces its vector."),
    _command("vrem", 3, "write", "key element", "Removes an element; the last one deletes the key."),
    _command("vsetattr", 4, "write fast", "key element attributes", "Sets or removes an element's JSON attributes."),
    _command("vsim", -4, "readonly",
             "key ELE|FP32|VALUES query [WITHSCORES] [WITHATTRIBS] [COUNT count] [EPSILON distance] [EF width] "
             "[FILTER expression] [FILTER-EF effort] [TRUTH] [NOTHREAD]",
             "Returns the elements nearest to a vector or to an element."),
    _command("vgetattr", 3, "readonly fast", "key element", "Returns an element's JSON attributes."),
    _command("vemb", -3, "readonly fast", "key element [RAW]", "Returns an element's vector as it is stored."),
    _command("vlinks", -3, "readonly fast", "key element [WITHSCORES]", "Lists an element's neighbors by layer."),
    _command("vcard", 2, "readonly fast", "key", "Counts the elements of a vector set."),
    _command("vdim", 2, "readonly fast", "key", "Returns the number of stored dimensions."),
    _command("vinfo", 2, "readonly fast", "key", "Returns the settings and counters of a vector set."),
    _command("vismember", 3, "readonly", "key element", "Tests whether a vector set has an element."),
    _command("vrandmember", -2, "readonly", "key [count]", "Returns the names of random elements."),
    _command("vrange", -4, "readonly", "key start end [count]", "Returns the names within a lexicographic range."),
)  # fmt: skip

MODULE: Final = Module(
    b"vectorset", 1, __package__, extra="vectorsets", types=(VECTOR_SET,), commands=_COMMANDS
)
