"""The C compiler and linker: their commands, and whether they can build an extension."""

import os
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from dataclasses import dataclass
from pathlib import Path

from buildtools.cache import digest

CORES = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1


def compiler_command() -> list[str]:
    return shlex.split(os.environ.get("CC") or str(sysconfig.get_config_var("CC") or "cc"))


def for_architectures(words: list[str]) -> list[str]:
    """On macOS, ARCHFLAGS (set by cibuildwheel) replaces the `-arch NAME` pairs that Python was built with."""
    if sys.platform != "darwin" or "ARCHFLAGS" not in os.environ:
        return words
    kept = [word for before, word in zip(["", *words], words, strict=False) if "-arch" not in (before, word)]
    return kept + shlex.split(os.environ["ARCHFLAGS"])


def without_run_paths(words: list[str]) -> list[str]:
    """An extension needs only the C library, so the directory of the builder's Python has no place in it."""
    return [word for word in words if not word.startswith(("-Wl,-rpath,", "-Wl,-rpath=", "-Wl,-R"))]


def linker_command() -> list[str]:
    linker = without_run_paths(shlex.split(str(sysconfig.get_config_var("LDSHARED") or "cc -shared")))
    return for_architectures(compiler_command() + linker[1:] if "CC" in os.environ else linker)


def python_flags() -> list[str]:
    """What a C file that includes Python.h needs."""
    words = f"{sysconfig.get_config_var('CFLAGS') or ''} {sysconfig.get_config_var('CCSHARED') or ''}"
    paths = sysconfig.get_paths()
    include_dirs = dict.fromkeys([paths["include"], paths["platinclude"]])
    return for_architectures(shlex.split(words)) + [f"-I{directory}" for directory in include_dirs]


@dataclass(frozen=True)
class Toolchain:
    """What builds extensions for one platform. A cross compiler must target this minor version of Python."""

    compiler: list[str]
    linker: list[str]
    flags: list[str]  # for a file that includes Python.h
    system: str  # the target's sys.platform
    suffix: str  # of an extension's file name

    @staticmethod
    def native() -> Toolchain:
        suffix = str(sysconfig.get_config_var("EXT_SUFFIX"))
        return Toolchain(compiler_command(), linker_command(), python_flags(), sys.platform, suffix)

    def error(self, flags: list[str], linker: list[str] | None = None) -> str | None:
        """The last error line for an empty extension built with these flags; None if that succeeds."""
        with tempfile.TemporaryDirectory() as directory:
            probe = Path(directory, "probe.c")
            probe.write_text("#include <Python.h>\nPyMODINIT_FUNC PyInit_probe(void) { return NULL; }\n")
            output = ["-o", str(probe.with_suffix(".so"))]
            command = [*(linker or self.linker), *self.flags, *flags, str(probe), *output]
            result = subprocess.run(command, capture_output=True, text=True, check=False)
            if result.returncode == 0:
                return None
            lines = (result.stderr or result.stdout).strip().splitlines()
            return lines[-1] if lines else f"exit status {result.returncode}"

    def identity(self, flags: list[str]) -> str:
        """A digest of the compiler, and of the headers and macros that it sees with these flags.

        The macros tell the processor (also for -march=native), the C library and Python's configuration.
        """

        def output(*arguments: str) -> bytes:
            command, environment = [*self.compiler, *arguments], {**os.environ, "LC_ALL": "C"}
            source = b"#include <Python.h>\n#include <sys/socket.h>\n"
            return subprocess.run(
                command, input=source, env=environment, capture_output=True, check=False
            ).stdout

        program = Path(shutil.which(self.compiler[0]) or self.compiler[0]).read_bytes()
        headers = output(*self.flags, *flags, "-g0", "-E", "-P", "-dD", "-x", "c", "-")
        return digest(program, *self.compiler[1:], output("--version"), headers, sys.version)

    def link_time_flags(self) -> list[str]:
        """The flag for link-time optimization, if any works. GCC takes a number of jobs, which Clang refuses."""
        return next(([flag] for flag in (f"-flto={CORES}", "-flto") if not self.error([flag])), [])


def reason_not_to_compile() -> str | None:
    """None if C extensions can be built here; otherwise what is missing, for a person to read."""
    if os.environ.get("GOSSAMER_COMPILE") == "0":
        return "GOSSAMER_COMPILE=0 asks for it"
    if sys.implementation.name != "cpython":
        return f"mypyc compiles for CPython only, and this is {sys.implementation.name}"
    if sysconfig.get_config_var("Py_GIL_DISABLED"):
        return "this Python is free-threaded, and the compiled modules rely on the global interpreter lock"
    if os.name != "posix":
        return "the compiled build supports POSIX systems only"
    compiler = compiler_command()
    if shutil.which(compiler[0]) is None:
        return f"no C compiler found ({compiler[0]}; on Debian: apt-get install gcc)"
    if not Path(sysconfig.get_paths()["include"], "Python.h").exists():
        return "Python's C headers are missing (on Debian: apt-get install python3-dev)"
    error = Toolchain.native().error([])
    return f"the C compiler cannot build a Python extension ({error})" if error else None


def run(command: list[str]) -> None:
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    if result.returncode != 0:
        raise SystemExit(f"{shlex.join(command)}\n{result.stdout}{result.stderr}")
