"""Keeps the outputs of build steps in the user's cache directory, by a digest of each step's inputs.

An entry is one file: a checksum, then a zip archive. It appears by a rename and is checked at every use, so builds
share the directory without locks. No failure of the cache fails a build.
"""

import ast
import contextlib
import hashlib
import io
import os
import re
import shutil
import sys
import tempfile
import zipfile
from collections.abc import Callable
from pathlib import Path

from buildtools.progress import print_line

DEFAULT_MEGABYTES = 1000
# Nothing else is ever deleted: the user may have named a directory that has other files.
OWN_FILE = re.compile(r"[0-9a-f]{64}\.(entry|\w+\.partial)")
CHECKSUM_BYTES = 64


def digest(*parts: bytes | str) -> str:
    state = hashlib.sha256()
    for part in parts:
        data = part.encode(errors="surrogateescape") if isinstance(part, str) else part
        state.update(len(data).to_bytes(8, "little") + data)
    return state.hexdigest()


def code_digest(*names: str) -> str:
    """A digest of these files of buildtools, without their comments, docstrings and layout."""
    trees = [ast.parse(Path(__file__).with_name(name).read_bytes()) for name in names]
    for node in (node for tree in trees for node in ast.walk(tree)):
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
            node.value = ast.Constant(...)
    return digest(*map(ast.dump, trees))


def default_directory() -> Path | None:
    base = os.environ.get("XDG_CACHE_HOME", "")
    if not os.path.isabs(base):
        base = os.path.expanduser("~/Library/Caches" if sys.platform == "darwin" else "~/.cache")
    return Path(base, "gossamer", "build") if os.path.isabs(base) else None


class Cache:
    def __init__(self, directory: Path | None, limit: int = DEFAULT_MEGABYTES * 10**6) -> None:
        self.directory = directory
        self.limit = limit
        self.warned = False

    @staticmethod
    def from_environment() -> Cache:
        chosen = os.environ.get("GOSSAMER_BUILD_CACHE")
        megabytes = os.environ.get("GOSSAMER_BUILD_CACHE_MB") or str(DEFAULT_MEGABYTES)
        if not megabytes.isdecimal():
            raise SystemExit(f"gossamer: GOSSAMER_BUILD_CACHE_MB must be a whole number, not {megabytes!r}")
        if chosen in ("0", "off") or int(megabytes) == 0:
            return Cache(None)
        directory = Path(os.path.expanduser(chosen)).absolute() if chosen else default_directory()
        cache = Cache(directory, int(megabytes) * 10**6)
        if directory is None:
            cache.warn("this user has no home directory")
        return cache

    def warn(self, cause: str) -> None:
        if not self.warned:
            self.warned = True
            print_line(
                f"the build's results are not cached: {cause}. GOSSAMER_BUILD_CACHE=DIR moves the cache"
            )

    def provide(self, target: Path, key: str, build: Callable[[], None]) -> bool:
        """Makes the file or directory `target`, from the cache or by calling `build`. True if that was called."""
        if target.is_dir():
            shutil.rmtree(target)
        target.unlink(missing_ok=True)
        target.parent.mkdir(parents=True, exist_ok=True)
        if self.directory is None:
            build()
            return True
        entry = self.directory / f"{digest(key, target.name)}.entry"
        if archive := read_entry(entry):
            with zipfile.ZipFile(io.BytesIO(archive)) as files:
                files.extractall(target.parent)
            return False
        build()
        try:
            write_entry(entry, pack(target))
            evict(self.directory, self.limit)
        except OSError as error:
            self.warn(f"cannot write to {self.directory} ({error.strerror})")
        return True


def pack(target: Path) -> bytes:
    archive = io.BytesIO()
    with zipfile.ZipFile(
        archive, "w", zipfile.ZIP_DEFLATED, compresslevel=1, strict_timestamps=False
    ) as files:
        for path in (target, *sorted(target.rglob("*") if target.is_dir() else ())):
            files.write(path, path.relative_to(target.parent))
    return archive.getvalue()


def read_entry(entry: Path) -> bytes | None:
    try:
        content = entry.read_bytes()
    except OSError:
        return None
    archive = content[CHECKSUM_BYTES:]
    if content[:CHECKSUM_BYTES] != digest(entry.name, archive).encode():
        print_line(f"ignoring a damaged entry of the build cache: {entry}")
        return None
    with contextlib.suppress(OSError):  # a read-only cache is still of use
        os.utime(entry)
    return archive


def write_entry(entry: Path, archive: bytes) -> None:
    entry.parent.mkdir(parents=True, exist_ok=True)
    descriptor, partial = tempfile.mkstemp(".partial", f"{entry.stem}.", entry.parent)
    try:
        with open(descriptor, "wb") as file:
            file.writelines([digest(entry.name, archive).encode(), archive])
        os.replace(partial, entry)
    finally:
        Path(partial).unlink(missing_ok=True)


def evict(directory: Path, limit: int) -> None:
    """Deletes the least recently used files until the rest fits. That includes what a killed build left."""
    files = []
    for path in directory.iterdir():
        if OWN_FILE.fullmatch(path.name):
            with contextlib.suppress(FileNotFoundError):  # another build has removed it
                status = path.stat()
                files.append((status.st_mtime_ns, status.st_size, path))
    total = 0
    for _, size, path in sorted(files, reverse=True):
        total += size
        if total > limit:
            path.unlink(missing_ok=True)
