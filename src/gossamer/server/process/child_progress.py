"""Progress of the child that writes the data set: INFO's `current_save_keys_*`, `current_fork_perc`, `current_cow_*`.

Owns a small block of memory shared by parent and child. The child writes its progress, and once a second its
copy-on-write size; the parent reads them on demand.
"""

import mmap
import os
import struct
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.clock import Clock
from gossamer.engine.observation.info_values import InfoFields
from gossamer.server.process.children import unshared_bytes

FIELDS: Final = struct.Struct(
    "<4q"
)  # keys written; copy-on-write bytes, their peak, and when they were measured
COUNTED_EACH_US: Final = 1_000_000


@final
class ChildProgress:
    """Tracks one child at a time, of any kind."""

    def __init__(self, clock: Clock) -> None:
        self.clock: Clock = clock
        self.shared: mmap.mmap = mmap.mmap(-1, FIELDS.size)
        self.runs: bool = False
        self.keys: i64 = 0  # the number of keys when the child started
        self.parent_id: int = 0  # until the first fork

    def begin(self, keys: i64) -> None:
        """A child is about to start writing `keys` keys."""
        FIELDS.pack_into(self.shared, 0, 0, 0, 0, int(self.clock.now_us()))
        self.keys = keys
        self.parent_id = os.getpid()

    def record_written(self, keys: i64) -> None:
        """In the child: report the number of keys written."""
        if self.parent_id in (0, os.getpid()):
            return  # a save in the server's own process, which measuring all its pages would stall
        _, copied, peak, counted_us = FIELDS.unpack_from(self.shared)
        now_us = int(self.clock.now_us())
        if now_us - counted_us >= COUNTED_EACH_US:
            copied = unshared_bytes()
            peak = max(peak, copied)
            counted_us = now_us
        FIELDS.pack_into(self.shared, 0, int(keys), copied, peak, counted_us)

    def add_info_fields(self, info_fields: InfoFields) -> None:
        if not self.runs:
            return
        written, copied, peak, counted_us = FIELDS.unpack_from(self.shared)
        info_fields[b"current_save_keys_processed"] = written
        info_fields[b"current_save_keys_total"] = int(self.keys)
        info_fields[b"current_fork_perc"] = f"{100 * written / max(1, int(self.keys)):.2f}".encode()
        info_fields[b"current_cow_size"] = copied
        info_fields[b"current_cow_peak"] = peak
        info_fields[b"current_cow_size_age"] = (
            (int(self.clock.now_us()) - counted_us) // 1_000_000 if copied else 0
        )
