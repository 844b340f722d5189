"""What replication asks of the server around it: a connection to the primary, timers, and a pipe from a child."""

from collections.abc import Callable

from mypy_extensions import i64, mypyc_attr

from gossamer.base.outgoing import OutgoingHandler
from gossamer.base.processes import ChildPipe


@mypyc_attr(allow_interpreted_subclasses=True)
class ReplicationEnvironment:
    """One server has one connection to a primary at a time."""

    # -- the connection to the primary --------------------------------------------------------------------

    def connect(self, host: bytes, port: i64, handler: OutgoingHandler) -> None:
        """Begin to connect; the handler hears the result. Raises OSError where that fails at once."""
        raise NotImplementedError

    def has_connection(self) -> bool:
        """Whether there is a connection, made or being made."""
        raise NotImplementedError

    def send(self, data: bytes) -> None:
        """To the primary, now or as soon as it takes it."""
        raise NotImplementedError

    def hold(self, on: bool) -> None:
        """Read nothing more from the connection for now, or go on."""

    def disconnect(self) -> None:
        """Close the connection, if there is one; its handler hears no more."""
        raise NotImplementedError

    # -- the rest -----------------------------------------------------------------------------------------

    def connect_to_replica(
        self, host: bytes, port: i64, handler: OutgoingHandler
    ) -> tuple[Callable[[bytes], None], Callable[[], None]]:
        """Begin a further connection; returns the functions that send and close. Raises OSError."""
        raise NotImplementedError

    def open_pipe(self) -> ChildPipe:
        """A pipe from the child that is forked next. Raises OSError."""
        raise NotImplementedError

    def add_timer(self, delay_ms: i64, call: Callable[[], int]) -> None:
        """Run `call` between commands. It returns the ms until its next iteration, or a negative number to end."""
        raise NotImplementedError

    def serve_others(self, wait_s: float) -> None:
        """Within a command: serve the other connections, and wait up to `wait_s` for bytes."""
        raise NotImplementedError

    def is_ending(self) -> bool:
        """Whether the server is ending."""
        return False

    def role_changed(self) -> None:
        """This server has become a replica or a primary."""


@mypyc_attr(allow_interpreted_subclasses=True)
class LinkBackend:
    """The server around a link: its connection, and what it does with a snapshot."""

    def connect(self, host: bytes, port: i64) -> None:
        """Begin to connect; `PrimaryLink.connected()` or `lost()` follows."""
        raise NotImplementedError

    def send(self, data: bytes) -> None:
        """To the primary, now or as soon as it takes it."""
        raise NotImplementedError

    def disconnect(self) -> None:
        """Close the connection, if the link has one. The link hears no more of it."""
        raise NotImplementedError

    def hold(self, on: bool) -> None:
        """Take no further bytes from the connection for now, or take them again."""

    def begin_snapshot(self, size: i64) -> None:
        """A snapshot of so many bytes comes, or one of unknown size (-1)."""
        raise NotImplementedError

    def on_snapshot_bytes(self, data: bytes) -> None:
        """Bytes of it."""
        raise NotImplementedError

    def complete_snapshot(self) -> None:
        """The snapshot has arrived. Load it in place of the data set, then call `PrimaryLink.snapshot_loaded()`."""
        raise NotImplementedError

    def drop_snapshot(self) -> None:
        """The rest of the snapshot does not come. If it was being loaded, leave the data set empty."""
        raise NotImplementedError

    def role_changed(self) -> None:
        """This server has become a replica or a primary."""
