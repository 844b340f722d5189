"""REPLICAOF, FAILOVER, ROLE, and the commands that replicas send to their primary: PSYNC, SYNC, REPLCONF."""

from typing import Final

from mypy_extensions import i64

from gossamer.base.copies import Copy
from gossamer.base.errors import CommandError
from gossamer.base.numbers import is_int64, to_int64
from gossamer.base.peers import is_host
from gossamer.commands.arguments import integer_argument
from gossamer.commands.table import Command
from gossamer.datatypes.back_lengths import form_of_release
from gossamer.engine.clients.listing import client_line
from gossamer.engine.dispatch.forwarding import ROLE_IS_ELECTED
from gossamer.engine.engine import Caller
from gossamer.engine.interfaces import NO_REPLICATION
from gossamer.engine.server_flags import SERVER_LOADING
from gossamer.persistence.loading import SnapshotLoading
from gossamer.replication.failover import NOTHING
from gossamer.replication.group.hooks import GroupHooks
from gossamer.replication.group.identity import IDENTITY_OPTION
from gossamer.replication.history import COPY_OPTION, POSITION_OPTION, copy_in_file, encode
from gossamer.replication.incoming_snapshot import IncomingSnapshot
from gossamer.replication.key_count import KEYS_MAX
from gossamer.replication.primary_link import CONNECTED, STATE_NAMES
from gossamer.replication.quorum.commands import quorum_command
from gossamer.replication.quorum.service import QuorumService
from gossamer.replication.replica import (
    ONLINE,
    SEND_KEY_COUNT,
    STOPS_AT_ERRORS,
    WITHOUT_DATA,
    WITHOUT_FUNCTIONS,
)
from gossamer.replication.replicas import Replicas
from gossamer.replication.rights import require_allowed, require_member, require_own_user, require_replica
from gossamer.replication.role import Role
from gossamer.replication.write_protection import OPTION as PROTECTION_OPTION
from gossamer.replication.write_protection import is_valid_mark
from gossamer.resp.errors import NOT_INTEGER, SYNTAX

PENDING_OUTPUT: Final = b"ERR SYNC and PSYNC are invalid with pending output"
SERVER_OPTIONS: Final = (b"listening-port", b"ip-address", b"key-count")  # of REPLCONF; tools send none


def replicas_of(client: Caller) -> Replicas:
    """The replicas of this server."""
    replicas = client.engine.backends.replication
    if not isinstance(replicas, Replicas):
        raise CommandError(NO_REPLICATION)
    return replicas


def group_of(client: Caller) -> GroupHooks:
    quorum = replicas_of(client).quorum
    return quorum.group if isinstance(quorum, QuorumService) else GroupHooks()


def role_of(client: Caller) -> Role:
    """This server's Role."""
    role = client.engine.backends.role
    if not isinstance(role, Role):
        raise CommandError(NO_REPLICATION)
    return role


def failover(client: Caller, argv: list[bytes]) -> None:
    """FAILOVER [TO host port [FORCE]] [ABORT] [TIMEOUT milliseconds] [REWRITE]"""
    control = role_of(client).failover
    if client.engine.backends.cluster is not None:
        text = b"ERR FAILOVER not allowed in cluster mode. Use CLUSTER FAILOVER command instead."
        raise CommandError(text)
    if len(argv) == 2 and argv[1].lower() == b"abort":
        if control.state == NOTHING:
            raise CommandError(b"ERR No failover in progress.")
        control.abort("Failover manually aborted")
        client.reply.ok()
        return
    host = b""
    port: i64 = 0
    timeout_ms: i64 = 0
    forced = False
    saves_role = False
    i = 1
    while i < len(argv):
        word = argv[i].lower()
        if word == b"timeout" and i + 1 < len(argv) and timeout_ms == 0:
            timeout_ms = integer_argument(argv[i + 1])
            if timeout_ms <= 0:
                raise CommandError(b"ERR FAILOVER timeout must be greater than 0")
            i += 2
        elif word == b"to" and i + 2 < len(argv) and not host:
            host = argv[i + 1]
            port = integer_argument(argv[i + 2])
            i += 3
        elif word == b"force" and not forced:
            forced = True
            i += 1
        elif word == b"rewrite" and not saves_role:
            is_renamed = b"config" not in client.engine.commands.by_name
            if is_renamed or not client.user.may_run(b"config|rewrite"):
                raise CommandError(b"NOPERM FAILOVER with REWRITE needs the permission for 'config|rewrite'")
            saves_role = True
            i += 1
        else:
            raise CommandError(SYNTAX)
    control.begin(host, port, forced, timeout_ms, saves_role)
    client.reply.ok()


