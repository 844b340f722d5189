"""A library that turns the global interpreter lock on is imported even where warnings are errors."""

import subprocess
import sys
import warnings

import pytest

from gossamer.base import free_threading
from support.servers import server_environment

LOCK_ENABLED = "The global interpreter lock (GIL) has been enabled to load module 'lupa.lua51'"
SCRIPT = """
import gossamer
with gossamer.Server() as server:
    client = server.client()
    assert client.eval("return 6 * 7", 0) == 42
"""
STEMMER = (
    "from gossamer.modules.search.text.stemming import stem; assert stem(b'running', b'english') == b'run'"
)


@pytest.mark.processes
@pytest.mark.parametrize("source", [SCRIPT, STEMMER], ids=["lupa", "stemmer"])
def test_a_library_loads_with_warnings_as_errors(source):
    subprocess.run([sys.executable, "-W", "error", "-c", source], env=server_environment(), check=True)


def test_only_the_warning_about_the_lock_is_left_out(tmp_path, monkeypatch):
    for name, text in (("needs_lock", LOCK_ENABLED), ("warns_otherwise", "something else")):
        (tmp_path / f"{name}.py").write_text(f"import warnings; warnings.warn({text!r}, RuntimeWarning)")
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(free_threading, "FREE_THREADED", True)
    with warnings.catch_warnings(action="error"):
        assert free_threading.import_with_lock("needs_lock") is sys.modules.pop("needs_lock")
        with pytest.raises(RuntimeWarning, match="something else"):
            free_threading.import_with_lock("warns_otherwise")
