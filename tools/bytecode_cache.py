"""Keeps bytecode from one run of CI for the next: bytecode_cache.py save|restore FILE DIRECTORY...

Without it, each new clone compiles its libraries and has pytest rewrite its tests, mostly while one core is idle.
A file is restored only beside a source that has the same content as when it was saved. Headers are those of PEP 552.
"""

import hashlib
import os
import struct
import sys
import zipfile
from importlib.util import MAGIC_NUMBER, source_hash
from pathlib import Path

HEADER_BYTES = 16


def source_of(bytecode: Path) -> Path:
    return bytecode.parent.with_name(f"{bytecode.name.partition('.')[0]}.py")


def header_for(bytecode: Path, text: bytes) -> bytes:
    """Pytest identifies the source by its hash, and Python by its time and size."""
    if "-pytest-" in bytecode.name:
        return MAGIC_NUMBER + struct.pack("<I", 3) + source_hash(text)
    return MAGIC_NUMBER + struct.pack("<3I", 0, int(source_of(bytecode).stat().st_mtime), len(text))


def identity(text: bytes) -> bytes:
    return hashlib.sha256(sys.version.encode() + text).digest()


def save(cache: Path, directories: list[str]) -> None:
    cache.parent.mkdir(parents=True, exist_ok=True)
    partial = cache.with_suffix(f".{os.getpid()}")
    with zipfile.ZipFile(partial, "w") as archive:
        for directory in directories:
            for path in Path(directory).rglob("__pycache__/*.pyc"):
                if not source_of(path).exists():
                    continue
                text, content = source_of(path).read_bytes(), path.read_bytes()
                if content[:HEADER_BYTES] == header_for(path, text):
                    entry = zipfile.ZipInfo(str(path))
                    entry.comment = identity(text)
                    archive.writestr(entry, content[HEADER_BYTES:])
    partial.replace(cache)


def restore(cache: Path, directories: list[str]) -> None:
    with zipfile.ZipFile(cache) as archive:
        for entry in archive.infolist():
            path = Path(entry.filename)
            if (
                not entry.filename.startswith(tuple(directories))
                or path.exists()
                or not source_of(path).exists()
            ):
                continue
            text = source_of(path).read_bytes()
            if entry.comment == identity(text):
                path.parent.mkdir(exist_ok=True)
                partial = Path(f"{path}.{os.getpid()}")  # another stage may be importing the module
                partial.write_bytes(header_for(path, text) + archive.read(entry))
                partial.replace(path)


if __name__ == "__main__":
    action, file, *names = sys.argv[1:]
    try:
        {"save": save, "restore": restore}[action](Path(file), names)
    except (OSError, zipfile.BadZipFile) as error:
        print(f"cannot {action} the bytecode, which only costs time: {error}")
