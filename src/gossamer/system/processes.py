"""Other processes: forked children, background processes, the parent, and command lines."""

import errno
import os
import signal
import sys
import warnings
from contextlib import suppress
from typing import Final, NoReturn

from gossamer.system.kind import refusal

if sys.platform == "win32":
    from gossamer.system import win32

    START_DIRECTORY: Final = os.getcwd()  # before a configuration changes it

IS_DETACHED: Final = "GOSSAMER_DETACHED"  # in the environment of a process that detach() has started


# -- forked children, which Windows does not have -----------------------------------------------------------


def no_fork() -> NoReturn:
    raise OSError(errno.ENOSYS, refusal("fork()"))


def fork() -> int:
    if sys.platform == "win32":
        no_fork()
    else:
        # Python warns if there are other threads. With `-W error`, 3.15 would raise although the child is running.
        with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
            return os.fork()


def exit_code(child_id: int) -> int | None:
    """A child's exit status or negated fatal signal; None while it runs. Raises ChildProcessError."""
    if sys.platform == "win32":
        no_fork()
    else:
        ended, status = os.waitpid(child_id, os.WNOHANG)
        return os.waitstatus_to_exitcode(status) if ended else None


def kill_child(child_id: int, waits: bool = True) -> None:
    """Kill a child and wait for it. A caller that does not wait must ask for its `exit_code` later."""
    if sys.platform == "win32":
        no_fork()
    else:
        with suppress(ChildProcessError, ProcessLookupError):
            os.kill(child_id, signal.SIGKILL)
            if waits:
                os.waitpid(child_id, 0)


def new_session() -> None:
    """Leave the terminal, after a fork."""
    if sys.platform != "win32":
        os.setsid()


# -- background processes -----------------------------------------------------------------------------------


def import_path() -> list[str]:
    """`sys.path` for a server that this process starts.

    Launchers such as opentelemetry-instrument add a directory from inside their package, whose `sitecustomize` starts
    an agent. That is left out: a server has no use for the agent's threads and memory.
    """
    marks = ("sitecustomize.py", "__init__.py")
    return [each for each in sys.path if not all(os.path.isfile(os.path.join(each, name)) for name in marks)]


def python_launch(environment: dict[str, str]) -> tuple[str, dict[str, str]]:
    """The program and the environment that start this Python as one process.

    On Windows, a virtual environment's python.exe is a launcher: its process id is not that of the interpreter.
    """
    base: str = getattr(sys, "_base_executable", sys.executable)
    if sys.platform == "win32" and os.path.normcase(base) != os.path.normcase(sys.executable):
        return base, {**environment, "__PYVENV_LAUNCHER__": sys.executable}
    return sys.executable, environment


def detach(descriptor: int, mark: bytes, complaint: bytes = b"") -> None:
    """Continue in a background process; only there does this return.

    This process relays what that one writes to `descriptor`, and exits at the `mark`. If the output ends without it,
    it adds the complaint and exits with 1. On Windows, the command line runs again from its start.
    """
    sys.stdout.flush()
    if sys.platform == "win32":
        if os.environ.pop(IS_DETACHED, ""):
            return
        import subprocess

        program, environment = python_launch({**os.environ, IS_DETACHED: "yes"})
        reading, writing = os.pipe()
        started = win32.start_detached(  # noqa: F841  # an unreferenced Popen warns that its process still runs
            [program, *sys.orig_argv[1:]],
            stdin=subprocess.DEVNULL,
            stdout=writing if descriptor == 1 else subprocess.DEVNULL,
            stderr=writing,
            cwd=START_DIRECTORY,
            env=environment,
        )
    else:
        reading, writing = os.pipe()
        if fork() == 0:
            os.setsid()
            os.close(reading)
            os.dup2(writing, descriptor)
            if writing > 2:
                os.close(writing)
            return
    os.close(writing)
    while output := os.read(reading, 4096):
        if output.endswith(mark):
            os._exit(0)
        os.write(descriptor, output)
    os.write(descriptor, complaint)
    os._exit(1)


# -- other processes ----------------------------------------------------------------------------------------


def is_running(process_id: int) -> bool:
    if sys.platform == "win32":
        return win32.is_running(process_id)  # os.kill() would end it
    try:
        os.kill(process_id, 0)
    except OSError as error:
        return isinstance(error, PermissionError)
    return True


def set_suspended(process_id: int, is_suspended: bool) -> None:
    """Stop or continue a process."""
    if sys.platform == "win32":
        win32.set_suspended(process_id, is_suspended)
    else:
        os.kill(process_id, signal.SIGSTOP if is_suspended else signal.SIGCONT)


class Parent:
    """The process that started this one."""

    def __init__(self, process_id: int = 0) -> None:
        """`process_id`: the parent's, if it has passed that on, in case it has exited already."""
        self.process_id = process_id or os.getppid()
        if sys.platform == "win32":
            if not process_id:
                self.skip_launchers()
            win32.reserve_id(self.process_id)

    def is_alive(self) -> bool:
        if sys.platform == "win32":
            return is_running(self.process_id)  # the parent's id does not change when it exits
        return os.getppid() == self.process_id

    if sys.platform == "win32":

        def skip_launchers(self) -> None:
            """A virtual environment's python.exe and gossamer.exe wait for this process, and outlive their parent."""
            launchers = [sys.argv[0].removesuffix(".exe") + ".exe"]
            if python_launch({})[0] != sys.executable:
                launchers.insert(0, sys.executable)
            for launcher in launchers:
                with suppress(OSError):  # there is no such launcher, or the parent has exited
                    program, parent_id = win32.program_and_parent(self.process_id)
                    if os.path.samefile(program, launcher):
                        self.process_id = parent_id
