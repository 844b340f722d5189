"""EVAL, EVALSHA, their read-only forms, SCRIPT."""

from typing import Final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.commands.table import Command, KeySpec
from gossamer.engine.dispatch.shared_changes import SCRIPT, SCRIPT_FLUSH
from gossamer.engine.engine import Caller
from gossamer.engine.observation.command_commands import container_help
from gossamer.engine.scripts.debugger import DEBUG_FORKED, DEBUG_OFF, DEBUG_SYNC, debug_script
from gossamer.engine.scripts.scripting import keys_of
from gossamer.resp.errors import quoted, wrong_shape

NO_SCRIPT: Final = b"NOSCRIPT No matching script. Please use EVAL."
SHA1_LENGTH: Final = 40
DEBUG_MODES: Final = {b"no": DEBUG_OFF, b"yes": DEBUG_FORKED, b"sync": DEBUG_SYNC}


def evaluate(client: Caller, argv: list[bytes], read_only: bool) -> None:
    keys_count = keys_of(argv)
    client.uses_scripts = True
    scripts = client.engine.scripts
    if client.debug_mode != DEBUG_OFF and client.engine.loop_state.depth == 0:
        debug_script(scripts, client, argv, keys_count, read_only)
        return
    scripts.run(client, argv, keys_count, scripts.load(argv[1], True), read_only)


def evaluate_sha(client: Caller, argv: list[bytes], read_only: bool) -> None:
    scripts = client.engine.scripts
    if client.debug_mode != DEBUG_OFF:
        raise CommandError(b"ERR Please use EVAL instead of EVALSHA for debugging")
    client.uses_scripts = True
    digest = argv[1]
    script = scripts.known.get(digest) if len(digest) == SHA1_LENGTH else None
    if script is None and len(digest) == SHA1_LENGTH:
        script = scripts.known.get(digest.lower())
    if script is None:
        if len(digest) == SHA1_LENGTH:
            keys_of(argv)
        is_valkey = client.engine.limits.compat.valkey_wording
        raise CommandError(b"NOSCRIPT No matching script." if is_valkey else NO_SCRIPT)
    scripts.run(client, argv, keys_of(argv), script, read_only)


def eval_command(client: Caller, argv: list[bytes]) -> None:
    """EVAL script numkeys [key ...] [arg ...]"""
    evaluate(client, argv, False)


def eval_ro(client: Caller, argv: list[bytes]) -> None:
    """EVAL_RO script numkeys [key ...] [arg ...]"""
    evaluate(client, argv, True)


def evalsha(client: Caller, argv: list[bytes]) -> None:
    """EVALSHA sha1 numkeys [key ...] [arg ...]"""
    evaluate_sha(client, argv, False)


def evalsha_ro(client: Caller, argv: list[bytes]) -> None:
    """EVALSHA_RO sha1 numkeys [key ...] [arg ...]"""
    evaluate_sha(client, argv, True)


def script_load(client: Caller, argv: list[bytes]) -> None:
    engine = client.engine
    if not engine.shared_changes.defer_if_possible(client, argv):
        digest = engine.scripts.load(argv[2], False).digest
        engine.shared_changes.record(client, [SCRIPT + digest])
        client.uses_scripts = True
        client.reply.bulk(digest)


def script_exists(client: Caller, argv: list[bytes]) -> None:
    known = client.engine.scripts.known
    client.uses_scripts = True
    client.reply.array(i64(len(argv) - 2))
    for digest in argv[2:]:
        client.reply.integer(1 if digest.lower() in known else 0)


def script_flush(client: Caller, argv: list[bytes]) -> None:
    if len(argv) > 3 or (len(argv) == 3 and argv[2].lower() not in (b"sync", b"async")):
        raise CommandError(b"ERR SCRIPT FLUSH only support SYNC|ASYNC option")
    engine = client.engine
    if not engine.shared_changes.defer(client, argv):
        engine.scripts.flush()
        engine.shared_changes.record(client, [SCRIPT_FLUSH])
        client.reply.ok()