def replicaof(client: Caller, argv: list[bytes]) -> None:
    """REPLICAOF host port | NO ONE"""
    changing = role_of(client)
    link = changing.link
    engine = client.engine
    if engine.backends.cluster is not None:
        raise CommandError(b"ERR REPLICAOF not allowed in cluster mode.")
    if engine.config.is_role_elected:
        raise CommandError(ROLE_IS_ELECTED)
    if role_of(client).failover.state != NOTHING:
        raise CommandError(b"ERR REPLICAOF not allowed while failing over.")
    if argv[1].lower() == b"no" and argv[2].lower() == b"one":
        replicas_of(client).safe_start.confirm()
        group_of(client).confirm_data()
        if changing.is_primary():
            replicas_of(client).quorum.on_promoted_again()
        else:
            changing.promote()
            link.log.notice(f"MASTER MODE enabled (user request from '{describe(client)}')")
        client.reply.ok()
        return
    if client.is_replica:
        raise CommandError(b"ERR Command is not valid when client is a replica.")
    if not is_int64(argv[2]) or not 0 <= to_int64(argv[2]) <= 65535:
        raise CommandError(b"ERR Invalid master port")
    host = argv[1]
    port: i64 = to_int64(argv[2])
    if link.has_primary() and link.host.lower() == host.lower() and link.port == port:
        link.log.notice(
            "REPLICAOF would result into synchronization with the master we are already connected with."
        )
        client.reply.simple(b"OK Already connected to specified master")
        return
    changing.follow(host, port)
    link.log.notice(f"REPLICAOF {link.label()} enabled (user request from '{describe(client)}')")
    client.reply.ok()


def describe(client: Caller) -> str:
    return client_line(client, client.engine.loop_state.now_us).decode("utf-8", "replace").strip()


def check_address(replicas: Replicas, client: Caller) -> None:
    replica = replicas.replica_of(client)
    require_allowed(client, replica.host(), int(replica.port))


def psync(client: Caller, argv: list[bytes]) -> None:
    """PSYNC replicationid offset"""
    replicas = replicas_of(client)
    if len(argv) > 4 or (len(argv) == 4 and argv[3].lower() != b"failover"):
        raise CommandError(SYNTAX)
    check_address(replicas, client)
    if len(argv) == 4:
        require_member(client)
        role_of(client).take_over(argv[1], to_int64(argv[2]) if is_int64(argv[2]) else i64(0))
    if len(client.reply.out) > 0 or client.transport.unsent_bytes() > 0:
        raise CommandError(PENDING_OUTPUT)
    if not is_int64(argv[2]):
        name = replicas.replica_of(client).label()
        replicas.log.notice(f"Replica {name} asks for synchronization but with a wrong offset")
        raise CommandError(NOT_INTEGER)
    offset: i64 = to_int64(argv[2])
    replication_id = argv[1] if offset >= 0 else b"?"
    replicas.synchronize(client, replication_id, offset, True)


def sync(client: Caller, argv: list[bytes]) -> None:
    """SYNC"""
    replicas = replicas_of(client)
    if len(client.reply.out) > 0 or client.transport.unsent_bytes() > 0:
        raise CommandError(PENDING_OUTPUT)
    check_address(replicas, client)
    replicas.synchronize(client, b"?", -1, False)


