"""A snapshot whose key names need escaping."""

from pathlib import Path

import pytest

from ops.files.rdb_runs import HOSTILE
from rdb.framing import frame, text


@pytest.fixture
def hostile(tmp_path: Path) -> Path:
    path = tmp_path / "hostile.rdb"
    path.write_bytes(frame(b"".join(b"\x00" + text(name) + b"\x02xy" for name in HOSTILE)))
    return path
