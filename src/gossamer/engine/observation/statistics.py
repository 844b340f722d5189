"""INFO counters: what the server did since it started or since CONFIG RESETSTAT.

Latency per command is kept in a histogram with two significant digits: values below 128 us get a slot each, and
above that every power of two is divided into 64 slots. 1,408 slots cover more than an hour.
"""

from typing import Final, final

from librt.strings import BytesWriter
from librt.vecs import vec
from mypy_extensions import i64, u8

from gossamer.base.intrinsics import truncated
from gossamer.commands.table import Command

HISTOGRAM_SLOTS: Final = 1408
ERROR_KINDS_MAX: Final = 128
LONGEST_ERROR_WORD: Final = 30
OVERFLOW_OF_ERRORS: Final = b"ERRORSTATS_OVERFLOW"
# The server's own error codes: always counted separately, however many codes scripts invent.
SERVER_ERROR_CODES: Final = frozenset(
    b"ERR WRONGTYPE NOAUTH NOPERM WRONGPASS NOPROTO LOADING BUSY BUSYKEY BUSYGROUP NOGROUP NOSCRIPT NOTBUSY UNKILLABLE "
    b"OOM MISCONF READONLY MASTERDOWN NOREPLICAS EXECABORT UNBLOCKED INPROG NOMASTERLINK NOSUB REDIRECT GUARDED IOERR "
    b"INVALIDOBJ DENIED UNKNOWN".split()
)
SAMPLES: Final = 16
PEAK_SECONDS: Final = 8


def histogram_slot(value_us: i64) -> i64:
    """The slot that counts a duration."""
    if value_us < 128:
        return value_us
    shift: i64 = 0
    while value_us >= 128:
        value_us >>= 1
        shift += 1
    slot: i64 = 64 + shift * 64 + (value_us - 64)
    return slot if slot < HISTOGRAM_SLOTS else HISTOGRAM_SLOTS - 1


def slot_value_us(slot: i64) -> i64:
    """The largest duration that a slot counts."""
    if slot < 128:
        return slot
    shift: i64 = (slot - 64) // 64
    return ((slot - 64) % 64 + 65 << shift) - 1


def first_word(out: BytesWriter, start: i64) -> bytes:
    """An error's code (its first word); ERR if it has none of a reasonable length."""
    word = BytesWriter()
    for position in range(start, min(i64(len(out)), start + LONGEST_ERROR_WORD + 1)):
        c: i64 = i64(out[position])
        if c == 32:
            return word.getvalue()
        if c == 13:
            break
        word.append(u8(c))
    return b"ERR"


def record_latency(command: Command, elapsed_us: i64) -> None:
    """Count one call of a command."""
    if len(command.histogram) == 0:
        command.histogram = vec[i64]([0] * HISTOGRAM_SLOTS)
    histogram = command.histogram
    slot: i64 = histogram_slot(elapsed_us)
    histogram[slot] = histogram[slot] + 1


def measured_commands(commands: list[Command]) -> list[Command]:
    """The commands that have a latency histogram."""
    return [command for command in commands if len(command.histogram) > 0]


def measured_calls(command: Command) -> i64:
    """The number of calls in a command's histogram."""
    histogram = command.histogram
    total: i64 = 0
    slot: i64 = 0
    while slot < len(histogram) and total < command.calls + command.reruns:
        total += histogram[slot]
        slot += 1
    return total


def percentile_us(command: Command, calls: i64, percentile: float) -> i64:
    """The duration at the given percentile of a histogram that has `calls` calls."""
    histogram = command.histogram
    wanted: i64 = max(i64(1), truncated(float(calls) * percentile / 100.0 + 0.5))
    seen: i64 = 0
    for slot in range(i64(len(histogram))):
        seen += histogram[slot]
        if seen >= wanted:
            return slot_value_us(slot)
    return 0


