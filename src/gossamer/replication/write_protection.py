"""Whether this server belongs to a standby site, and so refuses applications' writes.

The state is no part of the data set, so no backup has it. Each server keeps it in a file, and a replica takes its
primary's in three ways, all of which other servers ignore:

    a change          a marker in the stream
    a full sync       an auxiliary field of the snapshot
    a partial resync  a protected replica says so in the handshake, and the primary adds a marker if they differ

A server that was never protected sends and writes nothing.

A second file has the role mark: a text in which `gossamer standby` tells each server its site's role. It is not
replicated, so a replica keeps it even if its primary has lost it.
"""

from typing import Final, final

from gossamer.base.disk import Disk
from gossamer.commands.table import WRITE
from gossamer.engine.engine import Engine
from gossamer.engine.observation.info_values import InfoFields
from gossamer.engine.server_flags import SERVER_WRITE_PROTECTED
from gossamer.replication.stream import ReplicationStream
from gossamer.resp.errors import WRITE_PROTECTED

OPTION: Final = b"write-protection"  # of REPLCONF; also the capability and the auxiliary field
MARKER_ON: Final = OPTION + b" on"
MARKER_OFF: Final = OPTION + b" off"
NO_MARK: Final = b"none"
MARK_MAX: Final = 4096


def is_valid_mark(mark: bytes) -> bool:
    """One word of printable ASCII, so that INFO can show it."""
    return 0 < len(mark) <= MARK_MAX and min(mark) > 32 and max(mark) < 127


@final
class WriteProtection:
    def __init__(self, engine: Engine, stream: ReplicationStream) -> None:
        self.engine: Engine = engine
        self.stream: ReplicationStream = stream
        self.disk: Disk | None = None
        self.is_saved: bool = True
        self.is_marker_due: bool = False  # a replica may have another state
        self.role_mark: bytes = NO_MARK

    def is_on(self) -> bool:
        return self.engine.server_flags.bits & SERVER_WRITE_PROTECTED != 0

    def file_name(self) -> str:
        return self.engine.config.settings.dbfilename.decode("utf-8", "surrogateescape") + ".standby"

    def load(self, disk: Disk) -> None:
        """For the protection, only the file's existence counts."""
        self.disk = disk
        self.load_role_mark(disk)
        if disk.inode(self.file_name()) != 0:
            self.engine.server_flags.set(SERVER_WRITE_PROTECTED, True)
            self.engine.backends.log.notice(f"Write protection is on, because {self.file_name()} exists")

    def switch(self, is_on: bool) -> None:
        """For REPLCONF. A replica tells its own replicas once it is promoted."""
        if is_on != self.is_on():
            self.is_marker_due = True
        self.adopt(is_on)
        self.announce()

    def adopt(self, is_on: bool) -> None:
        if is_on != self.is_on():
            self.engine.server_flags.set(SERVER_WRITE_PROTECTED, is_on)
            self.engine.backends.log.notice(f"Write protection is {'on' if is_on else 'off'}")
            if is_on:
                self.release_writers()
            else:
                for client in self.engine.clients.values():
                    client.standby_close_us = 0
        elif self.is_saved:
            return
        self.save()

    def release_writers(self) -> None:
        for client, wait in list(self.engine.blocking.blocked_keys.clients.items()):
            command = wait.command
            if command is not None and command.flags & WRITE and not client.writes_to_standby:
                client.note_refused_write()
                self.engine.waits.unblock(client, WRITE_PROTECTED)

    def close_refused_writers(self) -> None:
        if not self.is_on() or self.engine.loop_state.runs_command():
            return
        now_us = self.engine.loop_state.now_us
        for client in self.engine.clients.values():
            if 0 < client.standby_close_us <= now_us and not (client.writes_to_standby or client.is_replica):
                client.close_soon()

    def save(self) -> None:
        disk = self.disk
        if disk is None:
            return
        try:
            if self.is_on():
                disk.create(self.file_name()).close()
            else:
                disk.remove(self.file_name())
            disk.sync_directory()
            self.is_saved = True
        except OSError as error:
            if self.is_saved:
                self.engine.backends.log.warning(f"Cannot update {self.file_name()}: {error}")
            self.is_saved = False

    def follow_directory(self) -> None:
        """`dir` or `dbfilename` has changed."""
        if self.is_on():
            self.save()
        if self.role_mark != NO_MARK:
            self.set_role_mark(self.role_mark)

    # -- the role mark ------------------------------------------------------------------------------------

    def mark_file_name(self) -> str:
        return self.file_name() + "-role"

    def load_role_mark(self, disk: Disk) -> None:
        """A file that cannot be used gives a mark that the tool rejects, because it must not pass for no role."""
        if disk.inode(self.mark_file_name()) == 0:
            return
        mark = b""
        try:
            file = disk.open(self.mark_file_name())
            if file is not None:
                try:
                    mark = file.read(MARK_MAX + 1).strip()
                finally:
                    file.close()
        except OSError as error:
            self.engine.backends.log.warning(f"Cannot read {self.mark_file_name()}: {error}")
        self.role_mark = mark if is_valid_mark(mark) else b"unreadable"

    def set_role_mark(self, mark: bytes) -> bool:
        """Returns False if it could not be stored, and so lasts only until a restart."""
        self.role_mark = mark
        disk = self.disk
        if disk is None:
            return True
        name = self.mark_file_name()
        try:
            if mark == NO_MARK:
                disk.remove(name)
            else:
                file = disk.create(name + ".tmp")
                try:
                    file.write(mark)
                    file.sync()
                finally:
                    file.close()
                disk.rename(name + ".tmp", name)
            disk.sync_directory()
        except OSError as error:
            self.engine.backends.log.warning(f"Cannot update {name}: {error}")
            return False
        return True

    # -- replication --------------------------------------------------------------------------------------

    def announce(self) -> None:
        """Add a marker that is due. Not during a handover, which waits for the stream to end."""
        if self.is_marker_due and not self.engine.is_replica and self.engine.pausing.holders == 0:
            self.is_marker_due = False
            if self.stream.backlog is not None:
                self.stream.feed_marker(MARKER_ON if self.is_on() else MARKER_OFF)

    def on_partial_resync(self, is_replica_protected: bool) -> None:
        if is_replica_protected != self.is_on():
            self.is_marker_due = True
            self.announce()

    def on_marker(self, text: bytes) -> None:
        if text in (MARKER_ON, MARKER_OFF):
            self.adopt(text == MARKER_ON)

    def snapshot_fields(self) -> list[tuple[bytes, bytes]]:
        """For a full sync. They have no effect in a file that a server loads at startup."""
        return [(OPTION, b"on")] if self.is_on() else []

    def on_snapshot_loaded(self, fields: dict[bytes, bytes]) -> None:
        self.adopt(OPTION in fields)

    def capabilities(self) -> list[bytes]:
        """For the replica's REPLCONF."""
        return [b"capa", OPTION] if self.is_on() else []

    def add_info_fields(self, info_fields: InfoFields) -> None:
        info_fields[b"gossamer_write_protection"] = b"on" if self.is_on() else b"off"
        if not self.is_saved:
            info_fields[b"gossamer_write_protection_unsaved"] = 1
        info_fields[b"gossamer_role_mark"] = self.role_mark
