"""Files, as every layer below the server sees them. The server layer and the tests implement these classes.

Names of files are relative to the server's working directory (the directive `dir`); "/" separates a directory.
Every method may raise OSError; what it did until then stays done: a write that raised may have left any prefix of
its bytes, and after a sync that raised nobody knows what is on the disk.
"""

from mypy_extensions import i64, mypyc_attr


@mypyc_attr(allow_interpreted_subclasses=True)
class OutputFile:
    """A file that is being written, each write behind the last."""

    def write(self, data: bytes) -> None:
        """Write all of it."""
        raise NotImplementedError

    def size_bytes(self) -> i64:
        """How long the file is now."""
        raise NotImplementedError

    def truncate(self, size: i64) -> None:
        """Cut the file; the next write stands there."""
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

    def is_there(self) -> bool:
        """Whether the whole file exists already, so that its size is known and not only announced."""
        return True

    def read(self, size: int) -> bytes:
        """Up to `size` bytes, none at the end."""
        raise NotImplementedError

    def close(self) -> None:
        raise NotImplementedError


@mypyc_attr(allow_interpreted_subclasses=True)
class Disk:
    """The working directory."""

    def create(self, name: str) -> OutputFile:
        """An empty file, in place of one of that name."""
        raise NotImplementedError

    def append(self, name: str) -> OutputFile:
        """A file to be written on behind what it holds; an empty one where there was none."""
        raise NotImplementedError

    def open(self, name: str) -> InputFile | None:
        """None where there is no such file."""
        raise NotImplementedError

    def make_directory(self, name: str) -> None:
        """Nothing where it is there already."""
        raise NotImplementedError

    def is_directory(self, name: str) -> bool:
        raise NotImplementedError

    def rename(self, name: str, new_name: str) -> None:
        """At once, in place of a file of the new name."""
        raise NotImplementedError

    def remove(self, name: str) -> None:
        """Nothing where there is no such file."""
        raise NotImplementedError

    def lock(self, name: str) -> bool:
        """Lock this file, in place of the one locked before; False if another server has locked it."""
        return True

    def unlock(self) -> None:
        """Release the lock, if there is one."""

    def sync_directory(self, name: str = ".") -> None:
        """Return when every creation, renaming and removal in the directory is on the disk."""
        raise NotImplementedError
