"""Explains the errors of the object store library obstore, and classifies them as temporary or permanent.

The library has one exception class for most failures. Its text has the request, the status and the body of
the reply, and after a blank line the chain of causes.
"""

from __future__ import annotations

import html
import re
from collections.abc import Callable
from typing import Final, NamedTuple

from gossamer.ops.common.errors import TLS_FAILURES, ErrorCause
from gossamer.ops.stores.retries import TemporaryFailure

STATUS: Final = re.compile(r"status code: (\d{3})([A-Za-z ]*)")
TEMPORARY_STATUSES: Final = ("408", "429", "500", "502", "503", "504", "520", "521", "522", "523", "524")
TEMPORARY_CODES: Final = ("RequestTimeout", "SlowDown", "InternalError", "ConditionalRequestConflict")
# The library repeats a request with its first signature, so after a long wait a new request may still succeed.
STALE_CODES: Final = ("ExpiredToken", "RequestTimeTooSkewed", "AuthenticationFailed")
# These refuse every request, so they say nothing about the object that was asked for.
LOGIN_CODES: Final = (*STALE_CODES, "InvalidAccessKeyId", "InvalidToken", "SignatureDoesNotMatch")
# S3's Glacier classes and Azure's archive tier. Google's archive class can be read like any other.
ARCHIVE_TIER_CODES: Final = ("InvalidObjectState", "BlobArchived", "BlobBeingRehydrated")
# Amazon's code for this is the general InvalidRequest, so only the message identifies it.
CHECKSUM_DEMAND: Final = re.compile(r"Content-MD5.* required|required.* Content-MD5", re.IGNORECASE)
CREDENTIAL_REQUEST: Final = re.compile(r"/latest/api/token|/computeMetadata/v1/|/metadata/identity/")
NETWORK_CAUSES: Final = (  # (pattern, explanation, cause); the first pattern found in the library's causes applies
    ("dns error", "the host name cannot be resolved", ErrorCause.UNKNOWN_HOST),
    ("ConnectionRefused", "connection refused", ErrorCause.REFUSED),
    (
        "UnknownIssuer|BadSignature",
        "its TLS certificate is not from a trusted CA; name the CA's PEM file in AWS_CA_BUNDLE for an S3 store, "
        "or else in SSL_CERT_FILE",
        ErrorCause.UNKNOWN_CA,
    ),
    (
        "NotValidForName",
        "its TLS certificate is for another name; use a host name that the certificate lists",
        ErrorCause.CERTIFICATE_REJECTED,
    ),
    (
        r"InvalidCertificate\(\s*(Expired|NotValidYet)",
        "its TLS certificate has expired or is not valid yet; renew it, or correct this machine's clock",
        ErrorCause.SERVER_CERTIFICATE_EXPIRED,
    ),
    (
        "CaUsedAsEndEntity",
        "its TLS certificate is that of a CA; give the store a server certificate, which has CA:FALSE",
        ErrorCause.CERTIFICATE_REJECTED,
    ),
    ("InvalidCertificate", "its TLS certificate is not accepted", ErrorCause.CERTIFICATE_REJECTED),
    ("InvalidMessage", "it does not speak TLS", ErrorCause.TLS),
    ("Unreachable", "no route to the host", ErrorCause.NO_ROUTE),
    ("kind: Timeout|TimedOut", "no answer in time", ErrorCause.TIMED_OUT),
    ("kind: Connect", "cannot connect", None),
    ("kind: (Request|Interrupted|Body)|hyper::Error", "the connection was lost", ErrorCause.RESET),
)
BODY_MAX: Final = 200


class ChecksumRequired(Exception):
    """The bucket accepts only uploads that have a checksum header."""


class ObjectRefused(Exception):
    """The store works, but refuses to return this object."""


class Explanation(NamedTuple):
    reason: str  # one line, without URL signatures
    is_temporary: bool
    cause: ErrorCause | None = None
    status: int = 0  # of the HTTP reply, if there was one
    code: str = ""  # the provider's name for the error in that reply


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
        return Explanation(reason, is_temporary, status=int(status[1]), code=code)
    for pattern, reason, cause in NETWORK_CAUSES if "HTTP error" in text else ():
        if re.search(pattern, causes):
            if CREDENTIAL_REQUEST.search(text):
                return Explanation(f"no credentials are set, and {host} gives none: {reason}", True)
            return Explanation(f"{host}: {reason}" if host else reason, cause not in TLS_FAILURES, cause)
    if code:  # S3 may report the failure of a multipart upload with status 200
        return Explanation(f"{code}: {element('Message', text)}", code in TEMPORARY_CODES)
    return Explanation(re.sub(r"\?\S+", "", text.strip().partition("\n")[0]) or type(error).__name__, False)


def object_refusal(error: Exception) -> ObjectRefused | None:
    """The error of a download, if it concerns the object: its storage class, its permissions or its encryption key."""
    found = explained(error)
    if found.is_temporary or found.status not in (400, 403, 409) or found.code in LOGIN_CODES:
        return None
    if found.code in ARCHIVE_TIER_CODES:
        return ObjectRefused(
            f"it is in an archive tier, and must first be retrieved from there: {found.reason}"
        )
    return ObjectRefused(found.reason)


def translated[T](call: Callable[[], T]) -> T:
    """Call the library. Turn its errors into TemporaryFailure, or re-raise permanent ones with a readable message."""
    try:
        return call()
    except Exception as error:
        from obstore.exceptions import BaseError

        if not isinstance(error, (BaseError, FileNotFoundError)):
            raise
        reason, is_temporary, cause, status, _ = explained(error)
        if is_temporary:
            is_connected = "kind: Connect," not in str(error) and not CREDENTIAL_REQUEST.search(str(error))
            raise TemporaryFailure(reason, is_connected, cause, status) from None
        if status == 400 and CHECKSUM_DEMAND.search(element("Message", str(error))):
            raise ChecksumRequired(reason) from None
        raise type(error)(reason) from None
