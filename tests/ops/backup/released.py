"""Where the stores that earlier releases wrote are kept."""

from pathlib import Path

import pytest

pytest.importorskip("zstandard", reason="zstandard is not installed")

STORES = Path(__file__).resolve().parents[2] / "data" / "released" / "stores"
