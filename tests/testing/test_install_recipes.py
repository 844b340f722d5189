"""The pytest guide's ways to install lead from a new project to its first passing test.

The commands come from the page. They run without a network, on an index that is packed from the libraries of this
Python. The C compiler is a script that notes the call and fails, so an attempt to compile is noticed, and ends there.
"""

import os
import re
import shutil
import subprocess
import sys
import tomllib
import zipfile
from importlib.metadata import distribution
from pathlib import Path
from types import SimpleNamespace

import pytest
import yaml
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from support.programs import require

pytestmark = [
    pytest.mark.processes,
    pytest.mark.sources,
    pytest.mark.long,
    pytest.mark.skipif(sys.platform != "linux", reason="the recipes' commands need a POSIX shell"),
]

ROOT = Path(__file__).parents[2]
GUIDE = (ROOT / "docs/guides/testing.md").read_text("utf-8")
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))
FIRST = "Install, and run a first test"
SOURCES = "src buildtools setup.py pyproject.toml MANIFEST.in README.md LICENSE".split()


def block(heading, kind):
    section = re.search(rf"^#+ {heading}\n(.*?)^##", GUIDE, re.M | re.S)[1]
    return re.search(rf"^```{kind}\n(.*?)^```$", section, re.M | re.S)[1]


def pack_wheels(requirements, directory, packed):
    """Packs these installed libraries, and those that they need."""
    for requirement in map(Requirement, requirements):
        name = canonicalize_name(requirement.name).replace("-", "_")
        if name in packed or (requirement.marker and not requirement.marker.evaluate({"extra": ""})):
            continue
        packed.add(name)
        library = distribution(name)
        tag = re.search(r"^Tag: (py3.*|cp.*)", library.read_text("WHEEL"), re.M)[1]
        with zipfile.ZipFile(directory / f"{name}-{library.version}-{tag}.whl", "w") as wheel:
            for file in library.files:
                if file.parts[0] != ".." and file.suffix != ".pyc":
                    wheel.write(file.locate(), str(file))
        pack_wheels(library.requires or [], directory, packed)


@pytest.fixture(scope="module")
def origin(tmp_path_factory):
    """A repository with the sources, and the index."""
    require("git")
    clone, index = tmp_path_factory.mktemp("gossamer"), tmp_path_factory.mktemp("index")
    for name in SOURCES:
        if (ROOT / name).is_dir():
            shutil.copytree(
                ROOT / name, clone / name, ignore=shutil.ignore_patterns("__pycache__", "*.egg-info")
            )
        else:
            shutil.copy(ROOT / name, clone)
    git = [
        "git",
        "-C",
        clone,
        "-c",
        "user.name=A",
        "-c",
        "user.email=a@example.com",
        "-c",
        "core.compression=0",
    ]
    environment = {"PATH": os.environ["PATH"]}
    for words in (["init"], ["add", "."], ["commit", "-m", "Sources"], ["rev-parse", "HEAD"]):
        commit = subprocess.check_output([*git, *words], env=environment, text=True).strip()
    needed = [*PROJECT["build-system"]["requires"], *PROJECT["project"]["dependencies"], "pytest", "redis"]
    pack_wheels(needed, index, set())
    return SimpleNamespace(clone=clone, index=index, commit=commit)


