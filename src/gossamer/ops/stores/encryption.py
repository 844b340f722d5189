"""Stores the files of a backup: compressed by zstd, encrypted if there is a key, and with a SHA-256.

Owns the format of encrypted files. Must not know where they are kept.

    | "GOSSEAL1" | salt 16 | piece ... |      piece: | size u32 | AES-256-GCM of up to 1 MiB, with its tag |

The key of a file is HMAC-SHA256(the user's key, salt). The nonce of a piece consists of its number, and
whether it is the last one. The name of the file is authenticated too. So no piece and no file can replace
another one, and no piece can be omitted. Without a key, the file is plain zstd, which every tool can read.
"""

from __future__ import annotations

import base64
import binascii
import hashlib
import hmac
import os
import re
from pathlib import Path
from typing import Any, Final

from gossamer.base.text_files import plain_text
from gossamer.ops.common.readable import Readable
from gossamer.ops.stores.object_store import ExtraMissing
from gossamer.ops.stores.stores import StoreError, Upload

MAGIC: Final = b"GOSSEAL1"
SALT_BYTES: Final = 16
KEY_BYTES: Final = 32
PIECE_BYTES: Final = 1 << 20
TAG_BYTES: Final = 16
LEVEL: Final = 3
READ_BYTES: Final = 1 << 18


def read_key(path: str) -> bytes:
    """Read a key from a file: 32 bytes, either raw, in hexadecimal or in base64. Raises StoreError."""
    try:
        data = Path(path).read_bytes()
    except OSError as error:
        if re.fullmatch(r"[0-9a-fA-F]{32,}|[\w+/-]{43}=", path.strip()) or not path.isprintable():
            raise StoreError("--key-file takes the name of a file, not the key itself") from None
        raise StoreError(f"{path}: {error.strerror}") from None
    if len(data) == KEY_BYTES:
        return data
    for decode in (binascii.unhexlify, base64.b64decode):
        try:
            key = decode(plain_text(data).strip())
        except ValueError:
            continue
        if len(key) == KEY_BYTES:
            return key
    raise StoreError(f"{path}: no key of 32 bytes; `openssl rand -hex 32` makes one")


def mac_of(key: bytes, data: bytes) -> str:
    """The HMAC that authenticates a backup's manifest."""
    return hmac.new(key, b"manifest" + data, hashlib.sha256).hexdigest()


def cipher(key: bytes, salt: bytes) -> Any:
    try:
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM
    except ImportError:
        raise StoreError(str(ExtraMissing("encryption", "cryptography"))) from None
    return AESGCM(hmac.new(key, salt, hashlib.sha256).digest())


def nonce(number: int, is_last: bool) -> bytes:
    return number.to_bytes(8, "big") + int(is_last).to_bytes(4, "big")


def zstd() -> Any:
    try:
        import zstandard
    except ImportError:
        raise StoreError(str(ExtraMissing("zstd compression", "zstandard"))) from None
    return zstandard


def require_libraries(key: bytes | None) -> None:
    """Raises StoreError if this installation cannot read a store's files."""
    zstd()
    if key is not None:
        cipher(key, b"")


