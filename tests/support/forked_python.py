"""A command that replaces `python` in tests, and saves the time of the imports: it forks a process that has done them.

The command is a small client (forked_python_client.py). The fork gets the client's arguments, environment, directory,
standard streams and namespaces. The client forwards signals to it, and ends with its status.

Only `[-P] -m MODULE` and `[-P] -c CODE` are forked, and only with the template's PYTHONPATH, locale and the like.
The program's process id is not the client's, and the preloaded modules are there from the start. So a test of a
process id, of the exit, or of what is imported when, needs a new interpreter.
With GOSSAMER_TEST_REALISTIC=1, nothing is forked.
"""

import atexit
import ctypes
import gc
import marshal
import os
import runpy
import select
import shlex
import signal
import socket
import subprocess
import sys
import tempfile
from contextlib import contextmanager, suppress
from pathlib import Path

CLIENT = Path(__file__).with_name("forked_python_client.py")
NAMESPACES = ("user", "net", "pid", "mnt")  # the first gives the right to enter the others
SYS_PIDFD_OPEN = 434
READ_AT_START = ("PYTHON", "LD_", "MALLOC_", "LANG", "LC_", "TZ")  # by the interpreter or the C library

# What to preload.
SERVER = """
import gossamer.cli.main, support.fork_server
gossamer.cli.main.load_server()
support.fork_server.ignore_code_pages()
"""
SHELL = "import gossamer.cli.main, gossamer.cli.shell"
TOOLS = "import support.fork_server; support.fork_server.load_tools()"
KIT = "import redis, gossamer.testing.server, gossamer.testing.transport.connections"
PYTEST = """
import importlib, pytest, _pytest.config
for name in _pytest.config.default_plugins:
    importlib.import_module(f"_pytest.{name}")
"""


def pidfd_open(pid):
    """conda-forge's Python is built for older kernels, and lacks os.pidfd_open."""
    if (descriptor := ctypes.CDLL(None, use_errno=True).syscall(SYS_PIDFD_OPEN, pid, 0)) < 0:
        raise OSError(ctypes.get_errno(), f"cannot watch process {pid}")
    return descriptor


def can_fork():
    if sys.platform != "linux":
        return False
    try:
        os.close(pidfd_open(os.getpid()))
    except OSError:
        return False
    return True


@contextmanager
def forked_python(*preloaded, environment=os.environ):
    """Yields the words that replace `sys.executable`. `preloaded` is source code."""
    from support.variables import REALISTIC  # the template runs this file, and cannot import `support` yet

    if REALISTIC or not can_fork():
        yield [sys.executable]
        return
    with tempfile.TemporaryDirectory() as directory, socket.socket(socket.AF_UNIX) as listener:
        listener.bind(address := f"{directory}/socket")
        listener.listen()
        command = [sys.executable, "-P", __file__, str(listener.fileno()), *preloaded]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        with subprocess.Popen(
            command, env=environment, cwd="/", pass_fds=[listener.fileno()], **pipes
        ) as template:
            listener.close()  # so that clients fail, and do not wait, if the template has ended
            try:
                yield [sys.executable, "-IS", str(CLIENT), address]
            finally:
                template.kill()


def write_program(path, words):
    """An executable file that runs these words with its arguments."""
    path.write_text(f'#!/bin/sh\nexec {shlex.join(words)} "$@"\n')
    path.chmod(0o755)
    return str(path)


def accept_in_new_process(listener):
    """Returns a connection in a new process for each client. The template exits when its standard input ends."""
    while 0 not in select.select([0, listener], [], [])[0]:
        connection = listener.accept()[0]
        if os.fork() == 0:
            listener.close()
            return connection
        connection.close()
        with suppress(ChildProcessError):
            while os.waitpid(-1, os.WNOHANG)[0]:
                pass
    os._exit(0)


def enter_namespaces(descriptors):
    for name, descriptor in zip(NAMESPACES, descriptors, strict=True):
        is_other = not os.path.samestat(os.fstat(descriptor), os.stat(f"/proc/self/ns/{name}"))
        if is_other and ctypes.CDLL(None, use_errno=True).setns(descriptor, 0):
            raise OSError(ctypes.get_errno(), f"cannot enter the client's {name} namespace")
        os.close(descriptor)


def supervise(pid, connection):
    """Deliver the client's signals to the program, and report its status. It is killed if the client is."""
    ended = pidfd_open(pid)
    with suppress(ConnectionError):
        while ended not in select.select([ended, connection], [], [])[0] and (number := connection.recv(1)):
            os.kill(pid, number[0])
    os.kill(pid, signal.SIGKILL)  # this leaves the status of a program that has ended as it is
    status = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    with suppress(ConnectionError):
        connection.sendall(b"%d" % status)
    os._exit(0)


def take_over(connection):
    """Returns the client's arguments and environment, in a new process that has its place and streams."""
    size, descriptors, *_ = socket.recv_fds(connection, 8, 3 + len(NAMESPACES))
    arguments, environment, directory = marshal.loads(connection.recv(int(size), socket.MSG_WAITALL))
    for number, descriptor in enumerate(descriptors[:3]):
        os.dup2(descriptor, number)
        os.close(descriptor)
    enter_namespaces(descriptors[3:])
    if pid := os.fork():
        os.closerange(0, 3)
        supervise(pid, connection)
    connection.close()
    os.chdir(directory)
    return arguments, environment


def start_settings(environment):
    return {name: value for name, value in environment.items() if name.startswith(READ_AT_START)}


def run(arguments):
    option, program, *words = arguments[arguments[0] == "-P" :]
    sys.orig_argv, sys.argv = [sys.executable, *arguments], [option, *words]
    if arguments[0] != "-P":
        sys.path.insert(0, os.getcwd() if option == "-m" else "")
    if option == "-m":
        runpy.run_module(program, run_name="__main__", alter_sys=True)
    else:
        sys.modules["__main__"] = module = type(sys)("__main__")
        exec(compile(program, "<string>", "exec"), vars(module))


def main():
    statuses = []

    @atexit.register  # before the imports, so that it runs after their handlers
    def exit_without_freeing_modules():
        for status in statuses:
            sys.stdout.flush()
            sys.stderr.flush()
            os._exit(status)

    before = dict(os.environ)
    sys.path.append(str(Path(__file__).parents[1]))
    gc.disable()
    for source in sys.argv[2:]:
        exec(source, {})
    gc.freeze()
    gc.enable()
    sys.path.pop()
    set_by_imports = dict(os.environ.items() - before.items())

    arguments, environment = take_over(accept_in_new_process(socket.socket(fileno=int(sys.argv[1]))))
    environment = {os.fsdecode(name): os.fsdecode(value) for name, value in environment.items()}
    option = arguments[arguments[0] == "-P"]
    if option not in ("-c", "-m") or start_settings(environment) != start_settings(before):
        os.execve(sys.executable, [sys.executable, *arguments], environment)
    os.environ.clear()
    os.environ.update(set_by_imports | environment)
    tempfile.tempdir = None
    try:
        run(arguments)
    except SystemExit as end:
        if isinstance(end.code, int):
            statuses.append(end.code)
        raise
    statuses.append(0)


if __name__ == "__main__":
    main()
