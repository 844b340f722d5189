"""Durable changes of files. A crash during a replacement leaves either the old or the new content intact.

Its steps are: write a temporary file, fsync it, rename it, fsync the directory. Before the last step a crash may
bring back the old content; after it the new content is durable.
"""

from collections.abc import Callable

from gossamer.base.disk import Disk, OutputFile


def directory_of(name: str) -> str:
    """The directory part of a name; "." where it has none."""
    slash = name.rfind("/")
    if slash < 0:
        return "."
    return name[:slash] if slash > 0 else "/"


def read_file(disk: Disk, name: str, limit_bytes: int) -> bytes | None:
    """The content of a small file; None if there is none. Raises OSError."""
    file = disk.open(name)
    if file is None:
        return None
    try:
        return file.read(limit_bytes)
    finally:
        file.close()


def replace_file(
    disk: Disk, name: str, temporary: str, content: bytes, create: Callable[[str], OutputFile] | None = None
) -> None:
    """Replace the content of `name` via `temporary`, a name in the same directory. `create` replaces `disk.create`.

    Raises OSError, after removing the temporary file if possible. If the last step fails, the new content is in
    place but may not survive a crash.
    """
    try:
        file = disk.create(temporary) if create is None else create(temporary)
        try:
            file.write(content)
            file.sync()
        finally:
            file.close()
        disk.rename(temporary, name)
    except OSError:
        _discard(disk, temporary)
        raise
    disk.sync_directory(directory_of(name))


def _discard(disk: Disk, name: str) -> None:
    try:
        disk.remove(name)
    except OSError:
        return


def truncate_file(disk: Disk, name: str, size: int) -> None:
    """Shorten a file, and return when that is on the disk. Raises OSError."""
    file = disk.append(name)
    try:
        file.truncate(size)
        file.sync()
    finally:
        file.close()
