"""Compiles and links: one shared library with all hot modules, a small loader for each, and the C modules.

Owns the compiler's flags and the keys of the cache. No key contains the path of the source tree.
"""

import os
import platform
import shlex
import shutil
import sys
import time
from collections.abc import Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

from buildtools import progress
from buildtools.cache import Cache, code_digest, digest
from buildtools.inputs import collect_inputs
from buildtools.progress import CompilationEstimate, TranslationEstimate, print_line, reporting
from buildtools.rewriting import without_reply_tracebacks
from buildtools.sources import C_MODULES, INTRINSICS, ROOT, SIMD, SOURCES, modules_named, source_of
from buildtools.toolchain import CORES, Toolchain, run
from buildtools.translation import GROUP, LIBRARY, Translation, translate, translation_key
from buildtools.units import Unit, make_units

WORK = ROOT / "build" / "compiled" / f"{sys.implementation.cache_tag}-{platform.machine()}"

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
FAST_LEVEL, OTHER_LEVEL, C_MODULE_LEVEL = "-O3", "-Og", "-O2"
# GCC can write the result of link-time optimization to an object file, which is reused until a fast module changes.
PARTIAL_LINK_FLAGS = ["-r", "-nostdlib", "-flinker-output=nolto-rel"]
# Intel's processors from Skylake to Cascade Lake cannot cache a jump that crosses or ends on a 32-byte boundary, and
# compiled Python has a jump for every check. Only the GNU assembler for x86 knows this flag.
JUMP_ALIGNMENT_FLAG = "-Wa,-mbranches-within-32B-boundaries"
LINKER_VARIABLES = ("LIBRARY_PATH", "LD_RUN_PATH", "MACOSX_DEPLOYMENT_TARGET", "SDKROOT")


def c_sources(module: str) -> dict[str, str]:
    """The text of a C module's file and then of each header beside it, by file name."""
    source = source_of(module).with_suffix(".c")
    paths = [source, *sorted(source.parent.glob("*.h"))]
    return {path.name: path.read_text(encoding="utf-8") for path in paths}


