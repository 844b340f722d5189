"""Errors of commands that are replayed from an AOF or from a primary: which of them mean that data is missing."""

from typing import Final

from gossamer.config.config import Config

# These change no data, except CLUSTER FLUSHSLOT. CLUSTER fails whenever gossip lags behind the replication stream.
_WITHOUT_DATA: Final = frozenset((b"cluster", b"ping", b"replconf", b"publish", b"spublish"))
_SHOWN_BYTES: Final = 200


def loses_data(argv: list[bytes]) -> bool:
    """Whether the data set may differ from its source once this command has failed."""
    name = argv[0].lower()
    return name not in _WITHOUT_DATA or (
        name == b"cluster" and len(argv) > 1 and argv[1].lower() == b"flushslot"
    )


def printable(text: bytes) -> str:
    """Text that is safe in one line of the log or of INFO."""
    return "".join([chr(code) if 32 <= code < 127 else "?" for code in text[:_SHOWN_BYTES].strip()])


def error_for_log(config: Config, message: bytes) -> str:
    """An error reply for the log. It may quote user data, so `hide-user-data-from-log` leaves only its code."""
    return printable(message.partition(b" ")[0] if config.settings.hide_user_data_from_log else message)
