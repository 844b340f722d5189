"""Explains the errors of the object store library obstore, and classifies them as temporary or permanent.

The library has one exception class for most failures. Its text has the request, the status and the body of
the reply, and after a blank line the chain of causes.
"""

from __future__ import annotations

import html
import re
from collections.abc import Callable
from typing import Final, TypeVar

from gossamer.ops.stores.retries import TemporaryFailure

STATUS: Final = re.compile(r"status code: (\d{3})([A-Za-z ]*)")
TEMPORARY_STATUSES: Final = ("408", "429", "500", "502", "503", "504", "520", "521", "522", "523", "524")
TEMPORARY_CODES: Final = ("RequestTimeout", "SlowDown", "InternalError", "ConditionalRequestConflict")
# The library repeats a request with its first signature, so after a long wait a new request may still succeed.
STALE_CODES: Final = ("ExpiredToken", "RequestTimeTooSkewed", "AuthenticationFailed")
CREDENTIAL_REQUEST: Final = re.compile(r"/latest/api/token|/computeMetadata/v1/|/metadata/identity/")
NETWORK_CAUSES: Final = (  # (pattern, explanation); the first pattern found in the causes applies
    ("dns error", "the host name cannot be resolved"),
    ("ConnectionRefused", "connection refused"),
    ("InvalidCertificate", "its TLS certificate is not accepted"),
    ("InvalidMessage", "it does not speak TLS"),
    ("Unreachable", "no route to the host"),
    ("kind: Timeout|TimedOut", "no answer in time"),
    ("kind: Connect", "cannot connect"),
    ("kind: (Request|Interrupted|Body)|hyper::Error", "the connection was lost"),
)
BODY_MAX: Final = 200

T = TypeVar("T")


def element(name: str, text: str) -> str:
    found = re.search(f"<{name}>(.*?)</{name}>", text, re.DOTALL)
    return " ".join(html.unescape(found[1]).split()) if found else ""


def explained(error: Exception) -> tuple[str, bool]:
    """One line that gives the cause, and whether it is temporary. URL signatures are removed."""
    text, _, causes = str(error).partition("\n\nDebug source:")
    host = found[1] if (found := re.search(r" (https?://[^/\s]+)", text)) else ""
    code = element("Code", text)
    if status := STATUS.search(text):
        body = " ".join(re.sub(r"<[^>]*>|\?\S+", " ", text[status.end() :].lstrip(":")).split())[:BODY_MAX]
        reason = f"{code}: {element('Message', text)}".rstrip(": ") if code else body
        is_temporary = status[1] in TEMPORARY_STATUSES or code in TEMPORARY_CODES
        is_temporary |= code in STALE_CODES and bool(re.search(r"after \d+ retries", text))
        return f"{reason} (HTTP {status[1]}{status[2].rstrip()})".lstrip(), is_temporary
    for pattern, reason in NETWORK_CAUSES if "HTTP error" in text else ():
        if re.search(pattern, causes):
            if CREDENTIAL_REQUEST.search(text):
                return f"no credentials are set, and {host} gives none: {reason}", True
            return f"{host}: {reason}" if host else reason, "TLS" not in reason
    if code:  # S3 may report the failure of a multipart upload with status 200
        return f"{code}: {element('Message', text)}", code in TEMPORARY_CODES
    return re.sub(r"\?\S+", "", text.strip().partition("\n")[0]) or type(error).__name__, False


def translated(call: Callable[[], T]) -> T:
    """Call the library. Turn its errors into TemporaryFailure, or re-raise permanent ones with a readable message."""
    try:
        return call()
    except Exception as error:
        from obstore.exceptions import BaseError

        if not isinstance(error, (BaseError, FileNotFoundError)):
            raise
        reason, is_temporary = explained(error)
        if is_temporary:
            is_connected = "kind: Connect," not in str(error) and not CREDENTIAL_REQUEST.search(str(error))
            raise TemporaryFailure(reason, is_connected) from None
        raise type(error)(reason) from None
