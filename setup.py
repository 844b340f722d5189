"""Builds the wheel: compiles the hot modules with mypyc, or packs everything as plain Python.

Owns: the choice between the two modes, the compiler's flags, and the build cache under build/compiled.
Must not: import anything of gossamer (it may be half changed); the list of hot modules is read as text.
Invariants: a wheel holds every hot module compiled or none of them; which it is gets decided before any
compiling starts, and an error after that ends the build. Building unchanged sources again compiles nothing.

GOSSAMER_COMPILE=0 in the environment asks for plain Python, GOSSAMER_COMPILE=quick for a compiled build without
optimisation, which is ready sooner; GOSSAMER_CFLAGS adds flags for the C compiler.
"""

from __future__ import annotations

import ast
import hashlib
import importlib.metadata
import os
import platform
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import time
from collections.abc import Sequence
from concurrent.futures import Future, ThreadPoolExecutor, as_completed
from functools import partial
from pathlib import Path

from setuptools import Extension, setup
from setuptools.command.build_ext import build_ext
from setuptools.command.build_py import build_py

ROOT = Path(__file__).resolve().parent
SOURCES = ROOT / "src"
HOT_MODULES_FILE = SOURCES / "gossamer" / "base" / "build.py"
CACHE = ROOT / "build" / "compiled" / f"{sys.implementation.cache_tag}-{platform.machine()}"
INTRINSICS = "gossamer.base.intrinsics"
LIBRARY = "gossamer__mypyc"
# The one module in C: the quick way between scripts and the engine.
BRIDGE = "gossamer.engine.scripts.lua_bridge"

CORES = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
QUICK = os.environ.get("GOSSAMER_COMPILE") == "quick"
# Everything sits in one library: calls between modules need no indirection that lets others replace them.
# Calls into CPython go there without a jump in between.
COMMON_FLAGS = ["-g0", "-w", "-fvisibility=hidden", "-fno-plt", "-fno-lto"]
# What the time of a build buys: with -O2 and no inlining across modules, of which a command crosses ten, GET, SET and
# INCR take about 3 % more instructions, LPUSH and ZADD under 1 %, LRANGE 16 %. The rest, which is larger, takes -Og.
FAST_FLAGS = ["-O0"] if QUICK else ["-O3"]
LINK_TIME_FLAGS = [] if QUICK else [f"-flto={CORES}"]
OTHER_FLAGS = ["-O0"] if QUICK else ["-Og"]
# Each compiler run reads a megabyte of headers first, so modules share runs; and within a run calls are inlined.
UNIT_BYTES = 2_000_000


def print_line(line: str) -> None:
    print(f"gossamer: {line}", file=sys.stderr, flush=True)


def literal(name: str) -> tuple[str, ...]:
    """The value of an annotated assignment in the file that lists the hot modules."""
    for statement in ast.parse(HOT_MODULES_FILE.read_text(encoding="utf-8")).body:
        if isinstance(statement, ast.AnnAssign) and statement.value is not None:
            if isinstance(statement.target, ast.Name) and statement.target.id == name:
                value: tuple[str, ...] = ast.literal_eval(statement.value)
                return value
    raise SystemExit(f"{HOT_MODULES_FILE}: no annotated assignment to {name}")


def modules_named(list_name: str) -> set[str]:
    """The modules of a list; a name that ends in .* stands for all modules of a package and of those within it."""
    modules: set[str] = set()
    for name in literal(list_name):
        if name.endswith(".*"):
            package = name.removesuffix(".*")
            for path in SOURCES.joinpath(*package.split(".")).rglob("*.py"):
                if path.stem != "__init__":
                    modules.add(".".join(path.relative_to(SOURCES).with_suffix("").parts))
        else:
            modules.add(name)
    return modules


def hot_modules() -> list[str]:
    return sorted(modules_named("HOT_MODULES") - modules_named("COLD_MODULES"))


