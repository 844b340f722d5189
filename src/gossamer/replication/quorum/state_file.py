"""What a member keeps on disk besides its log. It lies beside the AOF directory, which backups copy as a whole.

    NAME.quorum          member ID, term and vote, and the place where they were saved; replaced atomically
    NAME.quorum-synced   member ID and a position up to which the log was synced; overwritten in place

Each is one line and its checksum. The position is written after every sync of the log, but is itself synced only in the
background. So it may be too low after a power failure, and is never too high.
"""

import errno
from typing import Final, final

from gossamer.base.disk import Disk, OutputFile
from gossamer.base.durable import read_file, replace_file
from gossamer.persistence.aof import CloseTask, SyncTask
from gossamer.persistence.manifest import decode_name, encode_name
from gossamer.persistence.persistence import Persistence
from gossamer.rdb.crc64 import crc64
from gossamer.replication.quorum.messages import (
    LogPosition,
    MalformedMessage,
    Vote,
    Words,
    decode_vote,
    no_position,
    read_position,
)

FILE_MAX_BYTES: Final = 8192
PLACE_MARK: Final = b" place "
SHARING_MARK: Final = b" sharing"  # after the position, from a server that keeps the state of a group current


def with_checksum(text: bytes) -> bytes:
    return b"%b\n%016x\n" % (text, crc64(text, 0))


def is_copy(saved: list[bytes], now: list[bytes]) -> bool:
    """Whether two places (`StateFile.place`) are different files. A copy may be outdated, and its original may run.

    Another generation proves it. Inode numbers can change at a remount, so they count only under another server.
    """
    if len(saved) < len(now):
        return False  # saved by release 0.3
    files, address, network, path, generation = [saved[i] != now[i] for i in range(len(now))]
    if generation and saved[4] != b"0" and now[4] != b"0":
        return True
    return files and (address or (network and path))


@final
class StateFile:
    def __init__(self, persistence: Persistence) -> None:
        self.persistence: Persistence = persistence
        self.disk: Disk = persistence.disk
        self.vote: Vote | None = None  # as on the disk
        self.saved_place: list[bytes] = []
        self.is_copy: bool = False  # the vote is another server's
        self.is_damaged: bool = False
        self.synced_by: bytes = b""
        self.synced: LogPosition = no_position()
        self.synced_file: OutputFile | None = None
        self.sync_task: SyncTask | None = None
        self.needs_sync: bool = False
        self.synced_error: str = ""
        self.mark: bytes = b""

    def name(self) -> str:
        settings = self.persistence.config.settings
        return f"{decode_name(settings.appenddirname)}-{decode_name(settings.appendfilename)}.quorum"

    def synced_name(self) -> str:
        return f"{self.name()}-synced"

    def place(self) -> list[bytes]:
        """Digests of the files' inodes, the server's address, its network namespace and its path; then a generation.

        Raises OSError.
        """
        config = self.persistence.config
        settings = config.settings
        disk = self.disk
        host, network, path = disk.location()
        files = b"%d %d" % (disk.inode(decode_name(settings.appenddirname)), disk.inode(self.synced_name()))
        ports = b"%d %d" % (config.number("port"), config.number("tls-port"))
        address = b" ".join([encode_name(host), ports, settings.replica_announce_ip, *config.addresses()])
        digests = [crc64(each, 0) for each in (files, address, encode_name(network), encode_name(path))]
        return [b"%x" % each for each in [*digests, disk.generation(self.synced_name())]]

    def read(self, name: str) -> bytes | None:
        """A file's line; None if there is no file. Raises OSError and MalformedMessage."""
        try:
            content = read_file(self.disk, name, FILE_MAX_BYTES)
        except OSError as error:
            if error.errno != errno.EIO:
                raise
            raise MalformedMessage(str(error)) from error
        if content is None:
            return None
        text = content.partition(b"\n")[0]
        if not content.startswith(with_checksum(text)):
            raise MalformedMessage("wrong checksum")
        return text

    def load(self) -> None:
        """Read both files. Raises OSError."""
        log = self.persistence.log
        self.vote = None
        self.is_copy = False
        try:
            text = self.read(self.name())
            if text is not None:
                self.vote = decode_vote(text)
                self.saved_place = text.partition(PLACE_MARK)[2].split()
                self.is_copy = is_copy(self.saved_place, self.place())
        except MalformedMessage as error:
            self.is_damaged = True
            kept = f"{self.name()}.damaged"
            log.warning(f"{self.name()} is damaged ({error}), and kept as {kept}: continuing as a new node")
            self.disk.rename(self.name(), kept)
        try:
            words = Words(self.read(self.synced_name()) or b"- - 0 0")
            self.synced_by = words.text()
            self.synced = read_position(words)
        except MalformedMessage as problem:
            self.synced_by = b""
            log.warning(
                f"{self.synced_name()} is damaged ({problem}): a lost end of the log cannot be detected now"
            )

    def had_log(self) -> bool:
        vote = self.vote
        return self.synced.term > 0 or self.is_damaged if vote is None else vote.log_term > 0

    def synced_position(self) -> LogPosition:
        """What the log must reach if the node is to keep its ID. Without a group, only the term is known."""
        vote = self.vote
        if vote is None or self.is_copy:
            return no_position()
        if self.synced_by != vote.member_id:
            return LogPosition(b"", vote.log_term, 0)
        return (
            self.synced
            if self.synced.term >= vote.log_term
            else LogPosition(self.synced.group, vote.log_term, 0)
        )

    def save(self, vote: Vote) -> None:
        """Replace the state file, unless it would stay the same. Raises OSError."""
        if self.disk.inode(self.synced_name()) == 0:
            self.close()
            self.record_synced(vote.member_id, no_position())  # its inode is part of the place
        place = self.place()
        if vote is not self.vote or place != self.saved_place:
            text = vote.encode() + PLACE_MARK + b" ".join(place)
            replace_file(self.disk, self.name(), f"temp-{self.name()}", with_checksum(text))
            self.vote = vote
            self.saved_place = place
            self.is_copy = False

    def record_synced(self, member_id: bytes, position: LogPosition) -> None:
        """Called after the log was synced, and before that is acknowledged."""
        is_first: bool = member_id != self.synced_by or position.group != self.synced.group
        self.synced_by = member_id
        self.synced = position
        try:
            self.write_synced(is_first)
        except OSError as error:
            self.warn(error)

    def lower_synced(self, position: LogPosition) -> None:
        """Called before the log is cut back to this position. Raises OSError."""
        self.synced = position
        self.write_synced(True)

    def write_synced(self, syncs_now: bool) -> None:
        file = self.synced_file or self.disk.update(self.synced_name())
        self.synced_file = file
        file.overwrite(with_checksum(self.synced_by + b" " + self.synced.encode() + self.mark))
        if syncs_now:
            file.sync()
        self.needs_sync = not syncs_now

    def warn(self, error: OSError) -> None:
        if str(error) != self.synced_error:
            self.synced_error = str(error)
            self.persistence.log.warning(f"Cannot write {self.synced_name()}: {error}")

    def sync_in_background(self) -> None:
        task = self.sync_task
        if task is not None:
            if not task.done:
                return
            if task.error is not None:
                self.warn(task.error)
        file = self.synced_file
        if file is not None and self.needs_sync:
            self.needs_sync = False
            task = SyncTask(file, 0)
            self.sync_task = task
            self.persistence.background.submit(task)

    def close(self) -> None:
        self.sync_in_background()
        file = self.synced_file
        self.synced_file = None
        if file is not None:
            self.persistence.background.submit(CloseTask(file))
