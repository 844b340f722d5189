"""Prepares a checkout for the wheels of a release: `python -m buildtools.release REPOSITORY_URL TAG`.

Refuses a tag that is not the version, and a release whose proof has a failed or missing campaign. The package index
shows the README without the repository, so its links become absolute, and the metadata gets the repository's address.
"""

import os
import re
import subprocess
import sys
from pathlib import Path


def require_proof(root: Path) -> None:
    """This needs the Git history, to compare the source with that of the commit in the record."""
    command = [sys.executable, "-m", "campaigns.proof", "--check"]
    if subprocess.call(command, cwd=root, env={**os.environ, "PYTHONPATH": "tests"}):
        raise SystemExit("run `make proof`, and commit its record before the tag")


def prepare(root: Path, repository: str, tag: str) -> None:
    source = (root / "src/gossamer/__init__.py").read_text(encoding="utf-8")
    (version,) = re.findall(r'^__version__.* = "(.+)"$', source, re.MULTILINE)
    if tag != f"v{version}":
        raise SystemExit(f"the tag is {tag}, but the version is {version}")

    def absolute(link: re.Match[str]) -> str:
        view = "raw" if link[1].endswith((".png", ".svg")) else "blob"
        return f"]({repository}/{view}/{tag}/{link[1]})"

    readme = root / "README.md"
    text = re.sub(r"\]\((?!\w+:|#)([^\s)]+)\)", absolute, readme.read_text(encoding="utf-8"))
    readme.write_text(text, encoding="utf-8")
    with (root / "pyproject.toml").open("a", encoding="utf-8") as project:
        project.write(
            f'\n[project.urls]\nSource = "{repository}"\n'
            f'Documentation = "{repository}/blob/{tag}/docs/index.md"\n'
            f'Changelog = "{repository}/blob/{tag}/CHANGELOG.md"\n'
        )


if __name__ == "__main__":
    require_proof(Path())
    prepare(Path(), *sys.argv[1:])
