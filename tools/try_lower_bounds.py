"""Installs the oldest allowed version of every dependency, and uses each once: `make lower-bounds`.

pip keeps an old version that is already installed, so a bound that is too low breaks only for users. Each bound must
name a release that has a wheel. The environments are under build/lower-bounds, and run the sources interpreted.
"""

import re
import subprocess
import sys
import time
import tomllib

from requirements import requirements
from try_versions import ROOT, find_python, run

PLACE = ROOT / "build" / "lower-bounds"
FOR_DEVELOPERS = ("test", "peers", "dist", "dev")
SMOKE_TEST = "tests/test_dependencies.py"


def lower_bounds(groups: list[str]) -> dict[str, str]:
    """For each library, the highest of its lower bounds in these groups."""
    bounds: dict[str, str] = {}
    for requirement in requirements(groups):
        found = re.match(r"([\w.-]+)>=([0-9.]+)", requirement)
        if found is None:
            sys.exit(f"pyproject.toml: {requirement} has no lower bound")
        name, version = found.groups()
        bounds[name] = max(version, bounds.get(name, "0"), key=lambda text: [int(n) for n in text.split(".")])
    return bounds


def try_environment(name: str, bounds: dict[str, str], *arguments: str) -> None:
    python, began = PLACE / name / "bin" / "python", time.monotonic()
    pins = [f"{library}=={version}" for library, version in bounds.items()]
    run(find_python("3.11"), "-m", "venv", "--without-pip", PLACE / name)
    pip = [sys.executable, "-m", "pip", "--python", python]
    run(*pip, "install", "--quiet", "--no-compile", "--only-binary", ":all:", *pins, "pytest", "hypothesis")
    output = run(python, "-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider", *arguments)
    print(f"{' '.join(pins)}\n{output}{name}: {time.monotonic() - began:.0f} s in all", flush=True)


def main() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]
    extras = [name for name in project["optional-dependencies"] if name not in FOR_DEVELOPERS]
    together = lower_bounds(["runtime", *extras])
    try:
        try_environment("all", together, SMOKE_TEST, "tests/ops/screens/test_stat_screen.py")
        for extra in extras:  # alone, an extra may allow an older version of a library that it shares
            if not (alone := lower_bounds(["runtime", extra])).items() <= together.items():
                try_environment(extra, alone, SMOKE_TEST, "-k", f"extra_{extra}")
    except subprocess.CalledProcessError as failure:
        sys.exit(f"{failure.output}\nA lower bound in pyproject.toml is wrong.")


if __name__ == "__main__":
    main()
