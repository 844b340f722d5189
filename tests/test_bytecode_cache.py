"""The bytecode that CI keeps never stands in for an edited or deleted source."""

import os
import py_compile
import runpy
import shutil
from pathlib import Path

import pytest

pytestmark = pytest.mark.sources

TOOL = runpy.run_path(str(Path(__file__).parents[1] / "tools/bytecode_cache.py"))


def test_only_the_bytecode_of_unchanged_sources_is_restored(tmp_path, monkeypatch):
    def compile_source(name):
        return Path(
            py_compile.compile(f"src/{name}.py", invalidation_mode=py_compile.PycInvalidationMode.TIMESTAMP)
        )

    monkeypatch.chdir(tmp_path)
    Path("src").mkdir()
    for name in ("same", "stale", "edited", "deleted"):
        Path(f"src/{name}.py").write_text("x = 1")
        compile_source(name)
    Path("src/stale.py").write_text("x = 22")
    TOOL["save"](Path("cache"), ["src"])
    shutil.rmtree("src/__pycache__")
    os.utime("src/same.py", (5, 5))
    Path("src/edited.py").write_text("x = 2")
    Path("src/deleted.py").unlink()
    TOOL["restore"](Path("cache"), ["src"])
    (restored,) = Path("src/__pycache__").iterdir()
    header = restored.read_bytes()[:16]
    assert restored == compile_source("same") and header == restored.read_bytes()[:16]
