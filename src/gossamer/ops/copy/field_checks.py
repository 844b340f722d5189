"""Compares single hash fields of a live copy's target with the source, while both keep changing.

A field is read together with the source's offset, as in offset_reader.py, and compared when the stream is there. If it
differs, or cannot be read so, its whole key is copied. `replication/early_expiry.py` chooses the fields.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import Final

from gossamer.base.crc16 import key_slot
from gossamer.ops.common.client import Word
from gossamer.ops.common.refusals import is_denial
from gossamer.ops.copy.copy_shards import ReadKeys, SourceShards
from gossamer.ops.copy.offset_reader import BATCH_KEYS, TRANSACTION_KEYS
from gossamer.ops.data.dataset import Name
from gossamer.replication.early_expiry import Field
from gossamer.replication.forwarding import FIELD_CHECK
from gossamer.resp.pipelines import requests_bytes
from gossamer.resp.reply_reader import ErrorReply

COUNTER_BYTES: Final = 20  # a longer value is no result of HINCRBY


class FieldChecks:
    def __init__(self, shards: SourceShards) -> None:
        self.shards, self.applier, self.source = shards, shards.applier, shards.reading
        self.is_allowed = True  # until the source denies one of the commands

    def insert(self, fields: list[Field]) -> set[Name]:
        """Insert the checks into the streams. Returns the keys for which that is impossible."""
        unchecked = set(fields)
        for start in range(0, len(fields), BATCH_KEYS):
            if self.is_allowed:
                with self.applier.lock:  # so that no stream passes the offsets
                    unchecked.difference_update(self.insert_batch(fields[start : start + BATCH_KEYS]))
        return {name for name, _ in unchecked}

    def transactions(self, fields: list[Field]) -> list[tuple[int, int, list[Field]]]:
        """The database, the slot and the fields of each."""
        groups: dict[tuple[int, int], list[Field]] = defaultdict(list)
        for field in fields:
            db_index, key = field[0]
            groups[db_index, int(key_slot(key)) if self.source.is_cluster() else 0].append(field)
        return [
            (db_index, slot, group[start : start + TRANSACTION_KEYS])
            for (db_index, slot), group in groups.items()
            for start in range(0, len(group), TRANSACTION_KEYS)
        ]

    def insert_batch(self, fields: list[Field]) -> list[Field]:
        sent, inserted = [], []
        for db_index, slot, group in self.transactions(fields):
            reads: list[Sequence[Word]] = [[b"HGET", key, field] for (_, key), field in group]
            data = requests_bytes([[b"MULTI"], [b"ROLE"], *reads, [b"EXEC"]])
            sent.append(
                (slot, group, self.source.send(self.source.owners[slot], db_index, data, len(reads) + 3))
            )
        answers = [pipeline.wait() or [] for _, _, pipeline in sent]
        copies = self.shards.confirm_source()
        for (slot, group, pipeline), replies in zip(sent, answers, strict=True):
            copy = copies.get(pipeline.link.address)
            is_moving = slot in self.applier.forwarder.importers
            if copy is None or (copy.owned is not None and (is_moving or slot not in copy.owned)):
                continue
            match replies[-1:]:
                case [[[b"master", int(offset), *_], *values]]:
                    checks = [
                        [(db_index, [FIELD_CHECK, key, field, value])]
                        for ((db_index, key), field), value in zip(group, values, strict=True)
                        if isinstance(value, bytes) and len(value) <= COUNTER_BYTES
                    ]
                    if checks:  # the stream deletes or overwrites the others
                        copy.add_read_keys(ReadKeys(offset, [name for name, _ in group], checks))
                    inserted += group
                case _:
                    errors = [each for each in replies if isinstance(each, ErrorReply)]
                    self.is_allowed &= not any(is_denial(each.message) for each in errors)
        self.applier.flush()
        return inserted
