"""`gossamer check-rdb`: reports what an RDB file holds, or what is wrong, where, and what can still be read.

Owns the texts, the exit status and the salvage, which writes the part before the damage as a new, complete
file. The checked file is never changed.
"""

import os
import stat
import sys
from collections.abc import Iterable
from dataclasses import asdict
from datetime import UTC, datetime
from typing import BinaryIO, Final

from gossamer.base.errors import CorruptError
from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.common.console import print_error, print_line
from gossamer.ops.common.guard import check_change
from gossamer.ops.common.outcome import Document, Outcome
from gossamer.ops.common.progress import Progress
from gossamer.ops.common.whole_file import sync_directory
from gossamer.ops.data.dataset import now_ms
from gossamer.ops.files.rdb_findings import FORMS, RdbFindings, content_from, scan_rdb, shown
from gossamer.rdb.crc64 import crc64
from gossamer.rdb.format import MAGIC_REDIS, MAGIC_VALKEY, OPCODE_EOF, TYPE_MODULE_2, VERSION_WITH_CHECKSUM
from gossamer.system import files

COPY_BYTES: Final = 1 << 20
INDENT: Final = "  "
NUMBER_DIGITS: Final = 18


class CheckError(Exception):
    """A check, repair or salvage cannot be done; the message is for the user."""


class UnreadableFile(CheckError):
    def __init__(self, path: str, reason: str) -> None:
        super().__init__(f"cannot read {path}: {reason}")
        self.reason = reason


def open_file(path: str) -> tuple[BinaryIO, int]:
    """Open a regular file without a buffer; also returns its size in bytes. Raises UnreadableFile."""
    try:
        file: BinaryIO = open(path, "rb", buffering=0)
    except OSError as error:
        raise UnreadableFile(path, error.strerror or str(error)) from error
    status = os.fstat(file.fileno())
    if not stat.S_ISREG(status.st_mode):
        file.close()
        raise UnreadableFile(path, "not a regular file")
    return file, status.st_size


def time_text(seconds: int) -> str:
    """A Unix time as UTC text; "no time" if it is out of range."""
    try:
        return datetime.fromtimestamp(seconds, UTC).strftime("%Y-%m-%d %H:%M:%S UTC")
    except OverflowError, ValueError, OSError:
        return "no time"


# -- output -------------------------------------------------------------------------------------------------


def content_lines(findings: RdbFindings) -> list[str]:
    """What the file holds, or what it holds before the damage."""
    counts = findings.counts
    magic = MAGIC_VALKEY if findings.is_valkey else MAGIC_REDIS
    lines = [f"format       {magic.decode()} version {findings.version}"]
    if findings.codec:
        lines[0] += f", compressed with {findings.codec}; offsets of keys count decompressed bytes"
    lines += [
        f"aux          {name.decode('latin-1')} = {aux_text(name, value)}" for name, value in findings.aux
    ]
    keys = f"keys         {counts.keys}"
    if counts.expires:
        keys += f", {counts.expires} of them with an expiry ({counts.expired} expired already)"
    lines.append(keys)
    for index in sorted(counts.databases):
        database = counts.databases[index]
        expiring = f", {database.expires} with an expiry" if database.expires else ""
        lines.append(f"database {index:<4}{number_of(database.keys, 'key')}{expiring}")
    present = [value_type for value_type, keys in enumerate(counts.forms) if keys]
    for value_type in sorted(present, key=lambda each: FORMS[each][0] if each in FORMS else "~"):
        kind, encoding = FORMS.get(value_type, ("type", str(value_type)))
        name = kind if kind == encoding else f"{kind}, {encoding}"
        lines.append(f"type {value_type & 0xFF:<8}{name}: {number_of(counts.forms[value_type], 'key')}")
    if counts.hashes_with_expiring_fields:
        counted = number_of(counts.hashes_with_expiring_fields, "hash", "hashes")
        lines.append(f"note         {counted} with expiring fields")
    if counts.protected:
        lines.append(f"note         {number_of(counts.protected, 'key')} protected from eviction")
    if findings.functions:
        counted = number_of(len(findings.functions), "library", "libraries")
        lines.append(
            f"functions    {counted}, {number_of(sum(map(len, findings.functions)), 'byte')} of code"
        )
    if findings.module_types:
        names = ", ".join(sorted({name.decode("latin-1") for name in findings.module_types}))
        refused = "; a server without them refuses the keys" if counts.forms[TYPE_MODULE_2] else ""
        lines.append(f"modules      data of {names}{refused}")
    return lines + [f"warning      {text}" for text in findings.warnings]


def aux_text(name: bytes, value: bytes) -> str:
    text = shown(value)
    if value.isdigit() and len(value) <= NUMBER_DIGITS:
        if name == b"ctime":
            text += f" ({time_text(int(value))})"
        elif name == b"used-mem":
            text += f" ({size_text(int(value))})"
    return text


def checksum_text(findings: RdbFindings) -> str:
    if findings.has_frame_checksums:
        return f"right (those of the {findings.codec} frame)"
    if findings.version < VERSION_WITH_CHECKSUM:
        return f"none: version {findings.version} has no checksum"
    if findings.checksum == 0:
        return "none: the writer kept no checksum (rdbchecksum no)"
    return f"right (CRC-64 {findings.checksum:016x})"


