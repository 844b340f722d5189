"""Host: the server's access to its process and to the operating system.

This implementation is for a server with its own process, and uses real limits, files, children and sockets. A
server inside another program's process gets a different Host (testing/runtime/host.py) and is otherwise unchanged.
"""

import os
import signal
import socket
import time
from collections.abc import Callable
from typing import Any, Final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.disk import Disk
from gossamer.base.processes import Background, ChildPipe, Processes
from gossamer.persistence.persistence import Persistence
from gossamer.server.network.endpoint import Endpoint
from gossamer.server.network.listener import listen_addresses
from gossamer.server.network.poller import Poller, new_poller
from gossamer.server.process.pipe import SystemPipe
from gossamer.server.process.process import grant_descriptors
from gossamer.server.storage import SystemBackground, SystemDisk

AddTimer = Callable[[i64, Callable[[], int]], object]
Target = tuple[int, Any]  # an address family and a socket address
IN_PROGRESS: Final = (0, 115, 36, 11)  # EINPROGRESS of Linux and of the BSDs, EAGAIN of a unix socket


@mypyc_attr(allow_interpreted_subclasses=True)
class Host:
    """The Host of a server that has its own process."""

    # -- the process --------------------------------------------------------------------------------------

    def grant_descriptors(self, wanted: int) -> int:
        """Raise the open file limit to `wanted`, or as far as the system allows; returns the result."""
        return grant_descriptors(wanted)

    def random_bytes(self, count: int) -> bytes:
        """Random bytes for secrets."""
        return os.urandom(count)

    def new_identity(self) -> bytes:
        """Forty random hex digits, for a run ID or a replication ID."""
        return self.random_bytes(20).hex().encode()

    def attach(self, persistence: Persistence) -> None:
        """The server is about to load its data set."""

    def ready(self, add_timer: AddTimer, stop: Callable[[], None]) -> None:
        """The data set is loaded and the server is ready. Both callbacks belong to its event loop."""

    def sleep(self, seconds: float) -> None:
        """Block the whole server (DEBUG SLEEP)."""
        time.sleep(max(0.0, seconds))

    def crash(self, how: bytes) -> None:
        """Crash immediately, by "segfault" or "abort"."""
        signal.raise_signal(signal.SIGSEGV if how == b"segfault" else signal.SIGABRT)

    def exit(self, status: int) -> None:
        """Exit the process immediately, without cleanup."""
        os._exit(status)

    # -- files and children -------------------------------------------------------------------------------

    def path_of(self, name: str) -> str:
        """The path of a file that the server names relative to its directory."""
        return name

    def sync(self, descriptor: int) -> None:
        """Return when everything written to this descriptor is on the disk."""
        os.fsync(descriptor)

    def sync_directory(self, path: str) -> None:
        """Return when every creation, renaming and removal in the directory is on the disk."""
        SystemDisk().sync_directory(path)

    def new_disk(self) -> Disk:
        """The directory in which the server keeps its files."""
        return SystemDisk()

    def new_processes(self) -> Processes | None:
        """The implementation of child processes for snapshots; None selects real fork()."""
        return None

    def new_background(self) -> Background:
        """The background thread that syncs files."""
        return SystemBackground()

    def give_up(self, text: str) -> None:
        """Exit immediately, because `appendfsync always` cannot be honored. `text` has already been logged."""
        self.exit(1)

    def new_pipe(self, add: Callable[[int, Endpoint], None], remove: Callable[[int], None]) -> ChildPipe:
        """A pipe from the next child. `add` and `remove` register and unregister the server's end with its event
        loop."""
        return SystemPipe(add, remove)

    # -- the network --------------------------------------------------------------------------------------

    def new_poller(self) -> Poller:
        """A poller for the sockets that this Host creates."""
        return new_poller()

    def listen(self, addresses: list[str], port: int, backlog: int) -> list[socket.socket]:
        """A listening socket for each address; raises ListenError."""
        return listen_addresses(addresses, port, backlog)

    def start_connect(self, host: bytes, port: int, source: bytes) -> socket.socket:
        """A socket that is connecting to an address. Raises OSError on immediate failure.

        `source` is the local address to bind; if that fails, the system chooses one, as in Redis.
        """
        targets = resolve(host, port)
        try:
            return connect_to_first(targets, resolve(source, 0) if source else [])
        except OSError:
            if not source:
                raise
            return connect_to_first(targets, [])


def resolve(host: bytes, port: int) -> list[Target]:
    """The socket addresses of a name or an address; raises OSError."""
    try:
        found = socket.getaddrinfo(os.fsdecode(host), port, type=socket.SOCK_STREAM)
    except UnicodeError:
        raise OSError(22, "Invalid host name") from None
    return [(family, address) for family, _, _, _, address in found]


def connect_to_first(targets: list[Target], sources: list[Target]) -> socket.socket:
    """A socket connecting to the first usable target, bound to one of `sources` if any are given. Raises OSError."""
    problem: OSError = OSError("no address")
    for family, address in targets:
        try:
            sock = socket.socket(family, socket.SOCK_STREAM)
        except OSError as error:
            problem = error
            continue
        try:
            sock.setblocking(False)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if sources:
                bind_to(sock, family, sources)
            error_number = sock.connect_ex(address)
            if error_number not in IN_PROGRESS:
                raise OSError(error_number, os.strerror(error_number))
        except OSError as failure:
            sock.close()
            problem = failure
            continue
        return sock
    raise problem


def bind_to(sock: socket.socket, family: int, sources: list[Target]) -> None:
    """Bind to the first of these addresses that this machine has; raises OSError where it has none."""
    problem: OSError = OSError(99, "Cannot assign requested address")
    for source_family, address in sources:
        if source_family == family:
            try:
                sock.bind(address)
            except OSError as error:
                problem = error
                continue
            return
    raise problem
