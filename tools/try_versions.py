"""Runs the tests of the test kit and of embedding with the versions that users have: `make campaign NAME=versions`.

Each environment is a virtual environment under build/versions, and runs the sources interpreted. A Python that is
not on PATH comes from conda-forge, by micromamba. Arguments name the environments to run; the default is all.
"""

import argparse
import os
import runpy
import shutil
import subprocess
import sys
import time
import tomllib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
not_run = runpy.run_path(str(ROOT / "tests/campaigns/not_run.py"))["not_run"]
one_of = runpy.run_path(str(ROOT / "tests/campaigns/arguments.py"))["one_of"]
PLACE = ROOT / "build" / "versions"

# What depends on the client library; and with it, what depends on pytest and Python.
CLIENTS = [f"tests/testing/test_{name}.py" for name in ("isolation", "fakeredis", "server", "topologies")]
CLIENTS += ["tests/embedded/test_open.py", "tests/test_internals.py"]
CLIENTS += ["tests/embedded/test_shortcuts.py", "tests/testing/test_reuse.py"]
KIT = [
    *CLIENTS,
    *(f"tests/testing/test_{name}.py" for name in ("options", "host_process", "own_process", "plugin")),
]
SCRIPTS = [
    str(path)
    for pattern in ("*/test_lua_*.py", "engine/test_script*.py")
    for path in ROOT.glob(f"tests/{pattern}")
]
SCRIPTS += ["tests/engine/test_functions.py", "-p", "support.without_luajit"]

ENVIRONMENTS = {  # Python, packages, arguments of pytest
    "oldest": ("3.14", "redis==4.6.* pytest==7.* pytest-forked pytest-socket", KIT),
    "newest": ("3.15", "redis valkey hiredis pytest pytest-socket freezegun gevent", KIT),
    "lua-5.1": ("3.14", "redis pytest", SCRIPTS),
    "redis-5": ("3.14", "redis==5.* hiredis pytest==8.*", CLIENTS),
    "redis-6": ("3.14", "redis==6.* valkey==6.0.* pytest", CLIENTS),
    "redis-7": ("3.14", "redis==7.* pytest", CLIENTS),
    "fallback": ("3.14", "redis valkey hiredis pytest", ["tests/test_library_fallback.py"]),
}


def run(*command: object) -> str:
    environment = {**os.environ, "PYTHONPATH": f"{ROOT / 'src'}{os.pathsep}{ROOT / 'tests'}"}
    environment["GOSSAMER_TEST_REALISTIC"] = "1"  # the simulator's libraries are not installed
    for name in ("GOSSAMER_TEST_MODE", "GOSSAMER_REQUIRE_PEERS", "PYTHONDONTWRITEBYTECODE"):
        environment.pop(name, None)
    words = [str(word) for word in command]
    return subprocess.check_output(words, cwd=ROOT, env=environment, stderr=subprocess.STDOUT, text=True)


def find_python(version: str) -> str:
    prefix = PLACE / f"python{version}"
    for program in (f"python{version}", f"{prefix}/bin/python"):
        if shutil.which(program) and subprocess.run([program, "-V"], capture_output=True).returncode == 0:
            return program
    if shutil.which("micromamba") is None:
        not_run(f"neither python{version} nor micromamba is on PATH")
    create = ["micromamba", "create", "--quiet", "--yes", "--prefix", str(prefix), "--channel", "conda-forge"]
    subprocess.run([*create, f"python={version}"], check=True)
    return f"{prefix}/bin/python"


def try_environment(name: str, base_python: str) -> bool:
    version, packages, arguments = ENVIRONMENTS[name]
    needed = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]["dependencies"]
    needed += [*packages.split(), "hypothesis"]
    arguments = [*arguments, "--size=full"]
    python = PLACE / name / "bin" / "python"
    began = time.monotonic()
    try:
        run(base_python, "-m", "venv", "--without-pip", PLACE / name)
        run(sys.executable, "-m", "pip", "--python", python, "install", "--upgrade", "--no-compile", *needed)
        output = run(python, "-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider", *arguments)
    except subprocess.CalledProcessError as failure:
        print(f"{failure.output}\n{name}: FAILED", flush=True)
        return False
    installed = [path.stem for path in (PLACE / name).glob("lib/*/site-packages/*.dist-info")]
    shown = ", ".join(sorted(stem for stem in installed if stem.startswith(("redis-", "valkey-", "pytest-"))))
    print(
        f"{name} (Python {version}, {shown}): {output.splitlines()[-1]}; {time.monotonic() - began:.0f} s in all",
        flush=True,
    )
    return True


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "names",
        nargs="*",
        type=one_of(ENVIRONMENTS),
        default=list(ENVIRONMENTS),
        help=", ".join(ENVIRONMENTS),
    )
    names = parser.parse_args().names
    pythons = {version: find_python(version) for version in {ENVIRONMENTS[name][0] for name in names}}
    with ThreadPoolExecutor(2) as pool:
        passed = list(pool.map(lambda name: try_environment(name, pythons[ENVIRONMENTS[name][0]]), names))
    sys.exit(not all(passed))


if __name__ == "__main__":
    main()