def replconf(client: Caller, argv: list[bytes]) -> None:
    """REPLCONF option value [option value ...]"""
    replicas = replicas_of(client)
    n: i64 = len(argv)
    quorum = replicas.quorum
    if n > 2 and argv[1].lower() == b"quorum" and isinstance(quorum, QuorumService):
        quorum_command(quorum, client, argv)
        return
    if n == 3 and client.engine.forwarding.is_on and argv[1].lower() == b"group":
        require_member(client)
        group_of(client).on_request(client, argv[2].upper())
        return
    if n == 3 and client.engine.forwarding.is_on and argv[1].lower() == IDENTITY_OPTION:
        require_member(client)
        group_of(client).on_identity(client, argv[2])
        return
    listener = client.engine.shared_changes.listener
    if n == 3 and listener is not None and argv[1].lower() == b"group-file":
        if not (client.user.may_run(b"acl|setuser") and client.user.may_run(b"config|set")):
            raise CommandError(b"NOPERM Only a user with ACL SETUSER and CONFIG SET may apply a file")
        if argv[2].lower() not in (b"applied", b"loaded"):  # a configuration file, or an ACL file
            raise CommandError(SYNTAX)
        listener.on_file_applied(client, argv[2].lower() == b"applied")
        client.reply.ok()
        return
    if n in (3, 4) and argv[1].lower() == PROTECTION_OPTION:
        write_protection(replicas, client, argv)
        return
    if n == 3 and argv[1].lower() == POSITION_OPTION:
        require_replica(client)
        client.reply.simple(encode(replica_position(client)))
        return
    shards = client.engine.backends.shards
    if n == 4 and shards is not None and argv[1].lower() == b"shard":
        require_own_user(client)
        shards.serve(client, argv[2], argv[3])
        return
    if n % 2 == 0:
        raise CommandError(SYNTAX)
    for i in range(1, n, 2):
        name = argv[i].lower()
        value = argv[i + 1]
        if name == b"ack":
            acknowledge(replicas, client, argv, i)
            return
        if name == b"quorum-log":
            require_member(client)
        elif name in SERVER_OPTIONS or name == COPY_OPTION or value.lower() == STOPS_AT_ERRORS:
            require_replica(client)
            if (
                client.is_replica or replicas.replica_of(client).is_being_probed
            ):  # PSYNC has checked its address
                raise CommandError(b"ERR A replica must announce itself before PSYNC")
        if name == COPY_OPTION and n == 3 and client.engine.config.settings.safe_start_guard:
            client.reply.simple(replicas.safe_start.exchange(replicas.replica_of(client), value))
            return
        if name == b"getack":
            link = role_of(client).link
            if client is link.incoming.client:
                link.acknowledge()
            return
        configure(replicas, client, name, value)
    if argv[-1] == STOPS_AT_ERRORS and client.engine.config.settings.safe_start_guard:
        client.reply.simple(SEND_KEY_COUNT)  # only Gossamer replicas announce STOPS_AT_ERRORS
    else:
        client.reply.ok()


def replica_position(client: Caller) -> Copy:
    """REPLCONF position ?: what this replica holds, or will hold once it has loaded its snapshot."""
    copy: Copy | None = None
    if client.engine.server_flags.bits & SERVER_LOADING:
        sync = role_of(client).link.backend
        loading = sync.persistence.loading if isinstance(sync, IncomingSnapshot) else None
        if isinstance(loading, SnapshotLoading):
            copy = copy_in_file(loading.report().aux)
    elif client.engine.is_replica:
        copy = replicas_of(client).safe_start.history.offered()
    if copy is None:
        raise CommandError(b"ERR This server is no replica, or does not know its position yet")
    return copy


def write_protection(replicas: Replicas, client: Caller, argv: list[bytes]) -> None:
    """REPLCONF WRITE-PROTECTION ON | OFF | ADMIT | MARK text.

    Replicas and backup tools have REPLCONF, but may not use this.
    """
    if not client.user.may_run(b"acl|setuser"):
        raise CommandError(b"NOPERM Only a user with ACL SETUSER may use REPLCONF WRITE-PROTECTION")
    action = argv[2].lower()
    if len(argv) == 4:
        if action != b"mark" or not is_valid_mark(argv[3]):
            raise CommandError(SYNTAX)
        if not replicas.protection.set_role_mark(argv[3]):
            raise CommandError(b"MISCONF The role mark could not be stored; see the log")
    elif action == b"admit":
        client.writes_to_standby = True
    elif action not in (b"on", b"off"):
        raise CommandError(SYNTAX)
    elif client.loop_state.depth > 0:  # a slow script lets REPLCONF run too
        raise CommandError(b"TRYAGAIN Write protection cannot change during a transaction or a script")
    else:
        replicas.protection.switch(action == b"on")
    client.reply.ok()


def acknowledge(replicas: Replicas, client: Caller, argv: list[bytes], at: i64) -> None:
    """REPLCONF ACK offset [FACK offset]. It has no reply, not even an error."""
    if not is_int64(argv[at + 1]):
        return
    durable: i64 = -1
    if i64(len(argv)) > at + 3 and argv[at + 2].lower() == b"fack" and is_int64(argv[at + 3]):
        durable = to_int64(argv[at + 3])
    replicas.acknowledge(client, to_int64(argv[at + 1]), durable)


