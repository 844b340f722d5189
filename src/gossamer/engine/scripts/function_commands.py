"""FUNCTION, FCALL, FCALL_RO."""

from typing import Final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.base.glob import match
from gossamer.commands.arguments import integer_argument_or
from gossamer.commands.table import Command, KeySpec
from gossamer.engine.engine import Caller
from gossamer.engine.observation.command_commands import container_help
from gossamer.engine.scripts.functions import Function, Library
from gossamer.resp.errors import wrong_shape

POLICIES: Final = (b"flush", b"append", b"replace")


def call_function(client: Caller, argv: list[bytes], read_only: bool) -> None:
    functions = client.engine.functions
    function = functions.functions.get(argv[1])
    if function is None:
        function = functions.functions.get(argv[1].lower())
    if function is None:
        raise CommandError(b"ERR Function not found")
    count: i64 = integer_argument_or(argv[2], b"ERR Bad number of keys provided")
    if count > len(argv) - 3:
        raise CommandError(b"ERR Number of keys can't be greater than number of args")
    if count < 0:
        raise CommandError(b"ERR Number of keys can't be negative")
    functions.call(client, function, argv, count, read_only)


def fcall(client: Caller, argv: list[bytes]) -> None:
    """FCALL function numkeys [key ...] [arg ...]"""
    call_function(client, argv, False)


def fcall_ro(client: Caller, argv: list[bytes]) -> None:
    """FCALL_RO function numkeys [key ...] [arg ...]"""
    call_function(client, argv, True)


def function_load(client: Caller, argv: list[bytes]) -> None:
    """FUNCTION LOAD [REPLACE] code"""
    for option in argv[2:-1]:
        if option.lower() != b"replace":
            raise CommandError(b"ERR Unknown option given: " + option.partition(b"\0")[0])
    name = client.engine.functions.load(argv[-1], len(argv) > 3)
    client.count_unwatched_changes()
    client.reply.bulk(name)


def function_delete(client: Caller, argv: list[bytes]) -> None:
    client.engine.functions.remove(argv[2])
    client.count_unwatched_changes()
    client.reply.ok()


def function_flush(client: Caller, argv: list[bytes]) -> None:
    if len(argv) > 3:
        raise CommandError(wrong_shape(argv[1], b"FUNCTION"))
    if len(argv) == 3 and argv[2].lower() not in (b"sync", b"async"):
        raise CommandError(b"ERR FUNCTION FLUSH only supports SYNC|ASYNC option")
    client.engine.functions.clear()
    client.count_unwatched_changes()
    client.reply.ok()


def function_dump(client: Caller, argv: list[bytes]) -> None:
    client.reply.bulk(client.engine.functions.dump())


def function_restore(client: Caller, argv: list[bytes]) -> None:
    """FUNCTION RESTORE payload [FLUSH|APPEND|REPLACE]"""
    policy = argv[3].lower() if len(argv) > 3 else b"append"
    if len(argv) > 4:
        raise CommandError(wrong_shape(argv[1], b"FUNCTION"))
    if policy not in POLICIES:
        raise CommandError(
            b"ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE."
        )
    client.engine.functions.restore(argv[2], policy)
    client.count_unwatched_changes()
    client.reply.ok()


def function_kill(client: Caller, argv: list[bytes]) -> None:
    client.engine.scripts.kill(True)
    client.reply.ok()


def function_list(client: Caller, argv: list[bytes]) -> None:
    """FUNCTION LIST [LIBRARYNAME pattern] [WITHCODE]"""
    pattern: bytes | None = None
    with_code = False
    at = 2
    while at < len(argv):
        option = argv[at].lower()
        if option == b"withcode" and not with_code:
            with_code = True
        elif option == b"libraryname" and pattern is None:
            at += 1
            if at >= len(argv):
                raise CommandError(b"ERR library name argument was not given")
            pattern = argv[at]
        else:
            raise CommandError(b"ERR Unknown argument " + argv[at].partition(b"\0")[0])
        at += 1
    libraries = [
        library
        for library in client.engine.functions.libraries.values()
        if pattern is None or match(pattern, library.name, True)
    ]
    client.reply.array(i64(len(libraries)))
    for library in libraries:
        describe_library(client, library, with_code)


