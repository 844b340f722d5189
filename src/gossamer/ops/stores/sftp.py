"""The part of SFTP version 3 that backups need. It uses the program ssh, with the user's configuration.

Owns the requests and their answers. Must not know what the files hold. Writes are sent without waiting for
each answer, up to a limit: else the network latency would determine the speed.
"""

from __future__ import annotations

import os
import shlex
import stat
import subprocess
from typing import Final

INIT, VERSION = 1, 2
OPEN, CLOSE, READ, WRITE, OPENDIR, READDIR, REMOVE, MKDIR, RMDIR, STAT = 3, 4, 5, 6, 11, 12, 13, 14, 15, 17
RENAME, EXTENDED = 18, 200
STATUS, HANDLE, DATA, NAME, ATTRS = 101, 102, 103, 104, 105
OK, END, ABSENT = 0, 1, 2
READS, WRITES_NEW = 1, 2 | 8 | 16
BLOCK_BYTES: Final = 32768
AHEAD: Final = 64
HAS_SIZE, HAS_OWNER, HAS_MODE, HAS_TIMES, HAS_MORE = 1, 2, 4, 8, 0x80000000


class SftpFailure(Exception):
    """The server refused a request, or the connection ended."""

    def __init__(self, reason: str, code: int = -1) -> None:
        super().__init__(reason)
        self.code = code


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


class SftpClient:
    """One connection, with one request after the other, except for writes."""

    def __init__(self, user: str, host: str, port: int | None) -> None:
        command = shlex.split(os.environ.get("GOSSAMER_SSH") or "ssh")
        command += [
            "-o",
            "BatchMode=yes",
            *(["-p", str(port)] if port else []),
            *(["-l", user] if user else []),
        ]
        self.host = host
        self.process = subprocess.Popen(
            [*command, "-s", "--", host, "sftp"], stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        self.unanswered = 0
        self.number = 0
        assert self.process.stdin is not None and self.process.stdout is not None
        self.output, self.input = self.process.stdin, self.process.stdout
        self.send(INIT, (3).to_bytes(4, "big"))
        if self.receive().kind != VERSION:
            raise SftpFailure(f"{host} does not speak SFTP")

    def send(self, kind: int, body: bytes) -> None:
        try:
            self.output.write((len(body) + 1).to_bytes(4, "big") + bytes([kind]) + body)
            self.output.flush()
        except OSError:
            raise self.lost() from None

    def receive(self) -> Answer:
        head = self.input.read(5)
        size = int.from_bytes(head[:4], "big") - 1
        body = self.input.read(size) if len(head) == 5 else b""
        if len(head) < 5 or len(body) < size:
            raise self.lost()
        return Answer(head[4], body)

    def lost(self) -> SftpFailure:
        self.output.close()
        return SftpFailure(f"the connection to {self.host} ended (ssh: exit status {self.process.wait()})")

    def later(self, kind: int, body: bytes) -> None:
        """Send a request, and check later whether it succeeded."""
        self.number += 1
        self.send(kind, self.number.to_bytes(4, "big") + body)
        self.unanswered += 1
        if self.unanswered >= AHEAD:
            self.settle(AHEAD // 2)

    def settle(self, left: int = 0) -> None:
        """Check answers until at most `left` are outstanding."""
        while self.unanswered > left:
            answer = self.receive()
            self.unanswered -= 1
            self.check(answer)

    def check(self, answer: Answer) -> Answer:
        """Skip the number of an answer. Raises SftpFailure if the answer is a refusal."""
        answer.number()
        if answer.kind == STATUS:
            code = answer.number()
            if code != OK:
                raise SftpFailure(answer.text().decode("utf-8", "replace") or f"error {code}", code)
        return answer

    def ask(self, kind: int, body: bytes) -> Answer:
        self.settle()
        self.number += 1
        self.send(kind, self.number.to_bytes(4, "big") + body)
        return self.check(self.receive())

    # -- files ------------------------------------------------------------------------------------------

    def create(self, path: str) -> SftpFile:
        flags = WRITES_NEW.to_bytes(4, "big") + bytes(4)
        return SftpFile(self, self.ask(OPEN, text(path) + flags).text())

    def open(self, path: str) -> SftpFile:
        return SftpFile(self, self.ask(OPEN, text(path) + READS.to_bytes(4, "big") + bytes(4)).text())

    def rename(self, old: str, new: str) -> None:
        """Rename, and replace an existing file. This is an extension of OpenSSH: plain RENAME refuses it."""
        try:
            self.ask(EXTENDED, text("posix-rename@openssh.com") + text(old) + text(new))
        except SftpFailure as error:
            if error.code != 8:  # not supported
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
            self.make_folders(path.rpartition("/")[0])
            self.ask(MKDIR, text(path) + bytes(4))

    def make_new_folder(self, path: str) -> bool:
        """Create a folder. Returns False if it already exists."""
        self.make_folders(path.rpartition("/")[0])
        try:
            self.ask(MKDIR, text(path) + bytes(4))
        except SftpFailure:
            self.ask(STAT, text(path))  # raises if the folder does not exist: MKDIR failed for another reason
            return False
        return True

    def entries(self, path: str) -> list[tuple[str, int, bool]]:
        """The entries of a folder: name, size in bytes, whether it is a folder. No folder has no entries."""
        try:
            handle = self.ask(OPENDIR, text(path)).text()
        except SftpFailure as error:
            if error.code == ABSENT:
                return []
            raise
        found: list[tuple[str, int, bool]] = []
        try:
            while True:
                answer = self.ask(READDIR, text(handle))
                for _ in range(answer.number()):
                    name = os.fsdecode(answer.text())
                    answer.text()
                    size, mode = answer.attributes()
                    if name not in (".", ".."):
                        found.append((name, size, stat.S_ISDIR(mode)))
        except SftpFailure as error:
            if error.code != END:
                raise
        self.ask(CLOSE, text(handle))
        return found


class SftpFile:
    """A remote file, which is written or read from the beginning."""

    def __init__(self, client: SftpClient, handle: bytes) -> None:
        self.client = client
        self.handle = text(handle)
        self.place = 0

    def write(self, data: bytes) -> None:
        for start in range(0, len(data), BLOCK_BYTES):
            block = data[start : start + BLOCK_BYTES]
            self.client.later(WRITE, self.handle + self.place.to_bytes(8, "big") + text(block))
            self.place += len(block)

    def read(self, size: int) -> bytes:
        where = self.place.to_bytes(8, "big") + min(size, 8 * BLOCK_BYTES).to_bytes(4, "big")
        try:
            data = self.client.ask(READ, self.handle + where).text()
        except SftpFailure as error:
            if error.code == END:
                return b""
            raise
        self.place += len(data)
        return data

    def sync(self) -> None:
        """Force the file to the remote disk, if the server supports that."""
        try:
            self.client.ask(EXTENDED, text("fsync@openssh.com") + self.handle)
        except SftpFailure as error:
            if error.code != 8:
                raise

    def close(self) -> None:
        self.client.ask(CLOSE, self.handle)
