"""Real files and real children behind the backends of persistence."""

import os
import socket
import subprocess
import sys
import time
from pathlib import Path

import pytest

from gossamer.base.processes import Job
from gossamer.server.process.children import SystemProcesses
from gossamer.server.storage import SystemDisk
from support.servers import wait_until


@pytest.fixture(autouse=True)
def in_a_directory_of_its_own(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def exits_with(status: int) -> Job:
    def run() -> int:
        Path("child").write_text(str(os.getpid()))
        return status

    return Job(b"a child", run)


def fail() -> int:
    raise RuntimeError("a bug in the child")


def sleep() -> int:
    time.sleep(60)
    return 0


FAILS = Job(b"a child that fails", fail)
SLEEPS = Job(b"a child that sleeps", sleep)


def awaited(processes: SystemProcesses, child: int) -> int:
    def ended() -> list[int]:
        status = processes.exit_status(child)
        return [] if status is None else [int(status)]

    return wait_until(ended, what="the child to end")[0]


def test_a_file_is_written_renamed_read_and_removed() -> None:
    disk = SystemDisk()
    assert disk.open("new") is None
    for content in (b"a longer content of old", b"short"):
        file = disk.create("temporary")
        file.write(content)
        file.write(b"")
        file.sync()
        file.close()
        disk.rename("temporary", "new")
        disk.sync_directory()
    read = disk.open("new")
    assert read is not None
    assert (read.size_bytes(), read.read(3), read.read(100), read.read(1)) == (5, b"sho", b"rt", b"")
    read.close()
    disk.remove("new")
    disk.remove("new")
    assert os.listdir(".") == []


def test_a_directory_that_cannot_be_written_is_an_os_error() -> None:
    with pytest.raises(OSError):
        SystemDisk().create("none/such")


@pytest.mark.processes
@pytest.mark.parametrize("status", [0, 1, 7])
def test_a_child_does_its_job_and_reports_its_status(status: int) -> None:
    processes = SystemProcesses()
    child = int(processes.fork(exits_with(status)))
    assert awaited(processes, child) == status
    assert int(Path("child").read_text()) == child != os.getpid() == processes.own_id()


@pytest.mark.processes
def test_a_bug_in_the_child_is_a_failure(capfd: pytest.CaptureFixture[str]) -> None:
    processes = SystemProcesses()
    assert awaited(processes, int(processes.fork(FAILS))) == 1


def changes(size: int) -> Job:
    """Changes memory that it shares with its parent."""
    memory = bytearray(b"x" * size)

    def run() -> int:
        for at in range(0, len(memory), 4096):
            memory[at] = 121
        return 0

    return Job(b"a child that writes", run)


@pytest.mark.processes
@pytest.mark.skipif(not Path("/proc/self/smaps_rollup").exists(), reason="the system does not tell")
def test_a_child_reports_its_copy_on_write_memory() -> None:
    processes = SystemProcesses()
    awaited(processes, int(processes.fork(changes(32 << 20))))
    large = int(processes.copied_bytes())
    awaited(processes, int(processes.fork(exits_with(0))))
    assert 32 << 20 <= large and int(processes.copied_bytes()) < 32 << 20
    before = len(os.listdir("/proc/self/fd"))
    awaited(processes, int(processes.fork(FAILS)))
    assert processes.copied_bytes() == 0
    assert len(os.listdir("/proc/self/fd")) == before


@pytest.mark.processes
def test_a_killed_child_reports_the_signal_and_is_gone() -> None:
    processes = SystemProcesses()
    child = int(processes.fork(SLEEPS))
    assert processes.exit_status(child) is None
    os.kill(child, 9)
    assert awaited(processes, child) == -9
    child = int(processes.fork(SLEEPS))
    processes.kill(child)
    with pytest.raises(ProcessLookupError):
        os.kill(child, 0)
    processes.kill(child)


@pytest.mark.processes
def test_a_child_keeps_no_port_busy() -> None:
    with socket.socket() as listening:
        listening.bind(("127.0.0.1", 0))
        listening.listen()
        address = listening.getsockname()
        processes = SystemProcesses()
        child = int(processes.fork(SLEEPS))
    try:

        def is_refused() -> bool:
            try:
                socket.create_connection(address, 1).close()
            except ConnectionRefusedError:
                return True
            except ConnectionResetError, TimeoutError:  # the socket closed meanwhile, or its queue is full
                pass
            return False

        wait_until(is_refused, 60, "the child to close the socket")
    finally:
        processes.kill(child)


PARENT = """
import os
import time
from gossamer.base.processes import Job
from gossamer.server.process.children import SystemProcesses

def sleep():
    os.write(1, b"ready\\n")  # one write, which the parent's cannot cut
    time.sleep(60)
    return 0

os.write(1, b"%d\\n" % SystemProcesses().fork(Job(b"a child", sleep)))
time.sleep(60)
"""


@pytest.mark.processes
@pytest.mark.skipif(sys.platform != "linux", reason="needs PR_SET_PDEATHSIG")
def test_a_child_does_not_outlive_a_server_that_is_killed() -> None:
    with subprocess.Popen([sys.executable, "-c", PARENT], stdout=subprocess.PIPE, text=True) as parent:
        assert parent.stdout is not None
        words = [parent.stdout.readline().strip() for _ in range(2)]
        assert "ready" in words
        child = next(word for word in words if word.isdigit())
        parent.kill()
        parent.wait()
        wait_until(lambda: not is_running(child), 60, "the end of the child")


def is_running(process_id: str) -> bool:
    try:
        state = Path(f"/proc/{process_id}/stat").read_text()
    except FileNotFoundError:
        return False
    return state.rpartition(")")[2].split()[0] != "Z"  # its parent may not have reaped it yet
