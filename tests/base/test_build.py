"""The lists of compiled modules name existing modules, and builds leave no files in the source tree."""

import ast
import re
from functools import cache
from pathlib import Path

import pytest

from gossamer.base import build
from gossamer.engine.scripts import lua

SOURCES = Path(__file__).resolve().parents[2] / "src"


def source_of(module: str) -> Path:
    return SOURCES.joinpath(*module.split("."))


def is_hot(module: str) -> bool:
    return any(
        module == name or (name.endswith("*") and module.startswith(name[:-1])) for name in build.HOT_MODULES
    )


def exists(name: str) -> bool:
    if name.endswith(".*"):
        return any(source_of(name.removesuffix(".*")).glob("*.py"))
    return source_of(name).with_suffix(".py").is_file()


@pytest.mark.parametrize("name", build.HOT_MODULES)
def test_a_hot_module_or_package_exists(name: str) -> None:
    assert exists(name)


@pytest.mark.parametrize("name", build.COLD_MODULES)
def test_a_module_left_out_exists_and_would_be_hot_otherwise(name: str) -> None:
    assert source_of(name).with_suffix(".py").is_file()
    assert is_hot(name)


def test_what_is_optimised_in_full_is_compiled() -> None:
    for name in build.FAST_MODULES:
        assert is_hot(name), name
        assert exists(name), name
        assert name not in build.COLD_MODULES


def test_letter_case_is_not_compiled() -> None:
    """mypyc's str.lower() gives other results than Python's."""
    assert source_of("gossamer.modules.search.text.casing").with_suffix(".py").is_file()
    assert not is_hot("gossamer.modules.search.text.casing")


def test_the_source_tree_has_no_compiled_module() -> None:
    found = [path for path in SOURCES.rglob("*") if path.suffix in (".so", ".c", ".pyd")]
    assert sorted(path.name for path in found) == ["lua_bridge.c", "socket_calls.c"]  # written by hand


@cache
def classes_in(module: str) -> dict[str, tuple[ast.ClassDef, list[str]]]:
    """The module's classes by their full names, each with the full names of its bases."""
    tree = ast.parse(source_of(module).with_suffix(".py").read_text(encoding="utf-8"))
    names = {
        alias.asname or alias.name: f"{node.module}.{alias.name}"
        for statement in tree.body
        if not isinstance(statement, ast.ClassDef | ast.FunctionDef)
        for node in ast.walk(statement)
        if isinstance(node, ast.ImportFrom)
        for alias in node.names
    }
    found = {}
    for node in tree.body:
        if isinstance(node, ast.ClassDef):
            node.body.clear()  # which would only keep the garbage collector busy
            bases = [base.id for base in node.bases if isinstance(base, ast.Name)]
            found[f"{module}.{node.name}"] = node, [names.get(base, f"{module}.{base}") for base in bases]
    return found


@pytest.mark.slow
def test_a_compiled_class_with_interpreted_subclasses_allows_them() -> None:
    """Nothing but a compiled run would notice: Python refuses to make such an object there."""
    paths = {
        ".".join(path.relative_to(SOURCES).with_suffix("").parts): path
        for path in (SOURCES / "gossamer").rglob("*.py")
    }
    compiled = {module for module in paths if is_hot(module) and module not in build.COLD_MODULES}
    extended = [
        (name, base, classes_in(home)[base][0])
        for module, path in paths.items()
        if module not in compiled and re.search(r"(?m)^class \w+[(\[]", path.read_text(encoding="utf-8"))
        for name, (_, bases) in classes_in(module).items()
        for base in bases
        if (home := base.rpartition(".")[0]) in compiled - {"gossamer.base.errors"}
        and base in classes_in(home)
    ]
    assert extended
    refused = [
        f"{name} extends {base}"
        for name, base, node in extended
        if not any("allow_interpreted_subclasses=True" in ast.unparse(each) for each in node.decorator_list)
    ]
    assert refused == []


def test_the_symbol_that_lua_loads_is_exported_by_the_bridge() -> None:
    """Only a compiled install loads it, so an interpreted run would not notice a mismatch."""
    symbol = lua.LOAD_BRIDGE.decode().split("'")[1]
    source = Path(lua.__file__).with_name("lua_bridge.c").read_text(encoding="utf-8")
    assert f'__attribute__((visibility("default"))) int {symbol}(' in source