def damage_lines(findings: RdbFindings) -> list[str]:
    """What is wrong and where, and what can still be read."""
    damage = findings.damage
    assert damage is not None
    counts = findings.counts
    lines = [
        f"{damage.reason}, at offset {damage.offset} of {number_of(findings.size_bytes, 'byte')}",
        damage.doing,
    ]
    if counts.keys:
        lines.append(
            f"{number_of(counts.keys, 'key')} complete before that; the last is {shown(counts.last_key)}, "
            f"offset {counts.last_offset} to {counts.end_offset}"
        )
    elif findings.version:
        lines.append("no key is complete before that")
    if damage.ends_early:
        lines.append(
            "the file ends too early: it was not written or copied to its end, or a length is damaged"
        )
    elif damage.at_checksum:
        lines.append(
            "every key can be read, but some byte of the file has changed, and the checksum cannot show which"
        )
    return lines


# -- one file -----------------------------------------------------------------------------------------------


def check_rdb(path: str, progress: Progress, salvage: str = "") -> Document:
    """Check a file and print the result. Returns it too. Raises CheckError and OSError."""
    file, size_bytes = open_file(path)
    with file:
        with progress.showing(os.path.basename(path), size_bytes):
            findings = scan_rdb(file, path, size_bytes, now_ms(), progress)
        file.seek(0)
        head = file.read(16)
        trailing = size_bytes - findings.read_bytes if findings.complete else 0
        is_intact = findings.damage is None and not trailing
        for line in report_lines(findings, head, trailing):
            print_line(line)
        if salvage and is_intact:
            print_line(f"{INDENT}nothing to salvage: the file is sound")
        elif salvage:
            save_rest(file, findings, salvage)
        return {
            "path": path,
            "valid": is_intact,
            "size_bytes": size_bytes,
            "version": findings.version,
            "keys": findings.counts.keys,
            "databases": {index: each.keys for index, each in findings.counts.databases.items()},
            "warnings": findings.warnings,
            "damage": asdict(findings.damage) if findings.damage else None,
            "trailing_bytes": trailing,
            "salvaged_to": salvage if salvage and not is_intact else None,
        }


def report_lines(findings: RdbFindings, head: bytes, trailing: int) -> Iterable[str]:
    damage = findings.damage
    if damage is None and not trailing:
        yield f"{findings.name}: sound, {number_of(findings.size_bytes, 'byte')}"
        yield f"{INDENT}checksum     {checksum_text(findings)}"
    elif damage is not None and damage.is_newer:
        yield f"{findings.name}: not checked: {damage.reason}"
    else:
        yield f"{findings.name}: DAMAGED"
        if damage is not None:
            yield from (INDENT + line for line in damage_lines(findings))
            if findings.version == 0 and head[:1] in (b"*", b"#"):
                yield f"{INDENT}it looks like an append only file: see gossamer check-aof"
            elif findings.version == 0 and head.startswith(b"file "):
                yield f"{INDENT}it looks like the manifest of an append only file: see gossamer check-aof"
        else:
            extra = number_of(trailing, "byte")
            yield f"{INDENT}{extra} behind the end of the snapshot, at offset {findings.read_bytes}"
            if findings.rest[:1] in (b"*", b"#"):
                yield f"{INDENT}commands follow it: it is an append only file; see gossamer check-aof"
        if findings.version:
            yield f"{INDENT}a server refuses the whole file; --salvage FILE writes the complete keys to another one"
            yield f"{INDENT}before the damage:" if damage is not None else f"{INDENT}in the snapshot:"
    if findings.version:
        yield from (INDENT + line for line in content_lines(findings))


# -- salvage ------------------------------------------------------------------------------------------------


def save_rest(file: BinaryIO, findings: RdbFindings, target: str) -> None:
    """Write the part before the damage as a new, complete file. Raises CheckError and OSError."""
    if findings.version == 0:
        raise CheckError("nothing can be salvaged: the header is damaged, or of a newer version")
    check_change(f"write {target}")
    try:
        descriptor = files.open_file(target, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o644)
    except OSError as error:
        raise CheckError(f"cannot create {target}: {error.strerror}") from error
    with open(descriptor, "wb") as output:
        checksum = 0
        end_offset = findings.counts.end_offset
        try:
            source = content_from(file, findings.size_bytes, 0)
            for offset in range(0, end_offset, COPY_BYTES):
                data = source.read_exactly(min(COPY_BYTES, end_offset - offset))
                checksum = crc64(data, checksum)
                output.write(data)
        except CorruptError:
            raise CheckError(f"{findings.name} became shorter while it was read") from None
        end = bytes([OPCODE_EOF])
        output.write(end)
        if findings.version >= VERSION_WITH_CHECKSUM:
            output.write(crc64(end, checksum).to_bytes(8, "little"))
        output.flush()
        files.sync_file(output.fileno())
    sync_directory(target)
    print_line(f"{INDENT}{number_of(findings.counts.keys, 'key')} salvaged to {target}")


def run(
    paths: list[str], salvage: str = "", show_progress: bool | None = None, outcome: Outcome | None = None
) -> int:
    """Check files one after the other. Returns 0 if all are valid, 1 otherwise."""
    progress = Progress(sys.stderr, show_progress)
    outcome = outcome or Outcome()
    results: list[Document] = []
    for path in paths:
        try:
            results.append(check_rdb(path, progress, salvage))
            if not results[-1]["valid"]:
                outcome.record_error(f"{path} is not valid")
        except (CheckError, OSError) as error:
            text = f"{error.filename or path}: {error.strerror}" if isinstance(error, OSError) else str(error)
            results.append({"path": path, "valid": False})
            outcome.record_error(text)
            print_error(f"gossamer check-rdb: {text}")
    is_valid = all(result["valid"] for result in results)
    outcome.document.update(valid=is_valid, files=results)
    return 0 if is_valid else 1
