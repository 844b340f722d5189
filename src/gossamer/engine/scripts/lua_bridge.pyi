"""lua_bridge.c, which is built with the compiled modules."""

from collections.abc import Callable
from typing import Any

def find_api(path: str) -> bool:
    """Resolve Lua's C API from a loaded shared library; returns whether it was found."""

class Bridge:
    """Connects one Lua runtime to the engine."""

    def __init__(
        self,
        runtime: Any,
        command: Callable[[list[bytes]], bytes],
        other: Callable[[tuple[object, ...]], bytes],
        double_text: Callable[[float], bytes],
        error_type: type[Exception],
        most_kb: int,
        may_signal: bool,
    ) -> None: ...
    def open(self, opener: Callable[[], Any]) -> Any:
        """Call `opener`, which is this library's `gossamer_lua_bridge` as loaded by the runtime."""

    def block_bytes(self) -> int:
        """The memory of Lua's small blocks, which lupa does not count."""

    def run(self, runner: int, function: int, protocol: int, keys_count: int, argv: list[bytes]) -> Any:
        """Run a function with the keys and arguments that begin at argv[3]; returns its runner's result."""
