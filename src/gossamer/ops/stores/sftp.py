"""The part of SFTP version 3 that backups need. It uses the program ssh, with the user's configuration.

Owns the requests and their answers. Must not know what the files hold. Reads and writes are pipelined, or the
network latency would determine the speed. After a lost connection ssh is started again, and transfers continue
where they were.
"""

from __future__ import annotations

import os
import select
import shlex
import stat
import subprocess
import time
import weakref
from collections.abc import Callable
from contextlib import suppress
from typing import Final, TypeVar

INIT, VERSION = 1, 2
OPEN, CLOSE, READ, WRITE, OPENDIR, READDIR, REMOVE, MKDIR, RMDIR, STAT = 3, 4, 5, 6, 11, 12, 13, 14, 15, 17
RENAME, EXTENDED = 18, 200
STATUS, HANDLE, DATA, NAME, ATTRS = 101, 102, 103, 104, 105
OK, END, ABSENT, UNSUPPORTED = 0, 1, 2, 8
READS, WRITES, WRITES_NEW = 1, 2, 2 | 8 | 16
BLOCK_BYTES: Final = 32768
AHEAD: Final = 64
HAS_SIZE, HAS_OWNER, HAS_MODE, HAS_TIMES, HAS_MORE = 1, 2, 4, 8, 0x80000000
PACKET_MAX_BYTES: Final = 1 << 24
SILENCE_S: Final = 300.0  # ssh notices a dead network sooner; this is for a server that hangs
RETRY_PAUSES_S: Final = (0.0, 1.0, 5.0)
SSH_OPTIONS: Final = ("BatchMode=yes", "ServerAliveInterval=15", "ConnectTimeout=30")

T = TypeVar("T")


class SftpFailure(Exception):
    """The server refused a request, or the connection ended."""

    def __init__(self, reason: str, code: int = -1) -> None:
        super().__init__(reason)
        self.code = code


class ConnectionLost(SftpFailure):
    """The connection ended; the last requests may or may not have been carried out."""


def permissions(mode: int) -> bytes:
    return HAS_MODE.to_bytes(4, "big") + mode.to_bytes(4, "big")


def text(data: str | bytes) -> bytes:
    raw = data if isinstance(data, bytes) else os.fsencode(data)
    return len(raw).to_bytes(4, "big") + raw


class Answer:
    """The fields of one answer, which are read in order."""

    def __init__(self, kind: int, body: bytes) -> None:
        self.kind = kind
        self.body = body
        self.place = 0

    def number(self, size: int = 4) -> int:
        self.place += size
        return int.from_bytes(self.body[self.place - size : self.place], "big")

    def text(self) -> bytes:
        size = self.number()
        self.place += size
        return self.body[self.place - size : self.place]

    def attributes(self) -> tuple[int, int]:
        """Read the attributes of a file. Returns its size in bytes and its mode."""
        flags = self.number()
        size = self.number(8) if flags & HAS_SIZE else 0
        if flags & HAS_OWNER:
            self.number(8)
        mode = self.number() if flags & HAS_MODE else 0
        if flags & HAS_TIMES:
            self.number(8)
        if flags & HAS_MORE:
            for _ in range(self.number()):
                self.text()
                self.text()
        return size, mode

    def checked(self) -> Answer:
        """Raises SftpFailure if the answer is a refusal."""
        if self.kind == STATUS and (code := self.number()) != OK:
            raise SftpFailure(self.text().decode("utf-8", "replace") or f"error {code}", code)
        return self


def end_process(process: subprocess.Popen[bytes]) -> None:
    with process:
        process.kill()


