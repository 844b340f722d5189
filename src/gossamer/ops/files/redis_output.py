"""`check-rdb` and `check-aof` with the output of `redis-check-rdb` and `redis-check-aof`, which scripts parse.

Owns the lines and confirmation prompts of those programs. The checks and the repair are the same as with
Gossamer's own output: only the last file is truncated, never while a server uses it, and a copy is kept.
"""

import os
import sys
from typing import Final

from gossamer.ops.common.console import print_line
from gossamer.ops.common.progress import Progress
from gossamer.ops.data.dataset import now_ms
from gossamer.ops.files.aof_findings import DAMAGED, SNAPSHOT_DAMAGED, SNAPSHOT_NEWER, Fault
from gossamer.ops.files.aof_repair import CutRequest, cut_file, servers_excluded
from gossamer.ops.files.check_aof import (
    CheckAofOptions,
    DataSet,
    Member,
    cut_request,
    examine,
    find_data_set,
    is_last,
    state_file_to_retire,
)
from gossamer.ops.files.check_rdb import CheckError, open_file
from gossamer.ops.files.rdb_findings import RdbFindings, scan_rdb, shown
from gossamer.persistence.manifest import ManifestError

QUOTE: Final = '"'


def check_rdb(paths: list[str], show_progress: bool | None) -> int:
    """Check RDB files as redis-check-rdb does. Returns 0 if all are valid, 1 otherwise."""
    progress = Progress(sys.stderr, show_progress)
    valid = 0
    for path in paths:
        try:
            file, size_bytes = open_file(path)
            with file, progress.showing(os.path.basename(path), size_bytes):
                findings = scan_rdb(file, path, size_bytes, now_ms(), progress)
        except (CheckError, OSError) as error:
            print_line(f"Fatal error: {error}")
        else:
            valid += print_snapshot(findings, size_bytes - findings.read_bytes)
    return 0 if valid == len(paths) else 1


def print_snapshot(findings: RdbFindings, trailing_bytes: int) -> bool:
    """Print the findings in the lines of redis-check-rdb. Returns whether the snapshot is valid."""
    print_line(f"[offset 0] Checking RDB file {findings.name}")
    for name, value in findings.aux:
        print_line(f"[info] AUX FIELD {shown(name).strip(QUOTE)} = '{shown(value).strip(QUOTE)}'")
    damage = findings.damage
    if damage is not None:
        print_line("--- RDB ERROR DETECTED ---")
        reason = "Unexpected EOF reading RDB file" if damage.ends_early else damage.reason
        print_line(f"[offset {damage.offset}] {'RDB CRC error' if damage.at_checksum else reason}")
        if damage.doing:
            print_line(f"[additional info] {damage.doing}")
    elif trailing_bytes:
        print_line("--- RDB ERROR DETECTED ---")
        print_line(f"[offset {findings.read_bytes}] {trailing_bytes} bytes follow the end of the snapshot")
    else:
        if findings.checksum:
            print_line(f"[offset {findings.read_bytes}] Checksum OK")
        print_line(f"[offset {findings.read_bytes}] \\o/ RDB looks OK! \\o/")
    print_line(f"[info] {findings.counts.keys} keys read")
    print_line(f"[info] {findings.counts.expires} expires")
    print_line(f"[info] {findings.counts.expired} already expired")
    return damage is None and not trailing_bytes


def check_aof(path: str, options: CheckAofOptions, show_progress: bool | None) -> int:
    """Check an AOF as redis-check-aof does. Returns 0 if the data set is valid or was repaired, 1 otherwise."""
    try:
        data_set = find_data_set(path)
        return 0 if AofCheck(data_set, options, Progress(sys.stderr, show_progress)).run() else 1
    except ManifestError as fault:
        print_line("*** FATAL AOF MANIFEST FILE ERROR ***")
        if fault.line_number:
            print_line(f"Reading the manifest file, at line {fault.line_number}")
        print_line(fault.reason)
    except (CheckError, OSError) as error:
        print_line(f"{error}, aborting...")
    return 1