class SealedWriter:
    """Compresses, encrypts and stores bytes. `stored_bytes` and `sha256` are final after `finish`."""

    def __init__(self, upload: Upload, name: str, key: bytes | None) -> None:
        self.upload = upload
        self.sum = hashlib.sha256()
        self.stored_bytes = 0
        self.plain_bytes = 0
        self.packer: Any = zstd().ZstdCompressor(level=LEVEL, write_checksum=True).compressobj()
        self.aead: Any = None
        self.name = name.encode()
        self.piece = bytearray()
        self.pieces = 0
        if key is not None:
            salt = os.urandom(SALT_BYTES)
            self.aead = cipher(key, salt)
            self.store(MAGIC + salt)

    def store(self, data: bytes) -> None:
        self.sum.update(data)
        self.stored_bytes += len(data)
        self.upload.write(data)

    def write(self, data: bytes) -> None:
        self.plain_bytes += len(data)
        self.write_compressed(self.packer.compress(data))

    def write_compressed(self, data: bytes) -> None:
        if self.aead is None:
            if data:
                self.store(data)
            return
        self.piece += data
        while len(self.piece) > PIECE_BYTES:
            self.store_piece(bytes(self.piece[:PIECE_BYTES]), False)
            del self.piece[:PIECE_BYTES]

    def store_piece(self, data: bytes, is_last: bool) -> None:
        sealed = self.aead.encrypt(nonce(self.pieces, is_last), data, self.name)
        self.pieces += 1
        self.store(len(sealed).to_bytes(4, "big") + sealed)

    def finish(self) -> None:
        """Store the rest, and finish the upload, which makes the file visible under its name."""
        self.write_compressed(self.packer.flush())
        if self.aead is not None:
            self.store_piece(bytes(self.piece), True)
        self.upload.finish()

    def sha256(self) -> str:
        return self.sum.hexdigest()


class SealedReader:
    """Returns the original bytes that a SealedWriter stored. Raises StoreError for damage or a wrong key.

    The SHA-256 of the stored bytes must match `sha256`, the one in the backup's manifest.
    """

    def __init__(self, raw: Readable, name: str, key: bytes | None, sha256: str = "") -> None:
        self.raw = raw
        self.name = name
        self.sha256 = sha256
        self.sum = hashlib.sha256()
        self.stored = b""
        self.aead: Any = None
        self.pieces = 0
        self.is_over = False
        self.unpacker: Any = zstd().ZstdDecompressor().decompressobj()
        self.plain = memoryview(b"")
        if key is not None:
            head = self.exactly(len(MAGIC) + SALT_BYTES)
            if not head.startswith(MAGIC):
                raise StoreError(f"{name}: not encrypted by gossamer")
            self.aead = cipher(key, head[len(MAGIC) :])

    def read_stored(self) -> bytes:
        data = self.raw.read(READ_BYTES)
        self.sum.update(data)
        if not data and self.sha256 and self.sum.hexdigest() != self.sha256:
            raise StoreError(f"{self.name}: damaged: its checksum differs from the manifest's")
        return data

    def exactly(self, size: int) -> bytes:
        while len(self.stored) < size:
            data = self.read_stored()
            if not data:
                raise StoreError(f"{self.name}: ends too early")
            self.stored += data
        data = self.stored[:size]
        self.stored = self.stored[size:]
        return data

    def packed(self) -> bytes:
        """The next bytes, decrypted but still compressed; none at the end."""
        if self.aead is None:
            return self.read_stored()
        if self.is_over:
            return b""
        size = int.from_bytes(self.exactly(4), "big")
        if not TAG_BYTES <= size <= PIECE_BYTES + TAG_BYTES:
            raise StoreError(f"{self.name}: damaged")
        sealed = self.exactly(size)
        self.stored = self.stored or self.read_stored()
        self.is_over = not self.stored
        from cryptography.exceptions import InvalidTag

        try:
            data: bytes = self.aead.decrypt(nonce(self.pieces, self.is_over), sealed, self.name.encode())
        except InvalidTag:
            raise StoreError(f"{self.name}: wrong key, or the file is damaged") from None
        self.pieces += 1
        return data

    def read(self, size: int) -> bytes:
        while not self.plain:
            packed = self.packed()
            if not packed:
                if self.aead is None or self.is_over:
                    if not self.unpacker.eof:
                        raise StoreError(f"{self.name}: ends too early")
                    return b""
                continue
            try:
                self.plain = memoryview(self.unpacker.decompress(packed))
            except zstd().ZstdError as error:
                raise StoreError(f"{self.name}: damaged: {error}") from None
        data = bytes(self.plain[:size])
        self.plain = self.plain[size:]
        return data

    def close(self) -> None:
        self.raw.close()