def bound_us(power: i64) -> i64:
    """Upper bound in microseconds of a power-of-two bucket.

    It matches Redis's histograms, which have a unit of 1.024 us and two significant digits.
    """
    return (power * 1024 + power * 1024 // 128 - 1) // 1000


def cumulative_powers(command: Command) -> dict[int, int]:
    """Cumulative call counts up to each power of two in microseconds, omitting unchanged counts."""
    histogram = command.histogram
    counts: dict[int, int] = {}
    power: i64 = 1
    seen: i64 = 0
    slot: i64 = 0
    while slot < len(histogram) and seen < command.calls + command.reruns:
        if histogram[slot] != 0:
            while slot_value_us(slot) > bound_us(power):
                power *= 2
            seen += histogram[slot]
            counts[bound_us(power)] = seen
        slot += 1
    return counts


class Meter:
    """A rate over the last SAMPLES samples (instantaneous_ops_per_sec and similar fields)."""

    def __init__(self) -> None:
        self.samples: list[int] = []
        self.mean = 0
        self.last_count = 0
        self.last_us = 0

    def sample(self, count: int, now_us: int) -> None:
        if self.last_us:
            elapsed = now_us - self.last_us
            if elapsed > 0:
                self.samples.append((count - self.last_count) * 1_000_000 // elapsed)
                if len(self.samples) > SAMPLES:
                    self.samples.pop(0)
                self.mean = sum(self.samples) // len(self.samples)
        self.last_count = count
        self.last_us = now_us

    def rate(self) -> int:
        return self.mean


@final
class Statistics:
    """The counters that no other subsystem owns."""

    def __init__(self, now_us: i64) -> None:
        self.started_us: i64 = now_us
        self.reset()

    def reset(self) -> None:
        """CONFIG RESETSTAT."""
        self.connections_received: i64 = 0
        self.connections_rejected: i64 = 0
        self.commands_processed: i64 = 0
        self.loop_cycles: i64 = 0
        self.cycles_with_commands: i64 = 0
        self.loop_us: i64 = 0  # time that the event loop was busy
        self.longest_cycle_us: i64 = 0
        self.max_commands_in_cycle: i64 = 0
        self.commands_before_cycle: i64 = 0
        self.nested_us: i64 = 0  # time of commands inside EXEC or a script; the outer command counts it too
        self.timers_us: i64 = 0
        self.aof_us: i64 = 0
        self.input_bytes: i64 = 0
        self.output_bytes: i64 = 0
        self.replication_input_bytes: i64 = 0  # included in input_bytes
        self.replication_output_bytes: i64 = 0  # included in output_bytes
        self.query_buffer_limit_disconnections: i64 = 0
        self.output_buffer_limit_disconnections: i64 = 0
        self.unexpected_error_replies: i64 = 0  # errors from commands sent by the primary
        self.sync_full: i64 = 0  # full syncs served to replicas
        self.sync_partial: i64 = 0
        self.sync_partial_refused: i64 = 0
        self.reads_processed: i64 = 0
        self.writes_processed: i64 = 0
        self.evicted_clients: i64 = 0
        self.forks: i64 = 0
        self.latest_fork_us: i64 = 0
        self.error_replies: i64 = 0
        self.errors: dict[bytes, i64] = {}
        self.is_counted: bool = False  # the next error reply was already counted inside a script
        self.peak_bytes: i64 = 0
        self.input_buffer_peak: i64 = 0  # largest client buffer in the current second
        self.output_buffer_peak: i64 = 0
        self.input_buffer_peaks: list[int] = []  # for the last PEAK_SECONDS
        self.output_buffer_peaks: list[int] = []
        self.operations: Meter = Meter()
        self.input: Meter = Meter()
        self.output: Meter = Meter()
        self.replication_input: Meter = Meter()
        self.replication_output: Meter = Meter()
        self.cycles: Meter = Meter()
        self.cycles_us: Meter = Meter()

    def end_second(self) -> None:
        """Add the past second's buffer peaks to the sliding window."""
        self.input_buffer_peaks = [*self.input_buffer_peaks, int(self.input_buffer_peak)][-PEAK_SECONDS:]
        self.output_buffer_peaks = [*self.output_buffer_peaks, int(self.output_buffer_peak)][-PEAK_SECONDS:]
        self.input_buffer_peak = 0
        self.output_buffer_peak = 0

    def end_cycle(self, elapsed_us: i64) -> None:
        """Record an event loop iteration that was busy for `elapsed_us`."""
        self.loop_us += elapsed_us
        if elapsed_us > self.longest_cycle_us:
            self.longest_cycle_us = elapsed_us
        commands: i64 = self.commands_processed - self.commands_before_cycle
        self.commands_before_cycle = self.commands_processed
        if commands > 0:
            self.cycles_with_commands += 1
        if commands > self.max_commands_in_cycle:
            self.max_commands_in_cycle = commands

    def record_error(self, out: BytesWriter, mark: i64) -> None:
        """Count the error reply at offset `mark` of a reply buffer, by its code."""
        if self.is_counted:
            self.is_counted = False
            return
        self.count_error(first_word(out, mark + 1))

    def count_error(self, word: bytes) -> None:
        """Count an error by its code.

        Scripts can invent any number of codes, so beyond ERROR_KINDS_MAX new ones share a counter.
        """
        self.error_replies += 1
        known = self.errors.get(word)
        if known is None and len(self.errors) >= ERROR_KINDS_MAX and word not in SERVER_ERROR_CODES:
            word = OVERFLOW_OF_ERRORS
            known = self.errors.get(word)
        self.errors[word] = 1 if known is None else known + 1
