"""The JSON type and its commands."""

from typing import Final

from gossamer.modules.declaration import (
    READ_KEY,
    WRITE_KEY,
    DataType,
    KeySpec,
    Module,
    ModuleCommand,
    command,
)

JSON: Final = DataType(b"ReJSON-RL", 3, "storage:JsonCodec", inline=True)

_GROWS: Final = "write denyoom"


def _read(
    name: str, arity: int, syntax: str, summary: str, keys: tuple[KeySpec, ...] = READ_KEY
) -> ModuleCommand:
    return command(f"json.{name}", f"reads:json_{name}", arity, "readonly", "json", keys, syntax, summary)


def _write(file: str, name: str, arity: int, flags: str, syntax: str, summary: str) -> ModuleCommand:
    return command(f"json.{name}", f"{file}:json_{name}", arity, flags, "json", WRITE_KEY, syntax, summary)


_COMMANDS: Final = (
    _read("get", -2, "key [INDENT indent] [NEWLINE newline] [SPACE space] [path [path ...]]",
          "Returns the values at one or more paths as JSON text."),
    _read("mget", -3, "key [key ...] path", "Returns the values at one path in several documents.",
          (KeySpec("RO access", index=1, last=-2),)),
    _read("type", -2, "key [path]", "Returns the JSON type of each match."),
    _read("strlen", -2, "key [path]", "Returns the length in bytes of each matching string."),
    _read("arrlen", -2, "key [path]", "Returns the length of each matching array."),
    _read("objlen", -2, "key [path]", "Returns the number of members of each matching object."),
    _read("objkeys", -2, "key [path]", "Returns the member names of each matching object."),
    _read("arrindex", -4, "key path value [start [stop]]", "Finds a value in each matching array."),
    _read("resp", -2, "key [path]", "Returns each match as nested RESP arrays."),
    _read("debug", -2, "subcommand [key [path]]", "With MEMORY, returns the size in bytes of each match.",
          (KeySpec("RO access", index=2),)),
    _write("writes", "set", -4, _GROWS, "key path value [NX|XX]", "Replaces each match, or adds a member."),
    _write("writes", "merge", -4, _GROWS, "key path value", "Applies a JSON merge patch to each match."),
    command("json.mset", "writes:json_mset", -4, _GROWS, "json",
            (KeySpec("RW access update", index=1, last=-1, step=3),),
            "key path value [key path value ...]", "Sets values in several documents atomically."),
    _write("writes", "del", -2, "write", "key [path]", "Deletes each match; the root deletes the key."),
    command("json.forget", "writes:json_del", -2, "write", "json", WRITE_KEY, "key [path]", "An alias of JSON.DEL."),
    _write("writes", "clear", -2, "write", "key [path]", "Empties matching containers and sets numbers to 0."),
    _write("updates", "numincrby", -4, "write", "key path number", "Adds to each matching number."),
    _write("updates", "nummultby", -4, "write", "key path number", "Multiplies each matching number."),
    _write("updates", "numpowby", -4, "write", "key path number", "Raises each matching number to a power."),
    _write("updates", "toggle", -3, _GROWS, "key path", "Negates each matching boolean."),
    _write("updates", "strappend", -3, _GROWS, "key [path] value", "Appends to each matching string."),
    _write("updates", "arrappend", -4, _GROWS, "key path value [value ...]", "Appends to each matching array."),
    _write("updates", "arrinsert", -5, _GROWS, "key path index value [value ...]",
           "Inserts before an index of each matching array."),
    _write("updates", "arrpop", -2, "write", "key [path [index]]",
           "Removes and returns one element of each matching array."),
    _write("updates", "arrtrim", -5, "write", "key path start stop", "Keeps a range of each matching array."),
)  # fmt: skip

MODULE: Final = Module(b"ReJSON", 20803, __package__, extra="json", types=(JSON,), commands=_COMMANDS)
