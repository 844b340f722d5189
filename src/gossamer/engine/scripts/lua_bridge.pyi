"""lua_bridge.c, which setup.py builds with the compiled modules."""

from collections.abc import Callable
from typing import Any

def find_api(path: str) -> bool:
    """Take the C API of Lua from a shared library that is loaded; whether it is there."""

class Bridge:
    """Between one runtime and the engine."""

    def __init__(
        self,
        runtime: Any,
        command: Callable[[list[bytes]], bytes],
        other: Callable[[tuple[object, ...]], bytes],
        error_type: type[Exception],
        most_kb: int,
        may_signal: bool,
    ) -> None: ...
    def open(self, opener: Callable[[], Any]) -> Any:
        """Call the opener, which is `gossamer_lua_bridge` of this file as the runtime loaded it."""

    def run(self, runner: int, function: int, protocol: int, keys_count: int, argv: list[bytes]) -> Any:
        """Run a function with the keys and arguments that begin at argv[3]: what its runner answers."""
