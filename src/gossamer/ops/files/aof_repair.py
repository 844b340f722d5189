"""Cuts off the end of a file, after copying the whole file.

Invariant: the file is changed only after the copy (if one is wanted) is safely on disk, and only if it is
still the same file that was checked.
"""

import os
import shutil
from dataclasses import dataclass
from typing import Final

from gossamer.ops.common.guard import check_change
from gossamer.ops.common.whole_file import sync_directory
from gossamer.ops.files.check_rdb import CheckError

BACKUP_SUFFIX: Final = ".before-fix"
_BACKUPS_MAX: Final = 1000


@dataclass
class CutRequest:
    """Keep `keep_bytes` of a file that has `size_bytes`. `careful`: more than a torn end would be lost."""

    path: str
    size_bytes: int
    keep_bytes: int
    backup: bool
    careful: bool


def cut_file(request: CutRequest) -> str:
    """Cut the file durably. Returns the name of the copy, if one was made. Raises CheckError and OSError."""
    refuse_change(request)
    check_change(f"truncate {request.path} to {request.keep_bytes} bytes")
    kept = copy_beside(request.path) if request.backup else ""
    with open(request.path, "r+b", buffering=0) as file:
        refuse_change(request)
        file.truncate(request.keep_bytes)
        os.fsync(file.fileno())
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
            os.fsync(output.fileno())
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
