"""Runs mypyc, which translates the compiled modules to C."""

import contextlib
import importlib.metadata
import json
import os
import shutil
import sys
from dataclasses import asdict, dataclass
from pathlib import Path

from buildtools.cache import code_digest, digest
from buildtools.inputs import TYPED_LIBRARIES

GROUP = "gossamer"
LIBRARY = f"{GROUP}__mypyc"


@dataclass
class Translation:
    """The files that mypyc wrote, relative to the directory of the translation."""

    sources: list[str]
    include_dirs: list[str]
    # For each module, the C file of the small extension that loads it from the library.
    loaders: dict[str, str]

    @staticmethod
    def load(directory: Path) -> Translation:
        return Translation(**json.loads((directory / "translation.json").read_text(encoding="utf-8")))


def translation_key(inputs: dict[str, str], modules: list[str]) -> str:
    versions = [importlib.metadata.version(name) for name in ("mypy", *TYPED_LIBRARIES)]
    settings = [inputs, modules, versions, sys.version_info[:2], sys.maxsize]
    return digest(json.dumps(settings), code_digest("translation.py", "intrinsics.py"))


def translate(inputs: dict[str, str], modules: list[str], directory: Path) -> None:
    """Replaces the directory by the inputs, the C files in `c/`, and the record that Translation.load reads."""
    from mypyc.build import include_dir, mypycify

    from buildtools.intrinsics import register_intrinsics

    shutil.rmtree(directory, ignore_errors=True)
    for name, text in inputs.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text, encoding="utf-8")
    register_intrinsics()
    os.environ.pop("MYPYPATH", None)
    # The paths are relative because they appear in tracebacks.
    paths = [f"src/{module.replace('.', '/')}.py" for module in modules]
    with contextlib.chdir(directory):
        library, *loaders = mypycify(
            ["--config-file=mypy.ini", f"--cache-dir={os.devnull}", *paths],
            group_name=GROUP,
            multi_file=True,
            target_dir=str(directory / "c"),
        )
    assert library.name == LIBRARY
    # mypyc's own headers are copied, because the environment that they are in may not outlive this build.
    shutil.copytree(include_dir(), directory / "runtime", ignore=shutil.ignore_patterns("__pycache__"))

    def relative(path: str) -> str:
        return os.path.relpath(path.replace(include_dir(), str(directory / "runtime")), directory)

    translation = Translation(
        sources=[relative(path) for path in library.sources],
        include_dirs=[relative(path) for path in library.include_dirs],
        loaders={loader.name: relative(loader.sources[0]) for loader in loaders},
    )
    (directory / "translation.json").write_text(json.dumps(asdict(translation)), encoding="utf-8")