def describe_library(client: Caller, library: Library, with_code: bool) -> None:
    reply = client.reply
    reply.map(4 if with_code else 3)
    reply.bulk(b"library_name")
    reply.bulk(library.name)
    reply.bulk(b"engine")
    reply.bulk(b"LUA")
    reply.bulk(b"functions")
    reply.array(i64(len(library.functions)))
    for function in library.functions.values():
        describe_function(client, function)
    if with_code:
        reply.bulk(b"library_code")
        reply.bulk(library.code)


def describe_function(client: Caller, function: Function) -> None:
    reply = client.reply
    reply.map(3)
    reply.bulk(b"name")
    reply.bulk(function.name)
    reply.bulk(b"description")
    if function.description is None:
        reply.null()
    else:
        reply.bulk(function.description)
    reply.bulk(b"flags")
    reply.set(i64(len(function.flag_names)))
    for name in function.flag_names:
        reply.simple(name)


def function_stats(client: Caller, argv: list[bytes]) -> None:
    reply = client.reply
    engine = client.engine
    running = engine.scripts.running
    reply.map(2)
    reply.bulk(b"running_script")
    if running is None or not running.is_function:
        reply.null()
    else:
        reply.map(3)
        reply.bulk(b"name")
        reply.bulk(running.name)
        reply.bulk(b"command")
        words = running.command
        reply.array(i64(len(words)))
        for word in words:
            reply.bulk(word)
        reply.bulk(b"duration_ms")
        reply.integer((engine.clock.now_us() - running.started_us) // 1000)
    reply.bulk(b"engines")
    reply.map(1)
    reply.bulk(b"LUA")
    reply.map(2)
    reply.bulk(b"libraries_count")
    reply.integer(i64(len(engine.functions.libraries)))
    reply.bulk(b"functions_count")
    reply.integer(i64(len(engine.functions.functions)))


_CALL: Final = "noscript stale skip_monitor no_mandatory_keys movablekeys"
_SCRIPTING: Final = "scripting"
_WRITES: Final = "write denyoom noscript"
_ALL_SHARDS: Final = (b"request_policy:all_shards", b"response_policy:all_succeeded")
_NOTE_WRITES: Final = b"We cannot tell how the keys will be used so we assume the worst, RW and UPDATE"
_NOTE_READS: Final = b"We cannot tell how the keys will be used so we assume the worst, RO and ACCESS"

COMMANDS: Final = (
    Command(
        b"fcall",
        fcall,
        -3,
        _CALL,
        _SCRIPTING,
        (KeySpec("RW access update", index=2, count_at=0, first=1, notes=_NOTE_WRITES),),
    ),
    Command(
        b"fcall_ro",
        fcall_ro,
        -3,
        "readonly " + _CALL,
        _SCRIPTING,
        (KeySpec("RO access", index=2, count_at=0, first=1, notes=_NOTE_READS),),
    ),
    Command(
        b"function",
        None,
        -2,
        "",
        "",
        subcommands=(
            Command(b"dump", function_dump, 2, "noscript", _SCRIPTING),
            Command(b"restore", function_restore, -3, _WRITES, _SCRIPTING, tips=_ALL_SHARDS),
            Command(b"delete", function_delete, 3, "write noscript", _SCRIPTING, tips=_ALL_SHARDS),
            Command(b"load", function_load, -3, _WRITES, _SCRIPTING, tips=_ALL_SHARDS),
            Command(b"flush", function_flush, -2, "write noscript", _SCRIPTING, tips=_ALL_SHARDS),
            Command(
                b"kill",
                function_kill,
                2,
                "noscript allow_busy",
                _SCRIPTING,
                tips=(b"request_policy:all_shards", b"response_policy:one_succeeded"),
            ),
            Command(b"help", container_help, 2, "loading stale", _SCRIPTING),
            Command(
                b"stats",
                function_stats,
                2,
                "noscript allow_busy",
                _SCRIPTING,
                tips=(b"nondeterministic_output", b"request_policy:all_shards", b"response_policy:special"),
            ),
            Command(
                b"list",
                function_list,
                -2,
                "noscript",
                _SCRIPTING,
                tips=(b"nondeterministic_output_order",),
            ),
        ),
    ),
)
