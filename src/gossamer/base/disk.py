"""The file system interface used below the server layer. The server layer and the tests implement it.

File names are relative to the server's working directory (the directive `dir`), with "/" as separator. Every method
may raise OSError without undoing its partial work: a failed write may have left any prefix of its bytes, and after
a failed sync the content on disk is unknown.
"""

from collections.abc import Callable

from mypy_extensions import i64, mypyc_attr


def release_nothing() -> None:
    pass


@mypyc_attr(allow_interpreted_subclasses=True)
class OutputFile:
    """A file that is written sequentially."""

    def write(self, data: bytes) -> None:
        """Write all of it."""
        raise NotImplementedError

    def overwrite(self, data: bytes) -> None:
        """Replace the first bytes of a file from `Disk.update`."""
        raise NotImplementedError

    def size_bytes(self) -> i64:
        """The file's current size."""
        raise NotImplementedError

    def truncate(self, size: i64) -> None:
        """Truncate the file; the next write starts at the new end."""
        raise NotImplementedError

    def sync(self) -> None:
        """Return when everything written is on the disk."""
        raise NotImplementedError

    def close(self) -> None:
        raise NotImplementedError


@mypyc_attr(allow_interpreted_subclasses=True)
class InputFile:
    """A file that is being read from its beginning."""

    def size_bytes(self) -> i64:
        raise NotImplementedError

    def is_complete(self) -> bool:
        """Whether the whole file already exists, so that its size is known rather than just declared."""
        return True

    def read(self, size: int) -> bytes:
        """Up to `size` bytes; empty at the end."""
        raise NotImplementedError

    def seek(self, position: i64) -> None:
        """Continue reading at this position of a file from `Disk.open`."""
        raise NotImplementedError

    def close(self) -> None:
        raise NotImplementedError


@mypyc_attr(allow_interpreted_subclasses=True)
class ScratchFile:
    """A file without a name, which the system frees when it is closed or the process ends. For one thread."""

    def write_at(self, position: i64, data: bytes) -> None:
        """Write all of it."""
        raise NotImplementedError

    def read_at(self, position: i64, size: i64) -> bytes:
        """Fewer than `size` bytes only at the end of the file."""
        raise NotImplementedError

    def truncate(self, size: i64) -> None:
        raise NotImplementedError

    def close(self) -> None:
        raise NotImplementedError


@mypyc_attr(allow_interpreted_subclasses=True)
class Disk:
    """The working directory."""

    def create(self, name: str) -> OutputFile:
        """Create an empty file, replacing any of that name."""
        raise NotImplementedError

    def create_private(self, name: str) -> OutputFile:
        """Like `create`, for a file that only its owner may read."""
        return self.create(name)

    def create_replacement(self, name: str, original: str) -> OutputFile:
        """Like `create`, for a file that will replace `original`, and must not give more users access than that."""
        return self.create(name)

    def create_scratch(self, prefix: str) -> ScratchFile:
        """`prefix` begins the name that the file has for a moment, and that tools such as lsof show."""
        raise NotImplementedError

    def free_bytes(self) -> int | None:
        """The space available to this process; None if the file system does not report it."""
        return None

    def append(self, name: str) -> OutputFile:
        """Open a file for appending, creating it if necessary."""
        raise NotImplementedError

    def update(self, name: str) -> OutputFile:
        """Open a file for `overwrite`, creating it if necessary."""
        raise NotImplementedError

    def open(self, name: str) -> InputFile | None:
        """Open a file for reading; None if it does not exist."""
        raise NotImplementedError

    def hold(self, name: str) -> Callable[[], None]:
        """Keep a large file's space in use, even if another process replaces it, until the result is called.

        This process then frees it without delaying other writes. Neither call fails.
        """
        return release_nothing

    def make_directory(self, name: str) -> None:
        """Create a directory unless it exists."""
        raise NotImplementedError

    def is_directory(self, name: str) -> bool:
        raise NotImplementedError

    def list_directory(self, name: str) -> list[str]:
        raise NotImplementedError

    def inode(self, name: str) -> int:
        """A number that survives a rename or a remount, and usually differs in a copy; 0 without such a file."""
        raise NotImplementedError

    def generation(self, name: str) -> int:
        """The inode's generation: fixed for the life of a file, and different in a copy. 0 if it is unknown."""
        return 0

    def location(self) -> tuple[str, str, str]:
        """The host name, the network namespace and the absolute path under which this directory is used."""
        raise NotImplementedError

    def rename(self, name: str, new_name: str) -> None:
        """Rename atomically, replacing any file of the new name."""
        raise NotImplementedError

    def remove(self, name: str) -> None:
        """Remove a file if it exists."""
        raise NotImplementedError

    def lock(self, name: str) -> bool:
        """Lock this file, releasing any earlier lock; False if another server has locked it."""
        return True

    def unlock(self) -> None:
        """Release the lock, if there is one."""

    def sync_directory(self, name: str = ".") -> None:
        """Return when every creation, renaming and removal in the directory is on the disk."""
        raise NotImplementedError
