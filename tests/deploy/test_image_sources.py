"""The images can be built from any clone. `make campaign NAME=drop-in` builds them."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
CONTAINERFILE = (ROOT / "deploy/Containerfile").read_text()
SCRIPT = (ROOT / "deploy/drop-in/entrypoint.sh").read_bytes()


@pytest.mark.processes
@pytest.mark.skipif(not shutil.which("git"), reason="needs git")
def test_git_for_windows_keeps_the_line_endings(tmp_path):
    shutil.copy(ROOT / ".gitattributes", tmp_path)
    (tmp_path / "entrypoint.sh").write_bytes(SCRIPT)
    for command in ("init -q", "add .", "checkout-index --all --prefix=clone/"):
        subprocess.run(["git", "-c", "core.autocrlf=true", *command.split()], cwd=tmp_path, check=True)
    assert (tmp_path / "clone/entrypoint.sh").read_bytes() == SCRIPT


@pytest.mark.processes
@pytest.mark.skipif(not shutil.which("setpriv"), reason="needs Linux")
def test_the_build_repairs_the_mode_and_line_endings_of_the_entry_point(tmp_path):
    copy = tmp_path / "docker-entrypoint.sh"
    copy.write_bytes(SCRIPT.replace(b"\n", b"\r\n"))
    copy.chmod(0o750)
    for command in re.findall(r"(?m)^RUN (.*docker-entrypoint.*)", CONTAINERFILE):
        subprocess.run(["sh", "-c", command.replace("/usr/local/bin", str(tmp_path))], check=True)
    assert copy.read_bytes() == SCRIPT and copy.stat().st_mode & 0o777 == 0o755


def test_a_builder_without_buildkit_stops_before_compiling():
    assert CONTAINERFILE.index("RUN --mount") < CONTAINERFILE.index("pip wheel")
