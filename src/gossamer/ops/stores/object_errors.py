"""Explains the errors of the object store library obstore, and classifies them as temporary or permanent.

The library has one exception class for most failures. Its text has the request, the status and the body of
the reply, and after a blank line the chain of causes.
"""

from __future__ import annotations

import html
import re
from collections.abc import Callable
from typing import Final, NamedTuple, TypeVar

from gossamer.ops.common.errors import TLS_FAILURES, ErrorCause
from gossamer.ops.stores.retries import TemporaryFailure

STATUS: Final = re.compile(r"status code: (\d{3})([A-Za-z ]*)")
TEMPORARY_STATUSES: Final = ("408", "429", "500", "502", "503", "504", "520", "521", "522", "523", "524")
TEMPORARY_CODES: Final = ("RequestTimeout", "SlowDown", "InternalError", "ConditionalRequestConflict")
# The library repeats a request with its first signature, so after a long wait a new request may still succeed.
STALE_CODES: Final = ("ExpiredToken", "RequestTimeTooSkewed", "AuthenticationFailed")
CREDENTIAL_REQUEST: Final = re.compile(r"/latest/api/token|/computeMetadata/v1/|/metadata/identity/")
NETWORK_CAUSES: Final = (  # (pattern, explanation, cause); the first pattern found in the library's causes applies
    ("dns error", "the host name cannot be resolved", ErrorCause.UNKNOWN_HOST),
    ("ConnectionRefused", "connection refused", ErrorCause.REFUSED),
    ("InvalidCertificate", "its TLS certificate is not accepted", ErrorCause.CERTIFICATE_REJECTED),
    ("InvalidMessage", "it does not speak TLS", ErrorCause.TLS),
    ("Unreachable", "no route to the host", ErrorCause.NO_ROUTE),
    ("kind: Timeout|TimedOut", "no answer in time", ErrorCause.TIMED_OUT),
    ("kind: Connect", "cannot connect", None),
    ("kind: (Request|Interrupted|Body)|hyper::Error", "the connection was lost", ErrorCause.RESET),
)
BODY_MAX: Final = 200

T = TypeVar("T")


class Explanation(NamedTuple):
    reason: str  # one line, without URL signatures
    is_temporary: bool
    cause: ErrorCause | None = None
    status: int = 0  # of the HTTP reply, if there was one


def element(name: str, text: str) -> str:
    found = re.search(f"<{name}>(.*?)</{name}>", text, re.DOTALL)
    return " ".join(html.unescape(found[1]).split()) if found else ""


def explained(error: Exception) -> Explanation:
    """What an error of the library means."""
    text, _, causes = str(error).partition("\n\nDebug source:")
    host = found[1] if (found := re.search(r" (https?://[^/\s]+)", text)) else ""
    code = element("Code", text)
    if status := STATUS.search(text):
        body = " ".join(re.sub(r"<[^>]*>|\?\S+", " ", text[status.end() :].lstrip(":")).split())[:BODY_MAX]
        reason = f"{code}: {element('Message', text)}".rstrip(": ") if code else body
        is_temporary = status[1] in TEMPORARY_STATUSES or code in TEMPORARY_CODES
        is_temporary |= code in STALE_CODES and bool(re.search(r"after \d+ retries", text))
        reason = f"{reason} (HTTP {status[1]}{status[2].rstrip()})".lstrip()
        return Explanation(reason, is_temporary, status=int(status[1]))
    for pattern, reason, cause in NETWORK_CAUSES if "HTTP error" in text else ():
        if re.search(pattern, causes):
            if CREDENTIAL_REQUEST.search(text):
                return Explanation(f"no credentials are set, and {host} gives none: {reason}", True)
            return Explanation(f"{host}: {reason}" if host else reason, cause not in TLS_FAILURES, cause)
    if code:  # S3 may report the failure of a multipart upload with status 200
        return Explanation(f"{code}: {element('Message', text)}", code in TEMPORARY_CODES)
    return Explanation(re.sub(r"\?\S+", "", text.strip().partition("\n")[0]) or type(error).__name__, False)


def translated(call: Callable[[], T]) -> T:
    """Call the library. Turn its errors into TemporaryFailure, or re-raise permanent ones with a readable message."""
    try:
        return call()
    except Exception as error:
        from obstore.exceptions import BaseError

        if not isinstance(error, (BaseError, FileNotFoundError)):
            raise
        reason, is_temporary, cause, status = explained(error)
        if is_temporary:
            is_connected = "kind: Connect," not in str(error) and not CREDENTIAL_REQUEST.search(str(error))
            raise TemporaryFailure(reason, is_connected, cause, status) from None
        raise type(error)(reason) from None
