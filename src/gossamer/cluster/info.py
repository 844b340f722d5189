"""The text of CLUSTER INFO."""

from __future__ import annotations

from mypy_extensions import i64

from gossamer.cluster.core import Core
from gossamer.cluster.nodes import State
from gossamer.cluster.wire import FAILED, MODULE, PFAIL, PUBLISH, PUBLISHSHARD, TYPE_NAMES


def info_text(core: Core, migrations: int) -> bytes:
    state = core.state
    assigned: i64 = 0
    suspected: i64 = 0
    failed: i64 = 0
    for node in state.order:
        assigned += node.slot_count
        if node.is_failed():
            failed += node.slot_count
        elif node.flags & 4:
            suspected += node.slot_count
    lines = [
        b"cluster_state:" + (b"ok" if state.is_ok else b"fail"),
        b"cluster_slots_assigned:%d" % assigned,
        b"cluster_slots_ok:%d" % (assigned - suspected - failed),
        b"cluster_slots_pfail:%d" % suspected,
        b"cluster_slots_fail:%d" % failed,
        *(failing_lines(state) if state.settings.compat.cluster_info_traffic else []),
        b"cluster_known_nodes:%d" % len(state.order),
        b"cluster_size:%d" % state.size,
        b"cluster_current_epoch:%d" % state.current_epoch,
        b"cluster_my_epoch:%d" % state.my_primary().config_epoch,
    ]
    for word, counts in ((b"sent", core.sent), (b"received", core.received)):
        for name, count in zip(TYPE_NAMES, counts, strict=True):
            if count:
                lines.append(b"cluster_stats_messages_%b_%b:%d" % (name, word, count))
        lines.append(b"cluster_stats_messages_%b:%d" % (word, sum(counts)))
    if state.settings.compat.cluster_info_traffic:
        lines += traffic_lines(core)
    lines.append(b"total_cluster_links_buffer_limit_exceeded:%d" % core.links_over_limit)
    if state.settings.compat.cluster_info_migrations:
        lines.append(b"cluster_slot_migration_active_tasks:%d" % migrations)
        # Redis "trims" (deletes) the keys of migrated slots in the background. Here that happens at once, so these
        # counts are 0.
        for name in (b"running", b"current_job_keys", b"current_job_trimmed"):
            lines.append(b"cluster_slot_migration_active_trim_%b:0" % name)
        for name in (b"started", b"completed", b"cancelled"):
            lines.append(b"cluster_slot_migration_stats_active_trim_%b:0" % name)
    if state.handovers:
        lines.append(b"cluster_slots_fenced:%d" % sum([len(each.slots) for each in state.handovers.values()]))
    return b"\r\n".join(lines) + b"\r\n"


def failing_lines(state: State) -> list[bytes]:
    lines: list[bytes] = []
    for name, nodes in (
        (b"nodes", state.order),
        (b"voting_nodes", [node for node in state.order if node.votes()]),
    ):
        lines.append(b"cluster_%b_pfail:%d" % (name, len([node for node in nodes if node.flags & PFAIL])))
        lines.append(b"cluster_%b_fail:%d" % (name, len([node for node in nodes if node.flags & FAILED])))
    return lines


def traffic_lines(core: Core) -> list[bytes]:
    lines: list[bytes] = []
    groups = {b"": list(range(len(TYPE_NAMES))), b"pubsub_": [PUBLISH, PUBLISHSHARD], b"module_": [MODULE]}
    for name, kinds in groups.items():
        for word, sizes in ((b"sent", core.sent_bytes), (b"received", core.received_bytes)):
            lines.append(b"cluster_stats_%bbytes_%b:%d" % (name, word, sum([sizes[kind] for kind in kinds])))
    return lines
