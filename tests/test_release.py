"""What the package index gets from a tagged checkout."""

import re
import shutil
import tomllib
from pathlib import Path

import pytest

from buildtools.release import prepare
from gossamer import __version__

pytestmark = pytest.mark.sources

ROOT = Path(__file__).resolve().parent.parent
URL = "https://example.org/owner/gossamer"


def test_a_release_has_the_tag_of_its_version_and_only_absolute_links(tmp_path):
    (tmp_path / "src/gossamer").mkdir(parents=True)
    for name in ("README.md", "pyproject.toml", "src/gossamer/__init__.py"):
        shutil.copy(ROOT / name, tmp_path / name)
    with (tmp_path / "README.md").open("a", encoding="utf-8") as readme:
        readme.write("![The monitor](docs/images/monitor-terminal.png)\n")
    with pytest.raises(SystemExit, match="the tag is v0.0.1"):
        prepare(tmp_path, URL, "v0.0.1")
    prepare(tmp_path, URL, tag := f"v{__version__}")
    links = re.findall(r"\]\(([^)]+)\)", (tmp_path / "README.md").read_text(encoding="utf-8"))
    assert [link for link in links if not link.startswith(("https:", "http:", "#"))] == []
    assert {f"{URL}/blob/{tag}/LICENSE", f"{URL}/raw/{tag}/docs/images/monitor-terminal.png"} <= set(links)
    project = tomllib.loads((tmp_path / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    assert project["urls"]["Source"] == URL
