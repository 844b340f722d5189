"""Every recipe of the pages on testing runs: its files are written as they stand there, and its tests pass."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from contextlib import nullcontext
from pathlib import Path

import pytest
import redis

import gossamer
from support.forked_python import KIT, PYTEST, forked_python
from support.variables import REALISTIC

DOCUMENT = Path(__file__).parent.parent.parent / "docs/reference/testing.md"
FILE = re.compile(r"^```(?:python|toml|javascript)\n(?:#|//) ([\w./]+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
MODULES = {
    "asyncio": ["pytest_asyncio"],
    "Django": ["pytest_django"],
    "Celery": ["celery"],
    "FastAPI": ["fastapi", "httpx"],
}
PLUGINS = {"asyncio": ["asyncio"], "Django": ["django"]}


def recipes() -> dict[str, list[tuple[str, str]]]:
    """The files below each heading of the document, by name."""
    sections = re.split(r"^## (.+)$", DOCUMENT.read_text(encoding="utf-8"), flags=re.MULTILINE)
    found = {title: FILE.findall(text) for title, text in zip(sections[1::2], sections[2::2], strict=True)}
    return {title: files for title, files in found.items() if files}


GUIDE = DOCUMENT.parents[1] / "guides/testing.md"
RECIPES = recipes() | {"The guide": FILE.findall(GUIDE.read_text(encoding="utf-8"))}


def environment_of_recipes() -> dict[str, str]:
    return {**os.environ, "PYTHONPATH": str(Path(gossamer.__file__).parent.parent)}


@pytest.fixture(scope="module")
def python():
    with forked_python(PYTEST, KIT, environment=environment_of_recipes()) as words:
        yield words


@pytest.mark.processes
@pytest.mark.parametrize("title", RECIPES)
def test_a_recipe_works_as_described(title: str, tmp_path: Path, python: list[str]) -> None:
    for module in MODULES.get(title, []):
        pytest.importorskip(module)
    for name, text in RECIPES[title]:
        file = tmp_path / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
    if (tmp_path / "server.test.mjs").exists():
        run_in_node(tmp_path)
        return
    command = [*python, "-m", "pytest", "-q"]
    plugins = ["no:gossamer", "gossamer.testing.plugin", "no:cacheprovider", "no:langsmith_plugin"]
    environment = environment_of_recipes()
    if not REALISTIC:  # the other installed plugins take longer to load than a recipe takes to run
        environment["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
        plugins += PLUGINS.get(title, [])
    command += [word for plugin in plugins for word in ("-p", plugin)]
    result = subprocess.run(
        command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
    )
    assert result.returncode == 0 and " passed" in result.stdout, result.stdout + result.stderr


def run_in_node(directory: Path) -> None:
    if shutil.which("node") is None:
        pytest.skip("node is not installed")
    program = directory / "gossamer"
    program.write_text(f'#!/bin/sh\nexec "{sys.executable}" -m gossamer "$@"\n')
    program.chmod(0o755)
    environment = {**environment_of_recipes(), "PATH": f"{directory}{os.pathsep}{os.environ['PATH']}"}
    subprocess.run(["node", "server.test.mjs"], cwd=directory, env=environment, check=True, timeout=120)


def test_the_first_example_runs() -> None:
    first = re.search(
        r"^```python\n(import gossamer\n.*?)^```$", DOCUMENT.read_text(encoding="utf-8"), re.M | re.S
    )
    assert first is not None
    exec(first[1], {})


@pytest.mark.parametrize(
    ("compat", "works"), [("redis:7.2", False), ("valkey:9.1", False), ("redis:7.4", True)]
)
def test_redis_py_caches_only_in_the_releases_that_the_manual_names(compat: str, works: bool) -> None:
    """The reason in docs/reference/compatibility.md for choosing a release."""
    cache = pytest.importorskip("redis.cache")
    with gossamer.Server(compat=compat) as server:
        with redis.Redis.from_url(server.url, protocol=3, cache_config=cache.CacheConfig()) as client:
            with nullcontext() if works else pytest.raises(redis.ConnectionError, match="7.4"):
                assert client.get("absent") is None
