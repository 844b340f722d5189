"""Where the sources are, and which of them gossamer/base/build.py lists."""

import ast
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
SOURCES = ROOT / "src"
HOT_MODULES_FILE = SOURCES / "gossamer" / "base" / "build.py"
INTRINSICS = "gossamer.base.intrinsics"
SIMD = "gossamer.base.simd"
LUA_BRIDGE = "gossamer.engine.scripts.lua_bridge"
SOCKET_CALLS = "gossamer.server.network.socket_calls"
C_MODULES = (LUA_BRIDGE, SOCKET_CALLS)  # extension modules that are written in C


def listed_names(name: str) -> tuple[str, ...]:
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
    for name in listed_names(list_name):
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
