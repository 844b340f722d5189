"""What happens to the in-process servers when the process forks. A Runtime (runtime.py) is a set of such servers.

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
from gossamer.testing.runtime.runtime import RUNTIMES, DataInstance, Instance, Runtime

WAIT_LIMIT_S = 5.0  # how long a fork waits for another thread's command to end
held: dict[int, list[Runtime]] = {}  # the Runtimes locked for a fork, by id of the forking thread


def before() -> None:
    held[threading.get_ident()] = [
        runtime for runtime in list(RUNTIMES) if runtime.lock.acquire(timeout=WAIT_LIMIT_S)
    ]


def in_parent() -> None:
    for runtime in held.pop(threading.get_ident(), []):
        runtime.lock.release()


def in_child() -> None:
    held.clear()
    for runtime in list(RUNTIMES):
        runtime.lock = threading.RLock()
        runtime.arrived = threading.Condition(runtime.lock)
        runtime.waiting = 0
        runtime.external_targets = set()
        runtime.ports.close()
        for end in runtime.wakeup or ():
            end.close()
        kernel, runtime.kernel, runtime.thread, runtime.wakeup = runtime.kernel, None, None, None
        if kernel is not None:
            with suppress(OSError):  # a kqueue is not inherited
                kernel.poller.close()
        for instance in list(runtime.instances):
            owners = kernel.owners if kernel is not None else {}
            leave_sockets(instance, [number for number, owner in owners.items() if owner is instance.poller])
            leave_files(instance)


def leave_sockets(instance: Instance, descriptors: list[int]) -> None:
    """Close the child's copies of the sockets without sending anything to the peers."""
    instance.server.listening.unix_path = ""
    instance.poller.kernel_ready.clear()
    endpoints: list[Any] = instance.server.loop.endpoints
    for descriptor in descriptors:
        endpoint, endpoints[descriptor] = endpoints[descriptor], None
        endpoint.socket.close()
        if isinstance(endpoint, Connection):
            endpoint.close()


def leave_files(instance: Instance) -> None:
    """Detach the child's copy of a server from the parent's files, or kill the copy if that is not possible."""
    directory, config = instance.directory, instance.server.engine.config
    if instance.is_executing or not directory.is_own:
        instance.kill()
        return
    directory.path = os.path.join(directory.path, f"fork-{os.getpid()}")  # the parent removes it
    if not isinstance(instance, DataInstance):
        config.config_file = os.fsencode(directory.path_of("sentinel.conf"))
        return
    persistence, cluster = instance.server.persistence, instance.server.cluster
    if persistence.rewrites.state != OFF:
        persistence.suspend_appending()
        config.put("appendonly", False)
    if cluster is not None:
        cluster.file.unlock()
        cluster.file.is_behind = False
        cluster.file.name = directory.path_of("nodes.conf")


def watch_forks() -> None:
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(before=before, after_in_parent=in_parent, after_in_child=in_child)
