"""Connection commands: PING, ECHO, AUTH, HELLO, SELECT, QUIT, RESET."""

from typing import Final

from mypy_extensions import i64

from gossamer.base.compat import Compat
from gossamer.base.errors import CommandError
from gossamer.base.numbers import is_int64, to_int64
from gossamer.commands.table import Command
from gossamer.engine.access.enforcing import act_as_default, log_in
from gossamer.engine.access.users import DEFAULT_USER
from gossamer.engine.client import CLIENT_ASKING, CLIENT_SENTINEL_PORT, REPLY_OFF, REPLY_ON
from gossamer.engine.commands.module import module_list
from gossamer.engine.engine import Caller
from gossamer.resp.errors import DB_OUT_OF_RANGE, NOT_INTEGER, SYNTAX, quoted, wrong_arity

WRONG_PASSWORD: Final = b"WRONGPASS invalid username-password pair or user is disabled."


def ping(client: Caller, argv: list[bytes]) -> None:
    reply = client.reply
    n: i64 = len(argv)
    if n > 2:
        raise CommandError(wrong_arity(b"ping"))
    if client.flags != 0 and reply.protocol == 2 and client.is_subscribed():
        reply.array(2)
        reply.bulk(b"pong")
        reply.bulk(argv[1] if n == 2 else b"")
    elif n == 1:
        reply.raw(b"+PONG\r\n")
    else:
        reply.bulk(argv[1])


def echo(client: Caller, argv: list[bytes]) -> None:
    client.reply.bulk(argv[1])


def select(client: Caller, argv: list[bytes]) -> None:
    if not is_int64(argv[1]):
        raise CommandError(NOT_INTEGER)
    index: i64 = to_int64(argv[1])
    if not -(1 << 31) <= index < 1 << 31:
        raise CommandError(NOT_INTEGER)
    if index != 0 and refuses_databases(client):
        raise CommandError(b"ERR SELECT is not allowed in cluster mode")
    if not 0 <= index < i64(len(client.keyspace.databases)):
        raise CommandError(DB_OUT_OF_RANGE)
    client.db = client.keyspace.databases[index]
    client.reply.ok()


def refuses_databases(client: Caller) -> bool:
    """Whether this is a cluster node with a single database (the usual case)."""
    return client.engine.backends.cluster is not None and len(client.keyspace.databases) == 1


def quit_command(client: Caller, argv: list[bytes]) -> None:
    client.reply.ok()
    client.close_soon()


def auth(client: Caller, argv: list[bytes]) -> None:
    if len(argv) > 3:
        raise CommandError(SYNTAX)
    acl = client.engine.acl_of(client)
    if len(argv) == 2:
        if acl.default.needs_no_password:
            raise CommandError(
                b"ERR AUTH <password> called without any password configured for the default user. "
                b"Are you sure your configuration is correct?"
            )
        accepted = log_in(acl, client, argv, DEFAULT_USER, argv[1])
    else:
        accepted = log_in(acl, client, argv, argv[1], argv[2])
    if not accepted:
        raise CommandError(WRONG_PASSWORD)
    client.reply.ok()


def checked_client_name(name: bytes, what: bytes, compat: Compat) -> None:
    """Reject spaces and anything but printable ASCII. Since Redis 7.2 the check stops at a NUL."""
    for c in quoted(name) if compat.since_72 else name:
        if c < 33 or c > 126:
            raise CommandError(b"ERR " + what + b" cannot contain spaces, newlines or special characters.")


