"""Runs a simulator with its modules and the machine's compiled together: it is several times as fast.

    PYTHONPATH=src:tests python -m sim.compiled sim.cluster.campaign --seeds 10000

Owns: a copy of the sources under build/simulators, compiled again when one of them has changed. The program
itself stays interpreted. A compiled module cannot be patched, so programs that break the machine on purpose
are not for this.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parents[2]
SOURCES: Final = (ROOT / "src", ROOT / "tests")
OUTPUT: Final = ROOT / "build" / "simulators"
PACKAGES: Final = ("gossamer", "sim")
COMPILED: Final = ("gossamer.base.", "gossamer.cluster.", "sim.")
LISTING: Final = "import sys, importlib; importlib.import_module(sys.argv[1]); print('\\n'.join(sys.modules))"
# The types are those that `make check` has seen.
OPTIONS: Final = (
    "--config-file=",
    "--follow-imports=silent",
    "--explicit-package-bases",
    "--disable-error-code=import-untyped",
)


def source_of(module: str) -> Path:
    """Its file, below the directory of sources that has it."""
    path = Path(*module.split(".")).with_suffix(".py")
    return next(source / path for source in SOURCES if (source / path).exists())


def imported_modules(program: str) -> list[str]:
    """The modules that the program imports and that are to be compiled."""
    command = [sys.executable, "-c", LISTING, program]
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(map(str, SOURCES))}
    output = subprocess.run(command, env=environment, capture_output=True, text=True, check=True).stdout
    return [
        name
        for name in sorted(output.split())
        if name.startswith(COMPILED)
        and name != program
        and not any(other.startswith(f"{name}.") for other in output.split())
    ]


def digest(files: list[Path]) -> str:
    state = hashlib.sha256(sys.version.encode())
    for path in files:
        state.update(path.read_bytes())
    return state.hexdigest()


def build(program: str) -> Path:
    """A directory from which the program's modules are imported compiled."""
    modules = imported_modules(program)
    files = [source_of(module) for module in modules]
    target = OUTPUT / program
    key_file = target / "key"
    key = digest([Path(__file__), *files])
    if key_file.exists() and key_file.read_text() == key:
        # The program is not compiled, and may have changed.
        shutil.copy(source_of(program), target.joinpath(*program.split(".")[:-1]))
        return target
    print(f"compiling {len(modules)} modules of {program}", flush=True)
    shutil.rmtree(target, ignore_errors=True)
    for source, name in zip(SOURCES, PACKAGES, strict=True):
        shutil.copytree(source / name, target / name, ignore=shutil.ignore_patterns("__pycache__"))
    paths = [
        str(file.relative_to(source)) for file in files for source in SOURCES if file.is_relative_to(source)
    ]
    environment = {**os.environ, "MYPYPATH": str(target), "PYTHONPATH": "", "MYPYC_OPT_LEVEL": "1"}
    command = [sys.executable, "-m", "mypyc", *OPTIONS, *paths]
    result = subprocess.run(command, cwd=target, env=environment, capture_output=True, text=True, check=False)
    if result.returncode:
        sys.exit(f"{program} cannot be compiled:\n{result.stdout[-3000:]}{result.stderr[-3000:]}")
    key_file.write_text(key)
    return target


def main() -> None:
    program, *arguments = sys.argv[1:]
    directory = build(program)
    os.environ["PYTHONPATH"] = os.pathsep.join(map(str, [directory, *SOURCES]))  # the copy has no `support`
    os.execv(sys.executable, [sys.executable, "-m", program, *arguments])


if __name__ == "__main__":
    main()
