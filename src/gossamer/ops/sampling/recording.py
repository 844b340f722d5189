"""Records samples (the servers' INFO at one moment) and reads them back, for `gossamer stat --record` and `--replay`.

Owns the format: one JSON document per line. The first line of a recording holds everything, the others only
the fields that changed, so that 50 servers need only some kilobytes per second. If the name ends in .gz, the
file is compressed. After a crash, the damaged end is skipped, up to where the next run began. Must not know
what the fields mean.

    {"at": 1797500967.1, "systems": [...], "nodes": [{"address": ..., "fields": {...}}], "full": true}
    {"at": 1797500968.1, "systems": [...], "nodes": [{"address": ..., "fields": {changed}, "gone": [names]}]}
"""

from __future__ import annotations

import gzip
import json
import re
import time
import zlib
from collections.abc import Iterator
from dataclasses import asdict
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any, BinaryIO, Final

from gossamer.ops.common.errors import ErrorCause
from gossamer.ops.common.guard import check_change
from gossamer.ops.common.refusals import reply_cause
from gossamer.ops.sampling.samples import NodeSample, Sample, SystemSample
from gossamer.system.files import lock_file, open_file

PRIVATE: Final = 0o600  # the names of keys and clients may be secret
READ_BYTES: Final = 1 << 16
PACKED_READ_BYTES: Final = 1 << 10  # small: the piece in which a killed run's gzip data ends may be lost
PACKED_BEGIN: Final = b"\x1f\x8b\x08"
# Up to release 0.7.0, a recording has only the sentence that says why a server did not answer. The first match counts.
OLD_SENTENCES: Final = {
    r"^login refused": ErrorCause.LOGIN,
    r"^no connection yet": ErrorCause.NOT_CONNECTED,
    r"^an unrelated server answers": ErrorCause.OTHER_SERVER,
    r"^the address is not in allowed-peers": ErrorCause.NOT_ALLOWED,
    r"^this process has too many open files": ErrorCause.OUT_OF_FILES,
    r"^no answer in time during the TLS handshake": ErrorCause.HANDSHAKE_TIMED_OUT,
    r"^TLS: .*certificate has expired": ErrorCause.SERVER_CERTIFICATE_EXPIRED,
    r"^TLS: .*alert certificate expired": ErrorCause.CLIENT_CERTIFICATE_EXPIRED,
    r"^TLS: certificate verify failed.*(signed certificate|issuer)": ErrorCause.UNKNOWN_CA,
    r"^TLS: .*(certificate|unknown ca)": ErrorCause.CERTIFICATE_REJECTED,
    r"^TLS: |during the TLS handshake": ErrorCause.TLS,
    r"^ssh tunnel: (?!.*open failed)": ErrorCause.TUNNEL,
    r"no answer in time": ErrorCause.TIMED_OUT,
    r"(?i)connection refused|actively refused": ErrorCause.REFUSED,
    r"(?i)no such file": ErrorCause.NO_SOCKET,
    r"(?i)not known|resolution|no address|getaddrinfo failed": ErrorCause.UNKNOWN_HOST,
    r"(?i)no route|unreachable|host is down": ErrorCause.NO_ROUTE,
    r"(?i)reset by peer|broken pipe|forcibly closed": ErrorCause.RESET,
    r"closed by the server": ErrorCause.CLOSED,
}
OLD_ERROR_REPLY: Final = re.compile(r"[A-Z]{3,} ")


class RecordingError(Exception):
    """A recording cannot be read or written; the text names it and says why."""


class Recorder:
    """Appends samples to a recording."""

    def __init__(self, path: Path) -> None:
        check_change(f"write {path}")
        self.path = path
        self.fields: dict[str, dict[str, str]] = {}
        self.is_first = True
        try:
            self.plain = open(path, "ab", opener=lambda name, flags: open_file(name, flags, PRIVATE))
            lock_file(self.plain.fileno())
        except BlockingIOError:
            raise RecordingError(f"{path}: another process is recording to it") from None
        except OSError as error:
            raise RecordingError(f"{path}: {error.strerror}") from None
        self.file = gzip.GzipFile("", "ab", fileobj=self.plain) if path.suffix == ".gz" else self.plain

    def write(self, sample: Sample) -> None:
        nodes = []
        for node in sample.nodes:
            before = self.fields.get(node.address, {})
            entry = {
                name: value
                for name, value in vars(node).items()
                if name not in ("fields", "info", "status", "parsed") and value
            }
            if node.problem:
                entry["cause"] = node.cause  # even None: only older recordings lack it
            entry["fields"] = {
                name: value for name, value in node.fields.items() if before.get(name) != value
            }
            if gone := [name for name in before if name not in node.fields]:
                entry["gone"] = gone
            self.fields[node.address] = node.fields
            nodes.append(entry)
        line = {"at": sample.at, "systems": [asdict(system) for system in sample.systems], "nodes": nodes}
        if self.is_first:
            line["full"] = True
            self.is_first = False
        try:
            begin = b"\n" if "full" in line else b""  # the last run may have been killed within a line
            self.file.write(begin + json.dumps(line, separators=(",", ":")).encode() + b"\n")
            self.file.flush()
        except OSError as error:
            raise RecordingError(f"{self.path}: {error.strerror}") from None

    def close(self) -> None:
        self.file.close()
        self.plain.close()


