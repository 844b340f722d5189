"""Translates and compiles every hot module for macOS on Arm, with zig's Clang. Nothing is run."""

from __future__ import annotations

import platform
import struct
import sys
import sysconfig
from pathlib import Path
from typing import Final

from buildtools.library import CompiledModules
from buildtools.sources import C_MODULES, hot_modules
from buildtools.toolchain import Toolchain
from buildtools.translation import LIBRARY
from campaigns.platforms import steps
from campaigns.platforms.steps import VERSION, call, report

MACH_O_FOR_ARM: Final = struct.pack("<II", 0xFEEDFACF, 0x0100000C)


def install_zig(work: Path) -> Path:
    zig = work / "zig" / "ziglang" / "zig"
    if not zig.exists():
        call(sys.executable, *steps.QUIET_PIP, "install", "--target", work / "zig", "ziglang>=0.13,<0.16")
    return zig


def clang(zig: Path, target: str, include: Path, system: str) -> Toolchain:
    compiler = [
        "env",
        f"ZIG_GLOBAL_CACHE_DIR={zig.parent}/cache",
        str(zig),
        "cc",
        "-fno-sanitize=all",
        "-target",
        target,
    ]
    linker = [*compiler, "-shared", *(["-undefined", "dynamic_lookup"] if system == "darwin" else [])]
    flags = ["-DNDEBUG", "-fwrapv", "-fPIC", f"-I{include}"]
    return Toolchain(compiler, linker, flags, system, f".{sys.implementation.cache_tag}-{system}.so")


def run(work: Path) -> bool:
    arguments = ["--platform", "osx-arm64", "--no-deps", f"python={VERSION}"]
    include = steps.conda_prefix(work / f"python{VERSION}", *arguments) / "include" / f"python{VERSION}"
    zig = install_zig(work)
    # Zig's linker optimizes only ELF files at link time, so Clang's flag is tried for Linux.
    own_include = Path(sysconfig.get_paths()["include"])
    flags = clang(zig, f"{platform.machine()}-linux-gnu", own_include, "linux").link_time_flags()
    if not flags:
        raise steps.Failed("the build finds no flag with which Clang optimizes at link time")
    report("link-time optimization with Clang", flags[0])
    modules = hot_modules()
    toolchain = clang(zig, "aarch64-macos.11.0", include, "darwin")
    built = list(CompiledModules(modules, toolchain, work / "compiled", quick=True).build().rglob("*.so"))
    for_macos = [path for path in built if path.read_bytes().startswith(MACH_O_FOR_ARM)]
    report("built without optimization", f"{len(for_macos)} Mach-O libraries for {len(modules)} modules")
    return len(for_macos) == len(built) == len([*modules, *C_MODULES, LIBRARY])
