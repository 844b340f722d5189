"""Estimates the sizes of keys before they are read, so that no reply blocks a server or fills its memory.

A server serves no other client during a DUMP, and counts the reply toward `maxmemory`. So a key of its node's
`large_bytes` or more is not dumped (large_values.py), and the keys of a batch stay below `batch_bytes` together.

Every key costs one MEMORY USAGE, which is exact for few elements. Only a key that may have more is examined further.
Without that command, the size is the number of elements times the size of one of them.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Sequence
from itertools import accumulate
from typing import Final, cast

from gossamer.ops.common.client import Reply, Word
from gossamer.ops.common.console import warn_once
from gossamer.ops.common.memory_sizes import expanded, free_bytes, saved_bytes, uncompressed_memory
from gossamer.ops.common.refusals import is_denial
from gossamer.ops.common.replication import ReplicationStatus
from gossamer.ops.common.reports import NO_INFO, Info
from gossamer.ops.common.targets import Address
from gossamer.ops.data.dataset import Name
from gossamer.ops.data.router import Pipeline, Request, Router
from gossamer.resp.pipelines import key_requests, requests_bytes
from gossamer.resp.reply_reader import ErrorReply

LARGE_BYTES: Final = 8 << 20  # DUMP takes up to 25 ms per MB
BATCH_BYTES: Final = 4 << 20
FREE_SHARE: Final = 4  # a reply may take this fraction of the free memory, as two can be pending
# A cache is always full. There a reply may take this fraction of `maxmemory`, or LEAST_BYTES.
FULL_SHARE: Final = 200
LEAST_BYTES: Final = 64 << 10
FIRST_SAMPLES: Final = 256
EXACT_BYTES: Final = 16 * FIRST_SAMPLES  # a smaller key has no more elements than were sampled
SAMPLES: Final = LARGE_BYTES // 32  # all elements of a key that seems smaller than that; about 25 ms
MEASURING: Final = (
    b"*5\r\n$6\r\nMEMORY\r\n$5\r\nUSAGE\r\n$%%d\r\n%%b\r\n$7\r\nSAMPLES\r\n$3\r\n%d\r\n" % FIRST_SAMPLES
)
KEY_DENIED: Final = b"permissions to access"  # as opposed to the command
LIST_EXPANSION: Final = 4  # at least this is assumed of a compressed list
ELEMENT_BYTES: Final = 64  # the memory of an element, without its content
FEW_ELEMENTS: Final = 4
SAMPLED_AT_ONCE: Final = 64
# By type: the command for the number of elements, and one that returns an element.
COUNTING: Final[dict[Reply, tuple[str, Sequence[Word]]]] = {
    b"string": ("STRLEN", ()),
    b"list": ("LLEN", ("LINDEX", 0)),
    b"hash": ("HLEN", ("HRANDFIELD", 1, "WITHVALUES")),
    b"set": ("SCARD", ("SRANDMEMBER",)),
    b"zset": ("ZCARD", ("ZRANGE", 0, 0)),
    b"stream": ("XLEN", ("XRANGE", "-", "+", "COUNT", 1)),
}


def large_bytes(info: Info) -> int:
    """The size from which a node's keys are not dumped."""
    if (free := free_bytes(info)) is None or info.get("maxmemory_policy") == "noeviction":
        return LARGE_BYTES
    least = max((info.number("maxmemory") or 0) // FULL_SHARE, LEAST_BYTES)
    return min(LARGE_BYTES, max(free // FREE_SHARE, least))


def content_bytes(reply: Reply) -> int:
    if isinstance(reply, list):
        return sum(map(content_bytes, reply))
    return len(reply) if isinstance(reply, bytes) else 0


def fitting(sizes: Sequence[int], limit_bytes: int) -> int:
    """How many of the first keys fit into a batch; at least one, unless there is none."""
    if sum(sizes) <= limit_bytes:
        return len(sizes)
    return max(bisect_right(list(accumulate(sizes)), limit_bytes), 1)


class NodeSizes:
    """Measures the keys of one node. A key that is absent, or cannot be measured, has the size 0."""

    def __init__(self, router: Router, address: Address, info: Info) -> None:
        self.router, self.address, self.info = router, address, info
        self.large_bytes = large_bytes(info)
        self.batch_bytes = min(self.large_bytes, BATCH_BYTES)
        self.is_compressed = saved_bytes(info) > 0
        memory_bytes = uncompressed_memory(info)
        self.may_have_large_keys = memory_bytes is None or memory_bytes >= self.large_bytes
        self.allowed: str | None = (
            None  # the first command for each key; empty: none is allowed; None: not tried
        )

    def command(self, name: Name) -> str:
        """The first command for each key, which is tried on this one. Empty if none is needed or allowed."""
        if not self.may_have_large_keys:
            return ""
        if self.allowed is None:
            self.allowed = next((each for each in ("MEMORY USAGE", "TYPE") if self.allows(each, name)), "")
        return self.allowed

    def allows(self, command: str, name: Name) -> bool:
        """ACL DRYRUN is asked first, because a refused request would be added to ACL LOG."""
        user = self.router.access.user
        words: list[Word] = [*command.split(), name[1]]
        if user not in ("", "default"):
            verdict = reply_to(self.router, name, "ACL", "DRYRUN", user, *words)
            if isinstance(verdict, bytes) and verdict != b"OK":
                return KEY_DENIED in verdict
        reply = reply_to(self.router, name, *words)
        return not (isinstance(reply, ErrorReply) and is_denial(reply.message)) or KEY_DENIED in reply.message

    def would_evict(self, size_bytes: int) -> bool:
        """Whether a reply of this size would cost keys. A cache that may evict any key can spare a few megabytes."""
        free, policy = free_bytes(self.info), self.info.get("maxmemory_policy") or ""
        if free is None or size_bytes <= free or ReplicationStatus(self.info).is_replica:
            return False
        return policy.startswith("volatile-") or (policy.startswith("allkeys-") and size_bytes >= LARGE_BYTES)

    def is_blind(self, name: Name) -> bool:
        """Whether a large key would go unnoticed."""
        return self.may_have_large_keys and not self.command(name)

    def warn_if_blind(self, name: Name) -> None:
        if self.is_blind(name):
            warn_once(
                f"{self.address} denies MEMORY USAGE and TYPE, so even large keys are read whole, which blocks its "
                "clients; `gossamer acl` prints the permissions that a subcommand needs"
            )

    def send(self, db_index: int, keys: list[bytes]) -> Pipeline | None:
        """Begin to measure keys. `receive` takes the result."""
        if (
            not keys or not self.command((db_index, keys[0])) or self.router.asks
        ):  # only `Router.run` adds ASKING
            return None
        if self.allowed == "TYPE":
            data = key_requests([b"TYPE"], keys)
        else:
            data = b"".join([MEASURING % (len(key), key) for key in keys])
        return self.router.send(self.address, db_index, data, len(keys))

    def receive(self, db_index: int, keys: list[bytes], pipeline: Pipeline | None) -> list[int]:
        if not keys or not self.command((db_index, keys[0])):
            return [0] * len(keys)
        replies = pipeline.wait() if pipeline else None
        if self.allowed == "TYPE":
            if replies is None or ErrorReply in map(type, replies):
                replies = self.ask(db_index, [(key, ("TYPE", key)) for key in keys])
            return self.by_elements(db_index, keys, replies)
        if replies is None or ErrorReply in map(type, replies):
            replies = self.ask(db_index, [(key, measuring(key, FIRST_SAMPLES)) for key in keys])
        if set(map(type, replies)) != {int}:
            replies = [each if isinstance(each, int) else 0 for each in replies]
        sizes = cast(list[int], replies)
        if max(sizes) >= EXACT_BYTES:
            self.examine(db_index, keys, sizes)
        if self.is_compressed:
            factor = expanded(self.info, EXACT_BYTES) // EXACT_BYTES
            return [size if size >= EXACT_BYTES else size * factor for size in sizes]
        return sizes

    def examine(self, db_index: int, keys: list[bytes], sizes: list[int]) -> None:
        """Correct the sizes of keys that may have large elements outside the sample, or are stored compressed."""
        unsure = [index for index, size in enumerate(sizes) if size >= EXACT_BYTES]
        left = [index for index in unsure if sizes[index] < self.large_bytes]
        while left:
            count = fitting([sizes[index] for index in left], LARGE_BYTES)
            batch, left = left[:count], left[count:]
            replies = self.ask(db_index, [(keys[index], measuring(keys[index], SAMPLES)) for index in batch])
            for index, reply in zip(batch, replies, strict=True):
                sizes[index] = reply if isinstance(reply, int) else 0
        if self.is_compressed:
            names = [keys[index] for index in unsure]
            kinds = self.ask(db_index, [(key, ("TYPE", key)) for key in names])
            lengths = self.by_elements(
                db_index, names, [k if k in (b"list", b"string") else None for k in kinds]
            )
            for index, kind, length in zip(unsure, kinds, lengths, strict=True):
                sizes[index] = max(length, sizes[index] * (LIST_EXPANSION if kind == b"list" else 1))

    def by_elements(self, db_index: int, keys: list[bytes], kinds: list[Reply]) -> list[int]:
        sizes = [0] * len(keys)
        known = [index for index, kind in enumerate(kinds) if isinstance(kind, bytes) and kind in COUNTING]
        counts = self.ask(db_index, [(keys[i], (COUNTING[kinds[i]][0], keys[i])) for i in known])
        long: list[tuple[int, int]] = []
        for index, count in zip(known, counts, strict=True):
            if isinstance(count, int):
                sizes[index] = count if kinds[index] == b"string" else count * ELEMENT_BYTES
                if kinds[index] != b"string" and count > FEW_ELEMENTS:
                    long.append((index, count))
        for start in range(0, len(long), SAMPLED_AT_ONCE):
            batch, requests = long[start : start + SAMPLED_AT_ONCE], []
            for index, _ in batch:
                command, *arguments = COUNTING[kinds[index]][1]
                requests.append((keys[index], (command, keys[index], *arguments)))
            for (index, count), element in zip(batch, self.ask(db_index, requests), strict=True):
                sizes[index] += count * content_bytes(element)
        return sizes

    def ask(self, db_index: int, requests: Sequence[tuple[bytes, Sequence[Word]]]) -> list[Reply]:
        """The reply to each command about a key. Only those without a regular one take the slower `Router.run`."""
        replies: list[Reply] | None = None
        if requests and not self.router.asks:
            data = requests_bytes([words for _, words in requests])
            replies = self.router.send(self.address, db_index, data, len(requests)).wait()
        again = {
            index: Request(db_index, key, [words])
            for index, (key, words) in enumerate(requests)
            if replies is None or isinstance(replies[index], ErrorReply)
        }
        self.router.run(list(again.values()))
        replies = replies or [None] * len(requests)
        for index, request in again.items():
            replies[index] = request.replies[0]
        return replies


def reply_to(router: Router, name: Name, *words: Word) -> Reply:
    """The reply of the node that has a key. It may be an error."""
    request = Request(*name, [words])
    router.run([request])
    return request.replies[0]


def measuring(key: bytes, samples: int) -> Sequence[Word]:
    return "MEMORY", "USAGE", key, "SAMPLES", samples


class KeySizes:
    """Measures keys on all nodes of a router. Each node's INFO is read once, unless `add` has given it."""

    def __init__(self, router: Router) -> None:
        self.router = router
        self.nodes: dict[Address, NodeSizes] = {}
        self.warns = True  # of a node whose keys cannot be measured

    def add(self, address: Address, info: Info) -> NodeSizes:
        node = NodeSizes(self.router, address, info)
        if address in self.nodes:
            node.allowed = self.nodes[address].allowed
        self.nodes[address] = node
        return node

    def node_of(self, name: Name) -> NodeSizes:
        if (node := self.nodes.get(self.router.owner_of(name[1]))) is not None:
            return node
        reply = reply_to(self.router, name, "INFO")
        address = self.router.owner_of(name[1])
        return self.add(address, Info.parse(reply, address) if isinstance(reply, bytes) else NO_INFO)

    def of_keys(self, db_index: int, keys: list[bytes]) -> dict[bytes, int]:
        groups = [(self.node_of((db_index, each[0])), each) for each in self.router.by_owner(keys).values()]
        sent = [(node, group, node.send(db_index, group)) for node, group in groups]
        sizes: dict[bytes, int] = {}
        for node, group, pipeline in sent:
            if self.warns:
                node.warn_if_blind((db_index, group[0]))
            sizes.update(zip(group, node.receive(db_index, group, pipeline), strict=True))
        return sizes

    def of(self, names: Sequence[Name]) -> list[int]:
        """Raises DataError."""
        databases: dict[int, list[bytes]] = defaultdict(list)
        for db_index, key in names:
            databases[db_index].append(key)
        sizes = {db_index: self.of_keys(db_index, keys) for db_index, keys in databases.items()}
        return [sizes[db_index][key] for db_index, key in names]

    def of_large(self, names: Sequence[Name]) -> dict[Name, int]:
        """For keys that were large when they were last read. Where they cannot be measured, they still count so."""
        sizes = {name: self.node_of(name).large_bytes for name in names if self.node_of(name).is_blind(name)}
        others = [name for name in names if name not in sizes]
        return sizes | dict(zip(others, self.of(others), strict=True))

    def is_large(self, name: Name, size_bytes: int) -> bool:
        return size_bytes > 0 and size_bytes >= self.node_of(name).large_bytes

    def batch_bytes(self) -> int:
        return min((node.batch_bytes for node in self.nodes.values()), default=BATCH_BYTES)
