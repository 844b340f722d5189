"""Child processes by fork(): the implementation of `Processes` in base/processes.py."""

import os
import signal
import stat
import sys
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.processes import (
    CANCELLED_STATUS,
    Job,
    Processes,
)
from gossamer.server.process.oom_score import OomScore
from gossamer.server.process.title import ProcessTitle
from gossamer.system.processes import exit_code, fork, kill_child
from gossamer.system.resources import open_files_max
from gossamer.system.signals import nonblocking_pipe, signals_named

PR_SET_PDEATHSIG: Final = 1  # prctl(2)


@final
class SystemProcesses(Processes):
    """Forks one child at a time. A child runs only its job, without the parent's cleanup or signal handlers.

    Before exiting, it reports its copy-on-write size through a pipe.
    """

    def __init__(self, oom_score: OomScore | None = None) -> None:
        self.oom_score: OomScore | None = oom_score
        self.title: ProcessTitle | None = None  # set if the server has its own process
        self.pipe: int = -1  # from the child
        self.copied: i64 = 0  # copy-on-write bytes of the last child
        self.killed: list[int] = []  # children that may still be exiting

    def own_id(self) -> i64:
        return os.getpid()

    def fork(self, job: Job) -> i64:
        self.close_pipe()
        parent_id = os.getpid()
        reader, writer = nonblocking_pipe()
        try:
            process_id = fork()
        except OSError:
            os.close(reader)
            os.close(writer)
            raise
        if process_id != 0:
            os.close(writer)
            self.pipe = reader
            return process_id
        status = 1
        try:
            end_with(parent_id)
            close_sockets()
            if self.oom_score is not None:
                self.oom_score.apply_in_child()
            if self.title is not None:
                self.title.show_child(job.name)
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
            signal.signal(signal.SIGINT, signal.SIG_IGN)
            status = int(job.run())
            os.write(writer, b"%d" % unshared_bytes())
        finally:
            os._exit(status)

    def exit_status(self, process_id: i64) -> i64 | None:
        try:
            code = exit_code(int(process_id))
        except ChildProcessError:
            return 255
        if code is None:
            return None
        self.read_copied_bytes()
        return CANCELLED_STATUS if -code in signals_named("SIGUSR1") else code

    def read_copied_bytes(self) -> None:
        """Read the copy-on-write size that the exited child reported."""
        self.copied = 0
        try:
            reported = os.read(self.pipe, 32)
        except OSError:
            reported = b""
        if reported.isdigit():
            self.copied = int(reported)
        self.close_pipe()

    def close_pipe(self) -> None:
        if self.pipe != -1:
            os.close(self.pipe)
            self.pipe = -1

    def copied_bytes(self) -> i64:
        return self.copied

    def kill(self, process_id: i64) -> None:
        self.close_pipe()
        kill_child(int(process_id))

    def kill_without_waiting(self, process_id: i64) -> None:
        self.close_pipe()
        kill_child(int(process_id), waits=False)
        self.killed.append(int(process_id))

    def reap_killed(self) -> None:
        if self.killed:
            self.killed = [child_id for child_id in self.killed if not try_reap(child_id)]


def try_reap(child_id: int) -> bool:
    """Whether a child is gone."""
    try:
        return exit_code(child_id) is not None
    except ChildProcessError:
        return True


def end_with(parent_id: int) -> None:
    """Have this process killed when its parent exits, if the system supports that."""
    if sys.platform == "linux":
        try:
            import ctypes  # imported only in the child

            ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, int(signal.SIGKILL))
        except ImportError, AttributeError:
            pass  # a system without it
    if os.getppid() != parent_id:
        os._exit(1)


def close_sockets(kept: int = -1) -> None:
    """Close every socket of this child process, so that it keeps no port busy and no connection half open."""
    listing = "/dev/fd" if sys.platform == "darwin" else "/proc/self/fd"
    try:
        descriptors = [int(name) for name in os.listdir(listing) if int(name) > 2]
    except OSError:
        descriptors = list(range(3, open_files_max()))
    for descriptor in descriptors:
        try:
            if descriptor != kept and stat.S_ISSOCK(os.fstat(descriptor).st_mode):
                os.close(descriptor)
        except OSError:
            continue


def unshared_bytes() -> int:
    """This process's private dirty memory; 0 if the system does not report it."""
    try:
        with open("/proc/self/smaps_rollup", "rb") as file:
            lines = file.read().splitlines()
    except OSError:
        return 0
    for line in lines:
        if line.startswith(b"Private_Dirty:"):
            return int(line.split()[1]) * 1024
    return 0
