"""File access for the configuration: reads files, expands includes, replaces a file durably."""

import errno
import os
import sys
from functools import partial

from mypy_extensions import mypyc_attr

from gossamer.base.disk import Disk
from gossamer.base.durable import replace_file
from gossamer.config.config import Config, ConfigBackend
from gossamer.config.file import UnreadableFile
from gossamer.server.embedded_directory import AOF_DIRECTORY, AOF_PREFIX, DURABLE, SNAPSHOT, EmbeddedDirectory
from gossamer.server.storage import SystemDisk
from gossamer.system.log_output import open_output


def embedded_directory(config: Config) -> EmbeddedDirectory | None:
    """The `gossamer.open()` directory whose data this configuration uses; None if there is none."""
    settings = config.settings
    if settings.appenddirname != AOF_DIRECTORY.encode() or settings.appendfilename != AOF_PREFIX.encode():
        return None
    if not settings.appendonly and settings.dbfilename != SNAPSHOT.encode():
        return None
    directory = EmbeddedDirectory(os.fsdecode(config.backend.current_directory()))
    return directory if directory.exists() else None


@mypyc_attr(allow_interpreted_subclasses=True)
class FileSystemBackend(ConfigBackend):
    """The real files and standard input of this process."""

    def __init__(self, disk: Disk | None = None) -> None:
        self.disk: Disk = disk if disk is not None else SystemDisk()  # used to replace files

    def current_directory(self) -> bytes:
        return os.getcwdb()

    def change_directory(self, path: bytes) -> None:
        os.chdir(path)

    def read_file(self, path: bytes) -> bytes:
        with open(path, "rb") as file:
            return file.read()

    def read_standard_input(self) -> bytes:
        return sys.stdin.buffer.read()

    def directory_defaults(self, config: Config) -> bytes:
        directory = embedded_directory(config)
        try:
            return b"" if directory is None else DURABLE + directory.settings()
        except OSError as error:
            raise UnreadableFile(f"Can't read the settings of gossamer.open(): {error}") from None

    def expand(self, pattern: bytes) -> list[bytes]:
        import glob

        return sorted(glob.glob(pattern)) if glob.has_magic(pattern) else [pattern]

    def detached(self, directory: bytes, standard_input: bytes) -> ConfigBackend:
        return DetachedBackend(directory, standard_input)

    def check_log_file(self, path: bytes) -> None:
        try:
            os.close(open_output(path))
        except BlockingIOError:
            return  # a FIFO, whose reader may start later

    def replace_file(self, path: bytes, content: bytes) -> None:
        name = os.fsdecode(path)
        create = partial(self.disk.create_replacement, original=name)  # the file may hold passwords
        replace_file(self.disk, name, f"{name}-{os.getpid()}.tmp", content, create)


@mypyc_attr(allow_interpreted_subclasses=True)
class DetachedBackend(ConfigBackend):
    """Reads files from a working directory of its own, and writes none."""

    def __init__(self, directory: bytes, standard_input: bytes) -> None:
        self.directory: bytes = directory
        self.standard_input: bytes = standard_input
        self.files: FileSystemBackend = FileSystemBackend()

    def current_directory(self) -> bytes:
        return self.directory

    def change_directory(self, path: bytes) -> None:
        self.directory = os.path.realpath(os.path.join(self.directory, path))

    def read_file(self, path: bytes) -> bytes:
        path = os.path.join(self.directory, path)
        if os.path.exists(path) and not os.path.isfile(path):  # opening a pipe could block the server
            raise OSError(errno.EINVAL, "it is no regular file")
        return self.files.read_file(path)

    def read_standard_input(self) -> bytes:
        return self.standard_input

    def directory_defaults(self, config: Config) -> bytes:
        return self.files.directory_defaults(config)

    def expand(self, pattern: bytes) -> list[bytes]:
        import glob

        if not glob.has_magic(pattern):
            return [pattern]
        return self.files.expand(os.path.join(glob.escape(self.directory), pattern))
