"""The steps after a primary has lost keys: keep its files as they are, bring the keys back, and save again."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Collection, Iterator
from typing import Final

from gossamer.ops.common.commands import (
    cli_command,
    restore_command,
)
from gossamer.ops.common.reports import Info
from gossamer.ops.diagnosis.actions import USERS, Change, Condition, CopyDirectory, CopySnapshot, Task
from gossamer.ops.diagnosis.key_counts import count, successes
from gossamer.ops.diagnosis.recovery.role_steps import VALUES_IN_CONFLICT, overwrite_step
from gossamer.ops.diagnosis.steps import PREVENT, REJOIN, SAVE, Step
from gossamer.ops.sampling.samples import NodeSample

REWRITES: Final = "auto-aof-rewrite-percentage"
# The settings that overwrite files, each with the value that stops that, and what it writes.
WRITERS: Final = {REWRITES: ("0", "AOF rewrites"), "save": ("", "snapshots")}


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


def keep_files_steps(node: NodeSample, settings: Info, keeps_snapshot: bool) -> Iterator[Step]:
    """Keep a server from overwriting its files. `settings` are those from before, which the last step restores."""
    names = [name for name, is_kept in ((REWRITES, has_aof(node)), ("save", keeps_snapshot)) if is_kept]
    risk = "" if has_aof(node) else "its new writes if it stops before they are on again"
    for name in names:
        off, what = WRITERS[name]
        if settings.get(name) != off:
            stop = cli_command(node.address, "CONFIG", "SET", name, off)
            yield Step(f"At once, stop the {what} of {node.address}", stop, risk, SAVE)
            yield resume_step(node, name, settings.get(name))
    if names:
        yield Step(f"Copy the data directory of {node.address}", CopyDirectory(node.address), phase=SAVE)


def resume_step(node: NodeSample, name: str, value: str | None) -> Step:
    text = f"After the recovery, turn the {WRITERS[name][1]} of {node.address} on again"
    if value is None:  # the former value is unknown
        return Step(text, Change("resume-saves", node.address, (name,)), phase=PREVENT)
    return Step(text, cli_command(node.address, "CONFIG", "SET", name, value), phase=PREVENT)


def unfinished_steps(node: NodeSample, before: Info, now: Info) -> list[Step]:
    """The steps that resume the saves which the operator has stopped, and not resumed yet."""
    stopped = (name for name, (off, _) in WRITERS.items() if now.get(name) == off)
    return [
        resume_step(node, name, before[name]) for name in stopped if before.get(name) not in (None, now[name])
    ]


def path_of(settings: Info, name: str) -> str:
    return posixpath.join(settings.get("dir") or "DATA_DIRECTORY", name)


def snapshot_path(settings: Info) -> str:
    return path_of(settings, settings.get("dbfilename") or "dump.rdb")


def ignored_snapshot_steps(node: NodeSample, written_at: float) -> list[Step]:
    """Bring back the keys of a snapshot that the start has ignored. The AOF then keeps them.

    The file's name has the snapshot's time, so that a later plan cannot overwrite it with another snapshot.
    """
    address = node.address
    file = "-".join(re.findall(r"[A-Za-z0-9.]+", f"ignored {address} {written_at:.0f}")) + ".rdb"
    return [
        Step(
            f"At once, copy the RDB file of {address} to {file} on this machine",
            CopySnapshot(address, file),
            phase=SAVE,
        ),
        Step(
            f"Add the keys that {address} lacks",
            restore_command(file, address, "--keys", "*", "--ttl", "keep"),
            loses=VALUES_IN_CONFLICT,
            phase=REJOIN,
            condition=Condition("keys-needed", "Unless the snapshot's keys are obsolete", (address,)),
        ),
        Step(
            f"Renew the snapshot of {address}, and keep {file}",
            cli_command(address, "BGSAVE", "SCHEDULE"),
            phase=PREVENT,
        ),
    ]


def aof_path(settings: Info) -> str:
    name = settings.get("appendfilename") or ""
    if folder := settings.get("appenddirname"):
        name = folder if name == "appendonly.aof" else f"{folder}/{name}.manifest"
    return path_of(settings, name)


def ignored_aof_steps(node: NodeSample, settings: Info) -> list[Step]:
    """Bring back the keys of an AOF that the start has ignored, and only then let the server write a new one."""
    address, options = node.address, ("--keys", "*", "--ttl", "keep")
    restore = restore_command(aof_path(settings), address, *options)
    if not settings.get("appenddirname"):  # the single file of Redis 6 is named by its directory
        restore = restore_command(path_of(settings, ""), address, *options, "--to", "latest")
    are_needed = Condition("keys-needed", "Unless the AOF is obsolete", (address,))
    has_written = count(node, "rdb_changes_since_last_save") or count(node, "rdb_saves")
    return [
        Step(f"Copy the data directory of {address}", CopyDirectory(address), phase=SAVE),
        Step(
            f"On the host of {address}, add the keys that it lacks",
            restore,
            loses=VALUES_IN_CONFLICT,
            phase=REJOIN,
            condition=are_needed,
        ),
        *([overwrite_step(restore, node)] if node.info.key_count() and not has_written else []),
        Step(
            f"Turn the AOF of {address} on again",
            cli_command(address, "CONFIG", "SET", "appendonly", "yes"),
            loses="the old AOF, except in the copied directory",
            phase=PREVENT,
            condition=are_needed,
        ),
    ]


def aof_restore_step(
    holder: NodeSample, settings: Info, primary: str, condition: Condition | None = None
) -> Step:
    return Step(
        f"On the host of {holder.address}, restore the flushed keys from its AOF (--dry-run shows a preview)",
        restore_command(aof_path(settings), primary, "--undo-flush"),
        phase=REJOIN,
        condition=condition,
    )


def snapshot_restore_step(node: NodeSample, settings: Info, target: str, databases: Collection[int]) -> Step:
    only = ["--db", *map(str, databases)] if len(databases) == 1 else []
    return Step(
        f"On the host of {node.address}, add the missing keys as its last snapshot has them",
        restore_command(snapshot_path(settings), target, "--keys", "*", "--ttl", "keep", *only),
        phase=REJOIN,
        condition=Condition("no-newer-backup", "Unless a backup is newer", (node.address,)),
    )


def backup_restore_step(node: NodeSample, target: str, databases: Collection[int] = ()) -> Step:
    """Without a selection, the restore would bring back the deleted keys of intact databases and shards too."""
    only = ["--db", *map(str, databases)] if len(databases) == 1 else []
    if node.slots:
        only += ["--slots", ",".join(f"{first}-{last}" for first, last in node.slots)]
    sources = "a backup, an older data directory or a disconnected replica"
    return Step(
        f"Add them to {target}",
        restore_command("SOURCE", target, "--keys", "*", "--ttl", "keep", *only),
        phase=REJOIN,
        condition=Condition("has-backup", f"If {sources} has the keys", (node.address,)),
    )


def stop_deletion_steps(node: NodeSample, is_flush: bool) -> list[Step]:
    address = node.address
    if not is_flush:
        unintended = Condition("unintended", "If that was not intended", (address,))
        return [
            Step("Stop what removes the keys", Task("stop-deleting-client", address), condition=unintended)
        ]
    unintended = Condition("unintended", "If the flush was not intended", (address,))
    return [
        Step("Stop the client", Task("stop-deleting-client", address), condition=unintended),
        Step(
            "Give its user the rules -flushall -flushdb",
            Change("deny-flushes", address, (USERS,)),
            condition=unintended,
        ),
    ]


def harmless_loss_steps(node: NodeSample, settings: Info, is_flush: bool) -> list[Step]:
    """The steps for a loss that is probably no accident. They change no setting."""
    address = node.address
    missing = Condition("lost-keys", "If keys are missing", (address,))
    copy = Step(
        f"Copy the data directory of {address} at once", CopyDirectory(address), phase=SAVE, condition=missing
    )
    if is_flush and has_aof(node):
        return [copy, aof_restore_step(node, settings, address, missing)]
    return [copy, Step("See Recovery in the manual", Task("read-manual"), phase=REJOIN, condition=missing)]