class AofCheck:
    """Checks the files in loading order, and stops at the first that stays invalid."""

    def __init__(self, data_set: DataSet, options: CheckAofOptions, progress: Progress) -> None:
        self.data_set = data_set
        self.options = options
        self.progress = progress
        self.line_number = 1  # counted through all files

    def run(self) -> bool:
        members = self.data_set.members
        print_line(f"Start checking {'Multi Part' if self.data_set.manifest_path else 'Old-Style'} AOF")
        for member in members:
            examine(member, self.options.until_s, self.progress)
        first_increment = next((member for member in members if member.role == "incr"), None)
        for member in members:
            if member.role == "base":
                is_rdb = member.findings is not None and member.findings.snapshot is not None
                print_line(f"Start to check BASE AOF ({'RDB' if is_rdb else 'RESP'} format).")
            elif member is first_increment:
                print_line("Start to check INCR files.")
            if not self.check(member):
                return False
        if self.data_set.manifest_path:
            print_line("All AOF files and manifest are valid")
        return True

    def check(self, member: Member) -> bool:
        findings = member.findings
        if findings is None:
            assert member.missing is not None
            raise CheckError(f"Cannot open file {member.path}: {member.missing.reason}")
        name = os.path.basename(member.path) if member.role else member.path
        title = f"{member.role.upper()} AOF {name}".lstrip()
        if findings.size_bytes == 0:
            print_line(f"{title} is empty")
            return True
        fault = findings.fault
        if findings.snapshot is not None:
            print_snapshot(findings.snapshot, 0)
            if fault is not None and fault.kind in (SNAPSHOT_DAMAGED, SNAPSHOT_NEWER):
                print_line("RDB preamble of AOF file is not sane, aborting.")
                return False
            print_line("RDB preamble is OK, proceeding with AOF tail...")
        self.line_number += findings.lines
        if findings.cut is not None:
            return self.truncate_to_timestamp(member, name)
        if fault is not None:
            return self.fix(member, name, fault)
        if self.options.until_s >= 0:
            print_line(f"Truncate nothing in AOF {name} to timestamp {self.options.until_s}")
        else:
            self.print_analysis(name, findings.size_bytes, findings.size_bytes)
        print_line(f"{title} is valid")
        return True

    def print_analysis(self, name: str, size_bytes: int, keep_bytes: int) -> None:
        print_line(
            f"AOF analyzed: filename={name}, size={size_bytes}, ok_up_to={keep_bytes}, "
            f"ok_up_to_line={self.line_number}, diff={size_bytes - keep_bytes}"
        )

    def fix(self, member: Member, name: str, fault: Fault) -> bool:
        request = cut_request(member, self.options)
        size_bytes, keep_bytes = request.size_bytes, request.keep_bytes
        print_line(f"0x{fault.offset:16x}: {fault.reason}")
        if fault.kind == DAMAGED:
            print_line(f"AOF {name} format error")
        self.print_analysis(name, size_bytes, keep_bytes)
        if not self.options.fix:
            print_line(f"AOF {name} is not valid. Use the --fix option to try fixing it.")
            return False
        if not is_last(self.data_set, member):
            print_line(f"Failed to truncate AOF {name} because it is not the last file")
            return False
        if fault.lost_commands:
            print_line(f"Complete commands in the part to remove: {fault.lost_commands}")
        print_line(
            f"This will shrink the AOF {name} from {size_bytes} bytes, with {size_bytes - keep_bytes} bytes, "
            f"to {keep_bytes} bytes"
        )
        return self.truncate(request, not self.options.yes, f"Successfully truncated AOF {name}")

    def truncate_to_timestamp(self, member: Member, name: str) -> bool:
        request = cut_request(member, self.options)
        until_s, keep_bytes = self.options.until_s, request.keep_bytes
        if keep_bytes == 0:
            raise CheckError(f"AOF {member.path} has nothing before timestamp {until_s}")
        if not is_last(self.data_set, member):
            print_line(
                f"Failed to truncate AOF {member.path} to timestamp {until_s} to offset {keep_bytes} "
                "because it is not the last file."
            )
            return False
        return self.truncate(request, False, f"Successfully truncated AOF {name} to timestamp {until_s}")

    def truncate(self, request: CutRequest, asks: bool, success: str) -> bool:
        state_file = state_file_to_retire(self.data_set, request, self.options)
        with servers_excluded(request.path):
            if asks and not self.options.outcome.confirm("Continue? [y/N]: ", ("y", "yes")):
                print_line("Aborting...")
                return False
            kept = cut_file(request, state_file)
        print_line(success)
        if kept:
            print_line(f"The file as it was is {kept}")
        return True
