"""The modes of `gossamer cli` that send their own requests: --scan, --latency, --stat, --rdb, --eval.

Texts and exit codes are redis-cli's.
"""

from __future__ import annotations

import contextlib
import itertools
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from gossamer.base.quoting import quote
from gossamer.base.text_files import plain_text
from gossamer.ops.common import runtime
from gossamer.ops.common.client import Connection
from gossamer.ops.common.inquiries import with_key_counts
from gossamer.ops.common.reports import NO_INFO, Info
from gossamer.ops.common.scanning import scan
from gossamer.ops.common.whole_file import WholeFile
from gossamer.ops.data.replica_snapshot import ReplicaSnapshot, SnapshotRefused
from gossamer.ops.shell.reply_text import CSV, STANDARD
from gossamer.ops.shell.shell import Shell, print_error

SAMPLE_EVERY_S: Final = 0.01
HISTORY_S: Final = 15.0
STAT_HEADER_EVERY: Final = 20
STAT_HEADER: Final = """\
------- data ------ --------------------- load -------------------- - child -
keys       mem      clients blocked requests            connections          """
READ_BYTES: Final = 1 << 18


def print_keys(connection: Connection, form: str, pattern: bytes, count: int, interval_s: float) -> int:
    """Print all keys, one per line. The STANDARD form puts them in quotes."""
    write = sys.stdout.buffer.write
    for keys in scan(connection, pattern, count, interval_s):
        write(b"".join([(quote(key) if form == STANDARD else key) + b"\n" for key in keys]))
        if interval_s:
            sys.stdout.buffer.flush()
    sys.stdout.buffer.flush()
    return 0


def evaluate(shell: Shell, path: str, words: Sequence[bytes]) -> int:
    """Run a script. `words`: the keys, a single comma, then the arguments."""
    try:
        script = plain_text(Path(path).read_bytes())
    except OSError as error:
        print_error(f"Can't open file '{path}': {error.strerror}")
        return 1
    keys = list(words[: words.index(b",")]) if b"," in words else list(words)
    arguments = words[len(keys) + 1 :]
    return shell.run([b"EVAL", script, b"%d" % len(keys), *keys, *arguments], shell.options.repeat)


def sample_latency(connection: Connection, form: str, interval_s: float, with_history: bool) -> int:
    """Measure PING repeatedly. The STANDARD form shows live numbers; the others print a line after `interval_s`."""
    limit_s = interval_s or (HISTORY_S if with_history else 1.0)
    while True:
        begin = runtime.monotonic()
        least = most = total = count = 0
        while True:
            start = runtime.monotonic()
            connection.call("PING")
            elapsed_ms = int((runtime.monotonic() - start) * 1000)
            count += 1
            least = elapsed_ms if count == 1 else min(least, elapsed_ms)
            most = max(most, elapsed_ms)
            total += elapsed_ms
            is_over = runtime.monotonic() - begin > limit_s
            average = total / count
            if form == STANDARD:
                print(
                    f"\x1b[0G\x1b[2Kmin: {least}, max: {most}, avg: {average:.2f} ({count} samples)",
                    end="",
                    flush=True,
                )
            elif with_history or is_over:
                separator = "," if form == CSV else " "
                print(least, most, f"{average:.2f}", count, sep=separator, flush=True)
            if is_over and with_history:
                print(f" -- {runtime.monotonic() - begin:.2f} seconds range", flush=True)
                break
            if is_over and form != STANDARD:
                return 0
            runtime.sleep(SAMPLE_EVERY_S)


def human(size: int) -> str:
    """A size in the form of --stat: 1.75M."""
    if size < 1024:
        return f"{size}B"
    power = min((size.bit_length() - 1) // 10, 5)
    return f"{size / 1024**power:.2f}{' KMGTP'[power]}"


def roll_statistics(connection: Connection, interval_s: float, repeat: int) -> int:
    """Print a line of statistics at each interval, `repeat` times; -1: without end."""
    before = NO_INFO
    for line in itertools.count() if repeat < 0 else range(repeat):
        if line:
            runtime.sleep(interval_s or 1.0)
        fields = with_key_counts(connection, Info.parse(connection.call("INFO"), connection.address))
        if line % STAT_HEADER_EVERY == 0:
            print(STAT_HEADER)
        requests = fields.number("total_commands_processed")
        change = fields.growth_since(before or fields, "total_commands_processed")
        before = fields
        children = [
            name
            for name, field in (("SAVE", "rdb_bgsave_in_progress"), ("AOF", "aof_rewrite_in_progress"))
            if fields.get(field) == "1"
        ]
        memory = fields.number("used_memory")
        cells = (
            (fields.known_key_count(), 11),
            (None if memory is None else human(memory), 9),
            (fields.number("connected_clients"), 8),
            (fields.number("blocked_clients"), 8),
            (None if change is None else f"{requests} (+{change})", 20),
            (fields.number("total_connections_received"), 12),
        )
        print(
            "".join(f"{'-' if value is None else value:<{width}}" for value, width in cells)
            + "+".join(children),
            flush=True,
        )
    return 0


def fetch_snapshot(connection: Connection, path: str, only_functions: bool) -> int:
    """Write the server's snapshot to a file, or to standard output for `-`. A file is complete or absent."""
    if only_functions:
        connection.call("REPLCONF", "rdb-filter-only", "functions")
    size = 0
    try:
        snapshot = ReplicaSnapshot(connection)
        with contextlib.nullcontext(sys.stdout.buffer) if path == "-" else WholeFile(path) as file:
            while data := snapshot.read(READ_BYTES):
                file.write(data)
                size += len(data)
    except SnapshotRefused as error:
        print_error(f"The snapshot was not taken: {error}")
        return 1
    except OSError as error:
        print_error(f"The snapshot was not taken: {path}: {error.strerror}")
        return 1
    print(f"Transfer finished with success after {size} bytes", file=sys.stderr)
    return 0
