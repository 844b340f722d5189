"""The CLUSTER subcommands for atomic migration: those for users, and those between the two nodes."""

from __future__ import annotations

from typing import Final

from mypy_extensions import i64

from gossamer.base.crc16 import key_slot
from gossamer.base.errors import CommandError
from gossamer.base.numbers import is_int64
from gossamer.cluster.migration.job import (
    CANCELLED,
    ENDED,
    FAILED,
    ON_PRIMARY,
    SUCCESS,
    MigrationJob,
    SlotRanges,
)
from gossamer.cluster.migration.jobs import SlotJobs
from gossamer.cluster.migration.key_sources import HAS_KEYS
from gossamer.cluster.migration.redis_commands import read_task
from gossamer.cluster.nodes import Node
from gossamer.cluster.replies import put_fields
from gossamer.cluster.slot_commands import (
    check_data_is_current,
    check_no_job,
    core_of,
    router_of,
    set_slot,
    slot_argument,
)
from gossamer.cluster.wire import ID_BYTES
from gossamer.commands.arguments import integer_argument
from gossamer.engine.engine import Caller
from gossamer.engine.server_flags import SERVER_NO_QUORUM
from gossamer.keyspace.events import NOTIFY_GENERIC
from gossamer.resp.errors import SYNTAX

FIRST_WORD: Final = 3
NOT_ELECTED: Final = b"CLUSTERDOWN No quorum: this node is not the elected primary of its shard"
ALREADY_IMPORTED: Final = b"ERR Slot is already being imported on the target by a different migration"


# -- arguments ----------------------------------------------------------------------------------------------


def slot_ranges(client: Caller, argv: list[bytes], index: i64) -> tuple[SlotRanges, i64, Node | None]:
    """Parse slot ranges up to the next keyword. Returns them, the keyword's index and the slots' owner.

    Raises CommandError.
    """
    state = core_of(client).state
    ranges: SlotRanges = []
    owner: Node | None = None
    while index < len(argv) and is_int64(argv[index]):
        first: i64 = slot_argument(argv[index])
        if index + 1 == len(argv):
            raise CommandError(b"ERR No end slot for final slot range")
        last: i64 = slot_argument(argv[index + 1])
        if first > last:
            text = b"ERR Start slot number %d is greater than end slot number %d."
            raise CommandError(text % (first, last))
        for slot in range(first, last + 1):
            served_by = state.owners[slot]
            if served_by is None:
                raise CommandError(b"ERR Slot %d has no node served." % slot)
            if owner is not None and served_by is not owner:
                raise CommandError(b"ERR Requested slots span multiple shards")
            owner = served_by
        for other_first, other_last in ranges:
            if first <= other_last and other_first <= last:
                text = b"ERR Slot range %d-%d overlaps with previous range %d-%d."
                raise CommandError(text % (first, last, other_first, other_last))
        ranges.append((int(first), int(last)))
        index += 2
    if not ranges:
        raise CommandError(b"ERR No slot ranges specified")
    return ranges, index, owner


def check_ready(client: Caller) -> None:
    """Check that a migration may begin on this node. Raises CommandError."""
    state = core_of(client).state
    if not state.myself.is_primary():
        raise CommandError(b"ERR Slot migration can only be used on primary nodes.")
    check_leading(client)
    check_data_is_current(core_of(client))
    if state.importing:
        raise CommandError(b"ERR Slots are being manually imported")
    if state.migrating:
        raise CommandError(b"ERR Slots are being manually migrated")
    if state.is_verifying_claim():
        raise CommandError(b"ERR This node does not know yet how its last import ended")


def check_leading(client: Caller) -> None:
    """Raise CommandError unless this node may write under `durability quorum`.

    A source's requests bypass the admission checks, so they could otherwise write to a primary that is not elected.
    """
    engine = client.engine
    group = core_of(client).group
    if engine.server_flags.bits & SERVER_NO_QUORUM and not engine.reply_hold.is_serving:
        raise CommandError(NOT_ELECTED)
    if group.exists() and not group.is_leading():
        raise CommandError(NOT_ELECTED)


def target_argument(client: Caller, argv: list[bytes], index: i64) -> Node:
    """Parse `NODE id` into the target node. Raises CommandError."""
    if index + 1 >= len(argv) or argv[index].lower() != b"node":
        raise CommandError(SYNTAX)
    node_id = argv[index + 1]
    state = core_of(client).state
    if len(node_id) != ID_BYTES:
        raise CommandError(b"ERR Invalid node name: " + node_id)
    target = state.nodes.get(node_id)
    if target is None:
        raise CommandError(b"ERR Unknown node name: " + node_id)
    if target is state.myself:
        raise CommandError(b"ERR Target node can not be this node.")
    return target


# -- for users ----------------------------------------------------------------------------------------------


