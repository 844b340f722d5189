"""Reads traces: big-endian 32-bit keys, or text with a key on each line; plain or compressed."""

from __future__ import annotations

import bz2
import gzip
import lzma
import re
import struct
import zlib
from itertools import islice
from pathlib import Path

MOST_REQUESTS = 500_000
OPENERS = {".xz": lzma.open, ".gz": gzip.open, ".bz2": bz2.open}
OTHER_ARCHIVES = {".zst", ".lz4", ".zip", ".7z", ".tar", ".tgz"}
NOT_A_TRACE = re.compile(r"\.|licen[cs]e|readme|notice|copying|.*\.md$", re.IGNORECASE)
CONTROL_CHARACTER = re.compile(rb"[\x00-\x08\x0e-\x1f]")


def read_folder(folder: Path) -> dict[str, list[int]]:
    """The keys of each trace, by its name."""
    if not folder.is_dir():
        raise SystemExit(f"{folder} is not a folder.")
    traces = {}
    for path in sorted(folder.iterdir()):
        if path.is_file() and not NOT_A_TRACE.match(path.name):
            name = path.name.partition(".")[0]
            traces[path.name if name in traces else name] = read(path)
    return traces


def read(path: Path) -> list[int]:
    """The first keys of a trace, numbered in the order of their first requests."""
    if OTHER_ARCHIVES.intersection(path.suffixes):
        raise SystemExit(f"Unpack {path}: a trace is plain, or ends in {', '.join(OPENERS)}.")
    try:
        with OPENERS.get(path.suffix, open)(path, "rb") as file:
            start = file.read(4 * MOST_REQUESTS)
            if CONTROL_CHARACTER.search(start):
                keys = [key for (key,) in struct.iter_unpack("4s", start)]
            else:
                file.seek(0)
                keys = list(islice(filter(None, map(bytes.strip, file)), MOST_REQUESTS))
    except (OSError, EOFError, lzma.LZMAError, zlib.error) as error:
        raise SystemExit(f"Cannot read {path}: {error}") from None
    except struct.error:
        raise SystemExit(f"{path} is neither text nor a whole number of 32-bit keys.") from None
    numbers = {key: number for number, key in enumerate(dict.fromkeys(keys))}
    if len(numbers) == len(keys):
        raise SystemExit(f"No key occurs twice in {path}. A trace has nothing but a key for each request.")
    return [numbers[key] for key in keys]
