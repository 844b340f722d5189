"""One client as a line of CLIENT LIST and CLIENT INFO."""

from typing import Final

from mypy_extensions import i64

from gossamer.engine.client import CLIENT_CAPA_REDIRECT, CLIENT_NO_TOUCH, Client
from gossamer.engine.clients.eviction import client_bytes, request_bytes

QUEUED_BYTES: Final = 24  # overhead per queued command, as Redis counts it


def closing_text(client: Client, why: str) -> str:
    """The log line that explains why a client is being closed."""
    return f"Client id={client.client_id} addr={client.address.decode()} {why}"


def client_type(client: Client) -> bytes:
    """`normal`, `master`, `slave` or `pubsub`, as the filters of CLIENT LIST and KILL name it."""
    if client.is_replica:
        return b"slave"
    if client.is_replay_source:
        return b"master"
    return b"pubsub" if client.is_subscribed() else b"normal"


def client_flags(client: Client) -> bytes:
    flags = b""
    if client.monitor:
        flags += b"O"
    if client.is_replica:
        flags += b"S"
    if client.is_replay_source:
        flags += b"M"
    if client.is_subscribed():
        flags += b"P"
    if client.queued is not None or client.executing > 0:
        flags += b"x"
    if client.blocked_command is not None:
        flags += b"b"
    if client.tracking is not None:
        flags += b"t"
        if client.tracking.is_broken:
            flags += b"R"
        if client.tracking.broadcasting:
            flags += b"B"
    if client.watch_dirty:
        flags += b"d"
    if client.close_after_reply:
        flags += b"c"
    if client.over_unix_socket:
        flags += b"U"
    if client.reads_replica:
        flags += b"r"
    if client.no_evict:
        flags += b"e"
    if client.flags & CLIENT_NO_TOUCH:
        flags += b"T"
    if client.is_import_source:
        flags += b"I"
    return flags or b"N"


def client_capabilities(client: Client) -> bytes:
    return b"r" if client.flags & CLIENT_CAPA_REDIRECT else b""


def buffer_fields(client: Client) -> list[tuple[bytes, bytes | int]]:
    queued = client.queued
    overhead = QUEUED_BYTES if client.limits.compat.multi_mem_counts_overhead else 0
    pending: i64 = len(client.reply.out)
    unsent: i64 = client.transport.unsent_bytes()
    buffered: i64 = client.transport.input_bytes()
    fields: list[tuple[bytes, bytes | int]] = [
        (b"qbuf", buffered),
        (b"qbuf-free", max(int(client.transport.announced_bytes()), 16384 - int(buffered))),
        (b"argv-mem", 0 if client.blocked_argv is None else request_bytes(client.blocked_argv)),
        (b"multi-mem", client.queued_bytes + (0 if queued is None else overhead * len(queued))),
        (b"rbs", 16384),
        (b"rbp", pending),
        (b"obl", pending),
        (b"oll", 1 if unsent else 0),
        (b"omem", unsent),
    ]
    if client.limits.compat.client_info_pipeline:
        fields += [(b"omem-shared", 0), (b"omem-unshared", unsent)]
    return [*fields, (b"tot-mem", client_bytes(client)), (b"events", b"rw" if unsent else b"r")]


def client_line(client: Client, now_us: i64) -> bytes:
    """A client's fields, in the order of the emulated release."""
    compat = client.limits.compat
    command = b"NULL" if client.last_command is None else client.last_command.full_name
    queued = client.queued
    multi: i64 = -1 if queued is None else len(queued)
    if client.executing > 0:
        command = b"exec"
        multi = client.executing
    fields: list[tuple[bytes, bytes | int]] = [
        (b"id", client.client_id),
        (b"addr", client.address),
        (b"laddr", client.local_address),
        (b"fd", client.descriptor),
        (b"name", client.name),
        (b"age", (now_us - client.created_us) // 1_000_000),
        (b"idle", (now_us - client.last_interaction_us) // 1_000_000),
        (b"flags", client_flags(client)),
    ]
    if compat.client_info_capa:
        fields.append((b"capa", client_capabilities(client)))
    fields += [
        (b"db", client.db.index),
        (b"sub", len(client.channels)),
        (b"psub", len(client.patterns)),
        (b"ssub", len(client.shard_channels)),
        (b"multi", multi),
    ]
    if compat.client_info_watch:
        fields.append((b"watch", len(client.watches)))
    fields += [
        *buffer_fields(client),
        (b"cmd", command),
        (b"user", client.user.name),
        (b"redir", -1 if client.tracking is None else client.tracking.redirect),
        (b"resp", client.reply.protocol),
    ]
    if compat.since_72:
        fields += [(b"lib-name", client.library_name), (b"lib-ver", client.library_version)]
    if compat.shows_io_thread:
        fields.append((b"io-thread", 0))
    if compat.client_info_totals:
        fields += [
            (b"tot-net-in", client.input_total_bytes),
            (b"tot-net-out", client.output_total_bytes),
            (b"tot-cmds", client.commands_processed),
        ]
    if compat.client_info_pipeline:
        fields += [
            (b"read-events", client.read_events),
            (b"avg-pipeline-len-sum", client.commands_processed),
            (b"avg-pipeline-len-cnt", client.read_events),
        ]
    words = [name + b"=" + (value if isinstance(value, bytes) else b"%d" % value) for name, value in fields]
    return b" ".join(words) + b"\n"