def script_kill(client: Caller, argv: list[bytes]) -> None:
    client.engine.scripts.kill(False)
    client.reply.ok()


def script_show(client: Caller, argv: list[bytes]) -> None:
    """SCRIPT SHOW sha1: the body of a script (Valkey 8)."""
    script = client.engine.scripts.known.get(argv[2].lower()) if len(argv[2]) == SHA1_LENGTH else None
    if script is None:
        raise CommandError(b"NOSCRIPT No matching script.")
    client.reply.bulk(script.body)


def script_debug(client: Caller, argv: list[bytes]) -> None:
    """SCRIPT DEBUG YES|SYNC|NO: whether the client's next EVAL runs under the debugger."""
    if len(argv) > 4:
        raise CommandError(wrong_shape(argv[1], b"SCRIPT"))
    if len(argv) == 4 and argv[3].lower() != b"lua":
        raise CommandError(
            b"ERR No scripting engine found with name '" + quoted(argv[3]) + b"' to enable debug"
        )
    mode = DEBUG_MODES.get(argv[2].lower())
    if mode is None:
        raise CommandError(b"ERR Use SCRIPT DEBUG YES/SYNC/NO")
    if argv[2].lower() == b"yes" and not client.engine.backends.can_fork:
        raise CommandError(
            b"ERR SCRIPT DEBUG YES needs fork(), which this system lacks; use SCRIPT DEBUG SYNC"
        )
    refusal = client.engine.backends.debugger.refusal(client) if mode != DEBUG_OFF else None
    if refusal is not None:
        raise CommandError(refusal)
    client.debug_mode = mode
    client.reply.ok()


_UNKNOWN_WRITES: Final = b"We cannot tell how the keys will be used so we assume the worst, RW and UPDATE"
_UNKNOWN_READS: Final = b"We cannot tell how the keys will be used so we assume the worst, RO and ACCESS"


def _keys(flags: str, notes: bytes = b"") -> tuple[KeySpec, ...]:
    return (KeySpec(flags, index=2, count_at=0, first=1, notes=notes),)


_WRITES: Final = "noscript stale skip_monitor no_mandatory_keys movablekeys"
_READS: Final = "readonly " + _WRITES
_ALL_NODES: Final = (b"request_policy:all_nodes", b"response_policy:all_succeeded")
_SCRIPTING: Final = "scripting"

COMMANDS: Final = (
    Command(b"eval", eval_command, -3, _WRITES, _SCRIPTING, _keys("RW access update", _UNKNOWN_WRITES)),
    Command(b"evalsha", evalsha, -3, _WRITES, _SCRIPTING, _keys("RW access update")),
    Command(b"eval_ro", eval_ro, -3, _READS, _SCRIPTING, _keys("RO access", _UNKNOWN_READS)),
    Command(b"evalsha_ro", evalsha_ro, -3, _READS, _SCRIPTING, _keys("RO access")),
    Command(
        b"script",
        None,
        -2,
        "",
        "",
        subcommands=(
            Command(
                b"kill",
                script_kill,
                2,
                "noscript allow_busy",
                _SCRIPTING,
                tips=(b"request_policy:all_shards", b"response_policy:one_succeeded"),
            ),
            Command(b"help", container_help, 2, "loading stale", _SCRIPTING),
            Command(b"load", script_load, 3, "noscript stale", _SCRIPTING, tips=_ALL_NODES),
            Command(b"debug", script_debug, 3, "noscript", _SCRIPTING),
            Command(
                b"exists",
                script_exists,
                -3,
                "noscript",
                _SCRIPTING,
                tips=(b"request_policy:all_shards", b"response_policy:agg_logical_and"),
            ),
            Command(b"flush", script_flush, -2, "noscript", _SCRIPTING, tips=_ALL_NODES),
            Command(b"show", script_show, 3, "noscript", _SCRIPTING, only="valkey"),
        ),
    ),
)
