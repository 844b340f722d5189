"""INFO fields about the process: its identity, memory, CPU time and sockets."""

import os
import sys
from typing import Final

from gossamer import __version__
from gossamer.base.build import compiled
from gossamer.engine.interfaces import InfoFields
from gossamer.engine.memory import MemoryAccount
from gossamer.engine.observation.info import human_bytes, ratio
from gossamer.server.network.listener import Listener, describe_listeners
from gossamer.server.process.system import processor_times, resident_bytes, system_memory_bytes, system_name

PAGE_BYTES: Final = 4096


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

    def add_info_fields(self, info_fields: InfoFields) -> None:
        info_fields[b"gossamer_version"] = __version__.encode()
        info_fields[b"gossamer_compiled"] = b"yes" if compiled() else b"no"
        info_fields[b"redis_build_id"] = b"gossamer-" + __version__.encode()
        info_fields[b"os"] = system_name().encode()
        info_fields[b"arch_bits"] = 64 if sys.maxsize > 1 << 32 else 32
        info_fields[b"monotonic_clock"] = b"POSIX clock_gettime"
        info_fields[b"multiplexing_api"] = b"epoll" if sys.platform.startswith("linux") else b"select"
        info_fields[b"process_id"] = os.getpid()
        info_fields[b"run_id"] = self.run_id
        info_fields[b"tcp_port"] = self.port
        info_fields[b"executable"] = os.fsencode(os.path.abspath(sys.argv[0]))
        for number, description in enumerate(describe_listeners(self.listeners)):
            info_fields[b"listener%d" % number] = description
        info_fields[b"mem_allocator"] = f"cpython-{sys.version.split()[0]}".encode()
        self.add_memory(info_fields)
        self.add_processor_time(info_fields)

    def add_memory(self, info_fields: InfoFields) -> None:
        memory = self.memory
        memory.measure()
        used = int(memory.used_bytes())
        resident = resident_bytes()
        startup = int(memory.startup_bytes)
        clients = int(memory.engine.client_memory.held_bytes)
        overhead = startup + clients
        dataset = max(0, used - overhead)
        system = system_memory_bytes()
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

    def add_processor_time(self, info_fields: InfoFields) -> None:
        system_s, user_s, children_system_s, children_user_s = processor_times()
        for name, seconds in (
            (b"used_cpu_sys", system_s),
            (b"used_cpu_user", user_s),
            (b"used_cpu_sys_children", children_system_s),
            (b"used_cpu_user_children", children_user_s),
            (b"used_cpu_sys_main_thread", system_s),
            (b"used_cpu_user_main_thread", user_s),
        ):
            info_fields[name] = f"{seconds:.6f}".encode()
