"""`gossamer check-aof`: reports what an append only data set holds or what is wrong, and cuts off a torn end.

Owns resolving a path (a file, a manifest, a directory), what the manifest requires, the texts, and the exit
status. `aof_findings.py` examines a single file, and `aof_repair.py` changes it.

A data set is a single AOF, or all files of a manifest. A torn end is an incomplete last write.

Invariant: only the last file of a data set is ever cut. Files after a cut would apply to the wrong data.
"""

import os
import sys
from dataclasses import dataclass, field
from typing import Final

from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.console import print_error, print_line
from gossamer.ops.common.outcome import Document, Outcome
from gossamer.ops.common.progress import Progress
from gossamer.ops.data.dataset import now_ms
from gossamer.ops.files.aof_findings import DAMAGED, SNAPSHOT_DAMAGED, SNAPSHOT_NEWER, AofFindings, AofScan
from gossamer.ops.files.aof_repair import (
    PART_SUFFIX,
    CutRequest,
    cut_file,
    quorum_state_file,
    servers_excluded,
)
from gossamer.ops.files.check_rdb import (
    CheckError,
    UnreadableFile,
    checksum_text,
    damage_lines,
    open_file,
    time_text,
)
from gossamer.persistence.manifest import BASE, Manifest, ManifestError

MANIFEST_SUFFIX: Final = ".manifest"
DEFAULT_DIRECTORY: Final = "appendonlydir"
MANIFEST_MAX_BYTES: Final = 1 << 24
INDENT: Final = "  "


@dataclass
class Member:
    """One file of a data set."""

    role: str  # "base", "incr", or "" for a file without a manifest
    path: str
    findings: AofFindings | None = None
    missing: UnreadableFile | None = None


@dataclass
class DataSet:
    """The files that a path refers to, in loading order."""

    manifest_path: str = ""
    members: list[Member] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)  # on other files in the directory


@dataclass
class CheckAofOptions:
    fix: bool = False
    until_s: int = -1  # --truncate-to-timestamp
    yes: bool = False
    backup: bool = True
    keep_unverified: bool = False
    outcome: Outcome = field(default_factory=Outcome)


# -- resolving a path ---------------------------------------------------------------------------------------


def find_data_set(path: str) -> DataSet:
    """The data set that a path refers to. Raises CheckError and ManifestError."""
    if os.path.isdir(path):
        return read_data_set(manifest_in(path))
    file, _ = open_file(path)
    with file:
        head = file.read(1 << 16)
    if is_manifest(head):
        return read_data_set(path)
    if path.endswith(MANIFEST_SUFFIX) and not head:
        raise ManifestError("Found an empty AOF manifest")
    return DataSet(members=[Member("", path)])


def is_manifest(head: bytes) -> bool:
    """Whether a file with this beginning is a manifest: its first line without a `#` begins with `file`."""
    lines = (line for line in head.split(b"\n") if not line.startswith(b"#"))
    return next(lines, b"").startswith(b"file ")


def manifest_in(directory: str) -> str:
    """The only manifest of a directory, or of its `appendonlydir`. Raises CheckError."""
    directories = [directory, os.path.join(directory, DEFAULT_DIRECTORY)]
    for candidate in directories:
        try:
            names = sorted(os.listdir(candidate))
        except FileNotFoundError:
            continue
        except OSError as error:
            raise CheckError(f"cannot read {candidate}: {error.strerror}") from error
        found = [name for name in names if name.endswith(MANIFEST_SUFFIX) and not name.startswith("temp-")]
        if len(found) > 1:
            raise CheckError(
                f"{candidate} holds {number_of(len(found), 'manifest')}, name one of them: {', '.join(found)}"
            )
        if found:
            return os.path.join(candidate, found[0])
    raise CheckError(f"{directory} holds no manifest of an append only file")


def read_data_set(manifest_path: str) -> DataSet:
    file, size_bytes = open_file(manifest_path)
    with file:
        if size_bytes > MANIFEST_MAX_BYTES:
            raise CheckError(f"cannot read {manifest_path}: too large for a manifest")
        text = file.read(MANIFEST_MAX_BYTES)
    manifest = Manifest.parse(text)
    directory = os.path.dirname(manifest_path)
    data_set = DataSet(manifest_path)
    for entry in manifest.files():
        role = "base" if entry.kind == BASE else "incr"
        data_set.members.append(Member(role, os.path.join(directory, entry.name)))
    if history := [entry.name for entry in manifest.history]:
        data_set.notes.append(f"history, removed at the next start: {', '.join(history)}")
    if unlisted := unlisted_files(manifest_path, manifest):
        data_set.notes.append(f"not in the manifest, so never loaded: {', '.join(unlisted)}")
    return data_set


