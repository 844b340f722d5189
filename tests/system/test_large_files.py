"""The space of a large file is freed by another thread."""

import os
import sys
import threading
from contextlib import suppress
from pathlib import Path

import pytest

from gossamer.system.large_files import LARGE_BYTES, close_file, free_file, hold_large_file
from support.servers import ServerProcess, wait_until


@pytest.mark.skipif(sys.platform == "win32", reason="holds no file")
@pytest.mark.parametrize("is_removed", [False, True])
def test_only_a_removed_large_file_is_closed_by_another_thread(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_removed: bool
) -> None:
    path = tmp_path / "dump.rdb"
    path.touch()
    os.truncate(path, LARGE_BYTES)
    held = hold_large_file(str(path))
    if is_removed:
        path.unlink()
    closers, close = {}, os.close
    monkeypatch.setattr(
        os, "close", lambda number: (close(number), closers.setdefault(number, threading.get_ident()))
    )
    close_file(held)
    wait_until(lambda: held in closers, 60)
    assert (closers[held] != threading.get_ident()) == is_removed


@pytest.mark.skipif(sys.platform != "linux", reason="needs leases")
@pytest.mark.parametrize("is_being_copied", [False, True])
def test_a_removed_file_is_freed_in_steps_unless_it_is_open_elsewhere(tmp_path, monkeypatch, is_being_copied):
    path = tmp_path / "dump.rdb"
    with path.open("wb") as file:
        file.truncate(3 * LARGE_BYTES)
    sizes, truncate = [], os.ftruncate
    monkeypatch.setattr(
        os, "ftruncate", lambda descriptor, size: (sizes.append(size), truncate(descriptor, size))
    )
    with path.open("rb") as reader:
        if not is_being_copied:
            reader.close()
        held = hold_large_file(str(path))
        path.unlink()
        free_file(held)
        if is_being_copied:
            assert len(reader.read()) == 3 * LARGE_BYTES
    can_shrink = not is_being_copied and os.major(tmp_path.stat().st_dev) != 0
    assert sizes == ([2 * LARGE_BYTES, LARGE_BYTES] if can_shrink else [])


def open_files(server):
    found = []
    for link in Path(f"/proc/{server.pid}/fd").iterdir():
        with suppress(OSError):
            found.append(os.readlink(link))
    return " ".join(found)


@pytest.mark.processes
@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_the_server_and_not_its_child_frees_the_replaced_snapshot():
    with ServerProcess("gossamer", ["--rdbcompression", "no", "--bgsave-default-method", "fork"]) as server:
        server.value("SETRANGE", "large", LARGE_BYTES, "x")
        server.value("SAVE")
        server.value("BGSAVE")
        server.wait_for_info(rdb_bgsave_in_progress=0)
        wait_until(lambda: "dump.rdb" not in open_files(server))

        server.value("CONFIG", "SET", "rdb-key-save-delay", 300_000_000)
        server.value("BGSAVE")
        assert "dump.rdb" in open_files(server)
        server.value("FLUSHALL")  # cancels the save
        wait_until(lambda: "dump.rdb" not in open_files(server))
