"""The AOF manifest: which files make up the AOF, in which order, and the names of the next ones.

Owns the format and its parsing rules, which are Redis 7's. One line per file:

    file appendonly.aof.2.base.rdb seq 2 type b        b: the base, at most one
    file appendonly.aof.1.incr.aof seq 1 type h        h: history, listed until it is deleted
    file appendonly.aof.2.incr.aof seq 2 type i        i: an incremental file; sequence numbers increase

Additional key-value pairs on a line are skipped and not kept. Lines that begin with "#" are comments. Names are
relative to the manifest's directory, and double-quoted if necessary.

With `durability quorum` the first line is a comment, `# checksum 9a3d...`. It covers the lines of the files to load and
the sizes of all but the last, so it reveals a file that was dropped or shortened.

Invariants: `increments` is in loading order; `history` begins with the file that became history last.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.disk import Disk
from gossamer.base.durable import replace_file
from gossamer.base.errors import GossamerError
from gossamer.base.quoting import quote, split_arguments
from gossamer.rdb.crc64 import crc64

BASE: Final = "b"
HISTORY: Final = "h"
INCREMENT: Final = "i"

CHECKSUM_PREFIX: Final = b"# checksum "
LINE_MAX_BYTES: Final = 1024  # including the newline
_READ_BYTES: Final = 1 << 16
_SEQUENCE_MAX: Final = (1 << 63) - 1

_EMPTY: Final = "Found an empty AOF manifest"
_TOO_LONG: Final = "The AOF manifest file contains too long line"
_INVALID: Final = "Invalid AOF manifest file format"
_PATH: Final = "File can't be a path, just a filename"
_DUPLICATE_BASE: Final = "Found duplicate base file information"
_NOT_MONOTONIC: Final = "Found a non-monotonic sequence number"
_UNKNOWN_TYPE: Final = "Unknown AOF file type"


class ManifestError(GossamerError):
    """An invalid manifest. `line_number` is 1-based, or 0 if no particular line is at fault."""

    def __init__(self, reason: str, line_number: int = 0, line: bytes = b"") -> None:
        super().__init__(reason)
        self.reason = reason
        self.line_number = line_number
        self.line = line

    def explain(self) -> list[str]:
        """The lines to log."""
        lines = ["*** FATAL AOF MANIFEST FILE ERROR ***"]
        if self.line_number > 0:
            lines.append(f"Reading the manifest file, at line {self.line_number}")
            lines.append(f">>> '{self.line.decode('utf-8', 'backslashreplace')}'")
        lines.append(self.reason)
        return lines


@final
class AofFile:
    """An immutable manifest entry; `kind` is BASE, HISTORY or INCREMENT."""

    def __init__(self, name: str, sequence: int, kind: str) -> None:
        self.name: str = name
        self.sequence: int = sequence
        self.kind: str = kind

    def line(self) -> bytes:
        name = encode_name(self.name)
        if _needs_quotes(name):
            name = quote(name)
        return b"file %s seq %d type %s\n" % (name, self.sequence, self.kind.encode())


@final
class Manifest:
    """A list of AOF files. Changes are in memory only until store_manifest()."""

    def __init__(self) -> None:
        self.base: AofFile | None = None
        self.increments: list[AofFile] = []
        self.history: list[AofFile] = []
        self.base_sequence: int = 0
        self.increment_sequence: int = 0
        self.checksum_line: bytes = b""

    @staticmethod
    def parse(text: bytes) -> Manifest:
        """Parse the text of a manifest file. Raises ManifestError."""
        manifest = Manifest()
        if not text:
            raise ManifestError(_EMPTY)
        start = 0
        number = 0
        while start < len(text):
            number += 1
            piece = text[start : start + LINE_MAX_BYTES]
            end = piece.find(b"\n")
            if end >= 0:
                piece = piece[: end + 1]
            start += len(piece)
            if piece.startswith(CHECKSUM_PREFIX):
                manifest.checksum_line = piece
            if piece.startswith(b"#"):
                continue
            if end < 0:
                raise ManifestError(_TOO_LONG)
            line = piece.strip(b" \t\r\n")
            reason = manifest._read_line(line)
            if reason:
                raise ManifestError(reason, number, line)
        return manifest

    def _read_line(self, line: bytes) -> str:
        """Parse one line into the manifest; returns the error, or empty."""
        words = split_arguments(line)
        if words is None or len(words) < 6 or len(words) % 2:
            return _INVALID
        name = b""
        kind = ""
        sequence = 0
        for i in range(0, len(words), 2):
            field = words[i].lower()
            value = words[i + 1]
            if field == b"file":
                name = value
                if b"/" in name or b"\\" in name:
                    return _PATH
            elif field == b"seq":
                sequence = _leading_number(value)
            elif field == b"type":
                kind = chr(value[0]) if value else ""
        if not name or not sequence or not kind:
            return _INVALID
        return self._add(AofFile(decode_name(name), sequence, kind))

    def _add(self, file: AofFile) -> str:
        if file.kind == BASE:
            if self.base is not None:
                return _DUPLICATE_BASE
            self.base = file
            self.base_sequence = file.sequence
        elif file.kind == HISTORY:
            self.history.append(file)
        elif file.kind == INCREMENT:
            if file.sequence <= self.increment_sequence:
                return _NOT_MONOTONIC
            self.increments.append(file)
            self.increment_sequence = file.sequence
        else:
            return _UNKNOWN_TYPE
        return ""

    def render(self) -> bytes:
        """The text of the file, in the order in which Redis writes it."""
        lines = [self.checksum_line]
        if self.base is not None:
            lines.append(self.base.line())
        for file in self.history:
            lines.append(file.line())
        for file in self.increments:
            lines.append(file.line())
        return b"".join(lines)

    def copy(self) -> Manifest:
        other = Manifest()
        other.base = self.base
        other.increments = self.increments.copy()
        other.history = self.history.copy()
        other.base_sequence = self.base_sequence
        other.increment_sequence = self.increment_sequence
        other.checksum_line = self.checksum_line
        return other

    def files(self) -> list[AofFile]:
        """The files to load, in order."""
        base = self.base
        return self.increments.copy() if base is None else [base, *self.increments]

    def add_base(self, prefix: str, as_rdb: bool) -> str:
        """Add a new base; the previous one becomes history."""
        old = self.base
        if old is not None:
            self.history.insert(0, AofFile(old.name, old.sequence, HISTORY))
        self.base_sequence += 1
        name = f"{prefix}.{self.base_sequence}.base.{'rdb' if as_rdb else 'aof'}"
        self.base = AofFile(name, self.base_sequence, BASE)
        return name

    def add_increment(self, prefix: str) -> str:
        """Append a new incremental file."""
        self.increment_sequence += 1
        name = f"{prefix}.{self.increment_sequence}.incr.aof"
        self.increments.append(AofFile(name, self.increment_sequence, INCREMENT))
        return name

    def retire_increments(self) -> None:
        """Mark all incremental files but the last as history: a new base contains their writes."""
        while len(self.increments) > 1:
            file = self.increments.pop(len(self.increments) - 2)
            self.history.insert(0, AofFile(file.name, file.sequence, HISTORY))


def encode_name(name: str) -> bytes:
    """A file name as bytes; any bytes round-trip."""
    return name.encode("utf-8", "surrogateescape")


def decode_name(name: bytes) -> str:
    return name.decode("utf-8", "surrogateescape")


def _needs_quotes(name: bytes) -> bool:
    size: i64 = len(name)
    i: i64 = 0
    while i < size:
        code: i64 = name[i]
        if code <= 32 or code >= 127 or code == 34 or code == 92 or code == 39:
            return True
        i += 1
    return False


def _leading_number(text: bytes) -> int:
    """Parse a leading integer as C does: whitespace, sign, digits; 0 if there is none."""
    text = text.lstrip(b" \t\n\v\f\r")
    sign = -1 if text.startswith(b"-") else 1
    if text[:1] in (b"-", b"+"):
        text = text[1:]
    value = 0
    for code in text[:20]:
        if code < 48 or code > 57:
            break
        value = value * 10 + (code - 48)
    return sign * min(value, _SEQUENCE_MAX)


def manifest_name(prefix: str) -> str:
    """The manifest's file name; `prefix` is the directive appendfilename."""
    return f"{prefix}.manifest"


