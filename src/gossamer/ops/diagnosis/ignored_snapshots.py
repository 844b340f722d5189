"""Finds a snapshot whose keys a server lacks, because `appendonly yes` made its start load the AOF instead.

A snapshot beside an AOF is normal, however old or large it is. So the evidence is that the AOF cannot have its keys.
"""

from __future__ import annotations

from typing import Final

from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.diagnosis import server_log
from gossamer.ops.diagnosis.groups import clock_text
from gossamer.ops.diagnosis.key_counts import count, successes
from gossamer.ops.diagnosis.past_losses import EMPTIED, REPORTED_S, Loss, was_replica
from gossamer.ops.diagnosis.recovery.loss_steps import has_aof, ignored_snapshot_steps, snapshot_path
from gossamer.ops.diagnosis.server_log import host_facts, matching, quotation
from gossamer.ops.diagnosis.server_view import Server
from gossamer.ops.sampling.data_files import EMPTY_BASE_BYTES, DataFiles, FileHead
from gossamer.ops.sampling.local_host import LogLine
from gossamer.ops.sampling.samples import NodeSample

KEY_MIN_BYTES: Final = 4  # in either format
START_S: Final = 2.0  # the uptime is counted in whole seconds


def may_have_ignored_snapshot(node: NodeSample) -> bool:
    """What INFO alone shows: it has recently started from an empty AOF, and has not saved since."""
    is_recent = count(node, "uptime_in_seconds") <= REPORTED_S
    is_empty = "aof_base_size" in node.fields and count(node, "aof_base_size") < EMPTY_BASE_BYTES
    return is_recent and is_empty and has_only_its_aof(node) and not count(node, "aof_rewrites")


def has_only_its_aof(node: NodeSample) -> bool:
    """Whether it has neither written a snapshot since its start, nor got keys from a primary or a restore."""
    return has_aof(node) and not (
        count(node, "rdb_saves") or was_replica(node) or successes(node, ["restore"])
    )


def ignored_snapshot(server: Server) -> Loss | None:
    node, files = server.node, host_facts(server).data_files
    if files is None or not files.snapshot.keys or not has_only_its_aof(node):
        return None
    snapshot, started_at = files.snapshot, node.at - server.number("uptime_in_seconds")
    sign, is_certain = sign_of_ignored_keys(server, files, started_at)
    if not sign:
        return None
    keys = node.info.key_count()
    why = (
        f"With appendonly yes, it has loaded only its AOF. {sign} {snapshot_path(server.settings)} "
        f"({size_text(snapshot.size)}, saved at {clock_text(snapshot.written_at, node.at)}) has "
        f"{number_of(files.snapshot.keys, 'key')} or more, and the server has {keys}. "
        "The next save overwrites that file, and so can a shutdown."
    )
    is_missed = keys < files.snapshot.keys or node.at - snapshot.changed_at <= REPORTED_S
    is_new = node.at - started_at <= REPORTED_S and bool(creation_lines(server))
    return Loss(
        EMPTIED,
        "The server has ignored its snapshot",
        why,
        started_at,
        is_serious=is_certain and (is_missed or is_new),
        variant="ignored-snapshot",
        steps=ignored_snapshot_steps(node, snapshot.written_at),
    )


def creation_lines(server: Server) -> list[LogLine]:
    """The lines in which the present process says that it has begun an AOF without data, the oldest first."""
    if server.number("rdb_last_load_keys_loaded"):  # `safe-start-guard` has made the AOF from the snapshot
        return []
    return matching(server_log.NEW_AOF, host_facts(server).log)[::-1]


def sign_of_ignored_keys(server: Server, files: DataFiles, started_at: float) -> tuple[str, bool]:
    """A sentence that shows that the AOF lacks the snapshot's keys, and whether nothing else can explain that."""
    snapshot, aof = files
    if (lines := creation_lines(server)) and snapshot.changed_at <= lines[0].at:
        return f"Its log says {quotation(lines[0])}.", True
    if aof.base is None:  # Redis 6 does not count its saves, but tells how much it has loaded
        is_unsaved = snapshot.changed_at <= started_at + START_S and not server.total("save", "bgsave")
        is_ignored = (
            server.node.number("aof_base_size") == 0 and is_unsaved and not has_saved(server, started_at)
        )
        return "That was empty at its start." if is_ignored else "", True
    if is_older(aof.base, snapshot):  # then the AOF has every key of a snapshot that the server has written
        room = (0 if aof.base.keys == 0 else aof.base.size) + aof.increment_bytes
        is_too_small = aof.base.keys == 0 and room < (snapshot.keys or 0) * KEY_MIN_BYTES
        return f"That has only {size_text(room)} of writes." if is_too_small else "", True
    if aof.base.keys != 0 or aof.was_rewritten or server.number("aof_rewrites"):
        return "", False
    # The keys may also have been deleted before an earlier process got CONFIG SET appendonly yes.
    is_certain = (
        aof.base.changed_at >= started_at - START_S
        or snapshot.changed_at > aof.base.changed_at  # it was copied here
        or bool(matching(server_log.NEW_AOF, host_facts(server).whole_log))
    )
    return "That began empty, after the snapshot was saved.", is_certain


def has_saved(server: Server, started_at: float) -> bool:
    """The time of the last save is that of the start until there is one."""
    return server.our_time(server.number("rdb_last_save_time")) > started_at + START_S


def is_older(one: FileHead, other: FileHead) -> bool:
    return (one.written_at, one.changed_at) <= (other.written_at, other.changed_at)
