"""Cuts off the end of a restarted member's log that a later term has replaced, so that it needs no full sync (R17).

The data set has those writes too, so the shortened log is then loaded again.

Invariant: the synced position and the vote's log term are lowered on the disk before the file is cut. A crash in
between leaves a log that is longer than recorded, which is no damage.
"""

from collections.abc import Callable
from typing import final

from gossamer.base.durable import truncate_file
from gossamer.persistence.aof_rewrite import ON
from gossamer.persistence.persistence import LoadingFailed, Persistence
from gossamer.replication.primary_link import PrimaryLink
from gossamer.replication.quorum.log_check import DamagedLog
from gossamer.replication.quorum.log_index import LogIndex, Mark
from gossamer.replication.quorum.log_reader import LogReader
from gossamer.replication.quorum.machine import Quorum
from gossamer.replication.quorum.messages import LogPosition, MalformedMessage, Words, read_position
from gossamer.replication.quorum.state_file import StateFile


@final
class Truncation:
    def __init__(
        self, persistence: Persistence, link: PrimaryLink, machine: Quorum, state: StateFile
    ) -> None:
        self.persistence: Persistence = persistence
        self.link: PrimaryLink = link
        self.machine: Quorum = machine
        self.state: StateFile = state
        # Of the log that was loaded at the start. It is used once, so that a second refusal ends in a full sync.
        self.index: LogIndex | None = None

    def is_possible(self) -> bool:
        return self.index is not None

    def cut(self, text: bytes, when_loaded: Callable[[], None]) -> None:
        """Cut the log back to the position in the leader's reply, if that is possible. Raises LoadingFailed."""
        persistence, index = self.persistence, self.index
        self.index = None
        try:
            mark = None if index is None else self.find_cut(index, read_position(Words(text)))
            if mark is None or not self.record_cut(mark.position):
                return
        except (MalformedMessage, DamagedLog, OSError) as error:
            persistence.log.warning(f"Cannot remove the uncommitted end of the log: {error}")
            return
        persistence.log.notice(
            "The log ends with writes that were never committed: "
            f"loading it again up to offset {int(mark.position.offset)}"
        )
        persistence.snapshots.cancel_background()
        persistence.suspend_appending()
        self.link.drop_history()
        try:
            truncate_file(persistence.disk, mark.name, mark.file_bytes)
        except OSError as failure:  # only a start finds out what the file holds now
            raise LoadingFailed(
                f"FATAL: this quorum member cannot truncate {mark.name}: {failure}"
            ) from failure
        persistence.begin_reloading(when_loaded)
        self.link.backend.add_timer(0, persistence.step)

    def find_cut(self, index: LogIndex, shared: LogPosition) -> Mark | None:
        """The end of the last batch that a log up to `shared` has too. Raises DamagedLog and OSError.

        None unless that is in the last file: the manifest's checksum covers the sizes of the others.
        """
        files = self.persistence.rewrites
        if files.state != ON or shared.group != index.end.group or shared.exceeds(index.end):
            return None
        for mark in reversed(index.marks):
            if mark.position.term <= shared.term and mark.position.offset <= shared.offset:
                reader = LogReader(files, mark)
                if not reader.is_listed():
                    return None
                cut = reader.last_mark_within(shared, mark)
                return (
                    cut
                    if cut.name == reader.listed_names()[-1] and cut.position.term == shared.term
                    else None
                )
        return None

    def record_cut(self, position: LogPosition) -> bool:
        """Save that the log ends at this position; False if the vote cannot be saved. Raises OSError."""
        machine = self.machine
        if not machine.store(machine.vote.term, machine.vote.voted_for, position.term):
            return False
        self.state.lower_synced(position)
        machine.durable = position
        return True
