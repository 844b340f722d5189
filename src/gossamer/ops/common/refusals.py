"""Classifies the error replies of servers.

Managed services and proxies each have their own error text for a command that they do not offer. So the
temporary errors are listed here, and every other error counts as a denial, after which a tool may try another
method.
"""

from __future__ import annotations

import re
from typing import Final

from gossamer.ops.common.errors import ErrorCause
from gossamer.resp.errors import WRITE_PROTECTED, without_quoted_arguments

TEMPORARY: Final = re.compile(
    rb"(LOADING|BUSY|TRYAGAIN|CLUSTERDOWN|MASTERDOWN|NOMASTERLINK|READONLY|OOM|MISCONF|NOREPLICAS|MOVED|ASK|REDIRECT)\b"
    rb"|(?i:.*(bgsave failed|unable to perform background save|max number of clients|try again|temporar))"
)
LOGIN: Final = re.compile(
    rb"(WRONGPASS|NOAUTH)\b|(?i:.*(invalid (username-)?password|without any password configured|no password is set"
    rb"|(token|credentials?|authentication)\b.{0,20}\b(expired|failed|required)|(invalid|expired)( \w+)? token))"
)
NO_PASSWORD_SET: Final = (b"without any password configured", b"no password is set")
NO_QUORUM: Final = re.compile(
    rb"(EXECABORT [^:]*: )?(NOREPLICAS|CLUSTERDOWN) No quorum:|NOMASTERLINK Quorum:"
)
ERROR_CODE: Final = re.compile(rb"(?:EXECABORT [^:]*: )?(\S*)")
CAUSES_BY_CODE: Final = {
    b"NOAUTH": ErrorCause.LOGIN,
    b"WRONGPASS": ErrorCause.LOGIN,
    b"NOPERM": ErrorCause.PERMISSION,
    b"BUSY": ErrorCause.BUSY,
    b"LOADING": ErrorCause.LOADING,
    b"DENIED": ErrorCause.PROTECTED,
    b"OOM": ErrorCause.OUT_OF_MEMORY,
}
UNAVAILABLE: Final = re.compile(rb"(?i)unknown command|noperm|(not |dis)allowed|(not |un)supported|disabled")


def reply_cause(message: bytes) -> ErrorCause:
    """The cause of an error reply. Only its own code counts: MIGRATE and scripts quote the errors of others."""
    if message.removeprefix(b"ERR ").startswith(b"max number of clients"):
        return ErrorCause.FULL
    code = ERROR_CODE.match(message)
    assert code is not None
    if code[1] in CAUSES_BY_CODE:
        return CAUSES_BY_CODE[code[1]]
    if UNAVAILABLE.search(without_quoted_arguments(message)) and is_denial(message):
        return ErrorCause.UNAVAILABLE
    return ErrorCause.ERROR_REPLY


def is_login_error(message: bytes) -> bool:
    return LOGIN.match(without_quoted_arguments(message)) is not None


def has_no_password(message: bytes) -> bool:
    """Whether a reply to AUTH says that the default user needs none."""
    return message.startswith(b"ERR ") and any(text in message for text in NO_PASSWORD_SET)


def is_access_error(message: bytes) -> bool:
    """Whether the login or the command is certainly not allowed. An unknown error is only a denial."""
    return is_login_error(message) or message.startswith((b"NOPERM ", b"DENIED ", b"ERR unknown command"))


def is_from_standby(message: bytes) -> bool:
    """Whether Gossamer's write protection has refused a write. Unlike a replica's READONLY, no failover ends that."""
    return message.startswith((WRITE_PROTECTED, b"STANDBY "))  # the second is that of release 0.6.0


def is_denial(message: bytes) -> bool:
    """Whether an error means that the command is unavailable, as opposed to a temporary or login error."""
    if is_from_standby(message):
        return True
    return TEMPORARY.match(without_quoted_arguments(message)) is None and not is_login_error(message)


def lacks_quorum(message: bytes) -> bool:
    """Whether an error means that the server has no quorum at present. The command did not run."""
    return NO_QUORUM.match(message) is not None
