"""A file that cannot be read stops the start. It is never taken for a shorter file, and never truncated."""

import random

import pytest

from gossamer.persistence.aof_loading import READ_BYTES, AofLoadError
from gossamer.rdb.writer import Writer
from persistence.aof_content import BASE_RDB, INCREMENT, MANIFEST, Loader, command
from support.in_process.fakes import FakeDisk, FakeInputFile

LARGE = random.Random(1).randbytes(READ_BYTES + 100)  # even compressed, it takes several reads


class FailingDisk(FakeDisk):
    """Opening and reading count as steps too."""

    def open(self, name):
        self.step(f"open {name}")
        return FailingFile(self, name) if name in self.files else None


class FailingFile(FakeInputFile):
    def __init__(self, disk, name):
        super().__init__(disk.files[name])
        self.disk, self.name = disk, name

    def read(self, size):
        self.disk.step(f"read {self.name}")
        return super().read(min(size, READ_BYTES))


def snapshot():
    pieces = []
    writer = Writer(pieces.append)
    writer.begin()
    writer.database(0, 1, 0)
    writer.key(b"base", LARGE, -1, -1, -1)
    writer.end()
    return b"".join(pieces)


@pytest.fixture(scope="module")
def files():
    return {
        MANIFEST: b"file appendonly.aof.1.base.rdb seq 1 type b\nfile appendonly.aof.1.incr.aof seq 1 type i\n",
        BASE_RDB: snapshot(),
        INCREMENT: command(b"SET", b"first", LARGE) + command(b"SET", b"last", b"1"),
    }


def loader_of(files):
    loader = Loader()
    directories, loader.disk = loader.disk.directories, FailingDisk()
    loader.disk.directories, loader.disk.files = directories, dict(files)
    return loader


def test_every_failed_open_or_read_stops_the_start_and_changes_no_file(files):
    healthy = loader_of(files)
    healthy.load()
    assert [healthy.value(key) for key in (b"base", b"first", b"last")] == [LARGE, LARGE, b"1"]
    assert all(healthy.disk.journal.count(f"read {name}") > 1 for name in (BASE_RDB, INCREMENT))
    for step in range(1, healthy.disk.steps + 1):
        loader = loader_of(files)
        loader.disk.fail_at = step
        with pytest.raises(AofLoadError, match="No space left"):
            loader.load()
        assert loader.disk.files == files, healthy.disk.journal[step - 1]


def test_a_file_that_disappears_during_the_start_is_not_skipped(files):
    loader = loader_of(files)
    loading = loader.begin()
    del loader.disk.files[INCREMENT]
    with pytest.raises(AofLoadError, match="doesn't exist"):
        while not loading.step():
            pass