def migrateslots(client: Caller, argv: list[bytes]) -> None:
    """MIGRATESLOTS SLOTSRANGE first last [first last ...] NODE id [SLOTSRANGE ...]"""
    check_ready(client)
    core = core_of(client)
    jobs = router_of(client).slot_jobs
    wanted: list[tuple[SlotRanges, Node]] = []
    taken: set[int] = set()
    index: i64 = 2
    while index < len(argv):
        if argv[index].lower() != b"slotsrange":
            raise CommandError(SYNTAX)
        ranges, index, owner = slot_ranges(client, argv, index + 1)
        if owner is not core.state.myself:
            raise CommandError(b"ERR Slots are not served by this node.")
        slots = [slot for first, last in ranges for slot in range(first, last + 1)]
        for slot in slots:
            if jobs.is_moving(slot, False):
                raise CommandError(b"ERR I am already migrating slot %d." % slot)
        if not taken.isdisjoint(slots):
            raise CommandError(b"ERR Slot ranges in migrations overlap")
        taken.update(slots)
        wanted.append((ranges, target_argument(client, argv, index)))
        index += 2
    for ranges, target in wanted:
        jobs.export(ranges, target)
    client.reply.ok()


def cancelslotmigrations(client: Caller, argv: list[bytes]) -> None:
    """CANCELSLOTMIGRATIONS"""
    jobs = router_of(client).slot_jobs
    if not jobs.cancel([job for job in jobs.jobs if not job.is_import]):
        raise CommandError(b"ERR No migrations ongoing")
    client.reply.ok()


