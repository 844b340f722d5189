"""Memory accounting for INFO memory, maxmemory and MEMORY STATS.

`used_memory` counts keys and values with their tables, client and cluster bus buffers, the Lua runtimes, the text
of scripts and functions, the tables of a weighted policy, and the dictionaries for compression. It excludes the program
itself (Python, the compiled code, the command table), which therefore counts against no limit. It also excludes the
copies of compressed values that are being read, so that reads never cause evictions.
Resident memory is reported by the OS; INFO shows the program's share of it.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.engine.engine import Engine

SCRIPTS_IDLE_BYTES: Final = 4 << 20  # an upper estimate for Lua runtimes that hold no garbage


@final
class MemoryAccount:
    """Sums the subsystems' counters; nothing here walks the keyspace."""

    def __init__(self, engine: Engine) -> None:
        self.engine: Engine = engine
        self.program_bytes: i64 = 0  # resident memory before loading data
        self.startup_bytes: i64 = 0  # `used_memory` before loading data
        self.peak_bytes: i64 = 0
        self.peak_unix_s: i64 = 0
        self.scripts_bytes: i64 = 0  # as of the last measure_scripts()
        self.scripts_kept_bytes: i64 = 0  # Lua memory after the last garbage collection
        self.lazyfree_bytes: i64 = 0
        self.cluster_links_bytes: i64 = 0

    def record_startup(self, resident_bytes: int) -> None:
        """Record the baseline memory of the initialized, empty server."""
        self.program_bytes = resident_bytes
        self.startup_bytes = self.engine.keyspace.used_bytes()

    def measure(self) -> None:
        """Update the parts that are not counted at every change (INFO)."""
        self.engine.client_memory.refresh()
        self.measure_scripts()

    def measure_scripts(self) -> None:
        self.scripts_bytes = self.engine.scripts.memory_bytes() + self.engine.functions.memory_bytes()

    def sources_bytes(self) -> i64:
        """The text of the cached scripts and of the function libraries."""
        return self.engine.scripts.cached_bytes + self.engine.functions.code_bytes

    def free_scripts_garbage(self) -> bool:
        """Collect Lua garbage, to spare keys from eviction; False if the Lua runtimes are too small to matter."""
        if self.scripts_bytes <= SCRIPTS_IDLE_BYTES:
            return False
        self.measure_scripts()  # a flush or the collector may have freed memory since the last measurement
        self.scripts_kept_bytes = min(self.scripts_kept_bytes, self.scripts_bytes)
        if self.scripts_bytes > SCRIPTS_IDLE_BYTES + 2 * self.scripts_kept_bytes:
            self.engine.scripts.collect()
            self.engine.functions.collect()
            self.measure_scripts()
            self.scripts_kept_bytes = self.scripts_bytes
        return True

    def used_bytes(self) -> i64:
        """`used_memory`; also updates the peak."""
        used: i64 = self.counted_for_eviction_bytes()
        if used > self.peak_bytes:
            self.peak_bytes = used
            self.peak_unix_s = self.engine.state.now_ms // 1000
        return used

    def counted_for_eviction_bytes(self) -> i64:
        """The memory that is compared with `maxmemory`, without the buffers of replicas and of the AOF."""
        if self.engine.keyspace.modules.active:
            self.engine.keyspace.modules.deliver()
        buffers: i64 = self.engine.client_memory.used_bytes() + self.cluster_links_bytes
        weighted = self.engine.state.weighted
        if weighted is not None:
            buffers += weighted.used_bytes()
        if self.engine.state.compressor is not None:
            buffers += self.engine.state.compressor.used_bytes()
        return buffers + self.scripts_bytes + self.sources_bytes() + self.engine.keyspace.used_bytes()
