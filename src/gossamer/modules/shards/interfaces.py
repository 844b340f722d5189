"""What a command that spans shards needs of the cluster."""

from collections.abc import Callable

from mypy_extensions import mypyc_attr

from gossamer.base.errors import CommandError
from gossamer.modules.shards.messages import Answer


class LoginRefused(CommandError):
    """Another node has answered DENIED."""


class OlderRelease(CommandError):
    """Another node does not know the operation, or this version of its message."""


class Retry(Exception):
    """The command must begin again. `message` is the error for the client if that goes on for too long."""

    def __init__(self, status: int, message: bytes) -> None:
        super().__init__(message)
        self.status = status
        self.message = message


@mypyc_attr(allow_interpreted_subclasses=True)
class ShardNetwork:
    """The cluster as this node sees it. Nodes are named by their IDs, and sets of slots are bitmaps."""

    def own_id(self) -> bytes:
        raise NotImplementedError

    def nodes(self) -> list[bytes]:
        """All members, including this one."""
        raise NotImplementedError

    def primaries(self) -> list[bytes]:
        raise NotImplementedError

    def slot_owners(self) -> list[bytes]:
        raise NotImplementedError

    def has_foreign_node(self) -> bool:
        """Whether a member cannot take part: Redis, Valkey, Gossamer 0.3, or one without the built-in modules."""
        raise NotImplementedError

    def refusal(self, for_write: bool) -> bytes | None:
        """Why this node may not answer for its slots now or, with `for_write`, may not write at all."""
        raise NotImplementedError

    def may_apply_definitions(self) -> bool:
        """Whether this node may write now, or only lacks replicas: the other nodes have the definitions anyway."""
        raise NotImplementedError

    def served_slots(self, for_write: bool) -> bytes:
        """The slots that this node owns and whose keys its clients may use."""
        raise NotImplementedError

    def has_open_slots(self) -> bool:
        raise NotImplementedError

    def open_slots(self) -> tuple[dict[int, bytes], list[int]]:
        """The slots that are migrating key by key, each with its target, and those being imported."""
        raise NotImplementedError

    def send(self, node: bytes, request: bytes, on_answer: Callable[[bytes, Answer], None]) -> None:
        """Send an encoded request. `on_answer` is called once with the node and its answer, possibly at once."""
        raise NotImplementedError

    def add_timer(self, delay_ms: int, call: Callable[[], int]) -> None:
        raise NotImplementedError

    def store_definitions(self, content: bytes) -> None:
        """Replace the file of definitions durably; remove it if `content` is empty. Raises OSError."""
        raise NotImplementedError

    def announce(self, digest: bytes) -> None:
        """Put the digest of this node's definitions into its packets on the cluster bus."""
        raise NotImplementedError

    def nodes_without(self, digest: bytes) -> list[bytes]:
        """The working members that last announced another digest."""
        raise NotImplementedError

    def record_digest(self, node: bytes, digest: bytes) -> None:
        """Assume this digest for a node until its next packet."""
        raise NotImplementedError
