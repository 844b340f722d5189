"""The build translates and compiles again only what an edit can have changed, and its rewrites match mypyc's output."""

import platform
import re
import shutil
import subprocess
import sys
import sysconfig
import tomllib
import zipfile
from dataclasses import replace
from pathlib import Path

import pytest

import gossamer
from buildtools import check_c
from buildtools.inputs import TYPED_LIBRARIES, collect_inputs
from buildtools.library import CompiledModules
from buildtools.sources import INTRINSICS, ROOT, SIMD, SOURCES, hot_modules, source_of
from buildtools.toolchain import Toolchain, reason_not_to_compile, run, without_run_paths
from buildtools.units import make_units
from support.forked_python import forked_python

pytestmark = pytest.mark.sources
needs_compiler = pytest.mark.skipif(reason_not_to_compile() is not None, reason="needs a C compiler")

COMPILED = ["app.core.store", "app.front.commands"]
FILES = {
    "app/__init__.py": "from app.tools import report\n",
    "app/tools.py": "def report() -> int:\n    return 1\n",
    "app/settings.py": '''
"""Settings."""
from typing import Final
LIMIT: Final = 10
class Settings:
    def __init__(self) -> None:
        self.size = 1
def default_size() -> int:
    return 2  # comment
''',
    "app/core/__init__.py": "",
    "app/core/store.py": """
from app.settings import default_size
class Store:
    def __init__(self) -> None:
        self.name = "store"
    def size(self) -> int:
        return default_size()
""",
    "app/front/__init__.py": "",
    "app/front/commands.py": """
from app.core.store import Store
def get(store: Store) -> str:
    return "value of " + store.name
def register() -> object:
    return get
""",
}
TRANSLATE = """
import sys
import zipfile
from dataclasses import replace
from pathlib import Path
from buildtools.inputs import collect_inputs
from buildtools.translation import translate
translate(collect_inputs(Path(sys.argv[1]), sys.argv[3:]), sys.argv[3:], Path(sys.argv[2]))
"""


def write_project(directory: Path, file: str = "", old: str = "", new: str = "") -> Path:
    assert old in FILES.get(file, "")
    for name, text in FILES.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text.replace(old, new) if name == file else text)
    return directory


def units_of(python: list[str], directory: Path, *edit: str) -> dict[str, str]:
    sources, output = write_project(directory / "sources", *edit), directory / "translation"
    subprocess.run([*python, "-c", TRANSLATE, sources, output, *COMPILED], cwd=ROOT, check=True)
    return {
        unit.name: unit.text for unit in make_units(output / "c", "gossamer", COMPILED, set(COMPILED), "")
    }


@pytest.fixture(scope="module")
def python():
    with forked_python("import mypyc.build") as words:
        yield words


@pytest.fixture(scope="module")
def units(python, tmp_path_factory):
    return units_of(python, tmp_path_factory.mktemp("project"))


@pytest.mark.parametrize(
    ("file", "old", "new", "translated"),
    [
        ("app/tools.py", "report", "renamed", False),
        ("app/settings.py", "return 2", "return 3", False),
        ("app/settings.py", "# comment", "\n\n# another", False),
        ("app/settings.py", "Settings.", "Other words.", False),
        ("app/settings.py", "= 10", "= 11", True),  # mypyc copies the constant into its users
        ("app/settings.py", "self.size = 1", "self.size = 1.5", True),
        ("app/settings.py", "() -> int", "() -> float", True),
        ("app/core/store.py", "class", "\nclass", True),  # tracebacks have line numbers
    ],
)
def test_mypyc_runs_again_only_if_its_output_can_change(tmp_path, file, old, new, translated):
    before = collect_inputs(write_project(tmp_path), COMPILED)
    after = collect_inputs(write_project(tmp_path, file, old, new), COMPILED)
    assert (after != before) == translated


@pytest.mark.slow
def test_the_tools_and_the_test_kit_are_not_inputs_of_mypyc(monkeypatch):
    monkeypatch.setattr("ast.unparse", lambda tree: "")  # only the names of the files matter here
    packages = {name.split("/")[2] for name in collect_inputs(SOURCES, hot_modules()) if "/" in name}
    assert "engine" in packages
    assert not packages & {"cli", "web", "testing", "embedded", "fakeredis"}


