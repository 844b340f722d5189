"""Reads keys of a live copy's source, each with the replication offset at which it had that value.

DUMP and ROLE run in one transaction. The offset tells exactly which writes of the stream the value includes, so even
a key that changes all the time can be copied once, and then follow the stream again. A key that cannot be read so,
because its slot is moving or the server lacks a command, is read without an offset. A large key gets its offset
from `LargeValues`. If that takes a snapshot, the node's other keys come from it too: a write such as LMOVE between
the offsets of its two keys would make both stale again, every time.
"""

from __future__ import annotations

from collections import defaultdict
from typing import Final

from gossamer.base.crc16 import key_slot
from gossamer.ops.common.client import Word
from gossamer.ops.common.refusals import is_denial
from gossamer.ops.common.reports import Info
from gossamer.ops.common.targets import Address
from gossamer.ops.data.dataset import KeyTally, Name
from gossamer.ops.data.key_reader import KeyReader
from gossamer.ops.data.key_sizes import BATCH_BYTES, KeySizes, fitting
from gossamer.ops.data.large_values import Reading
from gossamer.ops.data.router import Pipeline, Router
from gossamer.ops.data.server_info import may_have_protected_keys
from gossamer.resp.pipelines import requests_bytes
from gossamer.resp.reply_reader import ErrorReply

FIRST_BATCH_KEYS: Final = 16  # also the least, so that large keys which are written together share a batch
BATCH_KEYS: Final = 4000
TRANSACTION_KEYS: Final = 250  # the source serves no other client during a transaction


class OffsetReader:
    def __init__(self, router: Router) -> None:
        self.router = router
        self.sizes = KeySizes(router)
        self.batch_keys = FIRST_BATCH_KEYS  # how many to read at once; it grows while the values are small
        self.has_offsets = True  # until the source denies one of the commands
        self.lacks_protection = False  # see `KeyReader`

    def read(self, names: list[Name], infos: dict[Address, Info], tally: KeyTally) -> list[Reading]:
        """Read a batch, in the order of the databases. `infos` are the primaries' recent INFO. Raises DataError."""
        reader = KeyReader(self.router, tally, holds_streams=True, sizes=self.sizes)
        for address, info in infos.items():
            reader.sizes.add(address, info)
        found: dict[Name, Reading] = {}
        # Protection from eviction needs a second request, so its state would not be that of the offset.
        reader.protecting = {address: may_have_protected_keys(info) for address, info in infos.items()}
        if self.has_offsets:
            plain = [name for name in names if reader.protecting.get(self.router.owner_of(name[1])) is False]
            sizes = dict(zip(plain, reader.sizes.of(plain), strict=True))
            reader.large.wants_offsets = True
            large = {name: size for name, size in sizes.items() if reader.sizes.is_large(name, size)}
            absent: list[Reading] = []
            for reading in reader.large.read(large, together=plain):
                if reading.entry is None and reading.name not in large:
                    absent.append(reading)
                elif reading.entry is not None or reading.name not in found:
                    found[reading.name] = reading
            reader.large.wants_offsets = False
            left = [name for name in plain if name not in found]
            while left:
                count = fitting([sizes[name] for name in left], reader.sizes.batch_bytes())
                for pipeline, transactions in self.send(left[:count]):
                    self.receive(pipeline, transactions, reader, found)
                left = left[count:]
            for reading in absent:  # unless the node redirects it: then it has moved
                if (
                    reading.node is not None
                    and reading.name in found
                    and found[reading.name].node == reading.node
                ):
                    found[reading.name] = reading
        for name, entry in reader.read([name for name in names if name not in found]):
            found[name] = Reading(name, entry)
        self.lacks_protection = reader.lacks_protection
        size_bytes = sum(len(each.entry.value) for each in found.values() if each.entry)
        most = BATCH_BYTES * len(names) // (size_bytes + 1)
        self.batch_keys = max(FIRST_BATCH_KEYS, min(BATCH_KEYS, max(self.batch_keys, 8 * len(names)), most))
        return [found[name] for name in sorted(found)]

    def send(self, names: list[Name]) -> list[tuple[Pipeline, list[list[Name]]]]:
        """Keys of one slot share a transaction, so that those which are written together get the same offset."""
        groups: dict[tuple[Address, int], dict[int, list[Name]]] = defaultdict(lambda: defaultdict(list))
        is_cluster = self.router.is_cluster()
        for name in names:
            slot = int(key_slot(name[1])) if is_cluster else 0
            groups[self.router.owners[slot], name[0]][slot].append(name)
        sent = []
        for (address, db_index), slots in groups.items():
            transactions = [
                each[start : start + TRANSACTION_KEYS]
                for each in slots.values()
                for start in range(0, len(each), TRANSACTION_KEYS)
            ]
            requests: list[list[Word]] = []
            for transaction in transactions:
                requests += [b"MULTI"], [b"ROLE"]
                for _, key in transaction:
                    requests += [b"DUMP", key], [b"PEXPIRETIME", key]
                requests.append([b"EXEC"])
            pipeline = self.router.send(address, db_index, requests_bytes(requests), len(requests))
            sent.append((pipeline, transactions))
        return sent

    def receive(
        self,
        pipeline: Pipeline,
        transactions: list[list[Name]],
        reader: KeyReader,
        found: dict[Name, Reading],
    ) -> None:
        replies, end = pipeline.wait(), 0
        for transaction in transactions if replies else ():
            assert replies is not None
            start, end = end, end + 2 * len(transaction) + 3
            match replies[end - 1]:
                case [[b"master", int(offset), *_], *results]:
                    for name, payload, expiry in zip(transaction, results[::2], results[1::2], strict=True):
                        entry = reader.entry_of(name, payload, expiry, 0)
                        if entry is not None or payload is None:
                            found[name] = Reading(name, entry, pipeline.link.address, offset)
                case _:
                    errors = [each for each in replies[start:end] if isinstance(each, ErrorReply)]
                    self.has_offsets &= not any(is_denial(each.message) for each in errors)
