"""Builds the optimized modules for aarch64, runs them under qemu, and compares their answers with this machine's."""

from __future__ import annotations

import platform
import re
import shlex
import shutil
import sys
from pathlib import Path
from typing import Final

from buildtools.library import CompiledModules
from buildtools.sources import hot_modules
from buildtools.toolchain import Toolchain
from campaigns.platforms import steps
from campaigns.platforms.steps import VERSION, call, report

COMPILER: Final = "aarch64-linux-gnu-gcc"
FUSED: Final = re.compile(r"\t(?:fn?m(?:add|sub)|fml[as])\t")
TESTS: Final = (
    *("tests/base", "tests/resp", "tests/datatypes", "tests/commands"),
    *("tests/modules/probabilistic", "tests/modules/timeseries", "tests/modules/vectorsets"),
    *("tests/engine/test_lua_bridge.py", "tests/engine/test_lua_codecs.py"),
)


def build(work: Path, prefix: Path) -> Path:
    flags = ["-DNDEBUG", "-fwrapv", "-fPIC", f"-I{prefix}/include/python{VERSION}"]
    suffix = f".{sys.implementation.cache_tag}-aarch64-linux-gnu.so"
    toolchain = Toolchain([COMPILER], [COMPILER, "-shared"], flags, "linux", suffix)
    return CompiledModules(hot_modules(), toolchain, work / "compiled", quick=False).build()


def check_no_fused_instructions(modules: Path) -> None:
    """This covers the arithmetic that no compared command reaches."""
    libraries = [*modules.glob("*.so"), *modules.rglob("lua_bridge*.so")]
    code = call("aarch64-linux-gnu-objdump", "--disassemble", "--no-show-raw-insn", *libraries)
    fused, products = len(FUSED.findall(code)), code.count("\tfmul\t")
    if fused or not products:
        raise steps.Failed(f"{fused} fused and {products} plain multiplications in {modules}")
    report("machine code", f"{products} floating-point multiplications, none fused with an addition")


def write_script(path: Path, *command: str) -> None:
    path.write_text(f'#!/bin/sh\nexec {shlex.join(command)} "$@"\n')
    path.chmod(0o755)


def install(work: Path, prefix: Path, modules: Path) -> Path:
    """A virtual environment whose `python` is a script that calls qemu, so the kernel needs no binfmt entry."""
    venv = work / "venv"
    shutil.rmtree(venv, ignore_errors=True)
    python, packages = venv / "bin" / "python", venv / "lib" / f"python{VERSION}" / "site-packages"
    python.parent.mkdir(parents=True)
    (venv / "pyvenv.cfg").write_text(f"home = {prefix}/bin\ninclude-system-site-packages = false\n")
    qemu = ["qemu-aarch64", "-cpu", "neoverse-n1", "-L", "/usr/aarch64-linux-gnu", "-0", str(python)]
    write_script(python, *qemu, f"{prefix}/bin/python{VERSION}")
    write_script(python.with_name("gossamer"), str(python), "-m", "gossamer")
    platforms = [
        f"--platform=manylinux{name}_aarch64" for name in ("2014", *(f"_2_{n}" for n in range(17, 29)))
    ]
    wanted = [f"{steps.plain_wheel(work)}[ops,testing,search]", "pytest", "pytest-xdist", "hypothesis"]
    call(
        sys.executable,
        *steps.QUIET_PIP,
        "install",
        "--only-binary=:all:",
        "--target",
        packages,
        *platforms,
        *wanted,
    )
    shutil.copytree(modules, packages, dirs_exist_ok=True)
    return python


def run(work: Path) -> bool:
    if (sys.platform, platform.machine()) != ("linux", "x86_64"):
        raise steps.Missing("Arm is compared with Linux on x86-64, which this machine is not")
    steps.require(
        aarch64_linux_gnu_gcc="on Debian: gcc-aarch64-linux-gnu libc6-dev-arm64-cross",
        qemu_aarch64="on Debian: qemu-user, with --no-install-recommends",
    )
    prefix = steps.conda_prefix(work / f"python{VERSION}", "--platform", "linux-aarch64", f"python={VERSION}")
    modules = build(work, prefix)
    check_no_fused_instructions(modules)
    python = install(work, prefix, modules)
    print(steps.agreement(python), end="", flush=True)
    report("tour", steps.tour(python, work))
    report(
        "suite",
        steps.suite(python, "compiled", "-n", "2", "-m", "not long and not peers and not sources", *TESTS),
    )
    return True
