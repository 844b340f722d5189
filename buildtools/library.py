"""Compiles and links: one shared library with all hot modules, a small loader for each, and the Lua bridge.

Owns the compiler's flags and the cache under build/compiled. Each step runs only if its inputs have changed.
"""

import os
import platform
import shlex
import shutil
import subprocess
import sys
import time
from collections.abc import Sequence
from concurrent.futures import Future, ThreadPoolExecutor, as_completed
from pathlib import Path

from buildtools.cache import build_if_stale, digest
from buildtools.inputs import collect_inputs
from buildtools.rewriting import without_reply_tracebacks
from buildtools.sources import INTRINSICS, LUA_BRIDGE, ROOT, SIMD, SOURCES, modules_named, source_of
from buildtools.toolchain import CORES, Toolchain, run
from buildtools.translation import GROUP, LIBRARY, Translation, translate, translation_key
from buildtools.units import make_units

CACHE = ROOT / "build" / "compiled" / f"{sys.implementation.cache_tag}-{platform.machine()}"

QUICK = os.environ.get("GOSSAMER_COMPILE") == "quick"
# All modules are in one library, so symbols are hidden and calls between modules are direct.
# Calls into CPython bypass the PLT. Warnings are off here; buildtools/check_c.py checks them.
COMMON_FLAGS = ["-g0", "-w", "-fvisibility=hidden", "-fno-plt", "-fno-lto"]
# Every processor must compute what the interpreter computes, or a replica's data would differ from its primary's.
# By default, compilers fuse a multiplication and an addition where they can, as on Arm, and round only once.
# On Linux for Arm, `char` is unsigned by default.
ARITHMETIC_FLAGS = ["-ffp-contract=off", "-fsigned-char"]
# FAST_MODULES get -O3 and link-time optimization, as a command crosses ten modules. With -O2 and no inlining across
# modules, GET, SET and INCR need about 3 % more instructions, LPUSH and ZADD under 1 %, LRANGE 16 %. The other modules,
# which are most of the code, get -Og.
FAST_LEVEL, OTHER_LEVEL, BRIDGE_LEVEL = "-O3", "-Og", "-O2"
# GCC can write the result of link-time optimization to an object file, which is reused until a fast module changes.
PARTIAL_LINK_FLAGS = ["-r", "-nostdlib", "-flinker-output=nolto-rel"]


def print_line(line: str) -> None:
    print(f"gossamer: {line}", file=sys.stderr, flush=True)


def bridge_sources() -> list[Path]:
    source = source_of(LUA_BRIDGE).with_suffix(".c")
    return [source, *sorted(source.parent.glob("*.h"))]


