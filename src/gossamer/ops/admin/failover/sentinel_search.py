"""Finds the Sentinels of a system that the user has named by its servers.

They must do the failover, because they would undo one that they did not start.
"""

from __future__ import annotations

from dataclasses import replace

from gossamer.ops.admin.failover.candidates import require_stopped
from gossamer.ops.admin.failover.last_handover import has_sentinels
from gossamer.ops.admin.failover.plan import FailoverRun
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.discovery import discover, next_hello
from gossamer.ops.common.session import Stop, stop_on, without_error_marks
from gossamer.ops.common.system_nodes import InspectedServer, OpenSystem, open_system
from gossamer.ops.common.targets import Target
from gossamer.ops.topology.sentinel_promotion import primary_by


def find_sentinel(run: FailoverRun, server: InspectedServer) -> Target | None:
    """A Sentinel that watches the server, found by its hello messages; None if none is connected."""
    session, target = run.session, run.target
    try:
        if not has_sentinels(server):
            return None
        with session.connect(server.address, target.access) as listener:
            hello = next_hello(listener)
    except Refused as error:
        session.print_line(
            f"*** Cannot tell whether Sentinels monitor it; if so, use a sentinel:// target: {error}"
        )
        return None
    if hello is None:
        return None
    session.print_line(f"*** Sentinels watch {server} as {hello.name}; using {hello.sentinel}.")
    access = target.access
    if not hello.is_trusted:
        access = replace(access, logs_in_only_at=frozenset(discover(target, session.connect).seeds()))
        advice = (
            " No password was sent, because an application may have announced that address. "
            "Name your Sentinel in a sentinel:// target, or in --allowed-peers."
        )
        with stop_on(Refused, suffix=advice), session.connect(hello.sentinel, access) as sentinel:
            primary_by(sentinel, hello.name)
    return replace(target, seeds=(hello.sentinel,), sentinel_name=hello.name, access=access)


def find_sentinel_of_orphans(run: FailoverRun, opened: OpenSystem) -> Target | None:
    """A Sentinel that reaches all these replicas. Unless it is told, it undoes a promotion when its primary returns."""
    try:
        watcher = find_sentinel(run, opened.servers[0])
        if watcher is None:
            return None
        with open_system(watcher, run.session.connect) as watched:
            require_stopped(run, [node.address for node, _ in watched.absent], run.target.access)
            replicas = watched.system.shards[0].replicas
    except (Stop, Refused, Unreachable) as error:
        run.session.print_line(f"*** Going on without the Sentinels: {without_error_marks(str(error))}")
        return None
    reached = [opened.find(node.address) for node in replicas if "s_down" not in node.flags]
    return watcher if all(server in reached for server in opened.servers) else None
