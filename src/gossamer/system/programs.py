"""Other programs that the tools run: their command lines, and a socket to their input and output."""

import errno
import os
import shlex
import socket
import subprocess
import sys
import threading
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import IO, Final

RELAY_BYTES: Final = 1 << 16


def split_command(line: str) -> list[str]:
    """The words of a command line. On Windows, a backslash is a part of a path. Raises ValueError."""
    return shlex.split(line.replace("\\", "\\\\") if sys.platform == "win32" else line)


def quote_word(word: str) -> str:
    """A word for the system's shell. Raises OSError if cmd.exe would interpret it, as it does even within quotes."""
    quoted = shlex.quote(word)
    if sys.platform == "win32" and (quoted != word or "%" in word):
        raise OSError(errno.EINVAL, f"{word!r} cannot be passed safely to a command on Windows")
    return quoted


def installed_command(name: str) -> Path:
    """Where one of Gossamer's commands is installed.

    The installer's record says so. It is not beside the interpreter in a user's installation, nor with Debian's.
    """
    from importlib import metadata

    with suppress(metadata.PackageNotFoundError):
        for file in metadata.files("gossamer") or ():
            if file.name in (name, f"{name}.exe"):
                path = Path(os.path.abspath(str(file.locate())))
                if path.exists():  # a packager may have moved it
                    return path
    if sys.platform == "win32":
        import sysconfig

        return Path(sysconfig.get_path("scripts"), f"{name}.exe")
    return Path(sys.executable).parent / name


def link_program(program: Path, link: Path) -> bool:
    """Give a program another name; False if it has it already. Raises FileExistsError if the name is taken."""
    if sys.platform == "win32":  # a symbolic link needs a privilege there
        content = program.read_bytes()
        if link.is_file() and link.read_bytes() == content:
            return False
        with link.open("xb") as copy:
            copy.write(content)
    elif link.is_symlink() and os.readlink(link) == str(program):
        return False
    else:
        link.symlink_to(program)
    return True


def start_connected(
    command: list[str], errors: int | IO[bytes]
) -> tuple[subprocess.Popen[bytes], socket.socket]:
    """Start a program, and return a socket that is its standard input and output. Raises OSError."""
    ours, theirs = socket.socketpair()
    with ExitStack() as on_failure:
        on_failure.enter_context(ours)
        with theirs:
            if sys.platform == "win32":
                process = start_relayed(command, errors, theirs)
            else:
                process = subprocess.Popen(
                    command, stdin=theirs.fileno(), stdout=theirs.fileno(), stderr=errors
                )
        on_failure.pop_all()
    return process, ours


def start_relayed(
    command: list[str], errors: int | IO[bytes], sock: socket.socket
) -> subprocess.Popen[bytes]:
    """Windows cannot give a socket to a program as its input, so threads copy between the socket and two pipes."""
    (their_input, requests), (answers, their_output) = os.pipe(), os.pipe()
    for relay, pipe in ((socket_to_pipe, requests), (pipe_to_socket, answers)):
        threading.Thread(target=relay, args=(sock.dup(), pipe), name="gossamer-relay", daemon=True).start()
    try:
        return subprocess.Popen(command, stdin=their_input, stdout=their_output, stderr=errors)
    finally:
        os.close(their_input)
        os.close(their_output)


def socket_to_pipe(sock: socket.socket, descriptor: int) -> None:
    # Either side reports a failure when its stream ends.
    with suppress(OSError), sock, open(descriptor, "wb") as pipe:
        while data := sock.recv(RELAY_BYTES):
            pipe.write(data)
            pipe.flush()


def pipe_to_socket(sock: socket.socket, descriptor: int) -> None:
    with suppress(OSError), sock, open(descriptor, "rb", buffering=0) as pipe:
        try:
            while data := pipe.read(RELAY_BYTES):
                sock.sendall(data)
        finally:
            sock.shutdown(socket.SHUT_WR)
