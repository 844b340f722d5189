"""CLIENT: lists, names, pauses, kills and unblocks clients."""

from typing import Final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.base.numbers import is_int64, to_int64
from gossamer.commands.table import Command
from gossamer.commands.timeouts import parse_integer_timeout_ms
from gossamer.engine.client import (
    CLIENT_CAPA_REDIRECT,
    CLIENT_ON_PROBATION,
    REPLY_OFF,
    REPLY_ON,
    REPLY_SKIP,
    Client,
)
from gossamer.engine.clients.listing import client_line, client_lines
from gossamer.engine.commands.client_filters import ClientFilter
from gossamer.engine.commands.connection import checked_client_name
from gossamer.engine.commands.tracking import (
    client_caching,
    client_getredir,
    client_tracking,
    client_trackinginfo,
)
from gossamer.engine.dispatch.forwarding import is_sentinel
from gossamer.engine.engine import Caller
from gossamer.engine.observation.command_commands import container_help
from gossamer.resp.errors import NOT_INTEGER, SYNTAX, quoted, wrong_shape

FAR_FUTURE_MS: Final = 0x7FFFFFFFFFFFFFFF


def client_id(client: Caller, argv: list[bytes]) -> None:
    client.knows_its_id = True
    client.reply.integer(client.client_id)


def client_info(client: Caller, argv: list[bytes]) -> None:
    client.reply.verbatim(b"txt", client_line(client, client.engine.loop_state.now_us))


def parse_client_id(word: bytes) -> i64:
    if not is_int64(word):
        raise CommandError(b"ERR Invalid client ID")
    return to_int64(word)


def client_list(client: Caller, argv: list[bytes]) -> None:
    engine = client.engine
    clients = list(engine.clients.values())
    if client.limits.compat.client_filters or (len(argv) == 4 and argv[2].lower() == b"type"):
        wanted = ClientFilter(client, False)
        wanted.parse(argv)
        clients = wanted.select()
    elif len(argv) > 3 and argv[2].lower() == b"id":
        found: list[Client] = []
        for word in argv[3:]:
            other = engine.clients.get(parse_client_id(word))
            if other is not None:
                found.append(other)
        clients = found
    elif len(argv) != 2:
        raise CommandError(SYNTAX)
    client.reply.verbatim(b"txt", client_lines(clients, engine.loop_state.now_us))


def client_getname(client: Caller, argv: list[bytes]) -> None:
    client.reply.bulk_or_null(client.name or None)


def client_setname(client: Caller, argv: list[bytes]) -> None:
    checked_client_name(argv[2], b"Client names", client.limits.compat)
    client.name = argv[2]
    if is_sentinel(client):
        client.set_flag(CLIENT_ON_PROBATION, False)
        client.mark_as_peer()
    client.reply.ok()


def client_setinfo(client: Caller, argv: list[bytes]) -> None:
    what = argv[2].lower()
    if what not in (b"lib-name", b"lib-ver"):
        raise CommandError(b"ERR Unrecognized option '" + quoted(argv[2]) + b"'")
    # As in Valkey, the value is validated only up to its first NUL.
    checked_client_name(argv[3], argv[2], client.limits.compat)
    if what == b"lib-name":
        client.library_name = argv[3]
    else:
        client.library_version = argv[3]
    client.reply.ok()


def client_reply(client: Caller, argv: list[bytes]) -> None:
    mode = argv[2].lower()
    if mode == b"on":
        client.set_reply_mode(REPLY_ON)
        client.reply.ok()
    elif mode == b"off":
        client.set_reply_mode(REPLY_OFF)
    elif mode == b"skip":
        if client.reply_mode != REPLY_OFF:
            client.set_reply_mode(REPLY_SKIP)
    else:
        raise CommandError(SYNTAX)


def client_no_evict(client: Caller, argv: list[bytes]) -> None:
    client.no_evict = parse_switch(argv[2])
    client.engine.client_memory.update(client)
    client.reply.ok()


def client_no_touch(client: Caller, argv: list[bytes]) -> None:
    client.set_no_touch(parse_switch(argv[2]))
    client.reply.ok()


def client_import_source(client: Caller, argv: list[bytes]) -> None:
    """CLIENT IMPORT-SOURCE ON|OFF: in import mode, this client sees expired keys, like a primary's replication link."""
    if not client.engine.config.settings.import_mode and argv[2].lower() != b"off":
        raise CommandError(b"ERR Server is not in import mode")
    client.is_import_source = parse_switch(argv[2])
    client.engine.follow_client_modes(client)  # so that the rest of a running transaction sees the change
    client.reply.ok()


def parse_switch(word: bytes) -> bool:
    lower = word.lower()
    if lower not in (b"on", b"off"):
        raise CommandError(SYNTAX)
    return lower == b"on"