def unlisted_files(manifest_path: str, manifest: Manifest) -> list[str]:
    """Files beside a manifest that are named like parts of its data set, but are not listed in it."""
    prefix = os.path.basename(manifest_path).removesuffix(MANIFEST_SUFFIX)
    listed = {entry.name for entry in [*manifest.files(), *manifest.history]}
    found = []
    for name in sorted(os.listdir(os.path.dirname(manifest_path) or ".")):
        plain = name.removeprefix("temp-")
        is_part = plain.startswith(prefix) and PART_SUFFIX.fullmatch(plain[len(prefix) :])
        is_temporary = name.startswith(("temp-rewriteaof-", "temp-" + prefix))
        if name not in listed and (is_part or is_temporary):
            found.append(name)
    return found


# -- the check ----------------------------------------------------------------------------------------------


def check(path: str, options: CheckAofOptions, progress: Progress) -> bool:
    """Check a data set, and cut it if the user wants and confirms that. Returns whether it is valid then.

    Raises CheckError, ManifestError and OSError.
    """
    data_set = find_data_set(path)
    if data_set.manifest_path:
        print_line(f"{data_set.manifest_path}: manifest, {number_of(len(data_set.members), 'file')}")
    for member in data_set.members:
        examine(member, options.until_s, progress)
        for line in member_lines(member):
            print_line(line)
    options.outcome.document.update(files=list(map(member_document, data_set.members)), notes=data_set.notes)
    for note in data_set.notes:
        print_line(f"note: {note}")
    if options.until_s >= 0:
        younger = file_to_truncate(data_set, options.until_s)
        return younger is None or agree_and_cut(data_set, younger, options)
    faulty = [member for member in data_set.members if is_faulty(member)]
    if not faulty:
        print_line("sound: everything can be loaded")
        return True
    if reason := reason_not_to_fix(data_set, faulty):
        if options.fix:
            raise CheckError(f"cannot be repaired: {reason}")
        print_line(f"cannot be repaired by --fix: {reason}")
    elif options.fix:
        return agree_and_cut(data_set, faulty[0], options)
    else:
        print_line("--fix cuts the damaged end off, after asking")
    return False


def examine(member: Member, until_s: int, progress: Progress) -> None:
    try:
        file, size_bytes = open_file(member.path)
    except UnreadableFile as error:
        member.missing = error
        return
    with file, progress.showing(os.path.basename(member.path), size_bytes):
        member.findings = AofScan(file, member.path, size_bytes, progress).run(now_ms(), until_s)


def is_faulty(member: Member) -> bool:
    return member.findings is None or member.findings.fault is not None


def is_last(data_set: DataSet, member: Member) -> bool:
    """Whether nothing is loaded after this file: it is the last one, or all later files are empty."""
    behind = data_set.members[data_set.members.index(member) + 1 :]
    return all(other.findings is not None and other.findings.size_bytes == 0 for other in behind)


# -- output -------------------------------------------------------------------------------------------------


def member_document(member: Member) -> Document:
    document: Document = {"path": member.path, "role": member.role, "valid": not is_faulty(member)}
    if (findings := member.findings) is None:
        return document | {"damage": {"kind": "missing", "reason": str(member.missing)}}
    fields = ("kind", "reason", "offset", "keep_bytes", "keep_commands", "lost_commands")
    return document | {
        "size_bytes": findings.size_bytes,
        "keys": findings.snapshot.counts.keys if findings.snapshot else 0,
        "commands": findings.commands,
        "damage": {name: getattr(findings.fault, name) for name in fields} if findings.fault else None,
    }


def member_lines(member: Member) -> list[str]:
    """The lines about one file: what it holds, or what is wrong with it."""
    if member.findings is None:
        return [f"{member.path}: MISSING", f"{INDENT}{member.missing}"]
    findings = member.findings
    fault = findings.fault
    kind = f"{member.role}, " if member.role else ""
    if fault is not None and fault.kind == SNAPSHOT_NEWER:
        return [f"{member.path}: {kind}not checked: {fault.reason}"]
    state = "sound" if fault is None else ("DAMAGED" if fault.kind != "torn" else "TORN")
    lines = [f"{member.path}: {kind}{state}, {number_of(findings.size_bytes, 'byte')}"]
    if fault is not None:
        lines += [INDENT + line for line in fault_lines(findings)]
    if fault is None or fault.kind != SNAPSHOT_DAMAGED:
        lines += [INDENT + line for line in content_lines(findings)]
    return lines


