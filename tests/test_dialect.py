"""Traps of compiled code that types and interpreted tests do not show.

mypyc gives a name one type per function, and lets only compiled classes extend a compiled class. Where either is wrong
at run time the compiled code raises TypeError; the same lines run well interpreted. See also check_narrowing.py.
"""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from gossamer.base.build import COLD_MODULES, HOT_MODULES

pytestmark = pytest.mark.sources

SOURCES = Path(__file__).resolve().parent.parent / "src"


def compiled_sources() -> Iterator[Path]:
    for name in HOT_MODULES:
        path = SOURCES.joinpath(*name.removesuffix(".*").split("."))
        yield from path.rglob("*.py") if name.endswith(".*") else [path.with_suffix(".py")]


def statements(root: ast.AST) -> Iterator[ast.AST]:
    """Like ast.walk, but much faster, because it leaves out the expressions."""
    nodes = [root]
    for node in nodes:
        yield node
        for block in ("body", "handlers", "orelse", "finalbody", "cases"):
            nodes += getattr(node, block, ())


def shared_exception_names(function: ast.FunctionDef) -> Iterator[str]:
    """One name for exceptions of different types: it has the first one's type in all handlers."""
    types: dict[str, set[str]] = {}
    for node in statements(function):
        if isinstance(node, ast.ExceptHandler) and node.name and node.type:
            types.setdefault(node.name, set()).add(ast.unparse(node.type))
    for name, kinds in types.items():
        if len(kinds) > 1:
            yield f"{function.name}: {name} is {' and '.join(sorted(kinds))}"


def traps(source: str) -> list[str]:
    if source.count("except") < 2:  # saves parsing most files
        return []
    functions = [node for node in statements(ast.parse(source)) if isinstance(node, ast.FunctionDef)]
    return [trap for function in functions for trap in shared_exception_names(function)]


def module_of(path: Path) -> str:
    return ".".join(path.relative_to(SOURCES).with_suffix("").parts)


def closed_classes(module: str, source: str) -> Iterator[str]:
    """The classes that only compiled classes may extend; exceptions are open to all."""
    for node in statements(ast.parse(source)):
        if isinstance(node, ast.ClassDef):
            is_open = any("allow_interpreted_subclasses" in ast.unparse(each) for each in node.decorator_list)
            is_exception = any(ast.unparse(base).endswith(("Exception", "Error")) for base in node.bases)
            if not is_open and not is_exception:
                yield f"{module}.{node.name}"


def extended_classes(source: str) -> Iterator[str]:
    """The classes of other modules that the classes of a source extend."""
    imported: dict[str, str] = {}
    for node in statements(ast.parse(source)):
        if isinstance(node, ast.ImportFrom):
            imported.update({each.asname or each.name: f"{node.module}.{each.name}" for each in node.names})
        elif isinstance(node, ast.ClassDef):
            yield from [imported[name] for name in map(ast.unparse, node.bases) if name in imported]


@pytest.mark.slow
def test_no_interpreted_class_extends_a_closed_one() -> None:
    compiled = {path for path in compiled_sources() if module_of(path) not in COLD_MODULES}
    closed = {name for path in compiled for name in closed_classes(module_of(path), path.read_text("utf-8"))}
    assert "gossamer.engine.engine.Engine" in closed and "gossamer.base.disk.Disk" not in closed
    interpreted = {*SOURCES.rglob("*.py"), *Path(__file__).parent.rglob("*.py")} - compiled
    found = {
        str(path): closed.intersection(extended_classes(source))
        for path in interpreted
        if re.search(r"class\s+\w+\s*[(\[]", source := path.read_text("utf-8"))
    }
    assert {name: classes for name, classes in found.items() if classes} == {}


@pytest.mark.slow
def test_no_name_is_bound_to_exceptions_of_different_types() -> None:
    found = {str(path): traps(path.read_text(encoding="utf-8")) for path in compiled_sources()}
    assert len(found) > 200
    assert {path: trap for path, trap in found.items() if trap} == {}


def test_a_shared_name_of_exceptions_is_seen() -> None:
    body = "try: ...\n  except KeyError as e: ...\n  except ValueError as e: ..."
    assert len(traps(f"def f(a):\n  {body}\n")) == 1
