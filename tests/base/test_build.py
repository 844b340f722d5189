"""The lists of compiled modules name existing modules, and builds leave no files in the source tree."""

import ast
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
    assert [path for path in found if path.name != "lua_bridge.c"] == []  # the one that is written by hand


def classes_of_the_package() -> dict[str, tuple[ast.ClassDef, list[str]]]:
    """Every class by its full name, with the full names of its bases."""
    found: dict[str, tuple[ast.ClassDef, list[str]]] = {}
    for path in (SOURCES / "gossamer").rglob("*.py"):
        module = ".".join(path.relative_to(SOURCES).with_suffix("").parts)
        tree = ast.parse(path.read_text(encoding="utf-8"))
        names = {
            alias.asname or alias.name: f"{node.module}.{alias.name}"
            for node in ast.walk(tree)
            if isinstance(node, ast.ImportFrom)
            for alias in node.names
        }
        for node in tree.body:
            if isinstance(node, ast.ClassDef):
                bases = [base.id for base in node.bases if isinstance(base, ast.Name)]
                found[f"{module}.{node.name}"] = node, [names.get(base, f"{module}.{base}") for base in bases]
    return found


@pytest.mark.slow
def test_a_compiled_class_with_interpreted_subclasses_allows_them() -> None:
    """Nothing but a compiled run would notice: Python refuses to make such an object there."""
    classes = classes_of_the_package()
    modules = {name: name.rpartition(".")[0] for name in classes}
    compiled = {
        name for name, module in modules.items() if is_hot(module) and module not in build.COLD_MODULES
    }
    refused = [
        f"{name} extends {base}"
        for name, (_, bases) in classes.items()
        for base in bases
        if name not in compiled and base in compiled and not base.startswith("gossamer.base.errors.")
        if not any(
            "allow_interpreted_subclasses=True" in ast.unparse(d) for d in classes[base][0].decorator_list
        )
    ]
    assert refused == []


def test_the_symbol_that_lua_loads_is_exported_by_the_bridge() -> None:
    """Only a compiled install loads it, so an interpreted run would not notice a mismatch."""
    symbol = lua.LOAD_BRIDGE.decode().split("'")[1]
    source = Path(lua.__file__).with_name("lua_bridge.c").read_text(encoding="utf-8")
    assert f'__attribute__((visibility("default"))) int {symbol}(' in source