def read_recording(path: Path) -> Iterator[Sample]:
    """Read the samples of a recording. Raises RecordingError."""
    fields: dict[str, dict[str, str]] | None = None  # None: unknown until the next line that holds everything
    problem = ""
    is_one = False
    try:
        with path.open("rb") as file:
            for line in lines_of(file, path.suffix == ".gz"):
                try:
                    entry = json.loads(line)
                    if entry.get("full"):
                        fields = {}
                    if fields is None:
                        continue
                    sample = sample_of(entry, fields)
                except (ValueError, KeyError, TypeError, AttributeError) as error:
                    problem = problem or str(error)
                    fields = None
                    continue
                is_one = True
                yield sample
    except OSError as failure:
        raise RecordingError(f"{path}: {failure.strerror or failure}") from None
    if problem and not is_one:
        raise RecordingError(f"{path}: not a recording of gossamer stat ({problem})")


def lines_of(file: BinaryIO, is_packed: bool) -> Iterator[bytes]:
    """All lines that are not empty. The last one may be incomplete."""
    rest = b""
    for piece in unpacked(file) if is_packed else iter(lambda: file.read(READ_BYTES), b""):
        *lines, rest = (rest + piece).split(b"\n")
        yield from filter(None, lines)
    if rest:
        yield rest


def unpacked(file: BinaryIO) -> Iterator[bytes]:
    """Decompress the gzip members in a file, one per run. A killed run leaves its member unterminated."""
    unpacker = None
    data = b""
    while more := file.read(PACKED_READ_BYTES):
        data += more
        while data:
            if unpacker is None:
                begin = data.find(PACKED_BEGIN)
                data = data[begin:] if begin >= 0 else data[1 - len(PACKED_BEGIN) :]
                if begin < 0:
                    break
                unpacker = zlib.decompressobj(zlib.MAX_WBITS | 16)
            try:
                yield unpacker.decompress(data)
            except zlib.error:
                unpacker, data = None, data[1:]
                continue
            data = unpacker.unused_data
            if unpacker.eof:
                unpacker = None


def sample_of(entry: dict[str, Any], fields: dict[str, dict[str, str]]) -> Sample:
    """The sample of one line. `fields` holds the values from earlier lines, and is updated."""
    sample = Sample(float(entry["at"]), [SystemSample(**system) for system in entry["systems"]])
    for node in entry["nodes"]:
        known = {**fields.get(node["address"], {}), **node.pop("fields")}
        for name in node.pop("gone", []):
            known.pop(name, None)
        fields[node["address"]] = known
        node.pop("moving_slots", None)  # only earlier releases write it
        node["slots"] = [(first, last) for first, last in node.get("slots", [])]
        node["cause"] = stored_cause(node)
        sample.nodes.append(NodeSample(fields=known, **node))
    return sample


def stored_cause(node: dict[str, Any]) -> ErrorCause | None:
    """The cause in a node's entry; None if it has none, or one that only a later release knows."""
    if "cause" not in node:
        return cause_in_old_recording(node.get("problem", ""))
    return next((cause for cause in ErrorCause.__members__.values() if cause == node["cause"]), None)


def cause_in_old_recording(problem: str) -> ErrorCause | None:
    """The cause that a sentence of release 0.7.0 or earlier describes."""
    if not problem:
        return None
    if OLD_ERROR_REPLY.match(problem):
        return reply_cause(problem.encode(errors="replace"))
    return next((cause for pattern, cause in OLD_SENTENCES.items() if re.search(pattern, problem)), None)


def moment(text: str, first: float) -> float:
    """The time of `03:12`, `03:12:30` or an ISO date with time, in seconds since the epoch.

    A time of day means its first occurrence at or after `first`, the beginning of the recording. Raises
    ValueError.
    """
    if "-" in text:
        return datetime.fromisoformat(text.replace(" UTC", "Z")).timestamp()
    form = "%H:%M:%S" if text.count(":") == 2 else "%H:%M"
    clock = time.strptime(text, form)
    begin = datetime.fromtimestamp(first)
    wanted = begin.replace(hour=clock.tm_hour, minute=clock.tm_min, second=clock.tm_sec, microsecond=0)
    if wanted.timestamp() < first - 60:
        wanted += timedelta(days=1)
    return wanted.timestamp()
