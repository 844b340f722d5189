"""Compiles the project's own C with warnings as errors: `python -m buildtools.check_c`, part of `make check`.

A build hides all warnings instead, so that a newer compiler's new warning cannot stop an install.
"""

import os
import sysconfig
from pathlib import Path

from mypyc.build import include_dir

from buildtools.sources import C_MODULES, INTRINSICS, ROOT, SIMD, source_of
from buildtools.toolchain import compiler_command, reason_not_to_compile, run

# Some warnings need the optimizer. An inline function that nothing calls would never reach it.
FLAGS = ["-Wall", "-Werror", "-O2", "-fPIC", "-fkeep-inline-functions"]


def check(source: Path, *flags: str) -> None:
    """Compile one file. Other projects' headers are passed as system headers, so that they raise no warnings."""
    paths = sysconfig.get_paths()
    headers = (paths["include"], paths["platinclude"], include_dir(), os.path.join(include_dir(), "strings"))
    includes = [word for directory in headers for word in ("-isystem", directory)]
    run([*compiler_command(), *FLAGS, *includes, *flags, "-c", "-x", "c", str(source), "-o", os.devnull])


def main() -> None:
    if reason := reason_not_to_compile():
        print(f"gossamer: the C sources are not checked: {reason}")
        return
    # always_inline would keep -fkeep-inline-functions from emitting the intrinsics.
    intrinsics = source_of(INTRINSICS).with_suffix(".h")
    check(intrinsics, "-include", "CPy.h", "-Dalways_inline=unused")
    check(source_of(SIMD).with_suffix(".h"), "-include", "CPy.h", "-include", str(intrinsics))
    for module in C_MODULES:
        check(source_of(module).with_suffix(".c"))
    check(ROOT / "tools" / "asan_python.c", '-DREPORTS=""')


if __name__ == "__main__":
    main()
