"""The files, beside its pid file, by which `make up` takes over from a server that it started interpreted.

They work without the server's password, which a user may have set meanwhile, and no other server responds to them.
"""

import fcntl
import json
import os
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import IO

STATUS_BYTES = 256


@dataclass
class Status:
    time: float = 0.0  # when it was written
    is_primary: bool = True
    replicas: int = 0
    replicas_online: int = 0
    is_complete: bool = False  # a replica has its link, and a quorum's primary has all its members
    refusals: int = 0  # how often it could not save for a handover

    def encode(self) -> bytes:
        """Always of one size, so that it can be overwritten on a full disk."""
        return json.dumps(asdict(self)).encode().ljust(STATUS_BYTES)


@dataclass
class Settings:
    """What starts a server with the configuration and the users that its predecessor had last."""

    port: int
    arguments: list[str]
    directives: str = ""  # in Latin-1; only from a predecessor that had no configuration file


class Handover:
    def __init__(self, pid_file: Path) -> None:
        # The server holds a lock on this file for as long as it lives, and keeps its Status in it.
        self.status_file = Path(f"{pid_file}.interpreted")
        # Asks it to save and exit. The server accepts the request by deleting it, and `make up` withdraws it so.
        self.request_file = Path(f"{pid_file}.request")
        # Exists from the end of that save until a successor runs.
        self.settings_file = Path(f"{pid_file}.settings")

    def take_request(self) -> bool:
        try:
            self.request_file.unlink()
        except FileNotFoundError:
            return False
        return True

    def status(self) -> Status | None:
        """None unless the interpreted server runs."""
        try:
            with self.status_file.open("rb") as file:
                return read_status(file)
        except FileNotFoundError:
            return None

    def settings(self) -> Settings | None:
        return (
            Settings(**json.loads(self.settings_file.read_bytes())) if self.settings_file.exists() else None
        )


def read_status(file: IO[bytes]) -> Status | None:
    """None once the process that wrote the file has ended."""
    try:
        fcntl.lockf(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError, PermissionError:
        try:
            return Status(**json.loads(os.pread(file.fileno(), STATUS_BYTES, 0)))
        except ValueError:  # it is being written
            return Status()
    fcntl.lockf(file, fcntl.LOCK_UN)
    return None