def hello(client: Caller, argv: list[bytes]) -> None:
    acl = client.engine.acl_of(client)
    protocol: i64 = 0
    i: i64 = 1
    n: i64 = len(argv)
    if n > 1:
        if not is_int64(argv[1]):
            raise CommandError(b"ERR Protocol version is not an integer or out of range")
        protocol = to_int64(argv[1])
        if protocol < 2 or protocol > 3:
            raise CommandError(b"NOPROTO unsupported protocol version")
        i = 2
    name: bytes | None = None
    user = b""
    password: bytes | None = None
    while i < n:
        option = argv[i].lower()
        more: i64 = n - i - 1
        if option == b"auth" and more >= 2:
            user = argv[i + 1]
            password = argv[i + 2]
            i += 3
            if not client.limits.compat.since_72:
                if not log_in(acl, client, argv, user, password):
                    raise CommandError(WRONG_PASSWORD)
                password = None
        elif option == b"setname" and more >= 1:
            name = argv[i + 1]
            checked_client_name(name, b"Client names", client.limits.compat)
            i += 2
            if not client.limits.compat.since_72:  # Redis 7.0 applies each option as it parses it
                client.name = name
        else:
            raise CommandError(b"ERR Syntax error in HELLO option '" + quoted(argv[i]) + b"'")
    if password is not None and not log_in(acl, client, argv, user, password):
        raise CommandError(WRONG_PASSWORD)
    if not client.authenticated:
        raise CommandError(
            b"NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> "
            b"AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol "
            b"version at the same time"
        )
    if name is not None:
        client.name = name
    if protocol != 0:
        client.reply.protocol = protocol
    write_hello(client, client.engine.limits.compat)


def write_hello(client: Caller, compat: Compat) -> None:
    """Write the HELLO reply."""
    reply = client.reply
    mode = b"sentinel" if client.flags & CLIENT_SENTINEL_PORT else client.engine.mode
    zone = client.engine.config.settings.availability_zone if compat.hello_availability_zone else b""
    reply.map((6 if mode == b"sentinel" else 7) + (1 if zone else 0))
    reply.bulk(b"server")
    reply.bulk(compat.server if compat.reports_valkey else b"redis")
    reply.bulk(b"version")
    reply.bulk(compat.version if compat.reports_valkey else compat.redis_version())
    reply.bulk(b"proto")
    reply.integer(reply.protocol)
    reply.bulk(b"id")
    reply.integer(client.client_id)
    reply.bulk(b"mode")
    reply.bulk(mode)
    if mode != b"sentinel":
        reply.bulk(b"role")
        reply.bulk(b"replica" if client.engine.is_replica else b"master")
    reply.bulk(b"modules")
    if mode == b"sentinel":
        reply.array(0)
    else:
        module_list(client, [])
    if zone:
        reply.bulks([b"availability_zone", zone])


def reset(client: Caller, argv: list[bytes]) -> None:
    engine = client.engine
    engine.calls.monitors.end(client)
    if client.queued is not None:
        engine.discard_transaction(client)
    engine.watches.forget(client)
    engine.pubsub.forget(client)
    engine.tracking.disable(client)
    client.db = client.keyspace.databases[0]
    client.reply.protocol = 2
    client.name = b""
    client.no_evict = False
    client.fieldsets = None
    client.is_import_source = False
    client.writes_to_standby = False
    client.reads_replica = False
    client.set_flag(CLIENT_ASKING, False)
    client.set_no_touch(False)
    if client.reply_mode == REPLY_OFF:
        client.set_reply_mode(REPLY_ON)
    act_as_default(client.engine.acl, client)
    client.reply.simple(b"RESET")


COMMANDS: Final = (
    Command(
        b"ping",
        ping,
        -1,
        "fast",
        "connection",
        tips=(b"request_policy:all_shards", b"response_policy:all_succeeded"),
    ),
    Command(b"echo", echo, 2, "loading stale fast", "connection"),
    Command(b"auth", auth, -2, "noscript loading stale fast no_auth allow_busy", "connection"),
    Command(b"hello", hello, -1, "noscript loading stale fast no_auth allow_busy", "connection"),
    Command(b"select", select, 2, "loading stale fast", "connection"),
    Command(b"quit", quit_command, -1, "noscript loading stale fast no_auth allow_busy", "connection"),
    Command(b"reset", reset, 1, "noscript loading stale fast no_auth allow_busy", "connection"),
)
