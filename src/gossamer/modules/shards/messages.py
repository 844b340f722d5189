"""The requests and answers that cluster nodes exchange. Both are dictionaries of named fields (encoding.py).

    request:  version, operation, message; for an operation on documents also database and share
    answer:   version, status; then message and slots if the status is OK, or else error

A receiver ignores the fields that it does not know, and takes a default for one that is missing, at every level. So a
release can add a field or an operation. Any other change needs a new MESSAGE_VERSION, which older nodes refuse.
Long lists of rows travel as one field for each column.
"""

from typing import Any, Final, final

from gossamer.base.errors import ProtocolError

type Message = dict[str, Any]
type Request = dict[str, Any]

MESSAGE_VERSION: Final = 1
# Every release answers with this text, and coordinators recognize it.
OLDER_RELEASE: Final = b"ERR A node does not know this operation: it runs an older release"
OTHER_NODE: Final = b"ERR This address belongs to another node now"
MALFORMED_REQUEST: Final = b"ERR Malformed request"

OK: Final = 0
FAILED: Final = 1  # the client gets this error
UNAVAILABLE: Final = 2  # the node is down, or cannot answer for its slots now
MOVING: Final = 3  # keys are moving one by one
STALE: Final = 4  # the node has other definitions
BUILDING: Final = 5  # the node is still indexing, or still sending earlier answers
DENIED: Final = 6  # the node refuses this node's login
# No node sends these two; the connection to it reports them.
REJECTED: Final = 7  # an error reply that a repeated request would get too
LOST: Final = 8  # the node has closed the connection with the request unanswered


def request_for(operation: bytes, message: Message) -> Request:
    return {"version": MESSAGE_VERSION, "operation": operation, "message": message}


@final
class Answer:
    def __init__(self, status: int, error: bytes, message: Message, slots: bytes) -> None:
        self.status: int = status
        self.error: bytes = error  # for the client
        self.message: Message = message
        self.slots: bytes = slots  # that an operation on documents has answered for

    def packed(self) -> Message:
        if self.status != OK:
            return {"version": MESSAGE_VERSION, "status": self.status, "error": self.error}
        return {"version": MESSAGE_VERSION, "status": OK, "message": self.message, "slots": self.slots}


def success(message: Message) -> Answer:
    return Answer(OK, b"", message, b"")


def failure(status: int, error: bytes) -> Answer:
    return Answer(status, error, {}, b"")


def unpacked_answer(fields: object) -> Answer:
    """Raises ProtocolError."""
    if isinstance(fields, dict):
        status: object = fields.get("status")
        error: object = fields.get("error", b"")
        message: object = fields.get("message", {})
        slots: object = fields.get("slots", b"")
        if (
            isinstance(status, int)
            and isinstance(error, bytes)
            and isinstance(message, dict)
            and isinstance(slots, bytes)
        ):
            return Answer(status, error, message, slots)
    raise ProtocolError(b"a malformed answer of a shard")
