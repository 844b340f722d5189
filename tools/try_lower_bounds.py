"""Installs the oldest allowed version of every dependency, and tests each feature that uses it:
`make campaign NAME=lower-bounds`.

pip keeps an old version that is already installed, so a bound that is too low breaks only for users. Each bound must
name a release that has a wheel; only DoubleMetaphone has none. The environments are under build/lower-bounds, and run
the sources interpreted.

tests/support/library_uses.py names the tests. Each must pass without being skipped, and must not pass while its library
is hidden: a feature that has a fallback may never reach the library.
"""

import argparse
import re
import runpy
import shutil
import subprocess
import sys
import time
import tomllib
from pathlib import Path
from typing import Any

from requirements import requirements
from try_versions import ROOT, find_python, not_run, run

PLACE = ROOT / "build" / "lower-bounds"
TABLE = runpy.run_path(str(ROOT / "tests/support/library_uses.py"))
OLDEST_PYTHON = "3.14"


def lower_bounds(wanted: list[str]) -> dict[str, str]:
    """For each library, the highest of its lower bounds in these requirements."""
    bounds: dict[str, str] = {}
    for requirement in wanted:
        found = re.match(r"([\w.-]+)>=([0-9.]+)", requirement)
        if found is None:
            sys.exit(f"pyproject.toml: {requirement} has no lower bound")
        name, version = found.groups()
        bounds[name] = max(version, bounds.get(name, "0"), key=lambda text: [int(n) for n in text.split(".")])
    return bounds


def oldest_bounds(extras: list[str]) -> dict[str, str]:
    return lower_bounds(requirements(["runtime", *extras]))


def run_tests(python: Path, uses: list[Any]) -> tuple[bool, str]:
    """Whether all tests of these uses ran and passed, and pytest's output."""
    tests = ["--size=full", *dict.fromkeys(use.test for use in uses)]
    try:
        output = run(python, "-m", "pytest", "-q", "--tb=short", "-rfEs", "-p", "no:cacheprovider", *tests)
    except subprocess.CalledProcessError as failure:
        return False, failure.output
    return "SKIPPED" not in output, output


def check_libraries_are_reached(python: Path, uses: list[Any]) -> None:
    (packages,) = python.parents[1].glob("lib/*/site-packages")
    hiding = packages / "hidden_library.pth"  # it also applies to the servers that a test starts
    for use in uses:
        hiding.write_text(f"import sys; sys.modules[{use.module()!r}] = None\n", "utf-8")
        try:
            has_passed, _ = run_tests(python, [use])
        finally:
            hiding.unlink()
        if has_passed:
            sys.exit(f"{use.test} passes without {use.library}, so it does not test that library's bound.")


def try_environment(name: str, bounds: dict[str, str], uses: list[Any]) -> Path:
    """Returns the environment's Python."""
    python, began = PLACE / name / "bin" / "python", time.monotonic()
    pins = [f"{library}=={bound}" for library, bound in bounds.items()]
    run(find_python(OLDEST_PYTHON), "-m", "venv", "--clear", "--without-pip", PLACE / name)
    install = [sys.executable, "-m", "pip", "--python", python, "install", "--quiet", "--no-compile"]
    run(*install, "--only-binary", ":all:", "--no-binary", "DoubleMetaphone", *pins, "pytest", "hypothesis")
    has_passed, output = run_tests(python, uses)
    print(f"{' '.join(pins)}\n{output}{name}: {time.monotonic() - began:.0f} s in all", flush=True)
    if not has_passed:
        sys.exit("A lower bound in pyproject.toml is wrong, or a test was skipped.")
    return python


def uses_of(bounds: dict[str, str], extra: str = "") -> list[Any]:
    return [
        use for use in TABLE["USES"] if use.library in bounds and (not extra or extra in use.extras.split())
    ]


def main() -> None:
    argparse.ArgumentParser(description=__doc__).parse_args()
    if shutil.which("micromamba") is None:
        not_run("micromamba is not installed")
    subprocess.run([ROOT / "tools" / "install-peers", "seaweedfs"], check=True)
    project = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]
    extras = [name for name in project["optional-dependencies"] if name not in TABLE["FOR_DEVELOPERS"]]
    together = oldest_bounds(extras)
    try:
        python = try_environment("all", together, uses_of(together))
        for extra in extras:
            # Alone, an extra may allow an older version of a library that it shares.
            if not (alone := oldest_bounds([extra])).items() <= together.items():
                try_environment(extra, alone, uses_of(alone, extra))
        check_libraries_are_reached(python, uses_of(together))
    except subprocess.CalledProcessError as failure:
        sys.exit(f"{failure.output}\nA lower bound in pyproject.toml cannot be installed.")
    print("Every test needs its library, and passes with the oldest allowed version.")


if __name__ == "__main__":
    main()