def load_manifest(disk: Disk, directory: str, prefix: str) -> Manifest | None:
    """Read the manifest; None if there is none. Raises ManifestError and OSError."""
    file = disk.open(f"{directory}/{manifest_name(prefix)}")
    if file is None:
        return None
    pieces: list[bytes] = []
    try:
        while True:
            piece = file.read(_READ_BYTES)
            if not piece:
                break
            pieces.append(piece)
    finally:
        file.close()
    return Manifest.parse(b"".join(pieces))


def file_bytes(disk: Disk, name: str) -> i64:
    """A file's size; 0 if there is none. Raises OSError."""
    file = disk.open(name)
    if file is None:
        return 0
    size = file.size_bytes()
    file.close()
    return size


def checksum_line(disk: Disk, directory: str, manifest: Manifest) -> bytes:
    """The checksum line for a manifest and its files as they are now. Raises OSError."""
    files = manifest.files()
    sizes = [b"%d " % file_bytes(disk, f"{directory}/{file.name}") for file in files[:-1]]
    return CHECKSUM_PREFIX + b"%016x\n" % crc64(b"".join([file.line() for file in files] + sizes), 0)


def store_manifest(disk: Disk, directory: str, prefix: str, manifest: Manifest) -> None:
    """Write the manifest atomically and durably. Raises OSError."""
    name = manifest_name(prefix)
    replace_file(disk, f"{directory}/{name}", f"{directory}/temp-{name}", manifest.render())
