"""DUMP and RESTORE: a value as a payload that Redis and Valkey accept too.

Owns options, errors and propagation; `rdb/payload.py` owns the payload format.
"""

from typing import Final, final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.errors import CommandError, CorruptError, UnsupportedError
from gossamer.commands.arguments import integer_argument
from gossamer.commands.session import Session
from gossamer.commands.table import Command, KeySpec
from gossamer.datatypes.back_lengths import UNKNOWN
from gossamer.datatypes.sets import Set
from gossamer.datatypes.streams import Stream
from gossamer.datatypes.value import Value
from gossamer.keyspace.access import restored_field
from gossamer.keyspace.database import NO_EXPIRE
from gossamer.keyspace.events import NOTIFY_GENERIC
from gossamer.rdb.format import (
    PAYLOAD_FOOTER_BYTES,
    TYPE_ARRAY,
    TYPE_HASH_ZIPMAP,
    TYPE_STREAM_LISTPACKS_3,
    VERSION_OLDEST_WRITTEN,
    VERSION_VALKEY,
    VERSION_WITH_FIELD_EXPIRY,
    VERSION_WITH_SET_LISTPACK,
    includes,
)
from gossamer.rdb.packed.ambiguous import form_of_payload
from gossamer.rdb.payload import default_form, is_accepted, with_footer
from gossamer.rdb.payload import dump as dump_payload
from gossamer.rdb.payload import restore as restore_payload
from gossamer.rdb.types.stream_commands import stream_commands
from gossamer.rdb.values import needs_newer_rdb, version_for
from gossamer.resp.errors import BUSY_KEY, SYNTAX

BAD_VERSION_OR_CHECKSUM: Final = b"ERR DUMP payload version or checksum are wrong"
BAD_FORMAT: Final = b"ERR Bad data format"
BAD_TTL: Final = b"ERR Invalid TTL value, must be >= 0"
BAD_IDLE_TIME: Final = b"ERR Invalid IDLETIME value, must be >= 0"
BAD_FREQUENCY: Final = b"ERR Invalid FREQ value, must be >= 0 and <= 255"


def dump(session: Session, argv: list[bytes]) -> None:
    """DUMP key"""
    value = session.db.lookup_read(argv[1])
    if value is None:
        session.reply.null()
        return
    session.reply.bulk(own_payload(session, value, session.limits.compat.dump_version))


def own_payload(session: Session, value: bytes | Value, version: int) -> bytes:
    """The DUMP payload of a value for the emulated release, in that RDB version unless the value needs a newer one."""
    compat = session.limits.compat
    for_valkey = compat.valkey_rdb_format or session.limits.rdb_version == VERSION_VALKEY
    form = default_form(session.limits, version_for(value, compat.dump_version, for_valkey))
    return dump_payload(value, version, session.limits.rdb_compression != 0, for_valkey, form)


def propagated_version(dump_version: int) -> int:
    """The newer modes also replace releases with an older RDB version, which skip a payload that they cannot read."""
    return dump_version if dump_version <= VERSION_WITH_FIELD_EXPIRY else VERSION_WITH_SET_LISTPACK


def propagate_restore(session: Session, argv: list[bytes], value: bytes | Value, absolute_ms: i64) -> None:
    """Propagate RESTORE with an absolute TTL (`absolute_ms`, unless 0) and a payload that replicas can read.

    If releases would read a stream's payload differently (rdb/packed/ambiguous.py), an empty stream is restored
    instead and then filled by commands.
    """
    if not session.listener.wants_effects():
        return
    version = propagated_version(session.limits.compat.dump_version)
    is_too_new = argv[3][0] > TYPE_ARRAY or not includes(version, argv[3][-10])
    is_ambiguous: bool = form_of_payload(argv[3]) != UNKNOWN
    if absolute_ms == 0 and not is_too_new and not is_ambiguous:
        return
    argv = argv[:]
    filling: list[list[bytes]] = []
    if is_ambiguous and isinstance(value, Stream):
        argv[3] = dump_payload(Stream(), VERSION_OLDEST_WRITTEN)
        filling = list(stream_commands(argv[1], value))
    elif is_too_new or is_ambiguous:
        if is_ambiguous or version < VERSION_WITH_SET_LISTPACK or argv[3][0] > TYPE_STREAM_LISTPACKS_3:
            argv[3] = own_payload(session, value, version)
        else:  # that version has the same encoding
            argv[3] = with_footer(argv[3][:-PAYLOAD_FOOTER_BYTES], version)
    if absolute_ms != 0:
        argv[2] = b"%d" % absolute_ms
        argv.append(b"ABSTTL")
    session.propagate(argv)
    for command in filling:
        session.propagate(command)