def configure(replicas: Replicas, client: Caller, name: bytes, value: bytes) -> None:
    """Apply one REPLCONF option that a replica sends before PSYNC."""
    if name == b"listening-port":
        if not is_int64(value) or not 0 <= to_int64(value) <= 65535:
            raise CommandError(NOT_INTEGER)
        replicas.replica_of(client).port = to_int64(value)
        replicas.replica_of(client).is_server = True
    elif name == b"ip-address":
        if len(value) > 255:
            raise CommandError(
                b"ERR REPLCONF ip-address provided by replica instance is too long: %d bytes" % len(value)
            )
        if not is_host(value):
            raise CommandError(b"ERR REPLCONF ip-address must be an IP address or a host name")
        replicas.replica_of(client).address = value
    elif name == b"capa":
        replica = replicas.replica_of(client)
        if value.lower() == b"eof":
            replica.supports_eof = True
        elif value.lower() == b"psync2":
            replica.supports_psync2 = True
        elif value.lower() == STOPS_AT_ERRORS:
            replica.stops_at_errors = True
        elif value.lower() == PROTECTION_OPTION:
            replica.is_write_protected = True
    elif name == b"key-count" and client.engine.config.settings.safe_start_guard:
        if not is_int64(value) or to_int64(value) < 0:
            raise CommandError(NOT_INTEGER)
        replicas.replica_of(client).reported_keys = min(to_int64(value), KEYS_MAX)
    elif name == b"quorum-log":
        replicas.replica_of(client).quorum_log = value
    elif name == b"rdb-only":
        if not is_int64(value):
            raise CommandError(NOT_INTEGER)
        if not 0 <= to_int64(value) <= 1:
            raise CommandError(b"ERR value is out of range, value must between 0 and 1")
        replicas.replica_of(client).rdb_only = to_int64(value) == 1
    elif name == b"rdb-filter-only":
        replicas.replica_of(client).filter = parse_filter(value)
    elif name == b"version":
        parts = value.split(b".")
        replica = replicas.replica_of(client)
        replica.reports_valkey = True
        replica.back_lengths = form_of_release(True, value)
        replica.valkey_version = int(parts[0]) if parts[0].isdigit() and len(parts[0]) < 4 else 0
        if not client.limits.compat.replconf_version:  # Redis replies with this error; replicas ignore it
            raise CommandError(b"ERR Unrecognized REPLCONF option: " + name)
        if len(parts) != 3 or not all([part.isdigit() for part in parts]):
            raise CommandError(b"ERR Unrecognized version format: " + value)
    else:
        raise CommandError(b"ERR Unrecognized REPLCONF option: " + name)


def parse_filter(value: bytes) -> i64:
    """Parse rdb-filter-only into the mask of parts to leave out of the snapshot."""
    left_out: i64 = WITHOUT_DATA | WITHOUT_FUNCTIONS
    for word in value.split():
        if word.lower() != b"functions":
            raise CommandError(b"ERR Unsupported rdb-filter-only option: " + word)
        left_out &= ~WITHOUT_FUNCTIONS
    return left_out


def role(client: Caller, argv: list[bytes]) -> None:
    """ROLE"""
    reply = client.reply
    backend = client.engine.backends.replication
    own = client.engine.backends.role
    link = own.link if isinstance(own, Role) else None
    if link is not None and link.has_primary():
        reply.array(5)
        reply.bulk(b"slave")
        reply.bulk(link.host)
        reply.integer(link.port)
        reply.bulk(STATE_NAMES[link.state])
        reply.integer(backend.offset() if link.state == CONNECTED else -1)
        return
    online = [r for r in backend.attached() if r.state == ONLINE] if isinstance(backend, Replicas) else []
    reply.array(3)
    reply.bulk(b"master")
    reply.integer(backend.offset())
    reply.array(len(online))
    for replica in online:
        reply.bulk_array([replica.host(), b"%d" % replica.port, b"%d" % replica.acknowledged])


_CHANGES_ROLE: Final = "admin noscript stale no_async_loading"
_REPLICA_FLAGS: Final = "admin noscript no_async_loading no_multi"

COMMANDS: Final = (
    Command(b"psync", psync, -3, _REPLICA_FLAGS, ""),
    Command(b"sync", sync, 1, _REPLICA_FLAGS, ""),
    Command(b"replconf", replconf, -1, "admin noscript loading stale allow_busy", ""),
    Command(b"replicaof", replicaof, 3, _CHANGES_ROLE, ""),
    Command(b"slaveof", replicaof, 3, _CHANGES_ROLE, ""),
    Command(b"failover", failover, -1, "admin noscript stale", ""),
    Command(b"role", role, 1, "noscript loading stale fast", "admin dangerous"),
)
