"""Redis's commands for atomic migration, on top of the same jobs: CLUSTER MIGRATION and TRIMSLOTS.

In Redis a migration is started at the target. This node asks the source for CLUSTER MIGRATESLOTS, so the
source must be Gossamer or Valkey. Redis's own protocol between nodes is supported only as a replica
(SYNCSLOTS CONF).
"""

from __future__ import annotations

from typing import Final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.cluster.migration.job import CANCELLED, CONNECTING, FAILED, ON_PRIMARY, SUCCESS, MigrationJob
from gossamer.cluster.nodes import ranges_of
from gossamer.cluster.replies import put_fields
from gossamer.cluster.slot_commands import check_pairs, core_of, delete_slots, ranged_slots, router_of
from gossamer.commands.arguments import integer_argument
from gossamer.engine.engine import Caller
from gossamer.resp.errors import wrong_arity

UNKNOWN: Final = b"ERR unknown argument"
STATE_NAMES: Final = {SUCCESS: b"completed", CANCELLED: b"canceled"}


def distinct_slots(argv: list[bytes]) -> list[int]:
    """The slots of the ranges from the fourth argument on, sorted. Raises CommandError."""
    slots: set[int] = set()
    for index in range(3, len(argv), 2):
        for slot in ranged_slots(argv[index - 2 : index + 2]):
            if slot in slots:
                raise CommandError(b"ERR Slot %d specified multiple times" % slot)
            slots.add(slot)
    return sorted(slots)


def migration(client: Caller, argv: list[bytes]) -> None:
    """MIGRATION IMPORT first last [first last ...] | STATUS <ID id | ALL> | CANCEL <ID id | ALL>"""
    jobs = router_of(client).slot_jobs
    action = argv[2].lower()
    if action == b"import":
        begin_import(client, argv)
        return
    choice = argv[3].lower()
    if action not in (b"status", b"cancel") or choice not in (b"id", b"all"):
        raise CommandError(UNKNOWN)
    if len(argv) != (5 if choice == b"id" else 4):
        raise CommandError(wrong_arity(b"cluster|migration"))
    chosen = [job for job in jobs.jobs if job.target and (choice == b"all" or job.task_id == argv[4])]
    if action == b"cancel":
        client.reply.integer(jobs.cancel(chosen))
        return
    client.reply.array(len(chosen))
    for job in chosen:
        put_fields(client.reply, status_of(job))


def status_of(job: MigrationJob) -> list[tuple[bytes, bytes | int]]:
    return [
        (b"id", job.task_id),
        (b"slots", job.ranges_text()),
        (b"source", job.source),
        (b"dest", job.target),
        (b"operation", b"import" if job.is_import else b"migrate"),
        (b"state", STATE_NAMES.get(job.state, job.state)),
        (b"last_error", job.message),
        (b"retries", 0),  # a failed migration is not restarted
        (b"create_time", int(job.created_ms)),
        (b"start_time", int(job.created_ms)),
        (b"end_time", int(job.changed_ms) if job.is_over() else -1),
        (b"write_pause_ms", int(job.pause_length_ms)),
    ]


def begin_import(client: Caller, argv: list[bytes]) -> None:
    check_pairs(argv[1:], b"migration")
    slots = distinct_slots(argv)
    core = core_of(client)
    state = core.state
    jobs = router_of(client).slot_jobs
    if not state.myself.is_primary():
        raise CommandError(b"ERR slot migration not allowed on replica.")
    if state.importing or state.migrating:
        raise CommandError(b"ERR all slot states must be STABLE to start a slot migration task.")
    for first, last in ranges_of(slots):
        if any([jobs.is_moving(slot, True) for slot in range(first, last + 1)]):
            raise CommandError(b"ERR overlapping import exists for slot range: %d-%d" % (first, last))
    source = state.owners[slots[0]]
    for slot in slots:
        if state.owners[slot] is None:
            raise CommandError(b"ERR slot has no owner: %d" % slot)
        if state.owners[slot] is not source:
            raise CommandError(b"ERR slots belong to different source nodes")
    if source is None or source is state.myself:
        raise CommandError(b"ERR this node is already the owner of the slot range")
    job = MigrationJob(core.backend.random_id(), True, ranges_of(slots), jobs.unix_ms())
    job.source = source.node_id
    job.target = state.myself.node_id
    job.state = CONNECTING
    job.awaits_source = True
    jobs.add(job)
    jobs.links.request_export(job, source)
    client.reply.bulk(job.task_id)


def trimslots(client: Caller, argv: list[bytes]) -> None:
    """TRIMSLOTS RANGES count first last [first last ...]: delete the keys of slots that are served elsewhere."""
    state = core_of(client).state
    if argv[1].lower() != b"ranges":
        raise CommandError(b"ERR missing ranges argument")
    count: i64 = integer_argument(argv[2])
    if len(argv) % 2 == 0 or count != (len(argv) - 3) // 2:
        raise CommandError(b"ERR invalid number of ranges")
    slots = distinct_slots(argv)
    for slot in slots:
        if (state.myself.owns(slot) or slot in state.importing) and not client.state.is_replaying():
            raise CommandError(b"ERR the slot %d is served by this node" % slot)
    delete_slots(client, slots)


def read_task(client: Caller, argv: list[bytes]) -> None:
    """SYNCSLOTS CONF ASM-TASK id:source:target:operation:state:ranges, from a Redis primary."""
    jobs = router_of(client).slot_jobs
    fields = argv[-1].split(b":")
    if argv[-2].lower() == b"asm-task" and len(fields) == 6 and fields[3] == b"import":
        known = [job for job in jobs.active() if job.name == fields[0] and job.state == ON_PRIMARY]
        if fields[4] in (b"completed", b"failed", b"canceled"):
            for job in known:
                jobs.finish(job, SUCCESS if fields[4] == b"completed" else FAILED, b"")
        elif not known and jobs.core.state.myself.is_replica():
            jobs.follow_import(fields[0], fields[5].split())
    client.reply.ok()
