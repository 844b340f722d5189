"""Gossamer is not on PyPI, so a command that installs it by its name alone could fetch a stranger's package."""

import ast
import re
import shlex
import sys
import tomllib
from pathlib import Path

import pytest

from gossamer.base.extras import EXTRAS, needs_extra

pytestmark = pytest.mark.sources

ROOT = Path(__file__).resolve().parent.parent
PATTERNS = [
    "*.md",
    "Makefile",
    "*.toml",
    *[f"{name}/**/*" for name in "src docs deploy tools buildtools .github .ci".split()],
]
BINARY = {".png", ".pyc", ".so", ".pyd"}
INSTALLER = (
    r"\b(?:(?:pip3?|pipx|uv|poetry|pdm|pipenv|conda|micromamba)\b[^`;&|]*?\b(?:install|add|download|wheel)"
    r"|uvx|(?:pipx|uv tool) run)\b"
)
OTHER_WORDS = r"""(?:[ "',]+[^\s"',`;&|#]+)*?[ "',]+"""
NAME_WITH_EXTRAS = r"(?<![\w/.\\-])gossamer\[[\w,{}. ]+\](?! *@)"
BY_NAME = re.compile(rf"{NAME_WITH_EXTRAS}|{INSTALLER}{OTHER_WORDS}gossamer(?![\w/.:\[-]| *@)")


def installs_by_name(text):
    lines = text.replace("\\\n", " ").splitlines()
    return [line for line in lines if "gossamer" in line and BY_NAME.search(line)]


def test_nothing_installs_gossamer_by_its_name_alone():
    files = [
        path
        for pattern in PATTERNS
        for path in ROOT.glob(pattern)
        if path.is_file() and path.suffix not in BINARY
    ]
    found = {str(path): installs_by_name(path.read_text("utf-8", "replace")) for path in files}
    assert len(files) > 500 and {path: commands for path, commands in found.items() if commands} == {}


@pytest.mark.parametrize(
    ("text", "is_by_name"),
    [
        ("pip install 'gossamer[ops]'", True), ("python -m pip install -U pytest gossamer", True),
        ("pip install \\\n gossamer==0.6", True), ("uv tool install gossamer", True), ("uvx gossamer serve", True),
        ('run("pip", "install", "gossamer")', True), ("install gossamer[{extra}]", True),
        ("`poetry add gossamer`", True),
        ("pip install '/path/to/gossamer[ops]'", False), ("pip install 'gossamer[ops] @ git+file:///a'", False),
        ("pip install gossamer-0.6.0.tar.gz", False), ("pip install . && gossamer serve", False),
    ],
)  # fmt: skip
def test_a_name_is_told_from_a_path(text, is_by_name):
    assert bool(installs_by_name(text)) == is_by_name


COMPILES = re.compile(
    r"^(?!GOSSAMER_COMPILE=0 ).*(?:pip (?:install|wheel) .*(?:gossamer|'\.\[)|make (?:up|setup|dist)\b"
    r"|(?:docker|podman) (?:compose .*)?build\b)",
    re.MULTILINE,
)


def test_every_page_with_a_compiling_command_says_how_long_it_takes():
    pages = {path.relative_to(ROOT).as_posix(): path.read_text("utf-8") for path in ROOT.glob("docs/**/*.md")}
    compiling = [name for name, text in pages.items() if COMPILES.search("".join(text.split("```")[1::2]))]
    warning = re.compile(r"\[three to seven minutes on two cores\]\([\w./]*#compiled-or-interpreted\)")
    assert {"docs/guides/testing.md", "docs/reference/deployment.md"} <= set(compiling)
    assert [name for name in compiling if not warning.search(pages[name])] == []


def test_every_message_takes_its_command_from_one_place():
    written = [
        (path.name, node.value)
        for path in ROOT.glob("src/gossamer/**/*.py")
        if path.name != "extras.py" and "pip install" in (source := path.read_text("utf-8"))
        for node in ast.walk(ast.parse(source))
        if isinstance(node, ast.Constant) and re.search(r"pip install \S", str(node.value))
    ]
    assert written == []


def test_every_extra_that_the_code_names_has_a_command():
    sources = "".join(path.read_text("utf-8") for path in ROOT.glob("src/gossamer/**/*.py"))
    assert set(re.findall(r"""\b(?:needs_extra\(|EXTRAS\[|extra ?= ?)["'](\w+)["']""", sources)) == set(
        EXTRAS
    )


@pytest.mark.skipif(sys.platform == "win32", reason="splits the command as a POSIX shell does")
@pytest.mark.parametrize("has_pip", [True, False])
def test_the_command_installs_the_libraries_of_the_extra_into_this_python(monkeypatch, tmp_path, has_pip):
    declared = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]["optional-dependencies"]
    python = "/it's a venv/bin/python"
    monkeypatch.setattr(sys, "executable", python)
    if has_pip:
        (tmp_path / "pip.py").touch()
        monkeypatch.syspath_prepend(tmp_path)
    else:
        monkeypatch.setitem(sys.modules, "pip", None)
    start = [python, "-m", "pip", "install"] if has_pip else ["uv", "pip", "install", "--python", python]
    for extra in EXTRAS:
        assert shlex.split(needs_extra(extra).partition(": ")[2]) == [*start, *declared[extra]]
