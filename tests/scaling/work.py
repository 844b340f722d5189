"""Counts the work that the sources do: a number that is the same on every machine and in every run.

Owns: a loader that puts counters into the modules of `gossamer` as they are imported: one step for each call
and each iteration of a loop, and as many as an expression walks over or copies (a search in a list, a slice,
a join). Must not know: what is run.

Invariant: install() comes before the first import of gossamer, in a process that runs the sources.
"""

from __future__ import annotations

import ast
import importlib.machinery
import sys
from collections.abc import Sized
from pathlib import Path
from types import CodeType
from typing import Any

SOURCES = Path(__file__).resolve().parents[2] / "src"
COPIED_AT_ONCE = 16  # bytes or references that are copied in the time of one step
WALKING = frozenset(("remove", "index", "count", "insert", "pop", "copy", "sort", "extend", "reverse"))
SEARCHING = frozenset(
    ("find", "rfind", "index", "count", "split", "replace", "join", "getvalue", "partition")
)
BUILDERS = frozenset(
    ("list", "tuple", "set", "dict", "frozenset", "sorted", "bytes", "bytearray", "sum", "any", "all")
)

done = [0]


def copied(value: Any) -> Any:
    """What an expression made by copying."""
    if isinstance(value, (bytes, bytearray, list, tuple, str)):
        done[0] += len(value) // COPIED_AT_ONCE
    return value


def walked(value: Any) -> Any:
    """What an expression goes through."""
    if isinstance(value, Sized):
        done[0] += len(value)
    return value


def is_in(item: Any, container: Any) -> bool:
    if isinstance(container, (list, tuple)):
        for position, other in enumerate(container):
            if other is item or other == item:
                done[0] += position
                return True
        done[0] += len(container)
        return False
    copied(container)
    return item in container


def call(owner: Any, name: str, *arguments: Any, **named: Any) -> Any:
    """A call of a method whose cost may grow with its object."""
    if isinstance(owner, list) and name in WALKING:
        if name == "pop":
            done[0] += (len(owner) - arguments[0]) // COPIED_AT_ONCE if arguments and arguments[0] >= 0 else 0
        elif name in ("remove", "index"):
            is_in(arguments[0], owner)
        elif name == "extend":
            copied(arguments[0])
        else:
            copied(owner)
    elif name in SEARCHING and not isinstance(owner, (list, dict)):
        result = getattr(owner, name)(*arguments, **named)
        if isinstance(owner, (bytes, str, bytearray)) and name != "join":
            start = arguments[1] if len(arguments) > 1 and isinstance(arguments[1], int) else 0
            until = result if name == "find" and result >= 0 else len(owner)
            done[0] += max(0, until - start) // COPIED_AT_ONCE
        else:
            copied(result)
        return result
    return getattr(owner, name)(*arguments, **named)


class Counters(ast.NodeTransformer):
    """Puts the counters in."""

    def name(self, function: str) -> ast.expr:
        return ast.Name(f"_work_{function}", ast.Load())

    def wrap(self, function: str, node: ast.expr) -> ast.expr:
        return ast.copy_location(ast.Call(self.name(function), [node], []), node)

    def count(self, body: list[ast.stmt]) -> list[ast.stmt]:
        step = ast.parse("_work_done[0] += 1").body[0]
        keep = 1 if body and isinstance(body[0], ast.Expr) and isinstance(body[0].value, ast.Constant) else 0
        return [*body[:keep], ast.copy_location(step, body[0]), *body[keep:]]

    def visit_FunctionDef(self, node: ast.FunctionDef) -> ast.AST:
        self.generic_visit(node)
        node.body = self.count(node.body)
        return node

    def visit_For(self, node: ast.For) -> ast.AST:
        self.generic_visit(node)
        node.body = self.count(node.body)
        return node

    def visit_While(self, node: ast.While) -> ast.AST:
        self.generic_visit(node)
        node.body = self.count(node.body)
        return node

    def visit_comprehension(self, node: ast.comprehension) -> ast.AST:
        self.generic_visit(node)
        node.iter = self.wrap("walked", node.iter)
        return node

    def visit_Compare(self, node: ast.Compare) -> ast.AST:
        self.generic_visit(node)
        if len(node.ops) != 1 or not isinstance(node.ops[0], (ast.In, ast.NotIn)):
            return node
        question: ast.expr = ast.Call(self.name("is_in"), [node.left, node.comparators[0]], [])
        if isinstance(node.ops[0], ast.NotIn):
            question = ast.UnaryOp(ast.Not(), question)
        return ast.copy_location(question, node)

    def visit_Subscript(self, node: ast.Subscript) -> ast.AST:
        self.generic_visit(node)
        if isinstance(node.slice, ast.Slice) and isinstance(node.ctx, ast.Load):
            return self.wrap("copied", node)
        return node

    def visit_BinOp(self, node: ast.BinOp) -> ast.AST:
        self.generic_visit(node)
        return self.wrap("copied", node) if isinstance(node.op, ast.Add) else node

    def visit_Call(self, node: ast.Call) -> ast.AST:
        self.generic_visit(node)
        function = node.func
        if isinstance(function, ast.Attribute) and function.attr in WALKING | SEARCHING:
            arguments = [function.value, ast.Constant(function.attr), *node.args]
            return ast.copy_location(ast.Call(self.name("call"), arguments, node.keywords), node)
        if isinstance(function, ast.Name) and function.id in BUILDERS:
            return self.wrap("walked", node)
        return node

    def visit_AnnAssign(self, node: ast.AnnAssign) -> ast.AST:
        if node.value is not None:
            node.value = self.visit(node.value)
        return node


class CountingLoader(importlib.machinery.SourceFileLoader):
    """Compiles the sources with counters in them; what is compiled is not kept."""

    def get_code(self, fullname: str) -> CodeType | None:
        path = self.get_filename(fullname)
        tree = Counters().visit(ast.parse(self.get_data(path), path))
        return compile(ast.fix_missing_locations(tree), path, "exec", dont_inherit=True)


def install() -> None:
    """Let every module of gossamer that is imported from now on count its work."""
    import builtins

    assert "gossamer" not in sys.modules
    for name, value in (
        ("done", done),
        ("copied", copied),
        ("walked", walked),
        ("is_in", is_in),
        ("call", call),
    ):
        setattr(builtins, f"_work_{name}", value)
    counting = importlib.machinery.FileFinder.path_hook((CountingLoader, [".py"]))

    def hook(path: str) -> Any:
        if not Path(path).is_relative_to(SOURCES):
            raise ImportError(path)
        return counting(path)

    sys.path_hooks.insert(0, hook)
    sys.path_importer_cache.clear()
    sys.path.insert(0, str(SOURCES))
