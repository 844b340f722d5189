"""The source of `gossamer restore --undo-flush`: the keys that a flush in an append-only file (AOF) has deleted.

Invariant: the AOF is only read, and its server may be running. The restore's own writes can make that server rewrite
it, so a copy is kept before the first of them.
"""

from __future__ import annotations

import os
import shutil
from contextlib import closing
from typing import Final

from gossamer.ops.backup.aof_source import replayed
from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.guard import check_change
from gossamer.ops.common.progress import Progress
from gossamer.ops.common.suppress import cleanup_on_error
from gossamer.ops.common.targets import without_passwords
from gossamer.ops.common.whole_file import WholeFile, sync_directory
from gossamer.ops.data.aof_files import PART_SUFFIXES, aofs_at, only_aof_at
from gossamer.ops.data.dataset import DataError, Part, PrintLine
from gossamer.ops.data.removed_keys import NOWHERE, PRIVATE, default_directory
from gossamer.ops.files.aof_flushes import AofFlush, FlushSearch
from gossamer.ops.files.aof_reading import FilePrefix, OpenAof
from gossamer.ops.files.check_rdb import time_text
from gossamer.ops.restore.options import BackupRestoreOptions

KEPT_PREFIX: Final = "flushed-aof-"
LISTED: Final = 10  # of the latest flushes, and as many of the largest


def flushed_keys(
    path: str, options: BackupRestoreOptions, keeps_copy: bool, progress: Progress, print_line: PrintLine
) -> Part:
    """Raises DataError, LocationError and OSError."""
    with closing(OpenAof(aof_at(path))) as aof:
        search = FlushSearch(aof, progress)
        flush = chosen_flush(path, search, options, print_line)
        print_line(f"{'would undo' if options.dry_run else 'undoing'} {flush}")
        if search.swapped_after >= flush.number:
            print_line(
                "warning: SWAPDB has run since; the keys return to the database numbers that they had before"
            )
        is_kept = os.path.basename(os.path.dirname(os.path.abspath(aof.path))).startswith(KEPT_PREFIX)
        if keeps_copy and not (is_kept or options.dry_run or options.removed_directory == NOWHERE):
            kept = keep_copy(aof, options.removed_directory or default_directory())
            print_line(
                f"if the server rewrites its AOF before you have all keys, restore from this copy: {kept}"
            )
        name = f"{os.path.abspath(aof.path)} before flush {flush.number}"
        return replayed(name, aof, options.replay_server, progress, search.cut_for(flush)).part()


def aof_at(path: str) -> str:
    if not os.path.exists(path):
        raise DataError(
            f"{without_passwords(path)} is no file or directory on this machine; --undo-flush reads the server's "
            "append-only file, in the directory that CONFIG GET dir shows"
        )
    if os.path.isdir(path) or aofs_at(path):
        return only_aof_at(path)
    if path.endswith(PART_SUFFIXES):
        raise DataError(f"{path} is only a part of an append-only file; name its directory")
    return path


def chosen_flush(
    path: str, search: FlushSearch, options: BackupRestoreOptions, print_line: PrintLine
) -> AofFlush:
    """Nothing tells an intended flush from an accident, so the user chooses among several."""
    flushes = [each for each in search.flushes if options.db < 0 or options.db in each.databases]
    if search.damage:
        print_line(f"warning: {search.damage}")
    if not flushes:
        where = f" in database {options.db}" if options.db >= 0 else ""
        when = f" at {time_text(search.rewritten_s)}" if search.rewritten_s >= 0 else ""
        span = "before the damage" if search.damage else f"since it was last rewritten{when}"
        raise DataError(
            f"{path} has no flush that deleted keys{where} {span}; try the AOF of a replica, or a backup"
        )
    is_clear = len(flushes) == 1 and flushes[0].is_certain and not search.damage
    for flush in flushes:
        if flush.number == options.flush_number or (is_clear and not options.flush_number):
            return flush
    largest = sorted(flushes, key=lambda each: each.snapshot_keys + each.writes)[-LISTED:]
    listed = {each.number: each for each in (*largest, *flushes[-LISTED:])}
    for number in sorted(listed):
        print_line(str(listed[number]))
    if len(listed) < len(flushes):
        print_line(f"these are the largest and the latest of {number_of(len(flushes), 'flush', 'flushes')}")
    raise DataError(
        "nothing was changed: choose one of these with --flush-number N. To undo several, begin with the latest"
    )


def keep_copy(aof: OpenAof, directory: str) -> str:
    """Keep an AOF durably in a new private folder. A manifest comes last, so a partial copy is no AOF."""
    name = f"{KEPT_PREFIX}{runtime.utc_now():%Y%m%d-%H%M%S}-{runtime.token_hex(4)}"
    folder = os.path.abspath(os.path.join(directory, name))
    check_change(f"write {folder}")
    try:
        os.makedirs(folder, 0o700)
        with cleanup_on_error(lambda: shutil.rmtree(folder, ignore_errors=True)):
            for file in aof.files:
                keep_file(file, os.path.join(folder, os.path.basename(file.path)))
            if aof.manifest:
                with WholeFile(os.path.join(folder, os.path.basename(aof.path)), PRIVATE) as manifest:
                    manifest.write(aof.manifest)
            sync_directory(folder)
    except OSError as error:
        raise DataError(
            f"nothing was changed, because no copy of the AOF can be kept: {error}. "
            f"Pass --save-removed with another directory, or with {NOWHERE}"
        ) from None
    return os.path.join(folder, os.path.basename(aof.path))


def keep_file(file: FilePrefix, path: str) -> None:
    """Copy a file. With a hard link, editing or repairing either AOF would change the other too."""
    with WholeFile(path, PRIVATE) as copy:
        for data in file.chunks(0, file.size_bytes):
            copy.write(data)
