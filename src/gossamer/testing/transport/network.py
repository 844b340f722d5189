"""In-memory sockets, whose other end is in the same process.

Owns the bytes sent but not yet read, and the poller events for these sockets. A server uses them like any other
socket: it reads, writes, accepts and connects. The same poller may also hold real sockets.

Invariants: bytes arrive in order, or the connection is lost. A closed socket reads nothing more; its peer reads the
remaining data and then EOF.
"""

from __future__ import annotations

import errno
import socket
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Self

from gossamer.server.network.listener import ListenError
from gossamer.server.network.poller import READ, WRITE, Poller, new_poller
from gossamer.system.sockets import error_text

FIRST_NUMBER = 8192  # first memory socket number, above all real descriptors
FIRST_PORT = 49152  # the first source port of connections
PORT_MAX = 65535
Address = tuple[str, int]
if TYPE_CHECKING:
    Socket = socket.socket
else:
    Socket = object  # `socket.socket` may be patched (gevent, pytest-socket)


def no_callback() -> None:
    """The default callback: does nothing."""


class MemorySocket(Socket):
    """One end of a connection. It has no descriptor; `number` takes its place."""

    def __init__(self, local: Address, remote: Address) -> None:
        self.local = local
        self.remote = remote
        self.number = -1
        self.inbox: deque[bytes] = deque()
        self.offset = 0  # how many bytes of the first piece have been read
        self.peer: MemorySocket | None = None
        self.ended = False  # nothing more will arrive
        self.is_closed = False
        self.error = 0  # errno, if the connection failed
        self.is_connecting = False  # a partition delays both success and failure
        self.owner: MemoryPoller | None = None  # the poller of the server at this end; None for a client
        self.network: Network | None = None  # for partitions; set only between servers
        self.on_arrival: Callable[[], None] = no_callback
        self.on_close: Callable[[], None] = no_callback

    # -- the socket interface -----------------------------------------------------------------------------

    def recv(self, size: int, flags: int = 0) -> bytes:
        inbox = self.inbox
        if not inbox:
            if self.ended:
                return b""
            raise BlockingIOError(errno.EAGAIN, "nothing has arrived")
        data = inbox[0]
        if self.offset == 0 and len(data) <= size:
            inbox.popleft()
            return data
        piece = data[self.offset : self.offset + size]
        self.offset += len(piece)
        if self.offset == len(data):
            inbox.popleft()
            self.offset = 0
        return piece

    def send(self, data: Any, flags: int = 0) -> int:
        peer = self.peer
        if peer is None:
            raise BrokenPipeError(errno.EPIPE, "Broken pipe")
        if not len(data):
            return 0  # the peer would mistake empty data for EOF
        if self.network is not None and self.network.is_cut(self.owner, peer.owner):
            self.network.late.append((peer, bytes(data)))
        else:
            peer.on_bytes(bytes(data))
        return len(data)

    def on_bytes(self, data: bytes) -> None:
        """Receive bytes. Empty data means that the peer has closed."""
        if self.is_closed:
            return
        if data:
            self.inbox.append(data)
        else:
            self.peer = None
            self.ended = True
        self.on_arrival()

    def close(self) -> None:
        if self.is_closed:
            return
        self.is_closed = True
        peer = self.peer
        self.peer = None
        self.inbox.clear()
        self.ended = True
        self.on_close()
        self.on_arrival = self.on_close = no_callback
        if peer is not None:
            if self.network is not None and self.network.is_cut(self.owner, peer.owner):
                self.network.late.append((peer, b""))
            else:
                peer.on_bytes(b"")

    def has_arrivals(self) -> bool:
        """Whether a read would return data or EOF."""
        return bool(self.inbox) or self.ended

    def fileno(self) -> int:
        return self.number

    def getsockname(self) -> Address:
        return self.local

    def getpeername(self) -> Address:
        return self.remote

    def getsockopt(self, *which: Any) -> Any:
        return self.error

    def setsockopt(self, *option: Any) -> None:
        """Nothing to do: the socket has no options."""

    def setblocking(self, flag: bool) -> None:
        """Nothing to do: the socket never blocks."""

    def shutdown(self, how: int) -> None:
        """Nothing to do: close() is enough."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *problem: object) -> None:
        self.close()

    @property
    def family(self) -> int:  # type: ignore[override]
        return socket.AF_INET

    def __repr__(self) -> str:
        return f"<MemorySocket {self.local[0]}:{self.local[1]} to {self.remote[0]}:{self.remote[1]}>"


class MemoryListener(MemorySocket):
    """Accepts the connections to one address."""

    def __init__(self, address: Address, poller: MemoryPoller) -> None:
        super().__init__(address, address)
        self.poller = poller
        self.waiting: deque[MemorySocket] = deque()

    def has_arrivals(self) -> bool:
        return bool(self.waiting)

    def accept(self) -> tuple[socket.socket, Any]:
        if not self.waiting:
            raise BlockingIOError(errno.EAGAIN, "nobody has come")
        accepted = self.waiting.popleft()
        self.poller.register_socket(accepted)
        return accepted, accepted.remote


class Kernel:
    """The OS poller for the real sockets of all servers, and the server that owns each socket."""

    def __init__(self) -> None:
        self.poller = new_poller()
        self.owners: dict[int, MemoryPoller] = {}

    def poll(self, timeout_s: float) -> list[tuple[int, int]]:
        """Wait until a socket is ready. dispatch_events() then dispatches the events to the servers."""
        return self.poller.poll(timeout_s)

    def dispatch_events(self, ready: list[tuple[int, int]]) -> None:
        for descriptor, mask in ready:
            owner = self.owners.get(descriptor)
            if owner is not None:
                owner.kernel_ready[descriptor] = mask


class MemoryPoller(Poller):
    """Reports which of one server's sockets are ready. It never blocks: waiting is up to the code that runs the
    loops."""

    def __init__(self, find_kernel: Callable[[], Kernel]) -> None:
        self.find_kernel = find_kernel
        self.sockets: dict[int, MemorySocket] = {}
        self.ready: dict[int, MemorySocket] = {}  # data has arrived, but may have been read already
        self.writers: dict[int, None] = {}  # sockets that want to write; they always can
        self.removed: dict[int, None] = {}  # open sockets that are not watched
        self.kernel_ready: dict[int, int] = {}  # events on this server's real sockets
        self.was_polled = False  # in this iteration of the loop
        self.while_busy: Callable[[], None] = no_callback  # called when a slow script polls again
        self.next_number = FIRST_NUMBER
        self.free_numbers: list[int] = []

    def register_socket(self, sock: MemorySocket) -> None:
        """Register a socket of this server and assign its number."""
        if self.free_numbers:
            number = self.free_numbers.pop()
        else:
            number = self.next_number
            self.next_number += 1
        sock.number = number
        sock.owner = self
        self.sockets[number] = sock
        ready, removed = self.ready, self.removed
        removed.pop(number, None)

        def arrived() -> None:
            if number not in removed:
                ready[number] = sock

        def closed() -> None:
            if self.sockets.pop(number, None) is not None:
                self.free_numbers.append(number)
                ready.pop(number, None)
                self.writers.pop(number, None)

        sock.on_arrival = arrived
        sock.on_close = closed
        if sock.has_arrivals():
            arrived()

    def set(self, descriptor: int, mask: int, known: bool) -> None:
        if descriptor < FIRST_NUMBER:
            kernel = self.find_kernel()
            kernel.owners[descriptor] = self
            kernel.poller.set(descriptor, mask, known)
            return
        if descriptor not in self.sockets:
            raise OSError(errno.EMFILE, "Too many open files")
        self.removed.pop(descriptor, None)
        if mask & WRITE:
            self.writers[descriptor] = None
        else:
            self.writers.pop(descriptor, None)
        sock = self.sockets[descriptor]
        if sock.has_arrivals():
            self.ready[descriptor] = sock

    def remove(self, descriptor: int) -> None:
        if descriptor < FIRST_NUMBER:
            kernel = self.find_kernel()
            del kernel.owners[descriptor]
            self.kernel_ready.pop(descriptor, None)
            kernel.poller.remove(descriptor)
        else:
            self.removed[descriptor] = None
            self.ready.pop(descriptor, None)
            self.writers.pop(descriptor, None)

    def has_events(self) -> bool:
        """Whether poll() would report an event."""
        if self.kernel_ready or (
            self.writers and any(not self.sockets[n].is_connecting for n in self.writers)
        ):
            return True
        # The garbage collector may close a client meanwhile.
        for number, sock in dict(self.ready).items():
            if sock.has_arrivals():
                return True
            self.ready.pop(number, None)
        return False

    def poll(self, timeout_s: float) -> list[tuple[int, int]]:
        if self.was_polled:
            self.while_busy()
        self.was_polled = True
        found: list[tuple[int, int]] = []
        if self.kernel_ready:
            found += self.kernel_ready.items()
            self.kernel_ready = {}
        for number in self.writers:
            if not self.sockets[number].is_connecting:
                found.append((number, WRITE))
        for number, sock in dict(self.ready).items():
            if sock.has_arrivals():
                found.append((number, READ))
        return found

    def close(self) -> None:
        self.sockets.clear()
        self.ready.clear()
        self.writers.clear()


class Network:
    """The in-memory network: which server listens where, and which servers are partitioned.

    As with TCP, a partition loses nothing: the data arrives when the partition has healed, if the connection
    still exists.
    """

    def __init__(self) -> None:
        self.listeners: dict[Address, MemoryListener] = {}
        self.next_port = FIRST_PORT
        self.cut_off: set[MemoryPoller] = set()  # these servers are separated from all others
        self.one_way = False  # the separated servers still receive, but what they send does not arrive
        self.cut_links: set[tuple[MemoryPoller, MemoryPoller]] = set()  # each a sender and a receiver
        # Data that a partition holds back, with its receiver.
        self.late: list[tuple[MemorySocket, bytes]] = []
        self.connecting: list[MemorySocket] = []

    def listen(self, address: Address, poller: MemoryPoller) -> MemoryListener:
        """Listen at an address. Raises ListenError if it is already in use."""
        if address in self.listeners:
            raise ListenError(
                f"Warning: Could not create server TCP listening socket {address[0]}:{address[1]}: bind: "
                f"{error_text(errno.EADDRINUSE)}"
            )
        listener = MemoryListener(address, poller)
        poller.register_socket(listener)
        self.listeners[address] = listener
        closed = listener.on_close

        def forget() -> None:
            closed()
            self.listeners.pop(address, None)
            for waiting in listener.waiting:
                waiting.close()

        listener.on_close = forget
        return listener

    def connect(self, poller: MemoryPoller, address: Address) -> MemorySocket:
        """Our end of a new connection. Raises ConnectionRefusedError if no server listens there."""
        listener = self.listeners.get(address)
        if listener is None:
            raise ConnectionRefusedError(errno.ECONNREFUSED, error_text(errno.ECONNREFUSED))
        local_address = (address[0], self.new_port())
        ours = MemorySocket(local_address, address)
        ours.network = self
        if self.is_cut(poller, listener.poller) or self.is_cut(listener.poller, poller):
            ours.is_connecting = True
            self.connecting.append(ours)
        else:
            self.join(ours, listener)
        return ours

    def join(self, ours: MemorySocket, listener: MemoryListener) -> None:
        """Create the server's end of a new connection and queue it on the listener."""
        theirs = MemorySocket(ours.remote, ours.local)
        theirs.network = self
        ours.peer, theirs.peer = theirs, ours
        listener.waiting.append(theirs)
        listener.on_arrival()

    def is_cut(self, source: MemoryPoller | None, target: MemoryPoller | None) -> bool:
        """Whether a partition stops what `source` sends to `target`. Clients reach every server."""
        if source is None or target is None:
            return False
        if (source, target) in self.cut_links:
            return True
        inside = source in self.cut_off
        return inside != (target in self.cut_off) and (inside or not self.one_way)

    def cut(self, servers: set[MemoryPoller], one_way: bool) -> None:
        self.cut_off |= servers
        self.one_way = one_way
        # Servers that were cut off one after the other reach each other again: the earlier bytes come first.
        late, self.late = self.late, []
        for sock, data in late:
            if sock.peer is None or self.is_cut(sock.peer.owner, sock.owner):
                self.late.append((sock, data))
            else:
                sock.on_bytes(data)

    def cut_link(self, source: MemoryPoller, target: MemoryPoller, one_way: bool) -> None:
        self.cut_links |= {(source, target)} if one_way else {(source, target), (target, source)}

    def heal(self) -> None:
        """End all partitions. What was sent meanwhile arrives now."""
        self.cut_off = set()
        self.cut_links = set()
        late, self.late = self.late, []
        for sock, data in late:
            sock.on_bytes(data)
        connecting, self.connecting = self.connecting, []
        for sock in connecting:
            sock.is_connecting = False
            listener = self.listeners.get(sock.remote)
            if listener is None:
                sock.error = errno.ECONNREFUSED
            elif not sock.is_closed:
                self.join(sock, listener)

    def new_port(self) -> int:
        """A source port for a new connection."""
        port = self.next_port
        self.next_port = port + 1 if port < PORT_MAX else FIRST_PORT
        return port
