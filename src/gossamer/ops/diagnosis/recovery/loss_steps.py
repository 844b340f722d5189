"""The steps after a primary has lost keys: keep its files as they are, bring the keys back, and save again."""

from __future__ import annotations

import posixpath
from collections.abc import Collection, Iterator
from typing import Final

from gossamer.ops.common.commands import (
    cli_command,
    restore_command,
)
from gossamer.ops.common.reports import Info
from gossamer.ops.diagnosis.key_counts import count, successes
from gossamer.ops.diagnosis.steps import PREVENT, REJOIN, SAVE, Step
from gossamer.ops.sampling.samples import NodeSample

REWRITES: Final = "auto-aof-rewrite-percentage"
WRITERS: Final = {
    REWRITES: ("0", "AOF rewrites"),
    "save": ("", "snapshots"),
}  # with the value that stops them


def has_aof(node: NodeSample) -> bool:
    return node.fields.get("aof_enabled") == "1"


def has_snapshot(node: NodeSample, settings: Info) -> bool:
    """Whether it has written or loaded an RDB file. Before Redis 7, only the save points hint at that."""
    if (
        successes(node, ("save", "bgsave"))
        or count(node, "rdb_saves")
        or count(node, "rdb_last_load_keys_loaded")
    ):
        return True
    return "rdb_saves" not in node.fields and bool(settings.get("save"))


def keeping_files(node: NodeSample, settings: Info, keeps_snapshot: bool) -> Iterator[Step]:
    """`settings` are those from before the first step, so that the last one restores them."""
    names = [name for name, is_kept in ((REWRITES, has_aof(node)), ("save", keeps_snapshot)) if is_kept]
    risk = "" if has_aof(node) else "its new writes if it stops before they are on again"
    for name in names:
        off, what = WRITERS[name]
        if settings.get(name) != off:
            stop = cli_command(node.address, "CONFIG", "SET", name, off)
            yield Step(f"At once, stop the {what} of {node.address}", stop, risk, SAVE)
            yield resuming(node, name, settings.get(name))
    if names:
        yield Step(f"Copy the data directory of {node.address}", phase=SAVE)


def resuming(node: NodeSample, name: str, value: str | None) -> Step:
    command = "" if value is None else cli_command(node.address, "CONFIG", "SET", name, value)
    return Step(
        f"After the recovery, turn the {WRITERS[name][1]} of {node.address} on again", command, phase=PREVENT
    )


def left_undone(node: NodeSample, before: Info, now: Info) -> list[Step]:
    """The last steps, as far as the first ones were followed and they were not."""
    stopped = (name for name, (off, _) in WRITERS.items() if now.get(name) == off)
    return [
        resuming(node, name, before[name]) for name in stopped if before.get(name) not in (None, now[name])
    ]


def path_of(settings: Info, name: str) -> str:
    return posixpath.join(settings.get("dir") or "DATA_DIRECTORY", name)


def from_aof(holder: NodeSample, settings: Info, primary: str) -> Step:
    name = settings.get("appendfilename") or ""
    if folder := settings.get("appenddirname"):
        name = folder if name == "appendonly.aof" else f"{folder}/{name}.manifest"
    return Step(
        f"On the host of {holder.address}, restore the flushed keys from its AOF (--dry-run shows a preview)",
        restore_command(path_of(settings, name), primary, "--undo-flush"),
        phase=REJOIN,
    )


def from_snapshot(node: NodeSample, settings: Info, databases: Collection[int]) -> Step:
    path = path_of(settings, settings.get("dbfilename") or "dump.rdb")
    only = ["--db", *map(str, databases)] if len(databases) == 1 else []
    return Step(
        f"On the host of {node.address}, add the missing keys as its last snapshot has them, unless a backup is newer",
        restore_command(path, node.address, "--keys", "*", "--ttl", "keep", *only),
        phase=REJOIN,
    )


def from_elsewhere(node: NodeSample) -> Step:
    return Step(
        f"If a backup, an older data directory or a disconnected replica has the keys of {node.address}, "
        "add them with gossamer restore --keys '*' --ttl keep",
        phase=REJOIN,
    )


def if_unintended(node: NodeSample, settings: Info, is_flush: bool) -> list[Step]:
    """For a loss that is probably no accident. They change no setting."""
    copy = f"If keys are missing, copy the data directory of {node.address} at once"
    if not (is_flush and has_aof(node)):
        return [Step(f"{copy}, and see Recovery in the manual", phase=SAVE)]
    return [
        Step(f"{copy}; otherwise nothing needs to be done", phase=SAVE),
        from_aof(node, settings, node.address),
    ]