def source_of(module: str) -> Path:
    return SOURCES.joinpath(*module.split(".")).with_suffix(".py")


def compiler_command() -> list[str]:
    return shlex.split(os.environ.get("CC") or str(sysconfig.get_config_var("CC") or "cc"))


def for_architectures(words: list[str]) -> list[str]:
    """On macOS, ARCHFLAGS (set by cibuildwheel) replaces the `-arch NAME` pairs that Python was built with."""
    if sys.platform != "darwin" or "ARCHFLAGS" not in os.environ:
        return words
    kept = [word for before, word in zip(["", *words], words, strict=False) if "-arch" not in (before, word)]
    return kept + shlex.split(os.environ["ARCHFLAGS"])


def linker_command() -> list[str]:
    linker = shlex.split(str(sysconfig.get_config_var("LDSHARED") or "cc -shared"))
    return for_architectures(compiler_command() + linker[1:] if "CC" in os.environ else linker)


def python_flags() -> list[str]:
    """What a C file that includes Python.h needs."""
    words = f"{sysconfig.get_config_var('CFLAGS') or ''} {sysconfig.get_config_var('CCSHARED') or ''}"
    paths = sysconfig.get_paths()
    include_dirs = dict.fromkeys([paths["include"], paths["platinclude"]])
    return for_architectures(shlex.split(words)) + [f"-I{directory}" for directory in include_dirs]


def reason_not_to_compile() -> str | None:
    """None if C extensions can be built here; otherwise what is missing, for a person to read."""
    if os.environ.get("GOSSAMER_COMPILE") == "0":
        return "GOSSAMER_COMPILE=0 asks for it"
    if sys.implementation.name != "cpython":
        return f"mypyc compiles for CPython only, and this is {sys.implementation.name}"
    if os.name != "posix":
        return "the compiled build supports POSIX systems only"
    compiler = compiler_command()
    if shutil.which(compiler[0]) is None:
        return f"no C compiler found ({compiler[0]}; on Debian: apt-get install gcc)"
    if not Path(sysconfig.get_paths()["include"], "Python.h").exists():
        return "Python's C headers are missing (on Debian: apt-get install python3-dev)"
    complaint = complaint_of_compiler([])
    return f"the C compiler cannot build a Python extension ({complaint})" if complaint else None


def complaint_of_compiler(flags: list[str]) -> str | None:
    """What the compiler says when it builds the least of extensions with these flags; None if it can."""
    with tempfile.TemporaryDirectory() as directory:
        probe = Path(directory, "probe.c")
        probe.write_text("#include <Python.h>\nPyMODINIT_FUNC PyInit_probe(void) { return NULL; }\n")
        output = ["-o", str(probe.with_suffix(".so"))]
        command = [*linker_command(), *python_flags(), *flags, str(probe), *output]
        result = subprocess.run(command, capture_output=True, text=True, check=False)
        if result.returncode == 0:
            return None
        lines = (result.stderr or result.stdout).strip().splitlines()
        return lines[-1] if lines else f"exit status {result.returncode}"


def digest(*parts: bytes | str) -> str:
    state = hashlib.sha256()
    for part in parts:
        data = part.encode() if isinstance(part, str) else part
        state.update(len(data).to_bytes(8, "little") + data)
    return state.hexdigest()


