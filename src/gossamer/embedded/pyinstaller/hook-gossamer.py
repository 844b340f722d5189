"""Tells PyInstaller what the server needs. It sees neither the imports of compiled modules nor those made by name."""

import ast
from collections.abc import Iterator
from pathlib import Path

PACKAGE = Path(__file__).parents[2]
NOT_OF_THE_SERVER = {"__main__.py", "cli", "fakeredis", "ops", "pyinstaller", "testing", "web"}
IMPORTED_BY_NAME = ["faiss", "lupa.lua51", "lupa.luajit21", "re2", "zstandard"]


def server_files(*suffixes: str) -> list[Path]:
    """Paths that begin with the package's name."""
    found = [file.relative_to(PACKAGE.parent) for file in PACKAGE.rglob("*") if file.suffix in suffixes]
    return [file for file in found if NOT_OF_THE_SERVER.isdisjoint(file.parts)]


def server_modules() -> Iterator[str]:
    for file in [
        *server_files(".py", ".so"),
        *(Path(each.name) for each in PACKAGE.parent.glob("gossamer__mypyc*")),
    ]:
        yield ".".join([*file.parent.parts, file.name.partition(".")[0]]).removesuffix(".__init__")
    for file in server_files(".py"):
        for node in ast.walk(ast.parse((PACKAGE.parent / file).read_bytes())):
            if isinstance(node, ast.Import):
                yield from (alias.name for alias in node.names)
            elif isinstance(node, ast.ImportFrom) and node.module:
                yield node.module


hiddenimports = sorted({*server_modules(), *IMPORTED_BY_NAME})
warn_on_missing_hiddenimports = False  # the libraries of extras are optional
datas = [(str(PACKAGE.parent / file), str(file.parent)) for file in server_files(".json", ".lua")]
