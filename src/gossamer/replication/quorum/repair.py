"""Turns a member with a damaged log into one that has lost its disk, which the group knows how to replace.

    appendonlydir/damaged-1/               the AOF as it was found
    appendonlydir/appendonly.aof.damaged   the reason; exists until the node has a log again
    *.damaged-1                            the state file and the snapshot

Invariants: no data is deleted; the state file is gone before any other file moves.
"""

import errno
from typing import Final, final

from gossamer.base.disk import Disk
from gossamer.base.durable import read_file, replace_file, truncate_file
from gossamer.base.event_log import EventLog
from gossamer.persistence.aof_loading import has_file
from gossamer.persistence.aof_rewrite import Rewrites
from gossamer.persistence.manifest import ManifestError, load_manifest, manifest_name
from gossamer.persistence.persistence import LoadingFailed, Persistence
from gossamer.persistence.replay_errors import printable
from gossamer.replication.quorum.log_check import DamagedLog, LogCheck
from gossamer.replication.quorum.log_index import LogIndex
from gossamer.replication.quorum.state_file import StateFile

KEPT_PREFIX: Final = "damaged-"
PART_KINDS: Final = ("base.rdb", "base.aof", "incr.aof")
REASON_MAX_BYTES: Final = 1024
STEPS_AT_ONCE: Final = 16


@final
class Repair:
    def __init__(self, persistence: Persistence, state: StateFile) -> None:
        self.persistence: Persistence = persistence
        self.disk: Disk = persistence.disk
        self.files: Rewrites = persistence.rewrites
        self.log: EventLog = persistence.log
        self.state: StateFile = state
        self.check: LogCheck | None = None
        self.index: LogIndex = LogIndex()  # of the log as it was last verified
        self.reason: str = ""  # why the log was set aside; empty once the node has another
        self.kept: list[str] = []  # directories with damaged files, as of the start

    def reason_file(self) -> str:
        return self.files.path(f"{self.files.prefix}.damaged")

    def check_piece(self) -> bool:
        """Before loading: verify a piece of the log, and set it aside if it is damaged. True at the end.

        Raises LoadingFailed.
        """
        if self.persistence.config.settings.durability != b"quorum":
            return True
        try:
            damage = self.find_damage()
            if damage is None:
                return False
            check = self.check
            self.check = None
            if check is not None:
                check.close()
            has_membership: bool = check is not None and check.batches.membership != b""
            self.index = LogIndex() if damage or check is None else check.index
            # Files that never belonged to a group may be the only copy. The loader reports their damage.
            if damage and (self.reason or has_membership or self.state.had_log()):
                self.set_aside(printable(damage.encode("ascii", "replace")))
            elif check is not None and check.unfinished is not None:
                self.cut(check.unfinished[0], check.unfinished[1])
        except OSError as error:
            raise LoadingFailed(
                f"FATAL: cannot check or repair this quorum member's files: {error}"
            ) from error
        return True

    def find_damage(self) -> str | None:
        """What is damaged; empty if nothing is, and None if that is not known yet. Raises OSError."""
        try:
            check = self.check or self.begin_check()
            self.check = check
            for _ in range(STEPS_AT_ONCE):
                if check is None or check.step():
                    return ""
        except DamagedLog as damage:
            return str(damage)
        except ManifestError as problem:
            return f"the manifest is damaged: {problem}"
        except OSError as error:
            if error.errno != errno.EIO:
                raise
            return f"a file cannot be read: {error}"
        return None

    def begin_check(self) -> LogCheck | None:
        disk = self.disk
        files = self.files
        self.state.load()
        if not disk.is_directory(files.directory):
            return None
        self.kept = [
            files.path(each) for each in disk.list_directory(files.directory) if each.startswith(KEPT_PREFIX)
        ]
        self.reason = printable(read_file(disk, self.reason_file(), REASON_MAX_BYTES) or b"")
        if files.finds_failed_sync():
            raise DamagedLog("an fsync failed before the restart")
        manifest = load_manifest(disk, files.directory, files.prefix)
        if manifest is not None and manifest.files():
            return LogCheck(disk, files.directory, manifest, self.state.synced_position())
        if self.parts():
            raise DamagedLog("the manifest is missing or lists no file")
        return None

    def check_again(self) -> None:
        """Verify the log before a running server reloads it. Raises LoadingFailed: the next start repairs it."""
        check = LogCheck(self.disk, self.files.directory, self.files.manifest, self.state.synced_position())
        try:
            while not check.step():
                self.persistence.answer_cluster_pings()
            self.index = check.index
        except (DamagedLog, OSError) as error:
            raise LoadingFailed(f"FATAL: this quorum member's log is damaged: {error}. Exiting.") from error
        finally:
            check.close()

    def cut(self, name: str, size: int) -> None:
        if not self.persistence.config.settings.aof_load_truncated:
            raise LoadingFailed(
                f"{name} has an unfinished write at offset {size}, and aof-load-truncated is no"
            )
        self.log.warning(f"Truncating {name} at offset {size}: its last write was not completed")
        truncate_file(self.disk, name, size)

    def parts(self) -> list[str]:
        """This server's base and incremental files, listed or not. Other servers may share the directory."""
        prefix = self.files.prefix
        return [
            name
            for name in self.disk.list_directory(self.files.directory)
            if name == prefix or (name.endswith(PART_KINDS) and name.rsplit(".", 3)[0] == prefix)
        ]

    def set_aside(self, reason: str) -> None:
        disk = self.disk
        files = self.files
        number = 1
        while disk.is_directory(files.path(f"{KEPT_PREFIX}{number}")):
            number += 1
        label = f"{KEPT_PREFIX}{number}"
        kept = files.path(label)
        self.log.warning(
            f"This quorum member's log is damaged: {reason}. Keeping its files in {kept}, and continuing as a new "
            "node that gets the data from the other members"
        )
        replace_file(disk, self.reason_file(), files.path(f"temp-{files.prefix}.damaged"), reason.encode())
        # The snapshot too, or an empty data set could be saved over it.
        for name in (self.state.name(), self.persistence.snapshots.file_name()):
            if has_file(disk, name):
                disk.rename(name, f"{name}.{label}")
        disk.sync_directory()
        disk.make_directory(kept)
        for name in [*self.parts(), manifest_name(files.prefix)]:
            if has_file(disk, files.path(name)):
                disk.rename(files.path(name), f"{kept}/{name}")
        disk.remove(files.failed_sync_marker())
        disk.sync_directory(kept)
        disk.sync_directory(files.directory)
        self.state.load()
        self.reason = reason
        self.kept.append(kept)

    def end(self) -> None:
        """Called when the node has a log again, or no longer wants one."""
        if self.reason:
            self.reason = ""
            self.files.remove_quietly(self.reason_file())
