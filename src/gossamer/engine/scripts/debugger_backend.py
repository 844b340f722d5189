"""What the debugger of scripts asks of the layer above: to be alone with its client.

The engine's own version has no sockets, so no client can debug there.
"""

from mypy_extensions import mypyc_attr

from gossamer.engine.client import Client


@mypyc_attr(allow_interpreted_subclasses=True)
class DebuggerBackend:
    """One session at a time."""

    def refusal(self, client: Client) -> bytes | None:
        """Why this client cannot debug, or None."""
        return b"ERR the Lua debugger is not available in this server"

    def begin(self, client: Client, apart: bool) -> bool:
        """Talk to the client from now on; `apart`: in a process of its own, whose changes nobody else sees.

        False in the process that goes on serving other clients; it has given this client away.
        """
        return False

    def read(self) -> list[bytes] | None:
        """Wait for the client's next request; None when it is gone."""
        return None

    def write(self, reply: bytes) -> None:
        """Send at once."""

    def end(self, reply: bytes) -> None:
        """The script is over: send its reply. A process of its own ends here."""
