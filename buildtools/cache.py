"""Keeps a build step's output for as long as the step's inputs are the same."""

import hashlib
from collections.abc import Callable
from pathlib import Path


def digest(*parts: bytes | str) -> str:
    state = hashlib.sha256()
    for part in parts:
        data = part.encode() if isinstance(part, str) else part
        state.update(len(data).to_bytes(8, "little") + data)
    return state.hexdigest()


def build_if_stale(target: Path, key: str, build: Callable[[], None]) -> bool:
    """Calls `build` unless `target` was made from inputs with this key. True if it was called."""
    stamp = target.with_name(target.name + ".key")
    if target.exists() and stamp.exists() and stamp.read_text() == key:
        return False
    target.parent.mkdir(parents=True, exist_ok=True)
    stamp.unlink(missing_ok=True)  # an interrupted step must not leave a partial output that looks valid
    build()
    stamp.write_text(key)
    return True