class Channel:
    """One ssh process."""

    def __init__(self, command: list[str], host: str) -> None:
        self.host = host
        try:
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        except OSError as error:
            raise SftpFailure(f"cannot run {command[0]}: {error.strerror}") from None
        self.close = weakref.finalize(self, end_process, process)
        assert process.stdin is not None and process.stdout is not None
        self.output, self.input = process.stdin.fileno(), process.stdout.fileno()
        os.set_blocking(self.output, False)
        self.send(INIT, (3).to_bytes(4, "big"))
        if self.receive().kind != VERSION:
            raise SftpFailure(f"{host} does not speak SFTP")

    def wait(self, descriptor: int, event: int) -> None:
        poller = select.poll()
        poller.register(descriptor, event)
        if not poller.poll(SILENCE_S * 1000):
            raise ConnectionLost(f"{self.host} did not answer for {SILENCE_S:.0f} s")

    def send(self, kind: int, body: bytes) -> None:
        rest = text(bytes([kind]) + body)
        while rest:
            self.wait(self.output, select.POLLOUT)
            try:
                rest = rest[os.write(self.output, rest) :]
            except BrokenPipeError:
                raise ConnectionLost(f"the connection to {self.host} ended") from None

    def exactly(self, size: int) -> bytes:
        data = b""
        while len(data) < size:
            self.wait(self.input, select.POLLIN)
            if not (more := os.read(self.input, size - len(data))):
                raise ConnectionLost(f"the connection to {self.host} ended")
            data += more
        return data

    def receive(self) -> Answer:
        size = int.from_bytes(self.exactly(4), "big")
        if not 0 < size <= PACKET_MAX_BYTES:
            raise SftpFailure(f"{self.host} does not speak SFTP, or its login shell prints text")
        packet = self.exactly(size)
        return Answer(packet[0], packet[1:])

    def ask_each(self, kind: int, bodies: list[bytes]) -> list[Answer]:
        """Send requests together. Returns their unchecked answers in the same order."""
        try:
            for number, body in enumerate(bodies):
                self.send(kind, number.to_bytes(4, "big") + body)
            return sorted([self.receive() for _ in bodies], key=Answer.number)
        except BaseException:
            self.close()  # answers may be outstanding
            raise

    def ask(self, kind: int, body: bytes) -> Answer:
        return self.ask_each(kind, [body])[0].checked()


class SftpClient:
    """The files of one server, for one thread at a time."""

    def __init__(self, user: str, host: str, port: int | None) -> None:
        command = shlex.split(os.environ.get("GOSSAMER_SSH") or "ssh")
        command += [word for option in SSH_OPTIONS for word in ("-o", option)]
        command += [*(["-p", str(port)] if port else []), *(["-l", user] if user else [])]
        self.command = [*command, "-s", "--", host, "sftp"]
        self.channel = Channel(self.command, host)

    def connected(self) -> Channel:
        if not self.channel.close.alive:
            self.channel = Channel(self.command, self.channel.host)
        return self.channel

    def retrying(self, step: Callable[[Channel], T]) -> T:
        """Run a step that may safely be repeated, on a new connection if the old one is lost."""
        for pause_s in RETRY_PAUSES_S:
            with suppress(ConnectionLost):
                return step(self.connected())
            time.sleep(pause_s)
        return step(self.connected())

    def ask(self, kind: int, body: bytes) -> Answer:
        return self.retrying(lambda channel: channel.ask(kind, body))

    def create(self, path: str) -> SftpFile:
        return SftpFile(self, path, WRITES_NEW)

    def open(self, path: str) -> SftpFile:
        return SftpFile(self, path, READS)

    def rename(self, old: str, new: str) -> None:
        """Rename, and replace an existing file. This is an extension of OpenSSH: plain RENAME refuses it."""
        channel = self.channel
        try:
            self.ask(EXTENDED, text("posix-rename@openssh.com") + text(old) + text(new))
        except SftpFailure as error:
            if error.code == ABSENT and channel is not self.channel:
                self.ask(STAT, text(new))  # only the answer to the first attempt was lost
                return
            if error.code != UNSUPPORTED:
                raise
            self.remove(new)
            self.ask(RENAME, text(old) + text(new))

    def remove(self, path: str, kind: int = REMOVE) -> None:
        """Remove a file or, with RMDIR, an empty folder. It is no error if it is already gone."""
        try:
            self.ask(kind, text(path))
        except SftpFailure as error:
            if error.code != ABSENT:
                raise

    def make_folders(self, path: str) -> None:
        if path in ("", "/", "."):
            return
        try:
            self.ask(STAT, text(path))
        except SftpFailure as error:
            if error.code != ABSENT:
                raise
            self.make_new_folder(path)

    def make_new_folder(self, path: str) -> bool:
        """Create a folder. Returns False if it already exists."""
        self.make_folders(path.rpartition("/")[0])
        try:
            self.ask(MKDIR, text(path) + permissions(0o700))
        except SftpFailure as error:
            try:
                self.ask(STAT, text(path))
            except SftpFailure:
                raise error from None
            return False
        return True

    def entries(self, path: str) -> list[tuple[str, int, bool]]:
        """The entries of a folder: name, size in bytes, whether it is a folder. No folder has no entries."""
        return self.retrying(lambda channel: list_folder(channel, path))


