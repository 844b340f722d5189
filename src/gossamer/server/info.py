"""INFO fields about the process: its identity, memory, CPU time and sockets."""

import os
import sys
import time
from typing import Final

from gossamer import __version__
from gossamer.base.build import compiled
from gossamer.engine.memory import MemoryAccount
from gossamer.engine.observation.info_values import (
    INFO_CPU,
    INFO_MEMORY,
    INFO_SERVER,
    InfoFields,
    InfoSource,
    fixed,
    human_bytes,
    ratio,
)
from gossamer.keyspace.compression.background import Compression
from gossamer.server.network.listener import Listener, describe_listeners
from gossamer.system.kind import system_name
from gossamer.system.resources import processor_times, resident_bytes, system_memory_bytes

LISTENER_FIELDS: Final = [b"listener0", b"listener1", b"listener2", b"listener3"]
RESIDENT_VALID_S: Final = 0.001  # reading it from /proc takes longer than the rest of INFO memory


def new_identity() -> bytes:
    """Forty random hex digits, for a run ID or a replication ID."""
    return os.urandom(20).hex().encode()


class ProcessInfo:
    """INFO fields of this process; `run_id` identifies this run of the server."""

    def __init__(self, memory: MemoryAccount, listeners: list[Listener], port: int, run_id: bytes) -> None:
        self.memory = memory
        self.listeners = listeners
        self.port = port
        self.run_id = run_id
        self.described: list[Listener] = []  # the listeners that `descriptions` describes
        self.descriptions: list[bytes] = []
        self.resident = 0
        self.resident_until_s = 0.0
        self.system_bytes = 0
        self.constants: list[tuple[bytes, bytes | int]] = [
            (b"gossamer_version", __version__.encode()),
            (b"gossamer_compiled", b"yes" if compiled() else b"no"),
            (b"redis_build_id", b"gossamer-" + __version__.encode()),
            (b"os", system_name().encode()),
            (b"arch_bits", 64 if sys.maxsize > 1 << 32 else 32),
            (b"monotonic_clock", b"POSIX clock_gettime"),
            (b"multiplexing_api", b"epoll" if sys.platform.startswith("linux") else b"select"),
        ]
        self.executable = b""
        self.allocator = f"cpython-{sys.version.split()[0]}".encode()

    def source(self) -> InfoSource:
        return InfoSource(INFO_SERVER | INFO_MEMORY | INFO_CPU, self.add_info_fields)

    def add_info_fields(self, info_fields: InfoFields) -> None:
        if info_fields.wants(INFO_SERVER):
            self.add_identity(info_fields)
        if info_fields.wants(INFO_MEMORY):
            self.add_memory(info_fields)
        if info_fields.wants(INFO_CPU):
            self.add_processor_time(info_fields)

    def add_identity(self, info_fields: InfoFields) -> None:
        for name, value in self.constants:
            info_fields[name] = value
        if not self.executable:
            self.executable = os.fsencode(os.path.abspath(sys.argv[0]))
        if self.described != self.listeners:
            self.described = self.listeners.copy()
            self.descriptions = describe_listeners(self.listeners)
        info_fields[b"process_id"] = os.getpid()
        info_fields[b"run_id"] = self.run_id
        info_fields[b"tcp_port"] = self.port
        info_fields[b"executable"] = self.executable
        for number, description in enumerate(self.descriptions):
            info_fields[LISTENER_FIELDS[number]] = description

    def add_memory(self, info_fields: InfoFields) -> None:
        memory = self.memory
        memory.measure()
        used = int(memory.used_bytes())
        now_s = time.monotonic()
        if not self.resident_until_s - RESIDENT_VALID_S <= now_s < self.resident_until_s:
            self.resident = resident_bytes()
            self.system_bytes = system_memory_bytes()
            self.resident_until_s = now_s + RESIDENT_VALID_S
        resident = self.resident
        startup = int(memory.startup_bytes)
        clients = int(memory.engine.client_memory.used_bytes())
        overhead = startup + clients + int(memory.cluster_links_bytes)
        overhead += int(memory.scripts_bytes + memory.sources_bytes())
        if memory.engine.state.weighted is not None:
            overhead += int(memory.engine.state.weighted.used_bytes())
        if memory.engine.state.compressor is not None:
            overhead += int(memory.engine.state.compressor.used_bytes())
        dataset = max(0, used - overhead)
        system = self.system_bytes
        info_fields[b"mem_allocator"] = self.allocator
        info_fields[b"used_memory"] = used
        info_fields[b"used_memory_human"] = human_bytes(used)
        info_fields[b"used_memory_rss"] = resident
        info_fields[b"used_memory_rss_human"] = human_bytes(resident)
        info_fields[b"used_memory_peak"] = int(memory.peak_bytes)
        info_fields[b"used_memory_peak_human"] = human_bytes(int(memory.peak_bytes))
        info_fields[b"used_memory_peak_time"] = int(memory.peak_unix_s)
        info_fields[b"mem_clients_normal_unshared"] = clients
        info_fields[b"used_memory_peak_perc"] = ratio(used * 100, int(memory.peak_bytes)) + b"%"
        info_fields[b"used_memory_overhead"] = overhead
        info_fields[b"used_memory_startup"] = startup
        info_fields[b"used_memory_dataset"] = dataset
        info_fields[b"used_memory_dataset_perc"] = ratio(dataset * 100, max(1, used - startup)) + b"%"
        info_fields[b"allocator_allocated"] = used
        held = max(used, resident - int(memory.program_bytes))
        info_fields[b"allocator_active"] = held
        info_fields[b"allocator_resident"] = held
        info_fields[b"rss_overhead_ratio"] = ratio(resident, held)
        info_fields[b"rss_overhead_bytes"] = resident - held
        info_fields[b"total_system_memory"] = system
        info_fields[b"total_system_memory_human"] = human_bytes(system)
        info_fields[b"mem_fragmentation_ratio"] = ratio(resident, used)
        info_fields[b"mem_fragmentation_bytes"] = resident - used
        info_fields[b"mem_clients_normal"] = clients
        if memory.engine.compression is not None:
            add_compression(info_fields, memory.engine.compression, used)

    def add_processor_time(self, info_fields: InfoFields) -> None:
        system_s, user_s, children_system_s, children_user_s = processor_times()
        info_fields[b"used_cpu_sys"] = info_fields[b"used_cpu_sys_main_thread"] = fixed(system_s, 6)
        info_fields[b"used_cpu_user"] = info_fields[b"used_cpu_user_main_thread"] = fixed(user_s, 6)
        info_fields[b"used_cpu_sys_children"] = fixed(children_system_s, 6)
        info_fields[b"used_cpu_user_children"] = fixed(children_user_s, 6)


def add_compression(info_fields: InfoFields, compression: Compression, used: int) -> None:
    compressor = compression.compressor
    uncompressed = used + int(compression.keyspace.saved_bytes())
    dictionaries = compressor.dictionaries
    info_fields[b"value_compression"] = b"yes" if compressor.is_on else b"no"
    info_fields[b"used_memory_uncompressed"] = uncompressed
    info_fields[b"used_memory_uncompressed_human"] = human_bytes(uncompressed)
    info_fields[b"compressed_keys"] = sum([int(db.compressed.count) for db in compression.keyspace.databases])
    info_fields[b"compression_dictionaries"] = 0 if dictionaries is None else len(dictionaries.trained)
    info_fields[b"compression_pending_bytes"] = compressor.waiting.bytes
    info_fields[b"compression_cache_bytes"] = compressor.cache.used_bytes
    info_fields[b"compression_in_progress"] = int(compression.is_converting())