def content_lines(findings: AofFindings) -> list[str]:
    lines = []
    snapshot = findings.snapshot
    if findings.size_bytes == 0:
        return ["empty"]
    if snapshot is not None:
        lines.append(
            f"snapshot     RDB version {snapshot.version}, {number_of(snapshot.read_bytes, 'byte')}, "
            f"{number_of(snapshot.counts.keys, 'key')}; checksum {checksum_text(snapshot)}"
        )
    if findings.commands or snapshot is None:
        text = f"commands     {findings.commands}"
        if findings.units:
            text += f" ({number_of(findings.units, 'transaction')} among them)"
        lines.append(text)
    if findings.batches:
        lines.append(f"quorum       {number_of(findings.batches, 'batch', 'batches')}")
    if findings.checksum_lines:
        text = f"checksums    {number_of(findings.checksum_lines, 'line')}"
        rest = findings.size_bytes - findings.verified_bytes
        if rest == 0:
            text += ", all bytes verified"
        else:
            text += f" hold, up to offset {findings.verified_bytes}; {number_of(rest, 'byte')} behind not verified"
        lines.append(text)
    if findings.first_timestamp_s >= 0:
        lines.append(
            f"time stamps  {findings.first_timestamp_s} ({time_text(findings.first_timestamp_s)}) to "
            f"{findings.last_timestamp_s} ({time_text(findings.last_timestamp_s)})"
        )
    return lines


def fault_lines(findings: AofFindings) -> list[str]:
    """What is wrong and where, what can be kept, and what a cut would lose."""
    fault = findings.fault
    assert fault is not None
    if fault.kind == SNAPSHOT_DAMAGED:
        assert findings.snapshot is not None
        return [
            "in the snapshot with which the file begins:",
            *damage_lines(findings.snapshot),
            "a cut does not help: no server loads a part of a snapshot; gossamer check-rdb --salvage may save its keys",
        ]
    lines = [f"{fault.reason}, at offset {fault.offset}"]
    if fault.doing:
        lines.append(fault.doing)
    keys = ""
    if findings.snapshot is not None:
        keys = f"{number_of(findings.snapshot.counts.keys, 'key')} of the snapshot and "
    lines.append(
        f"survives a cut: {keys}{number_of(fault.keep_commands, 'command')}, up to offset {fault.keep_bytes}"
    )
    lost_bytes = findings.size_bytes - fault.keep_bytes
    lost = number_of(lost_bytes, "byte")
    lost += f" with {number_of(fault.lost_commands, 'complete command')}" if fault.lost_commands else ""
    lines.append(f"lost by a cut: {lost}")
    if fault.readable_bytes > fault.keep_bytes:
        lines.append(
            f"of that {number_of(fault.readable_commands - fault.keep_commands, 'command')}, up to offset "
            f"{fault.readable_bytes}, can be read, but a checksum says that something is wrong there or near: "
            "--keep-unverified keeps them"
        )
    if fault.found.commands:
        lines.append(
            f"{number_of(fault.found.commands, 'command')} can be read behind the damage, from offset "
            f"{fault.found.offset} on"
        )
    if fault.found.commands and fault.kind != DAMAGED:
        lines.append("this may be a damaged length, not a torn end: look before you cut")
    return lines


# -- cutting ------------------------------------------------------------------------------------------------


def reason_not_to_fix(data_set: DataSet, faulty: list[Member]) -> str:
    """Why no cut can repair the data set; empty if one can."""
    for member in faulty:
        name = os.path.basename(member.path)
        if member.findings is None:
            return f"{name} is missing"
        fault = member.findings.fault
        assert fault is not None
        if fault.kind == SNAPSHOT_NEWER:
            return f"{name} needs a newer release of Gossamer"
        if fault.kind == SNAPSHOT_DAMAGED:
            return f"the damage is in the snapshot of {name}"
        if not is_last(data_set, member):
            return (
                f"{name} is not the last file. If you can do without the files behind it, remove their lines from "
                "the manifest (keep a copy), then run --fix again"
            )
    return ""


def cut_request(member: Member, options: CheckAofOptions) -> CutRequest:
    """The cut at the requested time if the file has younger writes, or else the one that removes its fault."""
    findings = member.findings
    assert findings is not None
    if findings.cut is not None:
        return CutRequest(member.path, findings.size_bytes, findings.cut.keep_bytes, options.backup, False)
    fault = findings.fault
    assert fault is not None
    # No server would load a torn end anyway. To lose more than that, the user must type "yes" in full.
    careful = fault.kind == DAMAGED or fault.found.commands > 0
    keep_bytes = fault.readable_bytes if options.keep_unverified else fault.keep_bytes
    return CutRequest(member.path, findings.size_bytes, keep_bytes, options.backup, careful)