def client_pause(client: Caller, argv: list[bytes]) -> None:
    if len(argv) > 4:
        raise CommandError(wrong_shape(argv[1], b"CLIENT"))
    engine = client.engine
    writes_only = False
    if len(argv) == 4:
        mode = argv[3].lower()
        if mode not in (b"write", b"all"):
            raise CommandError(b"ERR CLIENT PAUSE mode must be WRITE or ALL")
        writes_only = mode == b"write"
    until_ms: i64 = parse_integer_timeout_ms(argv[2], client.limits.compat, client.state.now_ms)
    now_ms: i64 = engine.clock.wake_us() // 1000
    if until_ms + client.state.now_ms == FAR_FUTURE_MS:
        until_ms = 0  # only Redis 7.0 accepts a timeout that overflows, and it then does not pause
    until_ms += now_ms
    engine.pausing.begin(until_ms, writes_only, now_ms)
    client.reply.ok()


def client_unpause(client: Caller, argv: list[bytes]) -> None:
    client.engine.pausing.end()
    client.reply.ok()


def client_unblock(client: Caller, argv: list[bytes]) -> None:
    error: bytes | None = None
    if len(argv) > 4 and not client.limits.compat.unblock_ignores_extras:
        raise CommandError(wrong_shape(argv[1], b"CLIENT"))
    if len(argv) == 4:
        how = argv[3].lower()
        if how not in (b"timeout", b"error"):
            raise CommandError(b"ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR")
        if how == b"error":
            error = b"UNBLOCKED client unblocked via CLIENT UNBLOCK"
    if not is_int64(argv[2]):
        raise CommandError(NOT_INTEGER)
    other = client.engine.clients.get(to_int64(argv[2]))
    if other is None or not other.is_waiting() or other.wait is None or not other.wait.reason.can_unblock:
        client.reply.integer(0)
        return
    client.engine.waits.unblock(other, error)
    client.reply.integer(1)


def client_kill(client: Caller, argv: list[bytes]) -> None:
    old_form = len(argv) == 3
    wanted = ClientFilter(client, not old_form)
    wanted.parse([*argv[:2], b"addr", argv[2]] if old_form else argv)
    selected = wanted.select()
    names_one: bool = b"id" in wanted.values or b"addr" in wanted.values
    if names_one and not selected and client.engine.shared_changes.defer_if_possible(client, argv):
        return  # in a group, the primary has the sessions of the other members' clients
    killed: i64 = 0
    for other in selected:
        if other is client:
            client.close_soon()
        else:
            other.transport.kill()
        killed += 1
    if not old_form:
        client.reply.integer(killed)
    elif killed:
        client.reply.ok()
    else:
        raise CommandError(b"ERR No such client")


def client_capa(client: Caller, argv: list[bytes]) -> None:
    """CLIENT CAPA capability [capability ...]. Unknown capabilities are ignored."""
    for word in argv[2:]:
        if word.lower() == b"redirect":
            client.set_flag(CLIENT_CAPA_REDIRECT, True)
    client.reply.ok()


_ADMIN: Final = "admin noscript loading stale"
_PLAIN: Final = "noscript loading stale"

_ALL_NODES: Final = (b"request_policy:all_nodes", b"response_policy:all_succeeded")

COMMANDS: Final = (
    Command(
        b"client", None, -2, "", "",
        subcommands=(
            Command(b"id", client_id, 2, _PLAIN, "connection"),
            Command(b"info", client_info, 2, _PLAIN, "connection", tips=(b"nondeterministic_output",)),
            Command(b"list", client_list, -2, _ADMIN, "connection", tips=(b"nondeterministic_output",)),
            Command(b"getname", client_getname, 2, _PLAIN, "connection"),
            Command(b"setname", client_setname, 3, _PLAIN, "connection", only="before_72"),
            Command(b"setname", client_setname, 3, _PLAIN, "connection", tips=_ALL_NODES, only="since_72"),
            Command(b"setinfo", client_setinfo, 4, _PLAIN, "connection", tips=_ALL_NODES, only="since_72"),
            Command(b"reply", client_reply, 3, _PLAIN, "connection"),
            Command(b"no-evict", client_no_evict, 3, _ADMIN, "connection"),
            Command(b"no-touch", client_no_touch, 3, _PLAIN, "connection", only="since_72"),
            Command(b"pause", client_pause, -3, _ADMIN, "connection"),
            Command(b"unpause", client_unpause, 2, _ADMIN, "connection"),
            Command(b"unblock", client_unblock, -3, _ADMIN, "connection"),
            Command(b"kill", client_kill, -3, _ADMIN, "connection"),
            Command(b"capa", client_capa, -3, _PLAIN, "connection", only="valkey"),
            Command(b"import-source", client_import_source, 3, _PLAIN, "connection", only="valkey_91"),
            Command(b"caching", client_caching, 3, _PLAIN, "connection"),
            Command(b"tracking", client_tracking, -3, _PLAIN, "connection"),
            Command(b"trackinginfo", client_trackinginfo, 2, _PLAIN, "connection"),
            Command(b"getredir", client_getredir, 2, _PLAIN, "connection"),
            Command(b"help", container_help, 2, "loading stale", "connection"),
        ),
    ),
)  # fmt: skip
