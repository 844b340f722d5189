"""Gossamer: Redis, whole, in typed Python.

PYTEST_DONT_REWRITE: else pytest warns whenever this package was imported before its plugin.
"""

from __future__ import annotations

import os

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any, Final

    from gossamer.embedded.clients import open as open
    from gossamer.embedded.clients import open_async as open_async
    from gossamer.testing.cluster import Cluster as Cluster
    from gossamer.testing.group import Group as Group
    from gossamer.testing.sentinels import SentinelGroup as SentinelGroup
    from gossamer.testing.server import Server as Server
    from gossamer.testing.server import mock_redis as mock_redis

__version__: Final = "0.9.0"

# Loaded on first use: a server that starts needs none of them.
_LAZY: Final = {
    "Cluster": "gossamer.testing.cluster",
    "Group": "gossamer.testing.group",
    "SentinelGroup": "gossamer.testing.sentinels",
    "Server": "gossamer.testing.server",
    "mock_redis": "gossamer.testing.server",
    "open": "gossamer.embedded.clients",
    "open_async": "gossamer.embedded.clients",
}


_NEWEST_TESTED_LIBRT: Final = "0.17.0"


def _check_librt() -> None:
    """Run interpreted if the compiled modules do not load with the installed librt, which other packages may choose."""
    package = os.path.dirname(__file__)
    if os.path.isdir(os.path.join(package, os.pardir, f"librt-{_NEWEST_TESTED_LIBRT}.dist-info")):
        return  # without loading the compiled library, which pytest's plugin does not need
    from importlib import import_module
    from importlib.machinery import EXTENSION_SUFFIXES

    if os.path.exists(os.path.join(package, "base", f"librt_probe{EXTENSION_SUFFIXES[0]}")):
        try:
            import_module("gossamer.base.librt_probe")
        except (AttributeError, ImportError, ValueError) as error:
            import_module("gossamer.interpreted_fallback").run_interpreted(error)


def _load(name: str) -> Any:
    module = _LAZY.get(name)
    if module is None:
        raise AttributeError(f"module 'gossamer' has no attribute {name!r}")
    from importlib import import_module

    return getattr(import_module(module), name)


_check_librt()
if not TYPE_CHECKING:  # so that type checkers report a misspelt name
    __getattr__ = _load
