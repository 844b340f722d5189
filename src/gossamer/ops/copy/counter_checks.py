"""Compares counters of a live copy's target with the source, while both keep changing.

A counter is a key or a hash field. It is read together with the source's offset, as in offset_reader.py, and compared
when the stream is there. If it differs, or cannot be read so, its whole key is copied. `replication/early_expiry.py`
chooses the counters.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from gossamer.base.crc16 import key_slot
from gossamer.ops.common.client import Reply, Word
from gossamer.ops.common.discovery import as_list
from gossamer.ops.common.refusals import is_denial
from gossamer.ops.common.targets import Address
from gossamer.ops.copy.copy_shards import ReadKeys, ShardCopy, SourceShards
from gossamer.ops.copy.offset_reader import TRANSACTION_KEYS
from gossamer.ops.data.dataset import Name
from gossamer.replication.early_expiry import Field
from gossamer.replication.forwarding import FIELD_CHECK, STRING_CHECK
from gossamer.resp.pipelines import requests_bytes
from gossamer.resp.reply_reader import ErrorReply
from gossamer.resp.write_stream import Unit

BATCH_COUNTERS: Final = 20_000
COUNTER_BYTES: Final = 20  # a longer value is no result of counting


@dataclass(slots=True)
class Transaction:
    """Reads counters of one database and slot."""

    slot: int
    names: list[Name] = field(default_factory=list)
    fields: list[bytes] = field(default_factory=list)  # one for each name, or none

    def requests(self) -> list[Sequence[Word]]:
        keys = [key for _, key in self.names]
        reads = [[b"HGET", *each] for each in zip(keys, self.fields, strict=False)] or [[b"MGET", *keys]]
        return [[b"MULTI"], [b"ROLE"], *reads, [b"EXEC"]]

    def checks(self, results: list[Reply]) -> tuple[list[Unit], list[Name]]:
        """The checks for the stream, and the keys that must be copied instead."""
        checks: list[Unit] = []
        unchecked: list[Name] = []
        values = results if self.fields else as_list(results[0]) or [None] * len(self.names)
        for index, ((db_index, key), value) in enumerate(zip(self.names, values, strict=True)):
            if isinstance(value, bytes) and len(value) <= COUNTER_BYTES:
                argv = (
                    [FIELD_CHECK, key, self.fields[index], value]
                    if self.fields
                    else [STRING_CHECK, key, value]
                )
                checks.append([(db_index, argv)])
            elif not self.fields:  # the stream deletes or overwrites such a field
                unchecked.append((db_index, key))
        return checks, unchecked


class CounterChecks:
    """For either keys or fields, because the source may deny only one of the commands."""

    def __init__(self, shards: SourceShards) -> None:
        self.shards, self.applier, self.source = shards, shards.applier, shards.reading
        self.is_allowed = True

    def insert(self, counters: Sequence[Field | tuple[Name, None]]) -> set[Name]:
        """Insert the checks into the streams. Returns the keys for which that is impossible."""
        unchecked: set[Name] = set()
        for start in range(0, len(counters), BATCH_COUNTERS):
            batch = counters[start : start + BATCH_COUNTERS]
            if self.is_allowed:
                transactions = self.transactions(batch)
                with self.applier.lock:  # so that no stream passes the offsets
                    unchecked.update(self.insert_batch(transactions))
            else:
                unchecked.update(name for name, _ in batch)
        return unchecked

    def transactions(
        self, counters: Sequence[Field | tuple[Name, None]]
    ) -> dict[tuple[Address, int], list[Transaction]]:
        """By node and database."""
        found: dict[tuple[Address, int], list[Transaction]] = defaultdict(list)
        latest: dict[tuple[int, int], Transaction] = {}
        is_cluster = self.source.is_cluster()
        for name, hash_field in counters:
            slot = int(key_slot(name[1])) if is_cluster else 0
            transaction = latest.get((name[0], slot))
            if transaction is None or len(transaction.names) == TRANSACTION_KEYS:
                transaction = latest[name[0], slot] = Transaction(slot)
                found[self.source.owners[slot], name[0]].append(transaction)
            transaction.names.append(name)
            if hash_field is not None:
                transaction.fields.append(hash_field)
        return found

    def insert_batch(self, transactions: dict[tuple[Address, int], list[Transaction]]) -> list[Name]:
        sent = []
        for (address, db_index), group in transactions.items():
            requests = [words for each in group for words in each.requests()]
            sent.append(self.source.send(address, db_index, requests_bytes(requests), len(requests)))
        answers = [pipeline.wait() or [] for pipeline in sent]
        copies = self.shards.confirm_source()
        unchecked: list[Name] = []
        for ((address, _), group), replies in zip(transactions.items(), answers, strict=True):
            unchecked += self.insert_checks(copies.get(address), group, replies)
        self.applier.flush()
        return unchecked

    def insert_checks(
        self, copy: ShardCopy | None, group: list[Transaction], replies: list[Reply]
    ) -> list[Name]:
        unchecked: list[Name] = []
        end = 0
        for transaction in group:
            start, end = end, end + 3 + (len(transaction.fields) or 1)
            match replies[end - 1 : end]:
                case [[[b"master", int(offset), *_], *results]] if copy and copy.has_all_writes(
                    transaction.slot
                ):
                    checks, others = transaction.checks(results)
                    unchecked += others
                    if checks:
                        copy.add_read_keys(ReadKeys(offset, transaction.names, checks))
                case _:
                    unchecked += transaction.names
                    errors = [each for each in replies[start:end] if isinstance(each, ErrorReply)]
                    self.is_allowed &= not any(is_denial(each.message) for each in errors)
        return unchecked
