"""MODULE: lists the built-in modules. Loading any other fails as if its file were missing."""

from typing import Final

from gossamer.base.errors import CommandError
from gossamer.commands.table import Command
from gossamer.engine.dispatch.protected import check_enabled
from gossamer.engine.engine import Caller

HELP: Final = (
    b"MODULE <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    b"LIST",
    b"    The built-in modules.",
    b"LOAD <path> [<arg> ...]",
    b"    Always fails, as for a file that is not there.",
    b"LOADEX <path> [[CONFIG NAME VALUE] [CONFIG NAME VALUE]] [ARGS ...]",
    b"    The same.",
    b"UNLOAD <name>",
    b"    Always fails: use the directive builtin-modules.",
    b"HELP",
    b"    This text.",
)


def module_list(client: Caller, argv: list[bytes]) -> None:
    reply = client.reply
    reply.array(len(client.engine.module_versions))
    for name, version in client.engine.module_versions.items():
        reply.map(4)
        reply.raw(b"$4\r\nname\r\n")
        reply.bulk(name)
        reply.raw(b"$3\r\nver\r\n")
        reply.integer(version)
        reply.raw(b"$4\r\npath\r\n$0\r\n\r\n$4\r\nargs\r\n*0\r\n")


def module_load(client: Caller, argv: list[bytes]) -> None:
    """MODULE LOAD and LOADEX"""
    check_enabled(client.engine.config, client, b"module")
    path = argv[2].decode("utf-8", "replace")
    client.engine.backends.log.notice(f"Module {path} was not loaded: native modules are not available")
    raise CommandError(b"ERR Error loading the extension. Please check the server logs.")


def module_unload(client: Caller, argv: list[bytes]) -> None:
    check_enabled(client.engine.config, client, b"module")
    if argv[2] in client.engine.module_versions:
        raise CommandError(b"ERR Error unloading module: the module can't be unloaded")
    raise CommandError(b"ERR Error unloading module: no such module with that name")


def module_help(client: Caller, argv: list[bytes]) -> None:
    client.reply.simple_array(HELP)


_CHANGES: Final = "admin noscript no_async_loading protected"

COMMANDS: Final = (
    Command(
        b"module", None, -2, "", "",
        subcommands=(
            Command(b"list", module_list, 2, "admin noscript", "", tips=(b"nondeterministic_output_order",)),
            Command(b"load", module_load, -3, _CHANGES, ""),
            Command(b"loadex", module_load, -3, _CHANGES, ""),
            Command(b"unload", module_unload, 3, _CHANGES, ""),
            Command(b"help", module_help, 2, "loading stale", ""),
        ),
    ),
)  # fmt: skip
