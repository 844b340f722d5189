"""The source of `--to TIME` on an append-only file (AOF): the data that its server held at the end of that second.

As with an archive, the result counts as a snapshot of that moment. So it has the keys that have expired since, `--ttl`
decides what becomes of them, and an interrupted restore resumes only with the same time.

Invariant: the AOF is only read, and its server may be running.
"""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace

from gossamer.ops.backup.aof_source import data_directory_of, replayed
from gossamer.ops.backup.archive import moment_text
from gossamer.ops.common.progress import Progress
from gossamer.ops.data.aof_files import name_of, only_aof_at
from gossamer.ops.data.dataset import DataError, Part, PrintLine, now_ms
from gossamer.ops.data.node_files import slots_of_node
from gossamer.ops.files.aof_reading import OpenAof
from gossamer.ops.files.aof_times import TimeSearch


def aof_at_moment(
    path: str, to_ms: int, replay_server: str, print_line: PrintLine, names_slots: bool
) -> Part:
    """Raises DataError, LocationError and OSError.

    `path` is a location of the kind AOF. `names_slots` says whether the user has selected slots.
    """
    until_s = to_ms // 1000
    end_ms = until_s * 1000 + 999
    with closing(OpenAof(only_aof_at(path))) as aof:
        search = TimeSearch(aof, until_s, Progress())
        check_time_is_covered(path, search, aof.preamble.created_s())
        source = replayed(name_of(aof.path), aof, replay_server, Progress(), search.cut, end_ms)
    report(path, search, print_line)
    source.slots = slots_of_node(data_directory_of(aof.path))
    # Those are the shard's slots of today. If one has moved here since, --exact would delete all its keys.
    # So it keeps the target's other keys, with a note, unless the user names the slots.
    if source.slots and search.cut is not None and not names_slots:
        source.slots = []
    return replace(source.part(), taken_ms=end_ms)


def second_text(at_s: int) -> str:
    return moment_text(at_s * 1000)


def check_time_is_covered(path: str, search: TimeSearch, rewritten_s: int | None) -> None:
    """Raise DataError unless the AOF shows which of its writes were made up to the time."""
    until_s, first_stamp_s = search.until_s, search.first_stamp_s
    if first_stamp_s is None and (search.has_unstamped_writes or rewritten_s is None):
        raise DataError(
            f"{path} has no time stamps, which --to TIME needs; a server writes them with "
            "`aof-timestamp-enabled yes`"
        )
    # The second before the first stamp is allowed, since that stamp may be the accident's: after a rewrite, Redis and
    # Valkey do not stamp the remaining writes of that second.
    if first_stamp_s is not None and search.has_unstamped_writes and until_s < first_stamp_s - 1:
        earliest_s = max(first_stamp_s - 1, rewritten_s or 0)
        raise DataError(
            f"the time stamps of {path} begin only at {second_text(first_stamp_s)}, and the writes before them "
            f"cannot be dated; the earliest time for --to is {second_text(earliest_s)}, which includes those writes"
        )
    # With `aof-use-rdb-preamble no`, a rewritten AOF has no snapshot, and begins with the stamp of the rewrite.
    begins_s = first_stamp_s if rewritten_s is None and not search.has_unstamped_writes else rewritten_s
    if begins_s is not None and until_s < begins_s:
        raise DataError(
            f"{path} was created or last rewritten after {second_text(until_s)}; the earliest time for --to is "
            f"{second_text(begins_s)}. For an earlier one, try the AOF of a replica, or a backup"
        )
    # A wrong time zone would otherwise restore the very writes that the user wants to leave out.
    if search.cut is None and until_s * 1000 > now_ms():
        raise DataError(f"{second_text(until_s)} is in the future; for all writes of {path}, use --to latest")


def report(path: str, search: TimeSearch, print_line: PrintLine) -> None:
    until, last_stamp_s = second_text(search.until_s), search.last_kept_stamp_s
    stamp = "" if last_stamp_s is None else f"; the last time stamp up to then is {second_text(last_stamp_s)}"
    print_line(f"append-only file of {path}, replayed to {until}{stamp}")
    if search.has_unstamped_writes and last_stamp_s is None:
        print_line("warning: the writes before the first time stamp cannot be dated, and are all included")
    if search.cut is None:
        print_line(f"warning: no time stamp is later than {until}, so no write was left out")
    if search.has_stepped_back:
        print_line(
            f"warning: the server's clock passed {until}, and then stepped back. "
            "All writes since it first passed that time are left out"
        )
    if search.later_damage:
        print_line(f"warning: only later writes are damaged: {search.later_damage}")
