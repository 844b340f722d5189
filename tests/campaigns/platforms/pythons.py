"""Installs the checkout on each other Python: compiled without optimization, or interpreted if it is free-threaded."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from campaigns.platforms import steps
from campaigns.platforms.steps import ROOT, call, report

VERSIONS: Final = ("3.14", "3.15")
# google-re2 and zstandard have no free-threaded wheels, so the extras that name them are left out.
FREE_THREADED_VERSION: Final = "3.14"  # the newest for which these packages have wheels
FREE_THREADED_PACKAGES: Final = ("redis", "pytest", "hypothesis", "msgspec", "numpy", "PyStemmer")


def install(work: Path, package: str, *requirements: str) -> tuple[Path, str]:
    """A new environment's Python, and the output of the build."""
    prefix = steps.conda_prefix(work / package.replace("=", ""), package)
    venv = prefix.with_name(f"{prefix.name}-venv")
    call(prefix / "bin" / "python", "-m", "venv", "--clear", venv)
    python = venv / "bin" / "python"
    return python, call(python, "-m", "pip", "install", "--verbose", *requirements, GOSSAMER_COMPILE="quick")


def expect(text: str, output: str) -> None:
    if text not in output:
        raise steps.Failed(f"{text!r} is not in:\n{output}")


def try_free_threaded(work: Path) -> None:
    python, output = install(
        work, f"python-freethreading={FREE_THREADED_VERSION}", str(ROOT), *FREE_THREADED_PACKAGES
    )
    expect("this Python is free-threaded", output)
    expect(
        "a free-threaded Python cannot run the compiled modules", call(python, "-m", "gossamer", "--version")
    )
    report("free-threaded, -W error", steps.isolated(python, "-W", "error", ROOT / "tools" / "try_wheel.py"))
    tests = (
        "tests/base/test_free_threading.py",
        "tests/testing/test_server.py",
        "tests/engine/test_scripting.py",
    )
    report("free-threaded, suite", steps.suite(python, "interpreted", "-m", "not peers and not long", *tests))


def run(work: Path) -> bool:
    try_free_threaded(work)
    for version in VERSIONS:
        if version != steps.VERSION:
            python, _ = install(work, f"python={version}", f"{ROOT}[ops,testing,search]", "pytest")
            expect("compiled: yes", call(python, "-m", "gossamer", "--version"))
            report(f"{version}, tour", steps.tour(python, work))
            report(f"{version} beside {steps.VERSION}", steps.agreement(python))
    return True
