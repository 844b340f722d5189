"""`io-threads`: other threads share an iteration's batch of recv and send calls (socket_calls.c).

Owns which calls form a batch, how many threads run, and whether they are worth using. Must not know what the bytes
mean: each endpoint takes its result on the main thread, in the order in which it would have made the call itself.

Invariants: no call is under way when a method returns. Input that was read ahead is taken before the event loop polls
again, because no poll reports it.
"""

from collections.abc import Callable
from errno import EAGAIN, EINTR
from typing import Any, Final, final

from mypy_extensions import i64

from gossamer.engine.deferring.write_batch import NEVER, WriteBatch
from gossamer.engine.engine import Engine
from gossamer.engine.observation.info_values import (
    INFO_CPU,
    INFO_SERVER,
    INFO_STATS,
    INFO_THREADS,
    InfoFields,
    fixed,
)
from gossamer.server.network.endpoint import BROKEN, READ_BYTES, ClientEndpoint, Endpoint
from gossamer.server.network.poller import WRITE
from gossamer.system.control_groups import cpu_quota_cores
from gossamer.system.resources import thread_times, usable_cores

LEAST_CALLS: Final = 12  # a smaller batch has ended before another thread is awake
CALLS_MAX: Final = 256  # of a batch, as in socket_calls.c
BATCH_PIECES_MAX: Final = 64  # of one write, as in socket_calls.c
BATCH_BYTES: Final = 1 << 20  # of output, which stays in the CPU cache until it is sent
CORES_VALID_US: Final = 1_000_000  # the affinity and the quota can change while the server runs

# Each batch adds the time that the threads saved to a balance. If that falls below zero, as on a busy machine, they
# pause for PAUSE_FACTOR times what they have lost. So threads that do not help cost about 1% of the time.
FIRST_BALANCE_NS: Final = 500_000
BALANCE_MAX_NS: Final = 20_000_000
PAUSE_FACTOR: Final = 100
PAUSE_MAX_US: Final = 5_000_000


def load_socket_calls() -> Any:
    """None if it was not built."""
    try:
        from gossamer.server.network import socket_calls
    except ImportError:
        return None
    return socket_calls


