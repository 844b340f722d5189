"""lupa's Lua libraries, each loaded so that it finds its own functions.

All of them export the same names. If a program has loaded one of them with global symbols, as fakeredis does,
ours would call the functions of that one, with a Lua state of another kind.
"""

import sys
from importlib import import_module
from typing import Any, Final

OWN_SYMBOLS_FIRST: Final = 8  # RTLD_DEEPBIND, which the linker of glibc has


def load_lupa(name: str) -> Any:
    """The module of one Lua: "luajit21", "lua51"."""
    full_name = "lupa." + name
    if full_name in sys.modules or sys.platform != "linux":
        return import_module(full_name)
    flags = sys.getdlopenflags()
    sys.setdlopenflags(flags | OWN_SYMBOLS_FIRST)
    try:
        return import_module(full_name)
    finally:
        sys.setdlopenflags(flags)


def load_luajit() -> Any:
    """The module of LuaJIT; None where lupa was built without it, as for macOS."""
    try:
        return load_lupa("luajit21")
    except ImportError:
        return None