class CompiledModules:
    """One build. A cross build passes its toolchain and working directory; `quick` turns optimization off."""

    def __init__(
        self, modules: list[str], toolchain: Toolchain | None = None, work: Path = WORK, quick: bool = QUICK
    ) -> None:
        self.modules = modules
        self.toolchain = toolchain = toolchain or Toolchain.native()
        self.quick = quick
        self.cache = Cache.from_environment()
        self.translation_dir = work / "translation"
        self.object_dir = work / "objects"
        self.output_dir = work / "modules"
        # Read once: an edit during the build must not be cached under the key of the text before it.
        self.c_modules = {module: c_sources(module) for module in C_MODULES}
        self.intrinsics = source_of(INTRINSICS).with_suffix(".h").read_text(encoding="utf-8")
        self.simd = source_of(SIMD).with_suffix(".h").read_text(encoding="utf-8")
        self.added_flags = shlex.split(os.environ.get("GOSSAMER_CFLAGS", ""))
        # The analyses behind warnings take time even when -w hides the warnings.
        self.python_flags = [flag for flag in toolchain.flags if flag != "-Wall"]
        self.link_time_flags = [] if quick else toolchain.link_time_flags()
        if not quick and not self.link_time_flags:
            print_line("this compiler and linker cannot optimize at link time: commands will be slower")
        self.tools = toolchain.identity(self.added_flags)
        self.object_keys: dict[Path, str] = {}
        self.compiled_files: list[str] = []

    def key(self, flags: list[str], *inputs: str) -> str:
        """The key of a run of the compiler. The number of jobs and the place of the tree do not change its output."""
        words = [
            flag.replace(f"-flto={CORES}", "-flto").replace(f"-I{self.translation_dir}", "-Itranslation")
            for flag in flags
        ]
        return digest(self.tools, digest(*words), *inputs)

    def level(self, optimized: str) -> str:
        return "-O0" if self.quick else optimized

    def build(self) -> Path:
        """Leaves the compiled modules in the returned directory, laid out as they are to be installed."""
        started = time.monotonic()
        inputs = collect_inputs(SOURCES, self.modules, self.toolchain.system)
        translated = translation_key(inputs, self.modules)
        fast = modules_named("FAST_MODULES")

        def run_mypyc() -> None:
            estimate = TranslationEstimate(sum(map(len, inputs.values())), CORES)
            print_line(
                f"translating {len(self.modules)} hot modules to C (mypyc); "
                f"the build takes {progress.in_words(estimate.seconds_left())}, or less with cached parts"
            )
            with reporting("translating", estimate.seconds_left):
                translate(inputs, self.modules, self.translation_dir)

        def run_steps() -> None:
            self.cache.provide(self.translation_dir, translated, run_mypyc)
            print_line(f"compiling C on {CORES} cores ({time.monotonic() - started:.0f} s so far)")
            shutil.rmtree(self.object_dir, ignore_errors=True)
            self.compile_all(Translation.load(self.translation_dir), fast)
            print_line(f"compiled {len(self.compiled_files)} C files in {time.monotonic() - started:.0f} s")

        flags = [*self.python_flags, self.level(FAST_LEVEL), *self.link_time_flags, *self.added_flags]
        key = self.key(
            [*self.toolchain.linker, *flags],
            *(translated, self.intrinsics, self.simd, *sorted(fast)),
            *(digest(*texts.values()) for texts in self.c_modules.values()),
            *(self.toolchain.suffix, *(os.environ.get(name, "") for name in LINKER_VARIABLES)),
            code_digest("library.py", "units.py", "rewriting.py"),
        )
        if not self.cache.provide(self.output_dir, key, run_steps):
            print_line(f"{len(self.modules)} hot modules unchanged, taken from the build cache")
        return self.output_dir

    def compile_all(self, translation: Translation, fast: set[str]) -> None:
        directory = self.translation_dir
        includes = [f"-I{directory / name}" for name in sorted(translation.include_dirs)]
        # mypyc's run-time library and its headers change only with its version.
        headers = digest(*[path.read_bytes() for path in sorted(directory.glob("runtime/**/*.[ch]"))])
        runtime = [directory / name for name in translation.sources if "__native_" not in name]
        units = [
            Unit("runtime", without_reply_tracebacks(read_all(runtime)), True),
            *make_units(directory / "c", GROUP, self.modules, fast, self.intrinsics, self.simd),
        ]
        # The largest first, so that the cores finish at about the same time.
        units.sort(key=lambda unit: 0 if unit.fast else -len(unit.text))
        loaders = {module: directory / name for module, name in translation.loaders.items()}
        costs = {True: progress.PARSING_COST, False: progress.COMPILATION_COST}
        work = {unit.name: costs[unit.fast] * len(unit.text) / 1e6 for unit in units}
        work["fast"] = progress.OPTIMIZATION_COST * sum(len(unit.text) for unit in units if unit.fast) / 1e6
        estimate = CompilationEstimate(work, CORES)

        def compile_unit(unit: Unit) -> Path:
            flags = (
                [self.level(FAST_LEVEL), *self.link_time_flags] if unit.fast else [self.level(OTHER_LEVEL)]
            )
            with estimate.step(unit.name):
                return self.compile(unit.name, unit.text, [*flags, *includes], headers)

        def optimize(jobs: list[Future[Path]]) -> list[Path]:
            objects = [job.result() for job in jobs]
            with estimate.step("fast", CORES / 2):  # the other units are compiled meanwhile
                return self.optimize_together(objects)

        pool = ThreadPoolExecutor(CORES)
        try:
            with reporting("compiling", estimate.seconds_left):
                optimized = pool.submit(
                    optimize, [pool.submit(compile_unit, unit) for unit in units if unit.fast]
                )
                other_jobs = [pool.submit(compile_unit, unit) for unit in units if not unit.fast]
                packages = sorted({module.rpartition(".")[0] for module in loaders})
                small_jobs = [pool.submit(self.build_loaders, package, loaders) for package in packages]
                small_jobs += [pool.submit(self.build_c_module, module) for module in C_MODULES]
                objects = [*optimized.result(), *(job.result() for job in other_jobs)]
                self.link(objects, LIBRARY, self.link_time_flags)
                for job in small_jobs:
                    job.result()
        finally:
            pool.shutdown(cancel_futures=True)  # after an error or Ctrl-C, start no more compilers

    def compile(self, name: str, text: str, flags: list[str], headers: str = "") -> Path:
        """Compile C text, with caching. `headers` is a digest of its includes, other than Python's and the system's."""
        source = self.object_dir / f"{name}.c"
        target = self.object_dir / f"{name}.o"
        flags = [*self.python_flags, *COMMON_FLAGS, *ARITHMETIC_FLAGS, *flags, *self.added_flags]

        def run_compiler() -> None:
            source.write_text(text, encoding="utf-8")
            run([*self.toolchain.compiler, *flags, "-c", str(source), "-o", str(target)])
            self.compiled_files.append(name)

        self.object_keys[target] = self.key(flags, name, headers, text)
        self.cache.provide(target, self.object_keys[target], run_compiler)
        return target

    def optimize_together(self, objects: list[Path]) -> list[Path]:
        """Link-time optimization of the fast units. If it cannot be a separate step, the final link does it."""
        flags = [*self.link_time_flags, *ARITHMETIC_FLAGS, *PARTIAL_LINK_FLAGS, *self.added_flags]
        if not self.link_time_flags or self.toolchain.error(flags, self.toolchain.compiler):
            return objects
        if not self.toolchain.error([*flags, JUMP_ALIGNMENT_FLAG], self.toolchain.compiler):
            flags.append(JUMP_ALIGNMENT_FLAG)
        target = self.object_dir / "fast.o"
        command = [*self.toolchain.compiler, *flags, "-fPIC", *map(str, objects), "-o", str(target)]
        key = self.key(flags, *(self.object_keys[path] for path in objects))
        self.cache.provide(target, key, lambda: run(command))
        return [target]

    def build_loaders(self, package: str, loaders: dict[str, Path]) -> None:
        """Build one loader for a package and copy it for each module, whose file only has to export its PyInit_NAME."""
        members = [module for module in loaders if module.rpartition(".")[0] == package]
        # Each loader's C file also defines PyInit___init__. It is unused, and renamed so that the names do not clash.
        text = "".join(
            f"#define PyInit___init__ PyInit___init___{module.rpartition('.')[2]}\n"
            f"{read_all([loaders[module]])}#undef PyInit___init__\n"
            for module in members
        )
        first = self.link([self.compile(f"loaders_{package}", text, ["-Os"])], members[0])
        for module in members[1:]:
            shutil.copyfile(first, self.output_path(module))

    def build_c_module(self, module: str) -> None:
        texts = self.c_modules[module]
        source, *headers = texts
        self.object_dir.mkdir(parents=True, exist_ok=True)
        for name in headers:
            (self.object_dir / name).write_text(texts[name], encoding="utf-8")
        flags = [self.level(C_MODULE_LEVEL)]
        target = self.compile(Path(source).stem, texts[source], flags, digest(*texts.values()))
        # Before glibc 2.34, the functions for timers, libraries and threads are in libraries of their own.
        libraries = ["-Wl,--no-as-needed", "-lrt", "-ldl", "-lpthread"]
        self.link([target], module, libraries if self.toolchain.system == "linux" else [])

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
