"""The causes of the tools' errors, and the errors that end a tool's job with one line.

A cause is set once, where the error arises: from the socket or TLS error (`socket_errors.py`), or from the server's
reply (`refusals.py`). Code decides by the cause, never by the message.
"""

from __future__ import annotations

TYPE_CHECKING = False
if TYPE_CHECKING:
    from enum import StrEnum
    from typing import Final
else:

    class StrEnum(str):
        """The part of `enum.StrEnum` that is needed here. Importing `enum` would slow down every `redis-cli ping`."""

        def __init_subclass__(cls) -> None:
            cls.__members__ = {}
            for name in filter(str.isupper, list(vars(cls))):
                member = cls.__members__[name] = cls(getattr(cls, name))
                member.name, member.value = name, str(member)
                setattr(cls, name, member)

        def __reduce_ex__(self, protocol: int) -> tuple[object, ...]:
            return getattr, (type(self), self.name)  # so a copy is the member itself


class ErrorCause(StrEnum):
    """Why a server cannot be used. Recordings store the values."""

    # The network
    REFUSED = "refused"
    NO_SOCKET = "no-socket"  # the file of a unix socket does not exist
    UNKNOWN_HOST = "unknown-host"
    NO_ROUTE = "no-route"
    TIMED_OUT = "timed-out"
    RESET = "reset"
    CLOSED = "closed"  # by the server
    TUNNEL = "tunnel"  # ssh has failed, which says nothing about the server

    # TLS
    HANDSHAKE_TIMED_OUT = "handshake-timed-out"  # after the server has accepted the connection
    UNKNOWN_CA = "unknown-ca"  # we do not trust the issuer of the server's certificate
    SERVER_CERTIFICATE_EXPIRED = "server-certificate-expired"
    CLIENT_CERTIFICATE_EXPIRED = "client-certificate-expired"
    CERTIFICATE_REJECTED = "certificate-rejected"  # by either side, for another reason
    TLS = "tls"  # any other failure, such as a port without TLS

    # The server's reply
    LOGIN = "login"
    PERMISSION = "permission"
    BUSY = "busy"  # a script or a module's command runs
    LOADING = "loading"
    PROTECTED = "protected"  # protected mode
    FULL = "full"  # it has `maxclients` clients
    ERROR_REPLY = "error-reply"  # any other error

    # This process
    NOT_ALLOWED = "not-allowed"  # the address is not in `allowed-peers`
    OUT_OF_FILES = "out-of-files"
    NOT_CONNECTED = "not-connected"  # the first attempt to connect has not ended
    OTHER_SERVER = "other-server"  # an unrelated server answers at the address


# Nothing listens at the address.
NO_LISTENER: Final = frozenset({ErrorCause.REFUSED, ErrorCause.NO_SOCKET, ErrorCause.UNKNOWN_HOST})
TIMEOUTS: Final = frozenset({ErrorCause.TIMED_OUT, ErrorCause.HANDSHAKE_TIMED_OUT})
# Nothing comes back from the address, so the server may be running.
NO_CONTACT: Final = TIMEOUTS | {ErrorCause.NO_ROUTE}
# The server has ended a connection that it had accepted.
DISCONNECTIONS: Final = frozenset({ErrorCause.RESET, ErrorCause.CLOSED})
CERTIFICATE_FAILURES: Final = frozenset(
    {
        ErrorCause.UNKNOWN_CA,
        ErrorCause.SERVER_CERTIFICATE_EXPIRED,
        ErrorCause.CLIENT_CERTIFICATE_EXPIRED,
        ErrorCause.CERTIFICATE_REJECTED,
    }
)
TLS_FAILURES: Final = CERTIFICATE_FAILURES | {ErrorCause.TLS, ErrorCause.HANDSHAKE_TIMED_OUT}
# The error is the server's own reply, so the server is running.
SERVER_REPLIES: Final = frozenset(
    {
        ErrorCause.LOGIN,
        ErrorCause.PERMISSION,
        ErrorCause.BUSY,
        ErrorCause.LOADING,
        ErrorCause.PROTECTED,
        ErrorCause.FULL,
        ErrorCause.ERROR_REPLY,
    }
)


class ToolError(Exception):
    """An error with a message for people, and a cause for code."""

    def __init__(self, message: str = "", cause: ErrorCause | None = None, hint: str = "") -> None:
        super().__init__(message)
        self.cause = cause  # None if no ErrorCause describes it
        self.hint = hint  # the next step, if the usual one for its cause does not apply


class DataError(ToolError):
    """A job cannot continue; the message says why."""


class NeedsOperator(Exception):
    """A base class of the errors that do not pass by themselves; see stalls.py."""
