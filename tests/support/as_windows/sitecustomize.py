"""With this directory on PYTHONPATH, Gossamer takes its Windows paths on a POSIX system, also in child processes.

- `gossamer.system` sees `sys.platform == "win32"`, and its calls into Windows go to win32_stand_in.py.
- Gossamer's code finds none of the modules and names that Python lacks on Windows. Other code still does.
- An open file cannot be renamed or removed, unless it was opened by `win32.open_file`.
"""

import builtins
import contextlib
import os
import select
import signal
import socket
import sys

import win32_stand_in

MODULES = {"fcntl", "grp", "posix", "pty", "pwd", "resource", "syslog", "termios", "tty"}
NAMES = {
    os: """O_CLOEXEC O_DIRECTORY O_NOFOLLOW O_NONBLOCK RTLD_DEEPBIND WNOHANG chown fdatasync fork geteuid getuid killpg
        pipe2 pread register_at_fork sched_getaffinity set_blocking setsid statvfs sysconf uname""",
    select: "POLLIN POLLOUT epoll kqueue poll",
    signal: "SIGALRM SIGBUS SIGCHLD SIGCONT SIGHUP SIGKILL SIGPIPE SIGSTOP SIGUSR1 alarm pthread_sigmask",
    socket: "AF_UNIX",
}
ANY_IMPORT = builtins.__import__


class WindowsSys:
    platform = "win32"
    _base_executable = sys.executable

    def __getattr__(self, name):
        return getattr(sys, name)

    def __setattr__(self, name, value):
        setattr(sys, name, value)


def import_as_on_windows(name, globals=None, locals=None, fromlist=(), level=0):
    importer = (globals or {}).get("__name__") or ""
    if importer.startswith("gossamer.") and name in MODULES:
        raise ModuleNotFoundError(f"No module named {name!r}", name=name)
    if importer.startswith("gossamer.system.") and name == "sys":
        return WindowsSys()
    return ANY_IMPORT(name, globals, locals, fromlist, level)


def hide(module, names):
    hidden = {name: vars(module).pop(name) for name in names if name in vars(module)}

    def look_up(name):
        if name not in hidden or sys._getframe(1).f_globals.get("__name__", "").startswith("gossamer."):
            raise AttributeError(f"module {module.__name__!r} has no attribute {name!r} on Windows")
        return hidden[name]

    module.__getattr__ = look_up


def refuse_open_files(event, arguments):
    if event in ("os.rename", "os.remove") and isinstance(arguments[0], str) and arguments[-1] in (-1, None):
        for descriptor in win32_stand_in.descriptors_of(arguments[0]):
            if not win32_stand_in.is_shared(descriptor):
                raise PermissionError(13, "Windows renames and removes no open file", arguments[0])
        if event == "os.rename" and win32_stand_in.descriptors_of(arguments[1]):
            raise PermissionError(13, "Windows replaces no open file", arguments[1])


def tcp_pair():
    with contextlib.closing(socket.create_server(("127.0.0.1", 0))) as listener:
        return socket.create_connection(listener.getsockname()), listener.accept()[0]


for each, names in NAMES.items():
    hide(each, names.split())
signal.SIGBREAK = signal.SIGQUIT
socket.socketpair = tcp_pair
builtins.__import__ = import_as_on_windows
sys.modules["gossamer.system.win32"] = win32_stand_in
sys.addaudithook(refuse_open_files)
