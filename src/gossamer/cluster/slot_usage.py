"""Counts the CPU time and network bytes of each slot (cluster-slot-stats-enabled). slot_stats.py reports them."""

from __future__ import annotations

from typing import TYPE_CHECKING, final

from mypy_extensions import i64

from gossamer.base.crc16 import SLOT_COUNT, key_slot
from gossamer.commands.key_positions import find_keys
from gossamer.engine.interfaces import TARGET_REPLICAS, WriteFeed
from gossamer.engine.observation.command_log import wire_bytes
from gossamer.engine.server_flags import SERVER_SLOT_STATS

if TYPE_CHECKING:
    from gossamer.engine.engine import Engine


@final
class SlotUsage(WriteFeed):
    """Per-slot CPU and network counters. It receives every propagated write, to count the bytes sent to replicas."""

    def __init__(self, engine: Engine) -> None:
        self.engine: Engine = engine
        self.is_on: bool = False
        self.cpu_us: list[int] = [0] * SLOT_COUNT
        self.bytes_in: list[int] = [0] * SLOT_COUNT
        self.bytes_out: list[int] = [0] * SLOT_COUNT

    def switch(self, on: bool) -> None:
        if on != self.is_on:
            self.is_on = on
            self.engine.server_flags.set(SERVER_SLOT_STATS, on)
            self.engine.effects.switch_feed(self, on)

    def reset(self, slots: list[int]) -> None:
        for slot in slots:
            self.cpu_us[slot] = self.bytes_in[slot] = self.bytes_out[slot] = 0

    def target_mask(self) -> i64:
        return TARGET_REPLICAS

    def feed(self, db_index: i64, argv: list[bytes]) -> None:
        replicas: i64 = self.engine.backends.replication.count()
        command = self.engine.commands.find(argv)
        if replicas and command is not None:
            for reference in find_keys(command, argv, True)[:1]:
                self.bytes_out[key_slot(argv[reference.position])] += replicas * wire_bytes(argv)

    def record_shard_message(self, channel: bytes, message: bytes) -> None:
        """Count a message delivered to this node's subscribers of a shard channel."""
        subscribers = self.engine.pubsub.shard_channels.get(channel)
        if self.is_on and subscribers is not None:
            self.bytes_out[key_slot(channel)] += len(subscribers) * wire_bytes(
                [b"smessage", channel, message]
            )