def getslotmigrations(client: Caller, argv: list[bytes]) -> None:
    """GETSLOTMIGRATIONS"""
    reply = client.reply
    jobs = router_of(client).slot_jobs.jobs
    reply.array(len(jobs))
    for job in jobs:
        fields: list[tuple[bytes, bytes | int]] = [
            (b"name", job.name),
            (b"operation", b"IMPORT" if job.is_import else b"EXPORT"),
            (b"slot_ranges", job.ranges_text()),
        ]
        if job.target:
            fields += [(b"target_node", job.target), (b"source_node", job.source)]
        fields += [
            (b"create_time", int(job.created_ms // 1000)),
            (b"last_update_time", int(job.changed_ms // 1000)),
            (b"last_ack_time", int(job.acked_ms // 1000)),
            (b"state", job.state),
            (b"message", job.message),
            (b"cow_size", 0),  # no copy-on-write: the server itself sends the keys
            (b"remaining_repl_size", 0 if job.link is None else int(job.link.unsent_bytes())),
        ]
        put_fields(reply, fields)


# -- between nodes ------------------------------------------------------------------------------------------


def syncslots(client: Caller, argv: list[bytes]) -> None:
    """SYNCSLOTS ESTABLISH | FINISH | ACK | SNAPSHOT-EOF | PAUSED | FAILOVER-GRANTED"""
    jobs = router_of(client).slot_jobs
    word = argv[2].lower()
    if word == b"discard" and len(argv) > FIRST_WORD + 1 and not client.is_replay_source:
        discard(client, argv)
        return
    if word == b"close" and len(argv) == FIRST_WORD + 1 and not client.is_replay_source:
        close_import(client, slot_argument(argv[FIRST_WORD]))
        return
    client.propagate_nothing()  # replicas are notified separately
    if word == b"capa" and b"handover" in [name.lower() for name in argv[FIRST_WORD:]]:
        word = b"capa handover"
    if word == b"establish":
        establish(client, argv)
    elif word == b"capa" and not client.is_replay_source:  # sent by a tool
        client.reply.bulk_array([b"handover"])
    elif word == b"conf" and client.state.is_replaying():
        read_task(client, argv)
    elif word == b"keys-from" and len(argv) == FIRST_WORD + 1 and not client.is_replay_source:
        router_of(client).key_sources.register(argv[FIRST_WORD], client)
        client.reply.ok()
    elif word == b"finish":
        finish(client, argv)
    elif not jobs.on_source_subcommand(client, word):
        text = b"ERR CLUSTER SYNCSLOTS %b should only be used by slot migration clients"
        raise CommandError(text % argv[2].upper())
    elif word == b"snapshot-eof":  # Valkey continues in database 0 without a SELECT
        client.db = client.engine.keyspace.databases[0]


def discard(client: Caller, argv: list[bytes]) -> None:
    """DISCARD database key [key ...]: see key_sources.py."""
    engine = client.engine
    state = core_of(client).state
    jobs = router_of(client).slot_jobs
    check_writable(client)
    index: i64 = integer_argument(argv[FIRST_WORD])
    if not 0 <= index < len(engine.keyspace.databases):
        raise CommandError(b"ERR DB index is out of range")
    client.db = engine.keyspace.databases[index]
    deleted = [b"DEL"]
    for key in argv[FIRST_WORD + 1 :]:
        slot: i64 = key_slot(key)
        # The slot need not be importing: SETSLOT STABLE may have reached this node first.
        is_foreign: bool = state.is_stray(slot) and not jobs.is_moving(int(slot), True)
        if is_foreign and int(slot) not in state.reclaimable and client.db.delete(key):
            client.changed(key, NOTIFY_GENERIC, b"del")
            deleted.append(key)
    if len(deleted) > 1:
        client.propagate(deleted)
    client.reply.ok()


def close_import(client: Caller, slot: i64) -> None:
    """CLOSE slot: see key_sources.py."""
    core = core_of(client)
    check_writable(client)
    check_no_job(client, slot)
    if core.state.myself.owns(slot) or int(slot) in core.state.reclaimable or core.backend.holds_keys(slot):
        raise CommandError(HAS_KEYS)
    client.propagate_nothing()
    if slot in core.state.importing:
        set_slot(core, slot, b"stable", None)
        if client.limits.compat.replicates_setslot:
            client.engine.effects.add_message(0, [b"CLUSTER", b"SETSLOT", b"%d" % slot, b"STABLE"])
    client.reply.ok()


def check_writable(client: Caller) -> None:
    check_leading(client)
    if core_of(client).state.myself.is_replica() or client.engine.pausing.stops_writes():
        raise CommandError(b"TRYAGAIN This node accepts no writes now")


def establish(client: Caller, argv: list[bytes]) -> None:
    """ESTABLISH SOURCE id NAME name SLOTSRANGE first last [first last ...]"""
    from_primary: bool = client.is_replay_source  # this is a replica, and its primary is announcing an import
    if not from_primary:
        check_ready(client)
        if client.engine.loop_state.depth > 0:
            raise CommandError(b"ERR A slot migration cannot be established by a script or a transaction")
    state = core_of(client).state
    jobs = router_of(client).slot_jobs
    source = name = b""
    ranges: SlotRanges = []
    owner: Node | None = None
    index: i64 = FIRST_WORD
    while index < len(argv):
        word = argv[index].lower()
        if word == b"slotsrange" and not ranges:
            ranges, index, owner = slot_ranges(client, argv, index + 1)
            continue
        if index + 1 == len(argv) or len(argv[index + 1]) != ID_BYTES:
            raise CommandError(SYNTAX)
        if word == b"source" and not source:
            source = argv[index + 1]
        elif word == b"name" and not name:
            name = argv[index + 1]
        else:
            raise CommandError(SYNTAX)
        index += 2
    if not ranges or not name.isalnum() or not source:
        raise CommandError(SYNTAX)
    job = MigrationJob(name, True, ranges, jobs.unix_ms())
    job.source = source
    if not from_primary:
        if source not in state.nodes:
            raise CommandError(b"ERR Target node does not know the source node")
        if source == state.myself.node_id:
            raise CommandError(b"ERR Source node is target node itself")
        requested = request_for(jobs, job)
        if requested is None and any([jobs.is_moving(slot, True) for slot in job.slots]):
            raise CommandError(ALREADY_IMPORTED)
        if owner is not state.nodes[source]:
            raise CommandError(b"ERR Target node does not agree about current slot ownership")
        if requested is not None:
            job.task_id = requested.task_id
            jobs.jobs.remove(requested)
    client.reply.ok()
    jobs.establish(client, job)


def request_for(jobs: SlotJobs, job: MigrationJob) -> MigrationJob | None:
    """The pending CLUSTER MIGRATION IMPORT that led to this job, if any. Raises CommandError if it was cancelled."""
    for other in jobs.jobs:
        if other.awaits_source and other.source == job.source and other.slots == job.slots:
            if other.state == CANCELLED:
                other.awaits_source = False
                raise CommandError(b"ERR The import was cancelled")
            if not other.is_over():
                return other
    return None


def finish(client: Caller, argv: list[bytes]) -> None:
    """FINISH STATE state NAME name [MESSAGE message]: from a primary to its replicas."""
    if not client.is_replay_source:
        raise CommandError(b"ERR CLUSTER SYNCSLOTS FINISH should only be used by slot migration clients")
    jobs = router_of(client).slot_jobs
    words = {argv[index].lower(): argv[index + 1] for index in range(FIRST_WORD, len(argv) - 1, 2)}
    state = words.get(b"state", b"").lower()
    if state not in ENDED or len(argv) % 2 == 0:
        raise CommandError(SYNTAX)
    for job in jobs.active():
        if job.name == words.get(b"name") and job.state == ON_PRIMARY:
            jobs.finish(job, SUCCESS if state == SUCCESS else FAILED, words.get(b"message", b""))
    client.reply.ok()  # also if the job has already ended, because the bus announced the new owner first