def file_to_truncate(data_set: DataSet, until_s: int) -> Member | None:
    """The file with writes after a time, if any. It must be the last one, and there must be no damage before."""
    for member in data_set.members:
        findings = member.findings
        name = os.path.basename(member.path)
        if findings is None:
            raise CheckError(f"{name} is missing")
        cut = findings.cut
        if cut is None:
            if findings.fault is not None:
                raise CheckError(f"{name} is damaged before anything younger than {until_s}: see --fix")
            continue
        if not is_last(data_set, member):
            raise CheckError(
                f"cannot truncate to {until_s}: {name}, offset {cut.keep_bytes}, is younger and is not the "
                "last file. If you insist, remove the lines of the files behind it from the manifest (keep a copy)"
            )
        if cut.keep_bytes == 0:
            raise CheckError(f"{name} has nothing before timestamp {until_s}")
        print_line(
            f"{name}: {number_of(cut.keep_commands, 'command')} up to {until_s} "
            f"({time_text(until_s)}) will stay, up to offset {cut.keep_bytes}; "
            f"{number_of(findings.size_bytes - cut.keep_bytes, 'byte')} with "
            f"{number_of(cut.lost_commands, 'complete command')} will go"
        )
        return member
    stamped = any(m.findings is not None and m.findings.first_timestamp_s >= 0 for m in data_set.members)
    print_line(
        f"nothing to cut: nothing is younger than {until_s}"
        if stamped
        else "nothing to cut: there are no time stamps (aof-timestamp-enabled was off)"
    )
    return None


def state_file_to_retire(data_set: DataSet, request: CutRequest, options: CheckAofOptions) -> str:
    """The quorum state file to remove if the cut may drop acknowledged writes; else empty.

    That file holds the member ID of a server with `durability quorum`. A torn end contains no acknowledged writes.
    """
    name = quorum_state_file(request.path)
    if not request.careful and options.until_s < 0:
        return ""
    if os.path.exists(name):
        print_line(
            f"This is the log of a quorum member, so {name} is removed too. The server rejoins as a new member, "
            "and fetches what is cut from the others. After cutting a majority, run `gossamer quorum force`."
        )
        return name
    if any(each.findings is not None and each.findings.batches for each in data_set.members):
        print_line(
            f"This is the log of a quorum member. Before it starts on this file, delete {os.path.basename(name)} "
            "in its `dir`, so that it rejoins as a new member."
        )
    return ""


def agree_and_cut(data_set: DataSet, member: Member, options: CheckAofOptions) -> bool:
    """Ask the user, cut, and check the file again. Returns whether the data set is valid then."""
    request = cut_request(member, options)
    lost_bytes = request.size_bytes - request.keep_bytes
    print_line(
        f"This will shrink {request.path} from {number_of(request.size_bytes, 'byte')}, "
        f"with {number_of(lost_bytes, 'byte')}, to "
        f"{number_of(request.keep_bytes, 'byte')}. No server may be running on it."
    )
    state_file = state_file_to_retire(data_set, request, options)
    with servers_excluded(request.path):
        question = "Type yes to give that up: " if request.careful else "Continue? [y/N]: "
        if not (
            options.yes or options.outcome.confirm(question, ("yes",) if request.careful else ("y", "yes"))
        ):
            return False
        kept = cut_file(request, state_file)
    options.outcome.document["truncated"] = {
        "path": request.path,
        "size_bytes": request.keep_bytes,
        "copy": kept or None,
    }
    print_line(
        f"Cut to {number_of(request.keep_bytes, 'byte')}"
        + (f"; the file as it was is {kept}" if kept else "")
    )
    examine(member, -1, Progress(sys.stderr, False))
    faulty = [other for other in data_set.members if is_faulty(other)]
    print_line("sound now" if not faulty else f"still not sound: {os.path.basename(faulty[0].path)}")
    return not faulty


# -- the command --------------------------------------------------------------------------------------------


def run(path: str, options: CheckAofOptions, show_progress: bool | None = None) -> int:
    """Run `gossamer check-aof`. Returns 0 if the data set is valid or was repaired, 1 otherwise."""
    is_valid, problem = False, f"{path} is not valid"
    try:
        is_valid = check(path, options, Progress(sys.stderr, show_progress))
    except ManifestError as fault:
        problem = f"{path}: the manifest is damaged: {fault.reason}"
        line_suffix = f", line {fault.line_number}" if fault.line_number else ""
        print_line(f"{path}: manifest DAMAGED{line_suffix}: {fault.reason}")
        if fault.line:
            print_line(f"{INDENT}{fault.line.decode('utf-8', 'backslashreplace')}")
    except (CheckError, OSError) as error:
        problem = f"{error.filename or path}: {error.strerror}" if isinstance(error, OSError) else str(error)
        print_error(f"gossamer check-aof: {problem}")
    options.outcome.document["valid"] = is_valid
    if not is_valid:
        options.outcome.record_error(problem)
    return 0 if is_valid else 1
