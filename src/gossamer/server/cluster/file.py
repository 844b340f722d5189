"""The nodes.conf file. cluster/nodes_file.py owns its format.

Invariants: the file is replaced atomically, and is durable if requested; no two servers use the same file.
"""

from __future__ import annotations

import io
import os
from typing import final

from mypy_extensions import i64

from gossamer.base.errors import ConfigError
from gossamer.cluster.nodes import State
from gossamer.cluster.nodes_file import read_file
from gossamer.server.host import Host
from gossamer.system.files import lock_file, open_file, replace
from gossamer.system.kind import CAN_REMOVE_OPEN_FILES


@final
class NodesFile:
    """nodes.conf: locked while the server runs, and replaced atomically."""

    def __init__(self, host: Host, name: str) -> None:
        self.host: Host = host
        self.name: str = host.path_of(name)
        self.descriptor: int = -1
        self.is_behind: bool = False  # the last write is not durable yet

    def load(self, now_ms: i64) -> State | None:
        """Lock the file and read it. Raises ConfigError."""
        try:
            self.descriptor = open_file(self.name, os.O_WRONLY | os.O_CREAT, 0o644)
            lock_file(self.descriptor)
            with io.FileIO(self.name) as file:  # the test kit's user may have mocked open()
                text = file.read()
        except BlockingIOError:
            raise ConfigError(
                f"Sorry, the cluster configuration file {self.name} is already used by a different Redis Cluster "
                "node. Please make sure that different nodes use different cluster configuration files."
            ) from None
        except OSError as error:
            raise ConfigError(f"Can't open {self.name}: {error.strerror}") from None
        return read_file(text, now_ms)

    def write(self, text: bytes, durable: bool) -> None:
        """Replace the content. With `durable` it is on disk on return, otherwise after sync(). Raises OSError."""
        temporary = f"{self.name}.tmp-{os.getpid()}"
        descriptor = open_file(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o644)
        try:
            lock_file(descriptor)
            rest = memoryview(text)
            while rest:
                taken = os.write(descriptor, rest)
                rest = rest[taken:]
            if durable:
                self.host.sync(descriptor)
            if not CAN_REMOVE_OPEN_FILES:
                self.is_behind = False
                self.unlock()
            replace(temporary, self.name)
        except BaseException:
            os.close(descriptor)
            os.unlink(temporary)
            raise
        self.unlock()
        self.descriptor = descriptor  # the lock moves to the new file
        self.is_behind = not durable
        if durable:
            self.host.sync_directory(os.path.dirname(self.name) or ".")

    def sync(self) -> None:
        """Fsync a write that was not durable."""
        if self.is_behind:
            self.is_behind = False
            self.host.sync(self.descriptor)
            self.host.sync_directory(os.path.dirname(self.name) or ".")

    def unlock(self) -> None:
        if self.descriptor >= 0:
            os.close(self.descriptor)
            self.descriptor = -1
