"""Collects mypyc's input: the compiled modules, and the declarations of the interpreted modules that they import.

mypyc runs on a copy of these files alone, so an edit that leaves them unchanged cannot change its output.
"""

import ast
import sys
from collections.abc import Iterator
from pathlib import Path

# The build requirements in pyproject.toml whose types mypyc reads. Other libraries count as untyped, so that the
# output does not depend on what else is installed.
TYPED_LIBRARIES = ("librt", "mypy_extensions", "anycrc", "xxhash")
# Not the strict rules of the project's own check: here types only have to be sound.
MYPY_CONFIG = """\
[mypy]
mypy_path = src
platform = {system}
follow_imports = silent
disable_error_code = import-untyped
disallow_untyped_defs = True
"""
UNTYPED_CONFIG = """\
[mypy-{library}.*]
follow_imports = skip
follow_imports_for_stubs = True
ignore_missing_imports = True
"""


def statements(node: ast.AST) -> Iterator[ast.AST]:
    """All statements within a node. Several times as fast as ast.walk, which also visits expressions."""
    for field in ("body", "orelse", "finalbody", "handlers", "cases"):
        for child in getattr(node, field, ()):
            yield child
            yield from statements(child)


def imported_names(module: str, tree: ast.Module) -> Iterator[str]:
    """Every name that an import in the module may refer to; `from a import b` gives `a.b`."""
    for node in statements(tree):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            if node.level:
                raise SystemExit(f"{module}, line {node.lineno}: the build cannot follow a relative import")
            yield from (f"{node.module}.{alias.name}" for alias in node.names)


def with_parents(name: str) -> list[str]:
    parts = name.split(".")
    return [".".join(parts[: end + 1]) for end in range(len(parts))]


def affects_types(function: ast.AST) -> bool:
    """Whether callers' types can depend on the body: it may define an attribute, or it makes a generator."""
    return any(
        isinstance(node, ast.Global | ast.Yield | ast.YieldFrom)
        or (isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store))
        for node in ast.walk(function)
    )


def strip_bodies(tree: ast.Module) -> None:
    """Removes docstrings, and the function bodies that no other module's types depend on."""
    ellipsis = ast.Constant(...)
    for node in statements(tree):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and not affects_types(node):
            node.body = [ast.Pass()]
        elif isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
            node.value = ellipsis


def find_source(sources: Path, module: str) -> Path | None:
    stem = sources.joinpath(*module.split("."))
    candidates = (stem / "__init__.py", stem.with_suffix(".pyi"), stem.with_suffix(".py"))
    return next((path for path in candidates if path.exists()), None)


def collect_inputs(sources: Path, compiled: list[str], system: str = sys.platform) -> dict[str, str]:
    """The text of every file that mypyc needs for these modules on that `sys.platform`, by its relative path."""
    files: dict[str, str] = {}
    libraries: set[str] = set()
    seen = set(compiled)
    pending = list(compiled)
    while pending:
        module = pending.pop()
        path = find_source(sources, module)
        if path is None:
            if module in compiled:
                raise SystemExit(f"HOT_MODULES names a module that does not exist: {module}")
            if "." not in module and not (sources / module).is_dir():
                libraries.add(module)
            continue
        text = path.read_text(encoding="utf-8")
        tree = ast.parse(text, path)
        if module not in compiled:
            strip_bodies(tree)
            text = ast.unparse(tree)
        files[f"src/{path.relative_to(sources).as_posix()}"] = text
        # The top package imports the whole test kit, for type checkers only.
        imports = imported_names(module, tree) if "." in module else ()
        found = {parent for name in (module, *imports) for parent in with_parents(name)} - seen
        seen |= found
        pending += found
    untyped = sorted(libraries - sys.stdlib_module_names - set(TYPED_LIBRARIES))
    files["mypy.ini"] = MYPY_CONFIG.format(system=system) + "".join(
        UNTYPED_CONFIG.format(library=name) for name in untyped
    )
    return dict(sorted(files.items()))