def register_intrinsics() -> None:
    """Make mypyc call the C function in intrinsics.h wherever a function of intrinsics.py is called.

    This uses internals of mypyc, whose version is pinned for that.
    """
    from mypy.nodes import ARG_POS
    from mypyc.ir import ops, rtypes
    from mypyc.irbuild.specialize import specialize_function

    types = {
        "None": rtypes.none_rprimitive,
        "bool": rtypes.bool_rprimitive,
        "i64": rtypes.int64_rprimitive,
        "float": rtypes.float_rprimitive,
        "bytes": rtypes.bytes_rprimitive,
        "bytearray": rtypes.bytearray_rprimitive,
        "BytesWriter": rtypes.bytes_writer_rprimitive,
        "list": rtypes.list_rprimitive,
    }

    def type_of(annotation):
        return types.get(ast.unparse(annotation).partition("[")[0], rtypes.object_rprimitive)

    def translate(function, builder, call, _callee):
        if any(kind != ARG_POS for kind in call.arg_kinds):
            builder.error("an intrinsic takes its arguments by position", call.line)
        arguments = [
            builder.builder.coerce(
                builder.accept(argument, can_borrow=True),
                type_of(parameter.annotation),
                call.line,
                can_borrow=True,
            )
            for argument, parameter in zip(call.args, function.args.args, strict=True)
        ]
        if function.name == "lent":
            return arguments[0]
        result = type_of(function.returns)
        error = ops.ERR_MAGIC_OVERLAPPING if result.error_overlap else ops.ERR_MAGIC
        return builder.add(
            ops.CallC(f"intrinsic_{function.name}", arguments, result, False, False, error, call.line)
        )

    for node in ast.parse(source_of(INTRINSICS).read_text(encoding="utf-8")).body:
        if isinstance(node, ast.FunctionDef):
            specialize_function(f"{INTRINSICS}.{node.name}")(partial(translate, node))


class Unit:
    """Sources that one run of the C compiler reads, and how it treats them."""

    def __init__(self, name: str, sources: list[Path], flags: list[str]) -> None:
        self.name = name
        self.sources = sources
        self.flags = flags

    def size(self) -> int:
        return sum(source.stat().st_size for source in self.sources)


