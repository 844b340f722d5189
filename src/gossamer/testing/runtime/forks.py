"""What happens to the in-process servers when the process forks.

Invariants: the child never touches a socket or a file of the parent's servers. It has a private copy of their
data, without ports and without an append only file. A server with `dir=` does not run in the child at all, since
it would acknowledge writes that never reach that directory.
"""

from __future__ import annotations

import os
import threading
from contextlib import suppress
from typing import Any

from gossamer.persistence.aof_rewrite import OFF
from gossamer.server.network.connection import Connection
from gossamer.testing.runtime.world import WORLDS, DataMember, Member, World

WAIT_LIMIT_S = 5.0  # how long a fork waits for another thread's command to end
held: dict[int, list[World]] = {}  # the Worlds locked for a fork, by id of the forking thread


def before() -> None:
    held[threading.get_ident()] = [
        world for world in list(WORLDS) if world.lock.acquire(timeout=WAIT_LIMIT_S)
    ]


def in_parent() -> None:
    for world in held.pop(threading.get_ident(), []):
        world.lock.release()


def in_child() -> None:
    held.clear()
    for world in list(WORLDS):
        world.lock = threading.RLock()
        world.arrived = threading.Condition(world.lock)
        world.waiting = 0
        world.external_targets = set()
        world.ports.close()
        for end in world.alarm or ():
            end.close()
        kernel, world.kernel, world.thread, world.alarm = world.kernel, None, None, None
        if kernel is not None:
            with suppress(OSError):  # a kqueue is not inherited
                kernel.poller.close()
        for member in list(world.members):
            owners = kernel.owners if kernel is not None else {}
            leave_sockets(member, [number for number, owner in owners.items() if owner is member.poller])
            leave_files(member)


def leave_sockets(member: Member, descriptors: list[int]) -> None:
    """Close the child's copies of the sockets without sending anything to the peers."""
    member.server.listening.unix_path = ""
    member.poller.kernel_ready.clear()
    endpoints: list[Any] = member.server.loop.endpoints
    for descriptor in descriptors:
        endpoint, endpoints[descriptor] = endpoints[descriptor], None
        endpoint.socket.close()
        if isinstance(endpoint, Connection):
            endpoint.close()


def leave_files(member: Member) -> None:
    """Detach the child's copy of a server from the parent's files, or kill the copy if that is not possible."""
    directory, config = member.directory, member.server.engine.config
    if member.acts or not directory.is_own:
        member.kill()
        return
    directory.path = os.path.join(directory.path, f"fork-{os.getpid()}")  # the parent removes it
    if not isinstance(member, DataMember):
        config.config_file = os.fsencode(directory.place("sentinel.conf"))
        return
    persistence, cluster = member.server.persistence, member.server.cluster
    if persistence.rewrites.state != OFF:
        persistence.suspend_appending()
        config.put("appendonly", False)
    if cluster is not None:
        cluster.file.unlock()
        cluster.file.is_behind = False
        cluster.file.name = directory.place("nodes.conf")


def watch_forks() -> None:
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(before=before, after_in_parent=in_parent, after_in_child=in_child)
