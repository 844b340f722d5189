"""The event loop's callbacks for ready descriptors."""

from typing import Final

from mypy_extensions import i64

from gossamer.engine.client import Client

READ_BYTES: Final = 65536
BROKEN: Final = -1  # instead of the bytes that a socket has accepted


class Endpoint:
    """Something with a descriptor that the loop calls when it is ready."""

    def on_readable(self) -> None:
        raise NotImplementedError

    def on_writable(self) -> None:
        """The descriptor is writable again."""

    def continue_handshake(self) -> None:
        """Its TLS handshake has its turn (handshakes.py)."""

    def is_closed(self) -> bool:
        return False

    def on_bug(self) -> None:
        """A callback above raised an unexpected exception: close the endpoint if it serves a single peer."""


class ClientEndpoint(Endpoint):
    """An endpoint whose on_readable() has two steps, so that the loop can read from several before any request runs."""

    def __init__(self, client: Client) -> None:
        self.client: Client = client
        self.read_index: i64 = (
            -1
        )  # of its read in the I/O threads' batch, until read_input() takes the result

    def read_input(self) -> bool:
        """Read from the socket; returns whether run_input() must follow."""
        raise NotImplementedError

    def single_request(self) -> list[bytes] | None:
        """The request that run_input() would run, if it is short and the only one."""
        raise NotImplementedError

    def run_input(self) -> None:
        """Run the requests that were read."""
        raise NotImplementedError

    def may_read_ahead(self) -> bool:
        """Whether read_input() would read READ_BYTES, whatever other clients' requests do before it."""
        raise NotImplementedError

    def record_write(self, output: bytes | list[bytes], sent: i64) -> bool:
        """Take the result of its write in a batch, with no effect on others. If False, after_short_write() follows."""
        raise NotImplementedError

    def after_short_write(self, sent: i64) -> None:
        raise NotImplementedError