class CompiledModules:
    """One shared library with all hot modules, and for each a small module that loads from there."""

    def __init__(self, modules: list[str]) -> None:
        self.modules = modules
        self.c_dir = CACHE / "c"
        self.object_dir = CACHE / "objects"
        self.output_dir = CACHE / "modules"
        self.added_flags = shlex.split(os.environ.get("GOSSAMER_CFLAGS", ""))
        version = subprocess.run([*compiler_command(), "--version"], capture_output=True, check=True).stdout
        self.link_time_flags = [] if complaint_of_compiler(LINK_TIME_FLAGS) else LINK_TIME_FLAGS
        self.fast_flags = [*FAST_FLAGS, *self.link_time_flags]
        flags = [*COMMON_FLAGS, *self.fast_flags, "/", *OTHER_FLAGS, "/", *self.added_flags]
        self.toolchain = digest(
            version, *compiler_command(), *linker_command(), *python_flags(), *flags, sys.version
        )

    def key(self) -> str:
        """Changes whenever the result might: any source, any tool, any flag."""
        packages = [f"{name}={importlib.metadata.version(name)}" for name in ("mypy", "librt")]
        sources: list[bytes | str] = []
        files = [path for path in (SOURCES / "gossamer").rglob("*") if path.suffix in (".py", ".c", ".h")]
        for path in [Path(__file__), *sorted(files)]:
            sources += [str(path), path.read_bytes()]
        return digest(self.toolchain, *packages, *self.modules, *sources)

    def build(self) -> Path:
        """Leaves the compiled modules in the returned directory, laid out as they are to be installed."""
        key = self.key()
        key_file = CACHE / "key"
        if key_file.exists() and key_file.read_text() == key:
            print_line(f"{len(self.modules)} hot modules unchanged, taken from the build cache")
            return self.output_dir
        key_file.unlink(missing_ok=True)
        for stale in (self.c_dir, self.output_dir):
            shutil.rmtree(stale, ignore_errors=True)
        started = time.monotonic()
        print_line(f"translating {len(self.modules)} hot modules to C (mypyc)")
        extensions = self.translate()
        print_line(f"compiling C on {CORES} cores ({time.monotonic() - started:.0f} s so far)")
        self.compile(extensions)
        key_file.write_text(key)
        print_line(f"compiled in {time.monotonic() - started:.0f} s")
        return self.output_dir

    def translate(self) -> list[Extension]:
        from mypyc.build import mypycify

        missing = [name for name in self.modules if not source_of(name).exists()]
        if missing:
            raise SystemExit(f"HOT_MODULES names modules that do not exist: {', '.join(missing)}")
        register_intrinsics()
        os.environ["MYPYPATH"] = str(SOURCES)
        extensions: list[Extension] = mypycify(
            [
                # Not the strict rules of the project's own check: here types only have to be sound.
                "--config-file=",
                "--follow-imports=silent",
                "--disable-error-code=import-untyped",
                "--disallow-untyped-defs",
                f"--cache-dir={os.devnull}",
                *[str(source_of(name).relative_to(ROOT)) for name in self.modules],
            ],
            group_name=LIBRARY.removesuffix("__mypyc"),
            multi_file=True,
            target_dir=str(self.c_dir),
        )
        (header,) = self.c_dir.glob("__native_internal*.h")  # every module includes it
        header.write_bytes(header.read_bytes() + source_of(INTRINSICS).with_suffix(".h").read_bytes())
        return extensions

    def compile(self, extensions: list[Extension]) -> None:
        library = next(extension for extension in extensions if extension.name == LIBRARY)
        flags = [
            *python_flags(),
            f"-I{self.c_dir}",
            *[f"-I{directory}" for directory in library.include_dirs],
        ]
        headers = digest(self.toolchain, *[path.read_bytes() for path in sorted(self.c_dir.rglob("*.h"))])
        loaders = [extension for extension in extensions if extension is not library]
        units = self.library_units([Path(source) for source in library.sources])
        # The largest first, so that no core waits for the other's last one.
        units.sort(key=lambda unit: -unit.size())
        with ThreadPoolExecutor(CORES) as pool:
            jobs = [pool.submit(self.compile_unit, unit, flags, headers) for unit in units]
            packages = sorted({extension.name.rpartition(".")[0] for extension in loaders})
            loading = [pool.submit(self.build_loaders, package, loaders) for package in packages]
            loading.append(pool.submit(self.build_bridge))
            report_progress(jobs)
            self.link([job.result() for job in jobs], LIBRARY, self.link_time_flags)
            for job in loading:
                job.result()

    def library_units(self, sources: list[Path]) -> list[Unit]:
        """Neighbours stay together: modules of one package call each other most."""
        fast_names = {f"__native_{name.replace('.', '___')}.c" for name in modules_named("FAST_MODULES")}
        runtime = [source for source in sources if not source.name.startswith("__native_")]
        fast = [source for source in sources if source.name in fast_names]
        others = [source for source in sources if source not in runtime and source not in fast]
        units: list[Unit] = []
        for kind, members, flags in (
            ("fast", runtime + fast, self.fast_flags),
            ("other", others, OTHER_FLAGS),
        ):
            units.append(Unit(f"{kind}_0", [], flags))
            for source in members:
                if units[-1].size() + source.stat().st_size > UNIT_BYTES:
                    units.append(Unit(f"{kind}_{len(units)}", [], flags))
                units[-1].sources.append(source)
        return units

    def compile_unit(self, unit: Unit, flags: list[str], headers: str) -> Path:
        source = self.c_dir / f"{unit.name}.c"
        source.write_text("".join(f'#include "{path}"\n' for path in unit.sources))
        target = self.object_dir / f"{unit.name}.o"
        stamp = target.with_suffix(".key")
        key = digest(headers, *unit.flags, *[path.read_bytes() for path in unit.sources])
        if target.exists() and stamp.exists() and stamp.read_text() == key:
            return target
        target.parent.mkdir(parents=True, exist_ok=True)
        stamp.unlink(missing_ok=True)
        added = [*COMMON_FLAGS, *unit.flags, *self.added_flags]
        run([*compiler_command(), *flags, *added, "-c", str(source), "-o", str(target)])
        stamp.write_text(key)
        return target

    def build_loaders(self, package: str, loaders: list[Extension]) -> None:
        """The module that Python finds for `package.stem` only has to offer PyInit_stem: a package shares one file."""
        members = [extension for extension in loaders if extension.name.rpartition(".")[0] == package]
        source = self.c_dir / f"loaders_{package}.c"
        lines = []
        for extension in members:
            stem = extension.name.rpartition(".")[2]
            # Each file also defines the function of a package's __init__, which none of them is.
            lines.append(f"#define PyInit___init__ PyInit___init___{stem}")
            lines += [f'#include "{path}"\n#undef PyInit___init__' for path in extension.sources]
        source.write_text("\n".join(lines) + "\n")
        target = source.with_suffix(".o")
        run(
            [*compiler_command(), *python_flags(), *COMMON_FLAGS, "-Os", "-c", str(source), "-o", str(target)]
        )
        first = self.link([target], members[0].name)
        for extension in members[1:]:
            shutil.copyfile(first, self.output_path(extension.name))

    def build_bridge(self) -> Path:
        target = self.c_dir / "lua_bridge.o"
        flags = ["-O0"] if QUICK else ["-O2"]
        source = source_of(BRIDGE).with_suffix(".c")
        run(
            [
                *compiler_command(),
                *python_flags(),
                *COMMON_FLAGS,
                *flags,
                "-c",
                str(source),
                "-o",
                str(target),
            ]
        )
        # Where the C library is old, its timers stand in a library of their own.
        timers = ["-Wl,--no-as-needed", "-lrt"] if sys.platform == "linux" else []
        return self.link([target], BRIDGE, timers)

    def output_path(self, module: str) -> Path:
        target = self.output_dir.joinpath(*module.split("."))
        return target.with_name(target.name + str(sysconfig.get_config_var("EXT_SUFFIX")))

    def link(self, objects: list[Path], module: str, flags: Sequence[str] = ()) -> Path:
        target = self.output_path(module)
        target.parent.mkdir(parents=True, exist_ok=True)
        run([*linker_command(), *flags, *self.added_flags, *map(str, objects), "-o", str(target)])
        return target


