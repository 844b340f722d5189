"""The file with a node's member ID, term and vote. It lies beside the AOF directory, which backups copy as a whole."""

from typing import Final

from gossamer.base.disk import Disk
from gossamer.base.durable import replace_file
from gossamer.config.config import Config
from gossamer.persistence.manifest import decode_name
from gossamer.rdb.crc64 import crc64
from gossamer.replication.quorum.messages import MalformedMessage, Vote, decode_vote

FILE_MAX_BYTES: Final = 8192


def file_name(config: Config) -> str:
    settings = config.settings
    return f"{decode_name(settings.appenddirname)}-{decode_name(settings.appendfilename)}.quorum"


def save_vote(disk: Disk, name: str, vote: Vote) -> None:
    """Replace the state file with this vote and its checksum. Raises OSError."""
    text = vote.encode()
    replace_file(disk, name, f"temp-{name}", b"%b\n%016x\n" % (text, crc64(text, 0)))


def load_vote(disk: Disk, name: str) -> Vote | None:
    """Read the state file; None if there is none. Raises OSError and MalformedMessage."""
    file = disk.open(name)
    if file is None:
        return None
    try:
        text, _, checksum = file.read(FILE_MAX_BYTES).partition(b"\n")
    finally:
        file.close()
    if checksum.strip() != b"%016x" % crc64(text, 0):
        raise MalformedMessage("wrong checksum")
    return decode_vote(text)
