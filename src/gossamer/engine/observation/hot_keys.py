"""A HOTKEYS session: the CPU time and network bytes that commands cost, by key.

Memory is bounded: a table that grows past KEYS_MAX keeps only its most expensive keys. Costs are exact until then and
lower bounds afterwards.
"""

from typing import Final, final

from gossamer.base.crc16 import key_slot
from gossamer.commands.key_positions import find_keys
from gossamer.commands.table import Command
from gossamer.engine.client import Client
from gossamer.engine.observation.command_log import wire_bytes

KEYS_MAX: Final = 4096


@final
class Metric:
    """One cost metric: in total, for the selected slots, for the sampled commands in those slots, and by key."""

    def __init__(self) -> None:
        self.is_tracked: bool = False
        self.total: int = 0
        self.selected: int = 0
        self.sampled: int = 0
        self.by_key: dict[bytes, int] = {}

    def add(self, cost: int, keys: list[bytes], is_selected: bool, is_sampled: bool) -> None:
        self.total += cost
        if is_selected:
            self.selected += cost
        if not is_sampled:
            return
        self.sampled += cost
        if self.is_tracked:
            for key in keys:
                self.by_key[key] = self.by_key.get(key, 0) + cost // len(keys)
            if len(self.by_key) > KEYS_MAX:
                self.by_key = {name: self.by_key[name] for name in self.top(KEYS_MAX // 4)}

    def top(self, count: int) -> list[bytes]:
        return sorted(self.by_key, key=self.by_key.__getitem__, reverse=True)[:count]


@final
class HotKeys:
    """The options and results of a session."""

    def __init__(self, started_ms: int) -> None:
        self.cpu: Metric = Metric()
        self.net: Metric = Metric()
        self.count: int = 10
        self.sample_ratio: int = 1
        self.slots: set[int] = set()  # empty: all
        self.started_ms: int = started_ms
        self.duration_ms: int = 0  # 0: until HOTKEYS STOP
        self.stopped_ms: int = 0  # 0 while it runs
        self.cpu_at_start_ms: list[int] = []  # process CPU time: user and system
        self.cpu_at_stop_ms: list[int] = []
        self.overhead_us: int = 0

    def record(
        self, client: Client, command: Command, argv: list[bytes], elapsed_us: int, replied: int
    ) -> None:
        """Count a finished command. Commands called by a script are part of the script's cost."""
        if client.caller is not None:
            return
        keys = [argv[reference.position] for reference in find_keys(command, argv)]
        if not keys:
            return
        is_selected = not self.slots or int(key_slot(keys[0])) in self.slots
        is_sampled = is_selected and client.rng.below(self.sample_ratio) == 0
        self.cpu.add(elapsed_us, keys, is_selected, is_sampled)
        self.net.add(int(wire_bytes(argv)) + replied, keys, is_selected, is_sampled)
        self.overhead_us += int(client.loop_state.clock.now_us() - client.loop_state.now_us)
