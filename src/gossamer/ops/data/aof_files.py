"""Finds the append-only file (AOF) of a data directory, and the files that it consists of.

An AOF is named by the path of its manifest or, in the form before Redis 7, of its single file. `appenddirname` and
`appendfilename` may have any value.
"""

from __future__ import annotations

import glob
import os
from pathlib import Path
from typing import Final

from gossamer.ops.common.targets import LocationError
from gossamer.ops.stores.backup_records import is_name
from gossamer.persistence.manifest import Manifest, ManifestError

AOF_DIRECTORY: Final = "appendonlydir"
MANIFEST_SUFFIX: Final = ".manifest"
PART_SUFFIXES: Final = (".incr.aof", ".base.aof", ".base.rdb")


def finished_files(folder: str, pattern: str) -> list[str]:
    """The matching files, without those that a server is still writing."""
    found = glob.glob(os.path.join(glob.escape(folder), pattern))
    return sorted(p for p in found if os.path.isfile(p) and not os.path.basename(p).startswith("temp-"))


def is_manifest(path: str) -> bool:
    """Other programs use the suffix too, so it takes the usual name, or a part of an AOF beside it."""
    prefix = path.removesuffix(MANIFEST_SUFFIX)
    return prefix != path and (
        prefix.endswith(".aof") or any(glob.glob(f"{glob.escape(prefix)}.*{each}") for each in PART_SUFFIXES)
    )


def is_whole_aof(path: str) -> bool:
    """Only the name tells: a part of a newer AOF has the same format."""
    return path.endswith(".aof") and not path.endswith(PART_SUFFIXES) and os.path.isfile(path)


def manifests_in(folder: str) -> list[str]:
    return list(filter(is_manifest, finished_files(folder, f"*{MANIFEST_SUFFIX}")))


def aofs_at(path: str) -> list[str]:
    """The AOFs of a data directory, of an AOF directory, or of one file: a manifest, or a whole AOF."""
    if not os.path.isdir(path):
        if os.path.isfile(manifest := path + MANIFEST_SUFFIX) and path.endswith(".aof"):
            return [manifest]  # Redis 7 makes an earlier release's file the base, under its old name
        return [path] if is_manifest(path) or is_whole_aof(path) else []
    folders = [
        os.path.join(path, name) for name in sorted(glob.glob("*", root_dir=path)) if not is_name(name)
    ]
    if manifests := manifests_in(path) or [each for folder in folders for each in manifests_in(folder)]:
        return manifests
    usual = os.path.join(path, AOF_DIRECTORY)
    if os.path.isdir(usual) and (not os.access(usual, os.R_OK | os.X_OK) or finished_files(usual, "*.aof")):
        return [os.path.join(usual, f"appendonly.aof{MANIFEST_SUFFIX}")]  # reading it reports the problem
    return [each for each in finished_files(path, "*.aof") if is_whole_aof(each)]


def only_aof_at(path: str) -> str:
    """Raises LocationError unless there is exactly one."""
    found = aofs_at(path)
    if len(found) != 1:
        raise LocationError(
            f"{path} must have exactly one append-only file, but has: {', '.join(found) or 'none'}"
        )
    return found[0]


def files_of(aof: str) -> list[str]:
    """The paths of the files that a server loads, in order. Raises LocationError and OSError."""
    if not aof.endswith(MANIFEST_SUFFIX):
        return [aof]
    try:
        files = Manifest.parse(Path(aof).read_bytes()).files()
    except ManifestError as error:
        raise LocationError(f"{aof}: {error.reason} (see gossamer check-aof)") from None
    if not files:
        raise LocationError(f"{aof}: the manifest lists no file")
    return [os.path.join(os.path.dirname(aof), file.name) for file in files]


def name_of(aof: str) -> str:
    """What messages call an AOF: its directory, or its single file."""
    path = os.path.abspath(aof)
    return os.path.dirname(path) if aof.endswith(MANIFEST_SUFFIX) else path


def has_later_writes(snapshot: str) -> bool:
    """Whether a snapshot is the base of an AOF with an incremental file that is not empty."""
    folder, name = os.path.split(os.path.realpath(snapshot))
    pattern = f"{glob.escape(name.rsplit('.', 3)[0])}.*.incr.aof"
    return name.endswith(".base.rdb") and any(map(os.path.getsize, finished_files(folder, pattern)))


def has_usual_aof(folder: str) -> bool:
    """Whether a folder has an AOF under its default name. Unlike `aofs_at`, this searches nothing."""
    return any(os.path.exists(os.path.join(folder, name)) for name in (AOF_DIRECTORY, "appendonly.aof"))