def test_a_listed_module_that_does_not_exist_is_named(tmp_path):
    with pytest.raises(SystemExit, match=r"app\.core\.moved"):
        collect_inputs(write_project(tmp_path), ["app.core.moved"])


def test_the_libraries_whose_types_are_read_are_build_requirements():
    required = tomllib.loads((ROOT / "pyproject.toml").read_text())["build-system"]["requires"]
    assert set(TYPED_LIBRARIES) <= {requirement.partition(">")[0] for requirement in required}


@pytest.mark.processes
def test_a_new_function_and_literal_change_only_their_own_unit(python, tmp_path, units):
    added = 'return default_size()\ndef added() -> str:\n    return "a new literal"'
    edited = units_of(python, tmp_path, "app/core/store.py", "return default_size()", added)
    assert {name for name in units if edited[name] != units[name]} == {"app.core.store", "gossamer"}


@pytest.mark.processes
def test_a_new_attribute_changes_the_units_that_use_the_class(python, tmp_path, units):
    edited = units_of(python, tmp_path, "app/core/store.py", "self.name =", "self.first = 1; self.name =")
    assert edited["app.front.commands"] != units["app.front.commands"]


@pytest.mark.processes
def test_every_rewrite_matches_what_mypyc_writes(units):
    store, commands = units["app.core.store"], units["app.front.commands"]
    assert "= import_native(" in commands and commands.count("CPyImport_ImportNative(") == 1
    assert commands.count("CPy_AddTraceback(") == commands.count("CPy_TypeErrorTraceback(") == 1
    assert "RUNS_ONCE char CPyDef_commands_____top_level__" in commands
    assert "CALLED_BY_INTERPRETER static PyObject *\nstore___Store_get_name" in store
    marked = [
        part.partition("(")[0].split("___")[-1] for part in commands.split("CALLED_BY_INTERPRETER\n")[2:]
    ]
    assert marked == ["register"]  # compiled code uses `get` as a value


@pytest.mark.processes
@needs_compiler
def test_a_warning_in_an_uncalled_inline_function_fails_the_check(tmp_path):
    (tmp_path / "own.h").write_text("static inline int f(void) { int unset; return unset; }\n")
    with pytest.raises(SystemExit, match="uninitialized"):
        check_c.check(tmp_path / "own.h")


@pytest.mark.processes
@needs_compiler
@pytest.mark.skipif(shutil.which("objdump") is None, reason="needs objdump")
@pytest.mark.parametrize(("flags", "fused"), [([], False), (["-ffp-contract=fast"], True)])
def test_a_multiplication_is_not_fused_with_an_addition(tmp_path, monkeypatch, flags, fused):
    monkeypatch.setenv("GOSSAMER_BUILD_CACHE", "off")
    build = CompiledModules([], work=tmp_path, quick=True)
    processor = ["-mfma"] if platform.machine() == "x86_64" else []
    source = "double f(double a, double b, double c) { return a * b + c; }"
    compiled = build.compile("sum", source, ["-O3", *processor, *flags])
    assert (b"fmadd" in subprocess.check_output(["objdump", "-d", compiled])) == fused


@pytest.mark.processes
@pytest.mark.parametrize(("refused", "chosen"), [("-flto=*", ["-flto"]), ("-flto*", [])])
def test_a_compiler_that_refuses_a_number_of_jobs_still_optimizes_at_link_time(refused, chosen):
    linker = ["sh", "-c", f"for word; do case $word in {refused}) exit 1;; esac; done", "cc"]
    assert replace(Toolchain.native(), linker=linker).link_time_flags() == chosen


def test_a_free_threaded_python_is_not_compiled_for(monkeypatch):
    monkeypatch.delenv("GOSSAMER_COMPILE", raising=False)
    monkeypatch.setitem(sysconfig.get_config_vars(), "Py_GIL_DISABLED", 1)
    assert "free-threaded" in reason_not_to_compile()


