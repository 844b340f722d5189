"""The output and exit status of `gossamer restore` and `gossamer backup verify`."""

from __future__ import annotations

import sys
import threading
import time
from typing import Final

from gossamer.ops.backup.jobs import UNHEALTHY, tell
from gossamer.ops.backup.live_copy import LiveCopy
from gossamer.ops.backup.records import backups_in, read_manifest
from gossamer.ops.backup.restore import Options as RestoreOptions
from gossamer.ops.backup.restore import restore, store_and_name
from gossamer.ops.backup.verify import verify
from gossamer.ops.common.console import complain, say
from gossamer.ops.common.progress import Progress, duration_text
from gossamer.ops.common.targets import Access, parse_target
from gossamer.ops.stores.stores import StoreError, open_place

SNAPSHOT_ENDING: Final = ".rdb"


def prove(word: str, key: bytes | None, show_progress: bool | None) -> int:
    place, name = store_and_name(word)
    store = open_place(place)
    backups = [read_manifest(store, name, key)] if name else backups_in(store, key)
    if not backups:
        raise StoreError(f"{place}: no backup")
    begun_s = time.monotonic()
    verdict = verify(store, backups[-1], key, Progress(sys.stderr, show_progress))
    say(f"backup   {verdict.backup}")
    say(f"saved    {verdict.saved}")
    say(f"restored {verdict.restored}")
    for loss, count in verdict.losses.items():
        say(f"lost     {count:,}: {loss}")
    say(f"{'equal' if verdict.is_equal else 'NOT EQUAL'}, after {duration_text(time.monotonic() - begun_s)}")
    return 0 if verdict.is_equal else UNHEALTHY


def bring_back(
    word: str, target: str, access: Access, options: RestoreOptions, show_progress: bool | None
) -> int:
    destination = target if target.endswith(SNAPSHOT_ENDING) else parse_target(target, access)
    result = restore(word, destination, access, options, Progress(sys.stderr, show_progress), say)
    if result is None:
        return 0
    verb = "would be written" if options.dry_run else "written"
    say(f"{result.written:,} keys {verb}")
    if result.expired:
        say(f"{result.expired:,} keys had expired")
    if result.existing:
        complain(
            f"{result.existing:,} keys are in the target already and were left alone; --replace writes over them"
        )
    for loss, count in result.losses.items():
        complain(f"lost: {count:,} {loss}")
    return 1 if result.existing or result.losses else 0


def copy_live(
    source: str,
    target: str,
    access: Access,
    stop: threading.Event,
    switch: threading.Event,
    show_progress: bool | None,
) -> int:
    progress = Progress(sys.stderr, show_progress)
    LiveCopy(parse_target(source, access), parse_target(target, access), progress, tell).run(stop, switch)
    return 0