def report_progress(jobs: list[Future[Path]]) -> None:
    """Return when all are done, and say every ten seconds how far they are."""
    told = time.monotonic()
    for done, _ in enumerate(as_completed(jobs), 1):
        if time.monotonic() - told > 10:
            told = time.monotonic()
            print_line(f"  {done} of {len(jobs)} parts compiled")


def run(command: list[str]) -> None:
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    if result.returncode != 0:
        raise SystemExit(f"{shlex.join(command)}\n{result.stdout}{result.stderr}")


class BuildPython(build_py):
    """Copies the sources into a directory that holds nothing from an earlier build."""

    def run(self) -> None:
        if not getattr(self, "editable_mode", False):
            shutil.rmtree(self.build_lib, ignore_errors=True)
        super().run()


class BuildExtensions(build_ext):
    """Puts the compiled modules beside the sources; an editable install stays interpreted."""

    def run(self) -> None:
        if self.inplace or getattr(self, "editable_mode", False):
            print_line("an editable install runs interpreted: edits must show at once")
            return
        shutil.copytree(CompiledModules(hot_modules()).build(), self.build_lib, dirs_exist_ok=True)

    def get_outputs(self) -> list[str]:
        return []

    def get_source_files(self) -> list[str]:
        return []


def main() -> None:
    building = any(command in sys.argv for command in ("bdist_wheel", "build", "build_ext", "install"))
    reason = reason_not_to_compile() if building else "nothing is built"
    if building and reason is not None:
        print_line(f"INTERPRETED install, about ten times slower: {reason}")
    setup(
        # The name alone: BuildExtensions makes it, and its presence marks the wheel as made for this machine.
        ext_modules=[Extension(LIBRARY, sources=[])] if reason is None else [],
        cmdclass={"build_py": BuildPython, "build_ext": BuildExtensions},
    )


main()
