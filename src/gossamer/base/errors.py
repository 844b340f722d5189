"""Expected exceptions: a peer's error (a reply), corrupt input (an offset and a reason), and a deliberate server exit.

Any other exception is a bug: it is logged, and one client gets an error instead of its reply.
"""

from typing import Final

__all__: Final = [
    "CommandError",
    "ConfigError",
    "CorruptError",
    "GossamerError",
    "MissingExtra",
    "NewerVersionError",
    "ProtocolError",
    "ServerEnds",
    "UnsupportedError",
]


class GossamerError(Exception):
    """Root of every error that Gossamer raises on purpose."""


class CommandError(GossamerError):
    """A command failed; `message` is the complete error reply without the leading '-'."""

    def __init__(self, message: bytes) -> None:
        super().__init__(message)
        self.message = message


class MissingExtra(CommandError):
    """An optional library is not installed; the message says how to get it."""


class ProtocolError(GossamerError):
    """The client violated the protocol: it gets `-ERR Protocol error: <reason>` and is disconnected."""

    def __init__(self, reason: bytes) -> None:
        super().__init__(reason)
        self.reason = reason


class CorruptError(GossamerError):
    """A file or payload is corrupt: where (a byte offset) and why."""

    def __init__(self, reason: str, offset: int = -1) -> None:
        super().__init__(f"{reason} at offset {offset}" if offset >= 0 else reason)
        self.reason = reason
        self.offset = offset

    def describe(self) -> str:
        """The message to show after the file's name."""
        return f"damaged: {self}"


class TruncatedError(CorruptError):
    """The input ends before its content does."""


class UnsupportedError(CorruptError):
    """The input may be intact, but holds something that this release cannot load."""

    def describe(self) -> str:
        return self.reason


class NewerVersionError(UnsupportedError):
    """The input states an RDB version newer than any that this release knows."""


class ConfigError(GossamerError):
    """A directive or its value cannot be accepted."""


class TlsConfigError(ConfigError):
    """The certificates or the TLS settings cannot be used."""


class ServerEnds(GossamerError):
    """The server cannot continue, for the reason in the message.

    Any other exception that escapes a request or a timer is a bug, which closes one client's connection.
    """
