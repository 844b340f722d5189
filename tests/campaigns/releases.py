"""Compiled installs of earlier releases and commits, each built once into build/releases."""

import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final

from campaigns.not_run import not_run
from campaigns.prerequisites import require_programs
from support.released_sources import RELEASED_COMMITS

ROOT: Final = Path(__file__).resolve().parents[2]
PREVIOUS_RELEASE: Final = next(iter(RELEASED_COMMITS))


def commit_of(name: str) -> str:
    require_programs("git")
    words = ["git", "rev-parse", "--verify", f"{RELEASED_COMMITS.get(name, name)}^{{commit}}"]
    found = subprocess.run(words, cwd=ROOT, capture_output=True, text=True)
    if found.returncode == 0:
        return found.stdout[:8]
    if name in RELEASED_COMMITS:
        not_run(f"release {name} is built from a clone with the history")
    sys.exit(f"{' '.join(words)}: {found.stderr.strip()}")


def install_of(name: str) -> Path:
    """The directory with the package of a release or a commit; or the directory `name`."""
    if Path(name, "gossamer").is_dir():
        return Path(name).resolve()
    commit = commit_of(name)
    install = ROOT / "build" / "releases" / commit
    if not install.exists():
        print(f"building {name} into {install}", flush=True)
        install.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=install.parent) as sources:
            archive = subprocess.check_output(["git", "archive", commit], cwd=ROOT)
            subprocess.run(["tar", "-x", "-C", sources], input=archive, check=True)
            pip = [sys.executable, "-m", "pip", "install", "--quiet", "--no-deps"]
            subprocess.run([*pip, "--target", f"{sources}/installed", sources], check=True)
            Path(sources, "installed").rename(install)
    return install
