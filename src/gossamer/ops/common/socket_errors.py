"""Finds the cause of a socket or TLS error from its type and its codes, because each system has its own wording."""

from __future__ import annotations

import errno
from _socket import gaierror  # `socket` itself is slow to import

from gossamer.ops.common.errors import ErrorCause

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Final

# On Windows, these names have the numbers of Winsock.
CAUSES_BY_ERRNO: Final = {
    errno.ENETDOWN: ErrorCause.NO_ROUTE,
    errno.ENETUNREACH: ErrorCause.NO_ROUTE,
    errno.EHOSTDOWN: ErrorCause.NO_ROUTE,
    errno.EHOSTUNREACH: ErrorCause.NO_ROUTE,
    errno.EMFILE: ErrorCause.OUT_OF_FILES,
}
# OpenSSL's verification codes
EXPIRED_CODE: Final = 10
UNKNOWN_ISSUER_CODES: Final = (2, 18, 19, 20)


def socket_cause(error: Exception) -> ErrorCause | None:
    """The cause of an error from resolving a name, connecting, sending or receiving."""
    if isinstance(error, TimeoutError):
        return ErrorCause.TIMED_OUT
    if isinstance(error, gaierror):
        return ErrorCause.UNKNOWN_HOST
    if isinstance(error, ConnectionRefusedError):
        return ErrorCause.REFUSED
    if isinstance(error, ConnectionError):
        return ErrorCause.RESET
    if type(error).__module__ == "ssl":  # importing it would take long
        return tls_cause(error)
    if isinstance(error, OSError) and error.errno is not None:
        return CAUSES_BY_ERRNO.get(error.errno)
    return None


def tls_cause(error: Exception) -> ErrorCause:
    """The cause of an `ssl.SSLError`."""
    verify_code = getattr(error, "verify_code", 0)
    openssl_code = getattr(error, "reason", None) or ""
    if verify_code == EXPIRED_CODE:
        return ErrorCause.SERVER_CERTIFICATE_EXPIRED
    if verify_code in UNKNOWN_ISSUER_CODES:
        return ErrorCause.UNKNOWN_CA
    if openssl_code.endswith("ALERT_CERTIFICATE_EXPIRED"):
        return ErrorCause.CLIENT_CERTIFICATE_EXPIRED
    if "CERTIFICATE" in openssl_code or openssl_code.endswith("UNKNOWN_CA"):
        return ErrorCause.CERTIFICATE_REJECTED
    return ErrorCause.TLS


def connect_cause(error: Exception, socket_path: str) -> ErrorCause | None:
    """The cause of a failure to connect. Another missing file, such as a certificate, says nothing about the server."""
    if socket_path and isinstance(error, FileNotFoundError) and error.filename in (None, socket_path):
        return ErrorCause.NO_SOCKET
    return socket_cause(error)


def handshake_cause(error: OSError) -> ErrorCause:
    """The cause of a TLS handshake that has failed as it does with a server without TLS."""
    return ErrorCause.HANDSHAKE_TIMED_OUT if isinstance(error, TimeoutError) else ErrorCause.TLS
