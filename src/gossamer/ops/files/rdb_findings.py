"""Finds what an RDB file holds, and where it is damaged: in one pass, with one key in memory at a time.

Owns the counts, and the description of the damage. Must not know how the file was opened, nor how the
findings are shown. `rdb/reader.py` reads the file, so a file is valid here exactly if a server loads it. One
exception: keys that occur twice in a database are not found, since that would need memory for each key.
"""

from dataclasses import dataclass, field
from typing import BinaryIO, Final

from gossamer.base.errors import CorruptError, NewerVersionError, TruncatedError
from gossamer.base.limits import Limits
from gossamer.base.quoting import quote
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.progress import Progress
from gossamer.rdb.analysis.key_counts import KeyCounts
from gossamer.rdb.compression.compressed import open_compressed
from gossamer.rdb.format import HEADER_BYTES, VERSION_WITH_CHECKSUM
from gossamer.rdb.input import Input
from gossamer.rdb.reader import Reader, Visitor
from gossamer.rdb.registry import TYPES

CHECKSUM_BYTES: Final = 8
SHOWN_BYTES: Final = 100

# Type byte -> the type as in the reply to TYPE, and the encoding in the file.
FORMS: Final[dict[int, tuple[str, str]]] = {
    form.type_byte: (each.name.decode(), form.description) for each in TYPES for form in each.forms
}


def form_text(value_type: int) -> str:
    """A type byte as text, such as `zset of listpack encoding`."""
    if value_type == 0:
        return "string"
    if value_type not in FORMS:
        return "value of a type that is not known"
    kind, encoding = FORMS[value_type]
    return f"{kind} of {encoding} encoding"


def shown(data: bytes) -> str:
    """Bytes in quotes, printable and shortened."""
    text = quote(data[:SHOWN_BYTES]).decode("ascii")
    return text if len(data) <= SHOWN_BYTES else f"{text}... ({number_of(len(data), 'byte')})"


@dataclass
class RdbDamage:
    """Why and where a file is damaged. `doing` says what was being read there, with the key if possible."""

    reason: str
    offset: int
    doing: str
    at_checksum: bool  # only the checksum at the end is wrong
    ends_early: bool  # the file is shorter than its content says
    is_newer: bool = False  # no damage is known: the version is newer than we read


@dataclass
class RdbFindings(Visitor):
    """What a file holds, or what it holds before the damage."""

    name: str
    size_bytes: int
    counts: KeyCounts = field(init=False)  # of the complete keys
    version: int = 0
    is_valkey: bool = False
    aux: list[tuple[bytes, bytes]] = field(default_factory=list)
    functions: list[bytes] = field(default_factory=list)
    module_types: list[bytes] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    read_bytes: int = 0  # of the file; for a complete snapshot, the offset of its end
    rest: bytes = b""  # what was already read beyond that
    complete: bool = False  # everything is there, with end mark and checksum
    checksum: int = 0  # as stored in the file; 0: none
    codec: str = ""  # of a compressed file; then the offsets of keys count decompressed bytes
    has_frame_checksums: bool = False
    damage: RdbDamage | None = None

    def on_header(self, version: int, is_valkey: bool) -> None:
        self.version = version
        self.is_valkey = is_valkey

    def on_aux(self, name: bytes, value: bytes) -> None:
        self.aux.append((name, value))

    def on_function(self, code: bytes) -> None:
        self.functions.append(code)

    def on_module_aux(self, module_type: bytes) -> None:
        self.module_types.append(module_type)

    def on_warning(self, text: str) -> None:
        self.warnings.append(text)

    def on_end(self) -> None:
        self.complete = True


def scan_rdb(file: BinaryIO, name: str, size_bytes: int, now_ms: int, progress: Progress) -> RdbFindings:
    """Read an unbuffered file from the beginning to the end of the snapshot or the damage. Raises OSError."""

    def read(size: int) -> bytes:
        data = file.read(size)
        progress.advance(len(data))
        return data

    findings = RdbFindings(name, size_bytes)
    findings.counts = KeyCounts(findings, now_ms, HEADER_BYTES)
    source = Input(b"", read, size_bytes)
    reader = Reader(source, findings.counts, Limits())
    try:
        reader.read_all()
    except CorruptError as error:
        findings.damage = damage_of(file, findings, reader, error)
    if reader.frame is not None:
        findings.codec, findings.has_frame_checksums = reader.frame.codec, reader.frame.has_checksums
    findings.read_bytes = int(source.offset())
    findings.rest = source.data[source.position : source.end]
    if findings.complete and findings.version >= VERSION_WITH_CHECKSUM and not findings.codec:
        position = file.tell()
        file.seek(findings.read_bytes - CHECKSUM_BYTES)
        findings.checksum = int.from_bytes(file.read(CHECKSUM_BYTES), "little")
        file.seek(position)
    return findings


def damage_of(file: BinaryIO, findings: RdbFindings, reader: Reader, error: CorruptError) -> RdbDamage:
    """Describe the damage, and what was being read when it was found."""
    attributes = reader.attributes
    start_offset = int(attributes.offset)
    at_checksum = False
    if findings.version == 0:
        doing = "while reading the header"
    elif start_offset > findings.counts.last_offset and start_offset > 0:
        doing = damaged_key(file, findings.size_bytes, start_offset, int(attributes.value_type))
        doing += f", which begins at offset {start_offset}, in database {attributes.db_index}"
    elif reader.source.offset() - error.offset == CHECKSUM_BYTES:
        doing = "while comparing the checksum at the end"
        at_checksum = True
    elif findings.counts.keys == 0:
        doing = "while reading the records before the first key"
    else:
        doing = f"behind key {shown(findings.counts.last_key)}, while reading what comes next"
    return RdbDamage(
        error.reason,
        error.offset,
        doing,
        at_checksum,
        isinstance(error, TruncatedError),
        isinstance(error, NewerVersionError),
    )


def damaged_key(file: BinaryIO, size_bytes: int, offset: int, value_type: int) -> str:
    """The readable part of the damaged key whose type byte is at `offset`."""
    form = f"type {value_type & 0xFF}, a {form_text(value_type)}"
    try:
        key = content_from(file, size_bytes, offset + 1).string()
    except CorruptError:
        return f"while reading the name of a key ({form})"
    return f"while reading the value of key {shown(key)} ({form})"


def content_from(file: BinaryIO, size_bytes: int, offset: int) -> Input:
    """The snapshot from an offset on, decompressed if the file is compressed. Raises CorruptError."""
    file.seek(0)
    source = Input(b"", file.read, size_bytes)
    if open_compressed(source) is not None:
        source.skip(offset)
        return source
    file.seek(offset)
    return Input(b"", file.read, size_bytes - offset)