class Project:
    """A new project with the guide's first test, and an empty virtual environment."""

    def __init__(self, directory, origin):
        self.origin, self.directory, self.compiler_log = origin, directory / "project", directory / "cc.log"
        self.venv, self.programs = self.directory / ".venv", directory / "bin"
        self.directory.mkdir()
        self.programs.mkdir()
        self.write("pyproject.toml", block(FIRST, "toml"))
        self.write("test_first.py", block(FIRST, "python"))
        self.add_program("cc", f'echo "$@" >> "{self.compiler_log}"; exit 1')
        # This Python's pip, because installing another one takes seconds.
        self.add_program("pip", f'exec "{sys.executable}" -m pip --python "{self.venv}/bin/python" "$@"')
        self.environment = {
            "PATH": f"{self.venv}/bin:{self.programs}:{os.environ['PATH']}",
            "HOME": str(directory),
            "CC": str(self.programs / "cc"),
            "PIP_CONFIG_FILE": os.devnull,
            "PIP_NO_INDEX": "1",
            "PIP_FIND_LINKS": str(origin.index),
            "PIP_COMPILE": "0",  # bytecode for the modules that the test does not import
            "UV_OFFLINE": "1",
            "UV_FIND_LINKS": str(origin.index),
        }
        subprocess.run([sys.executable, "-m", "venv", "--without-pip", self.venv], check=True)

    def add_program(self, name, script):
        (self.programs / name).write_text(f"#!/bin/sh\n{script}\n")
        (self.programs / name).chmod(0o755)

    def filled_in(self, text):
        text = text.replace("https://HOST/gossamer", f"file://localhost{self.origin.clone}")
        return re.sub(
            r"\bCOMMIT\b", self.origin.commit, text.replace("/path/to/gossamer", str(self.origin.clone))
        )

    def write(self, name, text):
        (self.directory / name).write_text(self.filled_in(text))

    def run(self, commands):
        done = subprocess.run(
            ["bash", "-ec", self.filled_in(commands)], cwd=self.directory, env=self.environment, timeout=280,
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
        )  # fmt: skip
        assert done.returncode == 0, done.stdout[-5000:]
        return done.stdout

    def has_called_compiler(self):
        """Since the last time that this was asked."""
        was_called = self.compiler_log.exists()
        self.compiler_log.unlink(missing_ok=True)
        return was_called


@pytest.fixture
def project(tmp_path, origin):
    return Project(tmp_path, origin)


def test_the_first_command_installs_without_compiling(project):
    assert GUIDE.index(block(FIRST, "sh")) == GUIDE.index("```") + len("```sh\n")
    project.run(block(FIRST, "sh"))
    assert "1 passed" in project.run(".venv/bin/pytest") and not project.has_called_compiler()


def test_a_requirements_file_installs_without_compiling(project):
    project.write("requirements-test.txt", block("In a requirements file", "text"))
    project.run(block("In a requirements file", "sh"))
    assert "1 passed" in project.run(".venv/bin/pytest") and not project.has_called_compiler()


def test_uv_compiles_only_after_its_setting_has_changed(project):
    project.add_program("uv", f'exec "{pytest.importorskip("uv").find_uv_bin()}" "$@"')
    # The index has the libraries for this Python and platform only.
    settings = f"""
        [project]
        name = "shop"
        version = "1"
        requires-python = "=={sys.version.split()[0]}"
        [tool.uv]
        no-index = true
        environments = ["sys_platform == 'linux'"]
    """
    text = "\n".join([settings, block(FIRST, "toml"), block("With uv", "toml")])
    project.write("pyproject.toml", text)
    assert "1 passed" in project.run(block("With uv", "sh")) and not project.has_called_compiler()
    project.write("pyproject.toml", (project.directory / "pyproject.toml").read_text().replace('"0"', '"1"'))
    project.run("uv sync")
    assert project.has_called_compiler()


def test_ci_compiles_only_without_its_cached_wheel(project):
    (job,) = yaml.safe_load(block("In CI", "yaml"))["jobs"].values()
    project.environment |= {name: project.filled_in(value) for name, value in job["env"].items()}
    build, *others = [step["run"] for step in job["steps"] if "run" in step]
    (cache,) = [step["with"] for step in job["steps"] if step.get("uses", "").startswith("actions/cache@")]
    (python,) = [
        step["with"]["python-version"] for step in job["steps"] if "python-version" in step.get("with", {})
    ]
    assert all(part in cache["key"] for part in (*job["env"], python, job["runs-on"]))

    project.run(build)
    assert project.has_called_compiler() and len(list(project.directory.glob(f"{cache['path']}/*.whl"))) == 1
    project.environment["PIP_NO_CACHE_DIR"] = "1"  # a new runner has only the cached directory
    assert "1 passed" in project.run("\n".join([build, *others])) and not project.has_called_compiler()
