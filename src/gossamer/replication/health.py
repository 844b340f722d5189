"""Whether a replica is fit to be promoted, and how soon it may ask for another full sync.

A full sync costs the primary a fork. While the same fault keeps returning, the pause between attempts doubles.
A fault (a write or a snapshot of the primary that could not be applied) is also kept in a file, so that a restart does
not make the replica eligible again.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.disk import Disk
from gossamer.engine.engine import Engine
from gossamer.engine.observation.info_values import InfoFields
from gossamer.persistence.replay_errors import printable

FIRST_PAUSE_US: Final = 500_000
LONGEST_PAUSE_US: Final = 60_000_000
FILE_MAX_BYTES: Final = 4096


@final
class ReplicaHealth:
    """A replica's last fault and its retry backoff. Both error strings are empty while it is healthy."""

    def __init__(self, engine: Engine) -> None:
        self.engine: Engine = engine
        self.disk: Disk | None = None  # set once the server has started
        self.divergence: str = ""  # why a write of the primary is missing here
        self.sync_error: str = ""  # why the last snapshot was not loaded
        self.pause_us: i64 = 0
        self.retry_at_us: i64 = 0

    def is_unpromotable(self) -> bool:
        return self.divergence != "" or self.sync_error != ""

    def recover(self) -> None:
        if self.is_unpromotable():
            self.divergence = ""
            self.sync_error = ""
            self.save()

    def record_divergence(self, reason: str) -> None:
        self.divergence = reason
        self.save()

    def record_sync_error(self, reason: str) -> None:
        self.sync_error = reason
        self.save()

    def file_name(self) -> str:
        return self.engine.config.settings.dbfilename.decode("utf-8", "surrogateescape") + ".diverged"

    def load(self, disk: Disk) -> None:
        """Load the fault recorded by the previous run. A file that a crash left empty also counts as a fault."""
        self.disk = disk
        try:
            file = disk.open(self.file_name())
            if file is None:
                return
            try:
                text = file.read(FILE_MAX_BYTES).decode("ascii", "replace")
            finally:
                file.close()
        except OSError as error:
            text = f"cannot read {self.file_name()}: {error}"
        self.divergence, _, self.sync_error = text.partition("\n")
        if not self.is_unpromotable():
            self.divergence = "recorded before the restart"
        self.engine.backends.log.warning(
            f"This data set lacks writes of its primary: {self.divergence or self.sync_error}"
        )

    def save(self) -> None:
        disk = self.disk
        if disk is None:
            return
        try:
            if self.is_unpromotable():
                file = disk.create(self.file_name())
                try:
                    file.write(_info_text(self.divergence) + b"\n" + _info_text(self.sync_error))
                    file.sync()
                finally:
                    file.close()
            else:
                disk.remove(self.file_name())
            disk.sync_directory()
        except OSError as error:
            self.engine.backends.log.warning(f"Cannot update {self.file_name()}: {error}")

    def back_off(self, now_us: i64) -> None:
        self.retry_at_us = now_us + self.pause_us
        self.pause_us = min(max(self.pause_us * 2, FIRST_PAUSE_US), LONGEST_PAUSE_US)

    def reset_pause(self) -> None:
        self.pause_us = 0
        self.retry_at_us = 0

    def record_connected(self, now_us: i64) -> None:
        if now_us - self.retry_at_us > LONGEST_PAUSE_US:
            self.reset_pause()

    def add_info_fields(self, info_fields: InfoFields) -> None:
        if self.divergence:
            info_fields[b"replica_diverged"] = 1
            info_fields[b"replica_diverged_reason"] = _info_text(self.divergence)
        if self.sync_error:
            info_fields[b"master_sync_last_error"] = _info_text(self.sync_error)
        if self.is_unpromotable():
            info_fields[b"slave_priority"] = 0  # no Sentinel promotes such a replica


def _info_text(text: str) -> bytes:
    """Remove commas and equals signs, at which clients split INFO values."""
    return printable(text.encode("ascii", "replace")).replace(",", ";").replace("=", " ").encode()