class CompiledModules:
    """One build. A cross build passes its toolchain and a cache of its own; `quick` turns optimization off."""

    def __init__(
        self, modules: list[str], toolchain: Toolchain | None = None, cache: Path = CACHE, quick: bool = QUICK
    ) -> None:
        self.modules = modules
        self.toolchain = toolchain = toolchain or Toolchain.native()
        self.quick = quick
        # mypyc's output depends on the operating system, but not on the processor.
        self.translation_dir = (CACHE if toolchain.system == sys.platform else cache) / "translation"
        self.object_dir = cache / "objects"
        self.output_dir = cache / "modules"
        self.intrinsics = source_of(INTRINSICS).with_suffix(".h").read_text(encoding="utf-8")
        self.simd = source_of(SIMD).with_suffix(".h").read_text(encoding="utf-8")
        self.added_flags = shlex.split(os.environ.get("GOSSAMER_CFLAGS", ""))
        # The analyses behind warnings take time even when -w hides the warnings.
        self.python_flags = [flag for flag in toolchain.flags if flag != "-Wall"]
        self.link_time_flags = [] if quick else toolchain.link_time_flags()
        if not quick and not self.link_time_flags:
            print_line("this compiler and linker cannot optimize at link time: commands will be slower")
        version = subprocess.run([*toolchain.compiler, "--version"], capture_output=True, check=True).stdout
        self.tools = digest(version, *toolchain.compiler, *toolchain.linker, *self.added_flags, sys.version)
        self.compiled_files: list[str] = []

    def level(self, optimized: str) -> str:
        return "-O0" if self.quick else optimized

    def build(self) -> Path:
        """Leaves the compiled modules in the returned directory, laid out as they are to be installed."""
        started = time.monotonic()
        inputs = collect_inputs(SOURCES, self.modules, self.toolchain.system)
        translated = translation_key(inputs, self.modules, self.translation_dir)
        fast = modules_named("FAST_MODULES")

        def run_mypyc() -> None:
            print_line(f"translating {len(self.modules)} hot modules to C (mypyc)")
            translate(inputs, self.modules, self.translation_dir)

        def run_steps() -> None:
            build_if_stale(self.translation_dir, translated, run_mypyc)
            print_line(f"compiling C on {CORES} cores ({time.monotonic() - started:.0f} s so far)")
            shutil.rmtree(self.output_dir, ignore_errors=True)
            self.compile_all(Translation.load(self.translation_dir), fast)
            print_line(f"compiled {len(self.compiled_files)} C files in {time.monotonic() - started:.0f} s")

        files = [
            path.read_bytes() for path in (*bridge_sources(), *sorted(Path(__file__).parent.glob("*.py")))
        ]
        settings = [self.tools, *self.python_flags, self.level(FAST_LEVEL), *sorted(fast)]
        if not build_if_stale(
            self.output_dir, digest(translated, self.intrinsics, self.simd, *files, *settings), run_steps
        ):
            print_line(f"{len(self.modules)} hot modules unchanged, taken from the build cache")
        return self.output_dir

    def compile_all(self, translation: Translation, fast: set[str]) -> None:
        c_dir = self.translation_dir / "c"
        includes = [f"-I{directory}" for directory in sorted(translation.include_dirs)]
        fast_flags = [self.level(FAST_LEVEL), *self.link_time_flags, *includes]
        # mypyc's run-time library and its headers change only with its version.
        headers = digest(
            *[path.read_bytes() for path in sorted(self.translation_dir.glob("runtime/**/*.[ch]"))]
        )
        runtime = [Path(path) for path in translation.sources if not Path(path).name.startswith("__native_")]
        with ThreadPoolExecutor(CORES) as pool:
            runtime_text = without_reply_tracebacks(read_all(runtime))
            fast_jobs = [pool.submit(self.compile, "runtime", runtime_text, fast_flags, headers)]
            other_units = []
            for unit in make_units(c_dir, GROUP, self.modules, fast, self.intrinsics, self.simd):
                if unit.fast:
                    fast_jobs.append(pool.submit(self.compile, unit.name, unit.text, fast_flags, headers))
                else:
                    other_units.append(unit)
            optimized = pool.submit(self.optimize_together, fast_jobs)
            # The largest first, so that the cores finish at about the same time.
            other_jobs = [
                pool.submit(self.compile, unit.name, unit.text, [self.level(OTHER_LEVEL), *includes], headers)
                for unit in sorted(other_units, key=lambda unit: -len(unit.text))
            ]
            packages = sorted({module.rpartition(".")[0] for module in translation.loaders})
            small_jobs = [
                pool.submit(self.build_loaders, package, translation.loaders) for package in packages
            ]
            small_jobs.append(pool.submit(self.build_bridge))
            report_progress([*fast_jobs, *other_jobs])
            objects = [*optimized.result(), *(job.result() for job in other_jobs)]
            self.link(objects, LIBRARY, self.link_time_flags)
            for job in small_jobs:
                job.result()

    def compile(self, name: str, text: str, flags: list[str], headers: str = "") -> Path:
        """Compile C text, with caching. `headers` is a digest of its includes, other than Python's and the system's."""
        source = self.object_dir / f"{name}.c"
        target = source.with_suffix(".o")
        flags = [*self.python_flags, *COMMON_FLAGS, *ARITHMETIC_FLAGS, *flags, *self.added_flags]

        def run_compiler() -> None:
            source.write_text(text, encoding="utf-8")
            run([*self.toolchain.compiler, *flags, "-c", str(source), "-o", str(target)])
            self.compiled_files.append(name)

        build_if_stale(target, digest(self.tools, headers, text, *flags), run_compiler)
        return target

    def optimize_together(self, jobs: list[Future[Path]]) -> list[Path]:
        """Link-time optimization of the fast units. If it cannot be a separate step, the final link does it."""
        objects = [job.result() for job in jobs]
        flags = [*self.link_time_flags, *ARITHMETIC_FLAGS, *PARTIAL_LINK_FLAGS, *self.added_flags]
        if not self.link_time_flags or self.toolchain.error(flags, self.toolchain.compiler):
            return objects
        target = self.object_dir / "fast.o"
        command = [*self.toolchain.compiler, *flags, "-fPIC", *map(str, objects), "-o", str(target)]
        key = digest(self.tools, *command, *[path.read_bytes() for path in objects])
        build_if_stale(target, key, lambda: run(command))
        return [target]

    def build_loaders(self, package: str, loaders: dict[str, str]) -> None:
        """Build one loader for a package and copy it for each module, whose file only has to export its PyInit_NAME."""
        members = [module for module in loaders if module.rpartition(".")[0] == package]
        # Each loader's C file also defines PyInit___init__. It is unused, and renamed so that the names do not clash.
        text = "".join(
            f"#define PyInit___init__ PyInit___init___{module.rpartition('.')[2]}\n"
            f"{read_all([Path(loaders[module])])}#undef PyInit___init__\n"
            for module in members
        )
        first = self.link([self.compile(f"loaders_{package}", text, ["-Os"])], members[0])
        for module in members[1:]:
            shutil.copyfile(first, self.output_path(module))

    def build_bridge(self) -> None:
        source, *headers = bridge_sources()
        flags = [self.level(BRIDGE_LEVEL), f"-I{source.parent}"]
        target = self.compile(source.stem, read_all([source]), flags, digest(read_all(headers)))
        # Before glibc 2.34, the functions for timers, libraries and threads are in libraries of their own.
        libraries = ["-Wl,--no-as-needed", "-lrt", "-ldl", "-lpthread"]
        self.link([target], LUA_BRIDGE, libraries if self.toolchain.system == "linux" else [])

    def output_path(self, module: str) -> Path:
        target = self.output_dir.joinpath(*module.split("."))
        return target.with_name(target.name + self.toolchain.suffix)

    def link(self, objects: list[Path], module: str, flags: Sequence[str] = ()) -> Path:
        target = self.output_path(module)
        target.parent.mkdir(parents=True, exist_ok=True)
        run(
            [
                *self.toolchain.linker,
                *ARITHMETIC_FLAGS,
                *flags,
                *self.added_flags,
                *map(str, objects),
                "-o",
                str(target),
            ]
        )
        return target


def read_all(paths: list[Path]) -> str:
    return "".join(path.read_text(encoding="utf-8") + "\n" for path in paths)


def report_progress(jobs: list[Future[Path]]) -> None:
    """Wait for all jobs, printing the progress every ten seconds."""
    printed = time.monotonic()
    for done, _ in enumerate(as_completed(jobs), 1):
        if time.monotonic() - printed > 10:
            printed = time.monotonic()
            print_line(f"  {done} of {len(jobs)} parts compiled")
