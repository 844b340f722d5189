"""Cuts off the end of a file, after copying the whole file.

Invariant: the file is changed only after the copy (if one is wanted) is safely on disk, and only if it is
still the same file that was checked.
"""

import errno
import os
import re
import shutil
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from typing import Final

from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.guard import check_change
from gossamer.ops.common.whole_file import sync_directory
from gossamer.ops.files.check_rdb import CheckError
from gossamer.persistence.aof_rewrite import lock_name
from gossamer.system.files import lock_file, sync_file

BACKUP_SUFFIX: Final = ".before-fix"
PART_SUFFIX: Final = re.compile(r"\.\d+\.(base\.(rdb|aof)|incr\.aof)\Z")
_NO_LOCK: Final = (errno.ENOENT, errno.ENAMETOOLONG, errno.ENOLCK, errno.ENOTSUP, errno.ENOSYS)
_BACKUPS_MAX: Final = 1000


@dataclass
class CutRequest:
    """Keep `keep_bytes` of a file that has `size_bytes`. `careful`: more than an incomplete last write is lost."""

    path: str
    size_bytes: int
    keep_bytes: int
    backup: bool
    careful: bool


def quorum_state_file(path: str) -> str:
    """Where a server with `durability quorum` and this AOF keeps its member ID (replication/quorum/state_file.py)."""
    names = []
    for spelling in (os.path.abspath(path), os.path.realpath(path)):
        directory, name = os.path.split(spelling)
        names.append(f"{directory}-{PART_SUFFIX.sub('', name)}.quorum")
    return next(filter(os.path.exists, names), names[0])


def retire_state_file(name: str, backup: bool) -> None:
    """Remove or rename a quorum member's state file, so that it rejoins as a new member.

    Under its old ID it would vote as if it still had the writes that it acknowledged.
    """
    if backup:
        os.rename(name, free_name(name))
    else:
        os.unlink(name)
    sync_directory(name)


@contextmanager
def servers_excluded(path: str) -> Iterator[None]:
    """Keep Gossamer servers from using this file's AOF, by holding its lock. Raises CheckError if one has it."""
    locks = set()
    for spelling in (os.path.abspath(path), os.path.realpath(path)):  # the directory may be a link
        directory, name = os.path.split(spelling)
        parent, directory_name = os.path.split(directory)
        locks.add(
            os.path.realpath(os.path.join(parent, lock_name(directory_name, PART_SUFFIX.sub("", name))))
        )
    with ExitStack() as held:
        for lock in locks:
            try:
                # A shared lock blocks the server's exclusive one, and on NFS it needs no write permission.
                lock_file(held.enter_context(open(lock, "rb")).fileno(), shared=True)
            except BlockingIOError:
                raise CheckError(f"{path} is in use by a running server: stop it first") from None
            except OSError as error:
                if error.errno not in _NO_LOCK:
                    raise
        yield


def cut_file(request: CutRequest, state_file: str = "") -> str:
    """Cut the file durably. Returns the name of the copy, if one was made. Raises CheckError and OSError."""
    refuse_change(request)
    check_change(f"truncate {request.path} to {number_of(request.keep_bytes, 'byte')}")
    kept = copy_beside(request.path) if request.backup else ""
    if state_file:  # before truncating: a crash must not leave the old ID with the shorter log
        retire_state_file(state_file, request.backup)
    with open(request.path, "r+b", buffering=0) as file:
        refuse_change(request)
        file.truncate(request.keep_bytes)
        sync_file(file.fileno())
    return kept


def refuse_change(request: CutRequest) -> None:
    if os.stat(request.path).st_size != request.size_bytes:
        raise CheckError(
            f"{request.path} has changed since it was checked: stop the server that writes it, then check again"
        )


def copy_beside(path: str) -> str:
    """Copy a file to a new name beside it, durably. An old copy is never overwritten."""
    target = free_name(path)
    try:
        with open(path, "rb") as source, open(target, "xb") as output:
            shutil.copyfileobj(source, output, 1 << 20)
            output.flush()
            sync_file(output.fileno())
    except OSError:
        if os.path.exists(target):
            os.unlink(target)
        raise
    shutil.copymode(path, target)
    sync_directory(target)
    return target


def free_name(path: str) -> str:
    for number in range(1, _BACKUPS_MAX):
        name = path + BACKUP_SUFFIX + (f".{number}" if number > 1 else "")
        if not os.path.lexists(name):
            return name
    raise CheckError(f"too many copies of {path} from earlier repairs")