@final
@mypyc_attr(acyclic=True)
class RestoreOptions:
    """The options of RESTORE, which follow the payload."""

    def __init__(self) -> None:
        self.replace: bool = False
        self.absolute_ttl: bool = False
        self.idle_seconds: i64 = -1
        self.frequency: i64 = -1


def parse_restore_options(argv: list[bytes]) -> RestoreOptions:
    options = RestoreOptions()
    index: i64 = 4
    size: i64 = len(argv)
    while index < size:
        word = argv[index].upper()
        has_argument = index + 1 < size
        if word == b"REPLACE":
            options.replace = True
        elif word == b"ABSTTL":
            options.absolute_ttl = True
        elif word == b"IDLETIME" and has_argument and options.frequency == -1:
            index += 1
            options.idle_seconds = integer_argument(argv[index])
            if options.idle_seconds < 0:
                raise CommandError(BAD_IDLE_TIME)
        elif word == b"FREQ" and has_argument and options.idle_seconds == -1:
            index += 1
            options.frequency = integer_argument(argv[index])
            if options.frequency < 0 or options.frequency > 255:
                raise CommandError(BAD_FREQUENCY)
        else:
            raise CommandError(SYNTAX)
        index += 1
    return options


def restore(session: Session, argv: list[bytes]) -> None:
    """RESTORE key ttl payload [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]"""
    key = argv[1]
    options = parse_restore_options(argv)
    db = session.db
    if not options.replace and db.find_write(key):
        raise CommandError(BUSY_KEY)
    ttl_ms = integer_argument(argv[2])
    if ttl_ms < 0:
        raise CommandError(BAD_TTL)
    if not is_accepted(argv[3], session.limits, session.state.is_replaying()):
        raise CommandError(BAD_VERSION_OR_CHECKSUM)
    deep = session.sanitizes_payloads()
    if deep and argv[3][0] >= TYPE_HASH_ZIPMAP:
        session.state.payloads_sanitized += 1
    try:
        value = restore_payload(argv[3], session.limits, deep)
    except UnsupportedError as error:
        is_explained = any(
            [part in error.reason for part in ("pip install", "encoding version", "cannot hold")]
        )
        raise CommandError(
            BAD_FORMAT + b": " + error.reason.encode() if is_explained else BAD_FORMAT
        ) from None
    except CorruptError:
        raise CommandError(BAD_FORMAT) from None
    if needs_newer_rdb(value):
        # With no AOF or replica, accept whatever an RDB file may hold. For a set, each replica's support is checked.
        if session.listener.wants_effects() and not isinstance(value, Set):
            session.check_newer_data(b"this value")
        session.state.may_need_newer_rdb = True
    old_type = db.found_type_name(key) if options.replace and db.locate(key) else b""
    expire_ms: i64 = NO_EXPIRE
    if ttl_ms > 0:
        now_ms = session.state.now_ms
        if options.absolute_ttl:
            expire_ms = ttl_ms
        else:
            expire_ms = ttl_ms + now_ms if ttl_ms <= 0x7FFFFFFFFFFFFFFF - now_ms else 0x7FFFFFFFFFFFFFFF
        if expire_ms <= now_ms and session.state.expires_now:
            if options.replace and db.delete_any(key):
                session.changed(key, NOTIFY_GENERIC, b"del")
                lazily = session.limits.lazyfree_lazy_server_del
                session.propagate_removal(key, 0 if not session.limits.compat.since_72 else lazily)
            session.reply.ok()
            return
    if old_type:
        db.recreate_found(key, value, max(expire_ms, i64(0)))
    elif isinstance(value, bytes):
        db.set_string(key, value, expire_ms, False)
    else:
        db.store_with_expire(key, value, expire_ms)
    if options.idle_seconds >= 0 or options.frequency >= 0:
        db.set_access_field(key, restored_field(options.idle_seconds, options.frequency, session.state))
    propagate_restore(session, argv, value, i64(0) if options.absolute_ttl else expire_ms)
    session.changed(key, NOTIFY_GENERIC, b"restore")
    session.replaced(db, key, old_type, b"string" if isinstance(value, bytes) else value.type_name())
    session.reply.ok()


_KEY_SPEC: Final = (KeySpec("OW update", index=1),)

COMMANDS: Final = (
    Command(
        b"dump",
        dump,
        2,
        "readonly",
        "keyspace",
        (KeySpec("RO access", index=1),),
        tips=(b"nondeterministic_output",),
    ),
    Command(b"restore", restore, -4, "write denyoom", "keyspace dangerous", _KEY_SPEC),
    Command(b"restore-asking", restore, -4, "write denyoom asking", "keyspace dangerous", _KEY_SPEC),
)
