"""The causes of the tools' errors, and the errors that end a tool's job with one line.

A cause is set once, where the error arises: from the socket or TLS error (`socket_errors.py`), or from the server's
reply (`refusals.py`). An error that is raised `from` another, or `from None` while handling it, keeps its cause
(`cause_of`). Code decides by the cause, never by the message.
"""

from __future__ import annotations

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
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
    """Why a server cannot be used, or a job cannot continue. Recordings store the values."""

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
    OUT_OF_MEMORY = "out-of-memory"
    UNAVAILABLE = "unavailable"  # it lacks the command, or has disabled it
    ERROR_REPLY = "error-reply"  # any other error

    # This process
    USAGE = "usage"  # the command line is wrong
    NOT_ALLOWED = "not-allowed"  # the address is not in `allowed-peers`
    OUT_OF_FILES = "out-of-files"
    TLS_OPTIONS = "tls-options"  # its own certificates or ciphers cannot be used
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
        ErrorCause.OUT_OF_MEMORY,
        ErrorCause.UNAVAILABLE,
        ErrorCause.ERROR_REPLY,
    }
)
NO_HINT: Final = ""


class ToolError(Exception):
    """An error with a message for people, and a cause for code."""

    def __init__(self, message: str = "", cause: ErrorCause | None = None, hint: str | None = None) -> None:
        super().__init__(message)
        self.cause = cause  # None if no ErrorCause describes it
        self.hint = hint  # the next step; None: the usual one for its cause; NO_HINT: the message has it


def wrapped_errors(error: BaseException | None) -> Iterator[BaseException]:
    """An error, the one that it was raised `from` or in place of, and so on.

    An error that merely occurs while another is handled, as in a cleanup, does not wrap that one.
    """
    seen: list[BaseException] = []
    while error is not None and error not in seen:
        yield error
        seen.append(error)
        error = (error.__cause__ or error.__context__) if error.__suppress_context__ else None


def cause_of(error: BaseException | None) -> ErrorCause | None:
    """The cause of an error, or else of the nearest one that it wraps."""
    for each in wrapped_errors(error):
        if isinstance(each, ToolError) and each.cause is not None:
            return each.cause
    return None


def foremost_cause(causes: Iterable[ErrorCause | None]) -> ErrorCause | None:
    """The cause that stands for several failures: that of the login or the permissions, or else a missing server."""
    known = [cause for cause in causes if cause is not None]
    for group in ({ErrorCause.LOGIN}, {ErrorCause.PERMISSION}, NO_LISTENER | NO_CONTACT):
        for cause in known:
            if cause in group:
                return cause
    return known[0] if known else None


def hint_of(error: BaseException | None) -> str | None:
    """The hint of an error, or else of the nearest one that it wraps."""
    for each in wrapped_errors(error):
        if isinstance(each, ToolError) and each.hint is not None:
            return each.hint
    return None


class DataError(ToolError):
    """A job cannot continue; the message says why."""


class NeedsOperator(Exception):
    """A base class of the errors that do not pass by themselves; see stalls.py."""
