"""What is raised on purpose: the peer's fault (a reply), damaged input (an offset and a reason), and the server's end.

Anything else that is raised is a bug of ours: it costs one client its reply and is logged.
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
    """A command cannot be carried out; `message` is the whole error reply without the leading '-'."""

    def __init__(self, message: bytes) -> None:
        super().__init__(message)
        self.message = message


class MissingExtra(CommandError):
    """An optional library is not installed; the message says how to get it."""


class ProtocolError(GossamerError):
    """The client broke the protocol: the reply is `-ERR Protocol error: <reason>`, then a close."""

    def __init__(self, reason: bytes) -> None:
        super().__init__(reason)
        self.reason = reason


class CorruptError(GossamerError):
    """Bytes of a file or a payload are damaged: where (offset in bytes) and why."""

    def __init__(self, reason: str, offset: int = -1) -> None:
        super().__init__(f"{reason} at offset {offset}" if offset >= 0 else reason)
        self.reason = reason
        self.offset = offset

    def describe(self) -> str:
        """What to tell a user after the name of the file."""
        return f"damaged: {self}"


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
    """The server cannot go on, for the reason in the text.

    Any other exception that reaches the end of a request or of a timer is a bug, which costs one client its connection.
    """
