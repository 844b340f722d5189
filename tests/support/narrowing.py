"""Finds attributes whose narrowed type the compiler trusts although a call may have changed them.

mypy keeps what a comparison or an assignment has implied about an attribute until the next assignment in the
same function, and mypyc relies on it: a value that is "known" to be None is read as None, and the process
hits a TypeError that the same lines never raise interpreted. Owns the search, by the types that mypy itself
gives to each expression.
"""

from __future__ import annotations

import gc
import hashlib
import os
import sys
from collections.abc import Iterable, Iterator
from functools import cache
from pathlib import Path

from mypy.build import BuildResult, BuildSource, build
from mypy.config_parser import parse_config_file
from mypy.find_sources import create_source_list
from mypy.nodes import ComparisonExpr, Expression, MemberExpr, MypyFile, NameExpr, Node, Statement
from mypy.options import Options
from mypy.types import AnyType, Instance, NoneType, Type, UnionType, get_proper_type
from mypy.version import __version__ as mypy_version

from buildtools.sources import hot_modules, source_of

ROOT = Path(__file__).resolve().parent.parent.parent
# Attributes of nodes that lead to other definitions, not to what is written there.
ELSEWHERE = frozenset(("node", "info", "def_var", "type", "unanalyzed_type", "analyzed", "__match_args__"))


def options() -> Options:
    """The project's own, without a cache: only what is checked afresh has its types."""
    made = Options()
    parse_config_file(made, lambda: None, str(ROOT / "pyproject.toml"), sys.stdout, sys.stderr)
    made.mypy_path = [str(ROOT / "src")]
    made.warn_unreachable = True
    made.export_types = True
    made.preserve_asts = True
    made.incremental = False
    made.cache_dir = "/dev/null"
    return made


def digest_of(names: Iterable[str]) -> str:
    """Of these files, and of all else that decides the result."""
    stubs = sorted(path.relative_to(ROOT) for path in (ROOT / "src").rglob("*.pyi"))
    state = hashlib.sha256(repr([sys.version, mypy_version, sorted(hot_modules()), stubs]).encode())
    for path in (ROOT / name for name in ("pyproject.toml", __file__, *names)):
        state.update(hashlib.sha256(path.read_bytes()).digest() if path.is_file() else b"-")
    return state.hexdigest()


def settled_in_package(cache_directory: Path) -> list[str]:
    """What is found in the compiled modules, and in those that they import.

    A run that finds nothing records the files that mypy has read, and is not repeated until one of them changes.
    """
    record = cache_directory / "narrowing"
    digest, *names = (record.read_text("utf-8") if record.exists() else "").split("\n")
    if digest == digest_of(names):
        return []
    cache_directory.mkdir(parents=True, exist_ok=True)
    record.write_text("")
    began_ns, wanted = record.stat().st_mtime_ns, options()
    paths = [str(source_of(module)) for module in hot_modules()]
    result = build(create_source_list(paths, wanted), wanted)
    gc.freeze()  # or pytest would scan the syntax trees several times before it exits
    found = settled(result, "gossamer")
    files = sorted(filter(os.path.isfile, (os.path.abspath(each.path) for each in result.files.values())))
    names = [file.removeprefix(f"{ROOT}{os.sep}") for file in files]
    digest = digest_of(names)
    if not found and all(os.stat(file).st_mtime_ns < began_ns for file in files):
        record.write_text("\n".join([digest, *names]), "utf-8")
    return found


def settled_in_text(text: str) -> list[str]:
    """What is found in a module of this text."""
    return settled(build([BuildSource("planted.py", "planted", text)], options()), "planted")


def settled(result: BuildResult, package: str) -> list[str]:
    """Every place, as `path:line: why`."""
    found = list(result.errors)
    for name, module in result.files.items():
        if name.split(".")[0] == package:
            for node in nodes_of(module):
                problem = problem_of(node, result.types)
                if problem:
                    found.append(f"{module.path}:{node.line}: {problem}")
    return found


def problem_of(node: Node, types: dict[Expression, Type]) -> str:
    """Why the compiled code may differ here, or nothing."""
    if isinstance(node, MemberExpr) and isinstance(get_proper_type(types.get(node)), NoneType):
        return f"{node.name} counts as None here, whatever a call has changed"
    if isinstance(node, ComparisonExpr) and node.operators[0] in ("is", "is not"):
        left, right = node.operands[:2]
        if isinstance(left, MemberExpr) and isinstance(right, NameExpr) and right.name == "None":
            known = get_proper_type(types.get(left))
            anything = isinstance(known, Instance) and known.type.fullname == "builtins.object"
            if known is not None and not anything and not isinstance(known, UnionType | AnyType | NoneType):
                return f"{left.name} counts as other than None here, whatever a call has changed"
    return ""


def nodes_of(module: MypyFile) -> Iterator[Node]:
    """Every statement and expression of a module, once."""
    waiting: list[object] = list(module.defs)
    met: set[int] = set()
    while waiting:
        node = waiting.pop()
        if isinstance(node, list | tuple):
            waiting.extend(node)
        elif isinstance(node, Expression | Statement) and id(node) not in met:
            met.add(id(node))
            yield node
            waiting.extend([getattr(node, name, None) for name in attributes_of(type(node))])


@cache
def attributes_of(kind: type) -> list[str]:
    names = {name for base in kind.__mro__ for name in base.__dict__.get("__mypyc_attrs__", ())}
    return sorted(names - ELSEWHERE)
