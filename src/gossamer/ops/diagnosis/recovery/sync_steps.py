"""Why the full synchronization of a replica keeps failing, and the steps that let it succeed."""

from __future__ import annotations

import re
from typing import Final

from gossamer.base.compat import RELEASES, series_of
from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.common.commands import cli_command
from gossamer.ops.common.console import printable
from gossamer.ops.common.link_limits import BUFFER, OVERFLOWS, allows_disk, replica_limits_in
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import Condition, Task
from gossamer.ops.diagnosis.server_log import FILES, REPLICATION_LINK, closed_clients, log_name, logged_error
from gossamer.ops.diagnosis.server_view import Server
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.diagnosis.system_view import request_steps
from gossamer.ops.sampling.replication_settings import settings_of
from gossamer.ops.sampling.samples import NodeSample, version_of
from gossamer.ops.sampling.setting_changes import all_settings

TIMEOUT_S: Final = 60  # the default repl-timeout
VALKEY_READS: Final = 11  # the last RDB version that it shares with Redis


def sync_loop_remedy(replica: Server, upstream: NodeSample) -> tuple[str, list[Step]]:
    """The cause, as a sentence that is empty if none is known, and its repair."""
    node = replica.node
    timeouts = {each.address: settings_of(each).number("repl-timeout") for each in (upstream, node)}
    short = [address for address, seconds in timeouts.items() if seconds is not None and seconds < TIMEOUT_S]
    overflows = upstream.number(OVERFLOWS)
    if cause := unreadable_snapshot(node, upstream):
        cause += " To migrate the data instead, `gossamer restore --follow` copies it."
        text = f"Replace {node.address} with {version_of(upstream)}"
        return cause, [Step(text, Task("upgrade-replica", node.address))]
    if cannot_save(upstream) and settings_of(upstream).get("repl-diskless-sync") != "yes":
        diskless = cli_command(upstream.address, "CONFIG", "SET", "repl-diskless-sync", "yes")
        cause = "The primary cannot save the snapshot to its disk."
        return cause, [Step("Send the snapshot without the disk", diskless)]
    if overflows and keeps_backlog_on_disk(upstream):
        return disk_backlog_remedy(upstream)
    if overflows or has_logged_overflow(Server(replica.window, upstream)):
        return output_buffer_remedy(upstream)
    if short:
        cause = f"repl-timeout is only {timeouts[short[0]]} s on {short[0]}."
        return cause, list(request_steps(short, "Raise the timeout", "CONFIG", "SET", "repl-timeout", 300))
    cause, steps = logged_remedy(replica)
    if not cause and OVERFLOWS not in upstream.fields:  # before Redis 7.2, only the log shows an overflow
        text = (
            f"Check whether the log of {upstream.address} has a replica closed for its output buffer limits"
        )
        steps.insert(0, Step(text, Task("read-log", upstream.address)))
    return cause, steps


def has_logged_overflow(primary: Server) -> bool:
    return any(each.limit_class == "slave" for each in closed_clients(primary, kinds.OUTPUT_LIMIT))


def logged_remedy(replica: Server) -> tuple[str, list[Step]]:
    """What the replica's log or its directory shows; otherwise, where to look."""
    if error := logged_error(replica, REPLICATION_LINK) or logged_error(replica, FILES):
        return error.sentence, [error.step]
    address = replica.node.address
    text = f"Let {address} store and load the snapshot; {log_name(replica)} says why it fails"
    return "", [Step(text, Task("repair-link", address))]


def cannot_save(primary: NodeSample) -> bool:
    return primary.info.get("rdb_last_bgsave_status") == "err"


def output_buffer_remedy(primary: NodeSample) -> tuple[str, list[Step]]:
    limit = max(replica_limits(primary)[:2], default=0)
    wanted_mb = max(512, (4 * limit) >> 20)
    if overflows := primary.number(OVERFLOWS):
        connections = number_of(overflows, "connection at its", "connections at their")
        cause = f"The primary has closed {connections} client-output-buffer-limit"
    else:
        cause = "The primary has logged that it closes a replica at the client-output-buffer-limit"
    cause += f", which is {size_text(limit)} for replicas." if limit else "."
    command = cli_command(
        primary.address, "CONFIG", "SET", "client-output-buffer-limit", f"replica {wanted_mb}mb 0 0"
    )
    spare = f"If the primary has {size_text(wanted_mb << 20)} of memory to spare"
    return cause, [
        Step("Raise the limit", command, condition=Condition("spare-memory", spare, (primary.address,)))
    ]


def unreadable_snapshot(node: NodeSample, upstream: NodeSample) -> str:
    """Why a replica cannot load the RDB version of Redis; else empty. Valkey and Gossamer adapt to their replicas."""

    def known_version(server: NodeSample) -> int:
        found = re.match(r"Redis (\d+\.\d+)", version_of(server))
        releases = [
            (series_of(text.decode()), rdb) for name, text, rdb in RELEASES if name.startswith("redis")
        ]
        return (
            max((rdb for series, rdb in releases if series <= series_of(found[1])), default=9) if found else 0
        )

    reads = VALKEY_READS if version_of(node).startswith("Valkey") else known_version(node)
    if not 0 < reads < known_version(upstream) or all_settings(node).get("rdb-version-check") == "relaxed":
        return ""
    return f"The replica runs {version_of(node)}, which cannot load the newer RDB version of {version_of(upstream)}."


def replica_limits(primary: NodeSample) -> tuple[int, ...]:
    return replica_limits_in(settings_of(primary).get(BUFFER))


def keeps_backlog_on_disk(primary: NodeSample) -> bool:
    """Whether the writes for a replica wait on disk. A larger output buffer would then take the disk's place."""
    return allows_disk(replica_limits(primary)) and bool(primary.number("repl_backlog_disk_limit"))


def disk_backlog_remedy(primary: NodeSample) -> tuple[str, list[Step]]:
    if error := primary.info.get("repl_backlog_disk_error"):
        step = Step(
            f"Give {primary.address} a working disk with free space for twice its data and 2 GB",
            Task("free-disk", primary.address),
        )
        return f"The primary could not keep the replica's writes on disk: {printable(error)}.", [step]
    limit = int(primary.number("repl_backlog_disk_limit") or 0)
    wanted_mb = max(1024, (4 * limit) >> 20)
    raised = cli_command(primary.address, "CONFIG", "SET", "repl-backlog-disk-size", f"{wanted_mb}mb")
    spare = f"If the primary has {size_text(wanted_mb << 20)} of disk space to spare"
    step = Step("Raise the limit", raised, condition=Condition("spare-disk", spare, (primary.address,)))
    return f"The primary keeps at most {size_text(limit)} of writes on disk (repl-backlog-disk-size).", [step]