def list_folder(channel: Channel, path: str) -> list[tuple[str, int, bool]]:
    try:
        handle = channel.ask(OPENDIR, text(path)).text()
    except SftpFailure as error:
        if error.code == ABSENT:
            return []
        raise
    found: list[tuple[str, int, bool]] = []
    try:
        while True:
            answer = channel.ask(READDIR, text(handle))
            for _ in range(answer.number()):
                name = os.fsdecode(answer.text())
                answer.text()
                size, mode = answer.attributes()
                if name not in (".", ".."):
                    found.append((name, size, stat.S_ISDIR(mode)))
    except SftpFailure as error:
        if error.code != END:
            raise
    channel.ask(CLOSE, text(handle))
    return found


class SftpFile:
    """A remote file, which is written or read from the beginning."""

    def __init__(self, client: SftpClient, path: str, flags: int) -> None:
        self.client = client
        self.path = text(path)
        self.flags = flags
        self.place = 0  # the bytes before it were received, or confirmed by the server
        self.buffer = bytearray()
        self.channel: Channel | None = None
        self.handle = b""
        client.retrying(self.handle_on)

    def handle_on(self, channel: Channel) -> bytes:
        """The file's handle. On a new connection the file is opened again, without truncating it."""
        if channel is not self.channel:
            if self.place and channel.ask(STAT, self.path).attributes()[0] < self.place:
                raise SftpFailure("the file became shorter while the connection was lost")
            attributes = permissions(0o600) if self.flags == WRITES_NEW else bytes(4)
            self.handle = text(
                channel.ask(OPEN, self.path + self.flags.to_bytes(4, "big") + attributes).text()
            )
            self.channel = channel
            self.flags &= READS | WRITES
        return self.handle

    def transfer(self, kind: int, tails: list[bytes]) -> list[Answer]:
        """Read or write consecutive blocks from `place` on."""
        bodies = [(self.place + n * BLOCK_BYTES).to_bytes(8, "big") + tail for n, tail in enumerate(tails)]
        return self.client.retrying(
            lambda on: on.ask_each(kind, [self.handle_on(on) + body for body in bodies])
        )

    def write(self, data: bytes) -> None:
        self.buffer += data
        while len(self.buffer) >= AHEAD * BLOCK_BYTES:
            self.write_batch()

    def write_batch(self) -> None:
        batch = bytes(self.buffer[: AHEAD * BLOCK_BYTES])
        blocks = [text(batch[start : start + BLOCK_BYTES]) for start in range(0, len(batch), BLOCK_BYTES)]
        for answer in self.transfer(WRITE, blocks):
            answer.checked()
        self.place += len(batch)
        del self.buffer[: len(batch)]

    def read(self, size: int) -> bytes:
        if not self.buffer:
            self.read_batch()
        data = bytes(self.buffer[:size])
        del self.buffer[:size]
        return data

    def read_batch(self) -> None:
        count = AHEAD if self.place >= BLOCK_BYTES else 1
        for answer in self.transfer(READ, [BLOCK_BYTES.to_bytes(4, "big")] * count):
            try:
                block = answer.checked().text()
            except SftpFailure as error:
                if error.code == END:
                    return
                raise
            self.buffer += block
            self.place += len(block)
            if len(block) < BLOCK_BYTES:  # the following blocks would leave a hole
                return

    def sync(self) -> None:
        """Write the rest, and force the file to the remote disk if the server supports that."""
        self.write_batch()
        try:
            self.client.retrying(lambda on: on.ask(EXTENDED, text("fsync@openssh.com") + self.handle_on(on)))
        except SftpFailure as error:
            if error.code != UNSUPPORTED:
                raise

    def close(self) -> None:
        if self.channel is not None and self.channel.close.alive:
            with suppress(ConnectionLost):  # which closes the file too
                self.channel.ask(CLOSE, self.handle)
        self.channel = None
