"""Keeps a server's Lua runtimes from one test for the next: creating one takes several times as long as a short test.

A script can write to no shared table (engine/scripts/lua/sandbox.lua). It leaves behind only its arguments, the
state of `math.random` and the settings of `cjson`, which are reset here, and garbage, which is kept below a limit.
"""

from __future__ import annotations

from collections.abc import Callable

from gossamer.engine.engine import Engine
from gossamer.engine.scripts.functions import Functions
from gossamer.engine.scripts.lua import LuaSandbox
from gossamer.engine.scripts.scripting import Scripts
from gossamer.resp.writer import ReplyWriter

KEPT_BYTES_MAX = 1 << 20  # a larger runtime is dropped
GARBAGE_BYTES_MAX = 16 << 10  # collecting after every test would take a quarter of its time
RESET = b"""
math.randomseed(0)
for name, setting in pairs(cjson.new()) do
  if string.find(name, "^%a+code_") then
    cjson[name](setting())
  end
end
return 1
"""
NO_ARGUMENTS = [b"EVAL", RESET, b"0"]


class Kept:
    """A runtime, with RESET compiled in it."""

    def __init__(self, sandbox: LuaSandbox) -> None:
        self.sandbox = sandbox
        self.script = sandbox.compile(RESET)
        self.live_bytes = 0  # after the last collection


class LuaRuntimes:
    """The runtimes of one engine: one for scripts, one for functions, and the syntax checker."""

    def __init__(self, engine: Engine) -> None:
        self.engine = engine
        self.kept: dict[Scripts | Functions, Kept] = {}
        self.parser_live_bytes = 0

    def empty(self) -> None:
        """Delete all scripts and functions, and set the runtimes aside until their next use."""
        scripts, functions = self.engine.scripts, self.engine.functions
        self.set_aside(scripts, scripts.flush)
        self.set_aside(functions, functions.clear)
        parser, scripts.parser = scripts.parser, None
        if parser is not None:
            if parser.memory_bytes() > self.parser_live_bytes + GARBAGE_BYTES_MAX:
                parser.runtime.gccollect()
                self.parser_live_bytes = parser.memory_bytes()
            scripts.spare_parser = parser

    def set_aside(self, owner: Scripts | Functions, clear: Callable[[], None]) -> None:
        sandbox = owner.sandbox_if_created
        if sandbox is None or sandbox.memory_bytes() > KEPT_BYTES_MAX:
            clear()
            if owner.spare_sandbox is None:
                self.kept.pop(owner, None)
            return
        owner.sandbox_if_created = None  # or clear() would close it
        clear()
        kept = self.kept.get(owner)
        if kept is None or kept.sandbox is not sandbox:
            kept = self.kept[owner] = Kept(sandbox)
        reply = ReplyWriter(self.engine.limits.compat)
        run = sandbox.run if isinstance(owner, Scripts) else sandbox.run_registered
        run(kept.script, b"reset", 0, NO_ARGUMENTS, reply)
        assert reply.out.getvalue() == b":1\r\n", reply.out.getvalue()
        if sandbox.memory_bytes() > kept.live_bytes + GARBAGE_BYTES_MAX:
            sandbox.collect()
            kept.live_bytes = sandbox.memory_bytes()
        owner.spare_sandbox = sandbox