def test_the_linker_is_not_given_the_directory_of_this_python():
    words = ["cc", "-shared", "-Wl,-rpath,/opt/python/lib", "-Wl,-rpath-link,/opt/python/lib"]
    assert without_run_paths(words) == ["cc", "-shared", "-Wl,-rpath-link,/opt/python/lib"]


@pytest.mark.processes
@needs_compiler
@pytest.mark.skipif(sys.platform != "linux", reason="needs a linker for ELF files")
def test_a_release_finds_the_builders_paths_in_a_wheel(tmp_path):
    pytest.importorskip("elftools")
    from buildtools.dist import builders_paths

    libraries = {
        "clean": ("", []),
        "text": ("/home/builder/a.c", []),
        "search": ("", ["-Wl,-rpath,/opt/lib"]),
    }
    with zipfile.ZipFile(tmp_path / "a.whl", "w") as wheel:
        for name, (text, flags) in libraries.items():
            (tmp_path / "a.c").write_text(f'const char text[] = "{text}";')
            run([*Toolchain.native().linker, *flags, str(tmp_path / "a.c"), "-o", str(tmp_path / "a.so")])
            wheel.write(tmp_path / "a.so", f"{name}.so")
    found = builders_paths(tmp_path / "a.whl", ["/home/builder"])
    assert found == ["text.so: /home/builder", "search.so: /opt/lib"]


def test_only_the_build_limits_the_libraries_that_mypy_also_needs():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    shared = [each for each in project["project"]["dependencies"] if each.startswith(("librt", "mypy"))]
    assert len(shared) == 2 and not any("<" in each for each in shared)
    (built_with,) = [each for each in project["build-system"]["requires"] if each.startswith("librt")]
    assert built_with.endswith(f",<={gossamer._NEWEST_TESTED_LIBRT}")


def test_the_probe_uses_every_part_of_librt_that_the_sources_import():
    def parts(paths):
        return {name for path in paths for name in re.findall(r"from (librt\.\w+)", path.read_text("utf-8"))}

    assert parts([SOURCES / "gossamer/base/librt_probe.py"]) == parts(SOURCES.rglob("*.py"))


@pytest.mark.processes
def test_compiled_modules_that_do_not_load_are_replaced_by_their_sources(tmp_path):
    # Another process may be writing a bytecode file, under a temporary name that is gone a moment later.
    skipped = shutil.ignore_patterns("*.so", "*.pyd", "*.pyc.*", "web")
    package = shutil.copytree(Path(gossamer.__file__).parent, tmp_path / "gossamer", ignore=skipped)
    for name in ("base/librt_probe", "base/limits", "engine/engine"):
        (package / f"{name}{sysconfig.get_config_var('EXT_SUFFIX')}").write_bytes(b"no library")
    code = """import gossamer, gossamer.base.build
with gossamer.Server() as server:
    print(gossamer.base.build.mode(), server.execute("EVAL", "return redis.call('INCR', 'n')", 0))"""
    done = subprocess.run([sys.executable, "-c", code], cwd=tmp_path, capture_output=True, text=True)
    assert done.stdout == "interpreted 1\n" and "running interpreted" in done.stderr, done.stderr


def test_c_stays_within_its_four_purposes():
    sources = set(SOURCES.rglob("*.[ch]"))
    places = (
        "base/intrinsics.h",
        "base/simd.h",
        "engine/scripts/lua_*.[ch]",
        "server/network/socket_calls.c",
    )
    assert sources == {path for place in places for path in SOURCES.glob(f"gossamer/{place}")}


@pytest.mark.parametrize("module", [INTRINSICS, SIMD])
def test_every_intrinsic_in_c_has_a_definition_in_python(module):
    python, c = source_of(module).read_text(), source_of(module).with_suffix(".h").read_text()
    defined = set(re.findall(r"^def (\w+)", python, re.MULTILINE)) - {"lent"}  # the build removes its calls
    assert set(re.findall(r"\bintrinsic_(\w+)\(", c)) == defined