@final
class IoThreads(WriteBatch):
    def __init__(
        self, engine: Engine, has_real_sockets: bool, on_bug: Callable[[str, Exception, Endpoint], None]
    ) -> None:
        super().__init__()
        self.engine: Engine = engine
        self.has_real_sockets: bool = has_real_sockets
        self.on_bug: Callable[[str, Exception, Endpoint], None] = on_bug
        self.calls: Any = None  # socket_calls, once threads are wanted
        self.take_received: Any = None
        self.is_always_active: bool = False
        self.wanted_threads: i64 = 1  # the setting, within the usable cores
        self.threads: i64 = 1  # those that run; both include the main thread
        self.most_threads: i64 = 1  # that have ever run
        self.has_logged_absence: bool = False
        self.cores_valid_until_us: i64 = 0
        self.balance_ns: i64 = FIRST_BALANCE_NS
        self.paused_until_us: i64 = 0
        self.writers: list[ClientEndpoint] = []
        self.descriptors: list[int] = []
        self.outputs: list[bytes | list[bytes]] = []
        self.output_bytes: i64 = 0

    # -- how many threads ---------------------------------------------------------------------------------

    def start(self) -> None:
        """Apply the settings, now and after CONFIG SET. Call this after daemonizing, which would end the threads."""
        self.apply_settings()
        for name in ("io-threads", "io-threads-always-active"):
            self.engine.config.on_change(name, self.apply_settings)

    def apply_settings(self) -> None:
        settings = self.engine.config.settings
        if settings.io_threads > 1 and self.calls is None:
            self.load()
        if self.calls is not None:
            self.is_always_active = settings.io_threads_always_active
            self.least_calls = (
                NEVER if settings.io_threads == 1 else 1 if self.is_always_active else LEAST_CALLS
            )
            self.set_threads(self.allowed_threads())

    def load(self) -> None:
        backends = self.engine.backends
        self.calls = load_socket_calls() if self.has_real_sockets else None
        if self.calls is not None:
            self.take_received = self.calls.take_received
            backends.reset_io_counts = self.calls.reset_counts
            backends.add_info_source(INFO_SERVER | INFO_STATS | INFO_THREADS | INFO_CPU, self.add_info_fields)
        elif not self.has_logged_absence:
            self.has_logged_absence = True
            how = "interpreted" if self.has_real_sockets else "inside another program"
            backends.log.warning(f"io-threads has no effect, because the server runs {how}.")

    def allowed_threads(self) -> i64:
        """A thread without a core of its own only delays the others, and exceeding a quota stops all of them."""
        self.cores_valid_until_us = self.engine.loop_state.now_us + CORES_VALID_US
        setting: i64 = self.engine.config.settings.io_threads
        if self.is_always_active:
            return setting
        return min(setting, i64(max(1, int(min(float(usable_cores()), cpu_quota_cores())))))

    def set_threads(self, count: i64) -> None:
        log = self.engine.backends.log
        setting = self.engine.config.settings.io_threads
        self.wanted_threads = count
        try:
            self.calls.set_threads(count, self.is_always_active)
        except OSError as error:
            log.warning(f"Can't start an I/O thread: {error.strerror}")
        self.threads = self.calls.count_threads()
        self.most_threads = max(self.most_threads, self.threads)
        limit = f", as the CPU affinity and quota allow only {count}" if count < setting else ""
        log.notice(f"I/O threads, including the main thread: {self.threads} of {setting}{limit}")

    def stop(self) -> None:
        self.least_calls = NEVER
        if self.calls is not None:
            self.calls.set_threads(1, False)

    def is_worthwhile(self) -> bool:
        """Whether a batch of at least `least_calls` is to be shared."""
        if self.engine.loop_state.now_us >= self.cores_valid_until_us:
            allowed = self.allowed_threads()
            if allowed != self.wanted_threads:
                self.set_threads(allowed)
        return self.is_active()

    def is_active(self) -> bool:
        return self.threads > 1 and (
            self.is_always_active or self.engine.loop_state.now_us >= self.paused_until_us
        )

    def record_batch(self) -> None:
        saved_ns: i64 = self.calls.last_saved_ns()
        self.balance_ns = min(self.balance_ns + saved_ns, i64(BALANCE_MAX_NS))
        if self.balance_ns < 0:
            lost_us: i64 = (FIRST_BALANCE_NS - self.balance_ns) // 1000
            pause_us: i64 = min(lost_us * PAUSE_FACTOR, i64(PAUSE_MAX_US))
            self.paused_until_us = self.engine.loop_state.now_us + pause_us
            self.balance_ns = FIRST_BALANCE_NS

    # -- reads --------------------------------------------------------------------------------------------

    def read_ahead(
        self, ready: list[tuple[int, int]], endpoints: list[Endpoint | None]
    ) -> list[tuple[int, int]]:
        """Read from the ready clients. Returns the events in the order in which they are to be dispatched.

        Forwarded clients come first, because another event may end their forwarding, and their input must precede that.
        """
        readers: list[ClientEndpoint] = []
        descriptors: list[int] = []
        forwarded: list[tuple[int, int]] = []
        others: list[tuple[int, int]] = []
        for index in range(len(ready)):
            descriptor, mask = ready[index]
            endpoint = endpoints[descriptor]
            events = others
            if mask & ~WRITE and len(readers) < CALLS_MAX and isinstance(endpoint, ClientEndpoint):
                if endpoint.may_read_ahead():
                    readers.append(endpoint)
                    descriptors.append(descriptor)
                    if endpoint.client.wait is not None:
                        events = forwarded
            events.append(ready[index])
        if len(readers) < self.least_calls:
            return ready
        self.calls.receive_all(descriptors, READ_BYTES)
        for index in range(len(readers)):
            readers[index].read_index = index
        self.record_batch()
        self.engine.loop_state.begin()  # do not charge the reads to the first command
        return forwarded + others if forwarded else ready

    # -- writes -------------------------------------------------------------------------------------------

    def is_full(self) -> bool:
        return len(self.writers) == CALLS_MAX or self.output_bytes >= BATCH_BYTES

    def add(self, writer: ClientEndpoint, descriptor: int, output: bytes | list[bytes], size: i64) -> None:
        self.writers.append(writer)
        self.descriptors.append(descriptor)
        self.outputs.append(output)
        self.output_bytes += size

    def send(self) -> None:
        writers, descriptors, outputs = self.writers, self.descriptors, self.outputs
        if not writers:
            return
        self.writers = []
        self.descriptors = []
        self.outputs = []
        self.output_bytes = 0
        results: list[int] = self.calls.send_all(descriptors, outputs)
        self.record_batch()
        # Closing one client can write to another, so every writer has its result before any acts on it.
        unfinished: list[tuple[ClientEndpoint, i64]] = []
        for index in range(len(writers)):
            sent: i64 = results[index]
            if sent < 0:
                sent = i64(0) if -sent == EAGAIN or -sent == EINTR else i64(BROKEN)
            if not writers[index].record_write(outputs[index], sent):
                unfinished.append((writers[index], sent))
        for writer, sent in unfinished:
            try:
                writer.after_short_write(sent)
            except Exception as bug:
                self.on_bug("sending a reply", bug, writer)

    # -- INFO ---------------------------------------------------------------------------------------------

    def add_info_fields(self, info_fields: InfoFields) -> None:
        """Replaces the values that the engine and the process give for a single thread."""
        statistics = self.engine.statistics
        counts: list[tuple[int, int]] = [
            self.calls.calls_made(number) for number in range(1, self.most_threads)
        ]
        reads, writes = sum([count[0] for count in counts]), sum([count[1] for count in counts])
        info_fields[b"io_threads_active"] = int(self.is_active())
        info_fields[b"io_threaded_reads_processed"] = reads
        info_fields[b"io_threaded_writes_processed"] = writes
        if info_fields.wants(INFO_THREADS):
            # The totals leave out calls that moved no bytes, and reads whose input has not been taken yet.
            own_reads = max(int(statistics.reads_processed) - reads, 0)
            own_writes = max(int(statistics.writes_processed) - writes, 0)
            for number, count in enumerate([(own_reads, own_writes), *counts[: int(self.threads) - 1]]):
                clients = len(self.engine.clients) if number == 0 else 0
                line = b"clients=%d,reads=%d,writes=%d" % (clients, count[0], count[1])
                info_fields[b"io_thread_%d" % number] = line
        if info_fields.wants(INFO_CPU):
            system_s, user_s = thread_times()
            info_fields[b"used_cpu_sys_main_thread"] = fixed(system_s, 6)
            info_fields[b"used_cpu_user_main_thread"] = fixed(user_s, 6)
