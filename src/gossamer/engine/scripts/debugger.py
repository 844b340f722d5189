"""The Lua debugger, which speaks the protocol of `redis-cli --ldb`.

Owns a session: the script's lines, breakpoints, and replies to debugger commands. Variables are shown by the part
written in Lua (lua/debugger.lua). Must not know how the client is reached: DebuggerBackend does that.

A session is the client's EVAL after SCRIPT DEBUG YES or SYNC. Each reply is an array of status lines; the last
contains <endsession> and is followed by the script's reply.
"""

from __future__ import annotations

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.base.numbers import is_int64, leading_integer
from gossamer.base.quoting import quote
from gossamer.engine.client import Client
from gossamer.engine.interfaces import DebuggerBackend
from gossamer.engine.scripts.lua import LuaDebugger
from gossamer.engine.scripts.run import read_first_line
from gossamer.engine.scripts.scripting import Script, Scripts

DEBUG_OFF: Final = 0
DEBUG_FORKED: Final = 1  # SCRIPT DEBUG YES: in a forked child
DEBUG_SYNC: Final = 2  # SCRIPT DEBUG SYNC: in this process, blocking other clients

BREAKPOINTS_MAX: Final = 64
MAX_LEN_BYTES: Final = 256  # default limit for a printed value; see `maxlen`
LEAST_MAX_LEN_BYTES: Final = 60
CONTEXT_LINES: Final = 5
ALL_LINES: Final = 1_000_000
UNKNOWN: Final = b"<error> Unknown Redis Lua debugger command or wrong number of arguments."
CALLED: Final = b"redis.breakpoint() called"
ABORTED: Final = b"script aborted for user request"
GONE: Final = b"timeout during Lua debugging with client closing connection"
REDIS_WORDS: Final = (b"r", b"redis")  # debugger commands that run a server command
VALKEY_WORDS: Final = (b"v", b"valkey", b"server", b"r", b"redis")
LINE_BREAKS: Final = bytes.maketrans(b"\r\n", b"  ")

HELP: Final = (
    b"Debugger commands (the first letter is enough):",
    b"step, next          Advance by one line.",
    b"continue            Resume until a breakpoint is hit or the script ends.",
    b"list [line [span]]  Source near a line (0: the current one), span lines each way.",
    b"whole               The entire source.",
    b"print [name]        One variable (also KEYS or ARGV), or every local.",
    b"break [line]        Set a breakpoint. -line clears it, 0 clears all, nothing lists them.",
    b"trace               The call stack.",
    b"eval <code>         Evaluate Lua; it does not see the script's locals.",
    b"redis <command>     Send a command to the server.",
    b"maxlen [bytes]      Shorten printed values; 0 prints them in full.",
    b"abort               End the script. After SCRIPT DEBUG SYNC its writes remain.",
    b"help                This text.",
    b"In a script, redis.debug(...) prints here and redis.breakpoint() pauses.",
)

VALKEY_LINES: Final = {
    UNKNOWN: b"<error> Unknown Lua debugger command or wrong number of arguments.",
    CALLED: b"server.breakpoint() called",
}


@final
class ScriptDebugger(LuaDebugger):
    """One debugging session."""

    def __init__(self, scripts: Scripts, backend: DebuggerBackend, body: bytes) -> None:
        self.scripts: Scripts = scripts
        self.backend: DebuggerBackend = backend
        self.lines: list[bytes] = body.rstrip(b"\r\n").split(b"\n")
        self.is_valkey: bool = scripts.limits.compat.valkey_wording
        self.breakpoints: list[i64] = []
        self.stops_next: bool = True
        self.stops_by_script: bool = False  # redis.breakpoint() was called
        self.current_line: i64 = 0
        self.max_len_bytes: i64 = MAX_LEN_BYTES
        self.max_len_hint_shown: bool = False
        self.pending_lines: list[bytes] = []  # not sent yet
        self.running_since_us: i64 = scripts.loop_state.clock.now_us()

    # -- callbacks from Lua ----------------------------------------------------------------------------------

    def lua_line(self, line: int, is_count: bool) -> object:
        return self.on_line(i64(int(line)), is_count)

    def on_lua_answer(self, text: bytes) -> object:
        return self.on_answer(text)

    def lua_source_line(self, line: int) -> bytes:
        return self.source_line(i64(int(line)))

    # -- output -------------------------------------------------------------------------------------------

    def log_line(self, line: bytes) -> None:
        self.pending_lines.append(line.translate(LINE_BREAKS))

    def spelled(self, line: bytes) -> bytes:
        """Adapt a message to the emulated server (Redis or Valkey)."""
        return VALKEY_LINES.get(line, line) if self.is_valkey else line

    def log_shortened(self, line: bytes) -> None:
        """Output a line, truncated if it is too long."""
        limit = int(self.max_len_bytes)
        if limit and len(line) > limit:
            self.log_line(line[:limit] + b" ...")
            if not self.max_len_hint_shown:
                self.max_len_hint_shown = True
                self.log_line(b"<hint> The above reply was trimmed. Use 'maxlen 0' to disable trimming.")
        else:
            self.log_line(line)

    def send(self) -> None:
        if self.pending_lines:
            lines = [b"*%d\r\n" % len(self.pending_lines)]
            lines += [b"+" + line + b"\r\n" for line in self.pending_lines]
            self.pending_lines = []
            self.backend.write(b"".join(lines))

    def source_line(self, number: i64) -> bytes:
        """A source line with its current-line and breakpoint markers."""
        if not 1 <= number <= len(self.lines):
            return b"<out of range source code line>"
        mark = b"->" if number == self.current_line else b"  "
        mark += b"#" if number in self.breakpoints else b" "
        return b"%b%-3d %b" % (mark, number, self.lines[number - 1])

    def list_source(self, around: i64, context: i64) -> None:
        middle: i64 = around if around > 0 else self.current_line
        for number in range(max(1, int(middle - context)), min(len(self.lines), int(middle + context)) + 1):
            self.log_line(self.source_line(number))

    # -- stops --------------------------------------------------------------------------------------------

    def on_line(self, line: i64, is_count: bool) -> tuple[bytes, bytes] | None:
        """Hook called before each line, or periodically within a long one.

        Returns None to continue, or a request for lua/debugger.lua.
        """
        self.current_line = line
        is_breakpoint: bool = self.stops_by_script or line in self.breakpoints
        reason = b"step over"
        if is_count:
            elapsed_us: i64 = self.scripts.loop_state.clock.now_us() - self.running_since_us
            limit_ms: i64 = self.scripts.settings.busy_reply_threshold
            if self.stops_next or is_breakpoint or elapsed_us < (limit_ms or 5000) * 1000:
                return None
            reason = b"timeout reached, infinite loop?"
        elif is_breakpoint:
            reason = self.spelled(CALLED) if self.stops_by_script else b"break point"
        elif not self.stops_next:
            return None
        self.stops_next = False
        self.stops_by_script = False
        self.log_line(b"* Stopped at %d, stop reason = %b" % (line, reason))
        self.log_line(self.source_line(line))
        return self.serve(is_count)

    def on_answer(self, text: bytes) -> tuple[bytes, bytes] | None:
        """Send the NUL-separated lines that lua/debugger.lua answered, and serve the next debugger command."""
        for line in text.split(b"\0"):
            self.log_shortened(line)
        return self.serve(False)

    def serve(self, is_endless: bool) -> tuple[bytes, bytes] | None:
        """Serve debugger commands until one resumes the script or needs Lua."""
        while True:
            self.send()
            argv = self.backend.read()
            if argv is None:
                self.breakpoints = []
                return (b"abort", GONE) if is_endless else None
            if not argv:
                continue
            word = argv[0].lower()
            if word in (b"s", b"step", b"n", b"next", b"c", b"continue"):
                self.stops_next = word[:1] != b"c"
                self.running_since_us = self.scripts.loop_state.clock.now_us()
                return None
            if word in (b"a", b"abort"):
                return b"abort", ABORTED
            if word in (b"t", b"trace"):
                return b"trace", b""
            if word in (b"e", b"eval"):
                return b"eval", b" ".join(argv[1:])
            if word in (b"p", b"print"):
                return (b"variable", argv[1]) if len(argv) == 2 else (b"variables", b"")
            self.answer(word, argv)

    def answer(self, word: bytes, argv: list[bytes]) -> None:
        """Serve a debugger command that does not need Lua."""
        if word in (b"h", b"help"):
            for line in HELP:
                self.log_line(self.spelled(line))
        elif word in (b"l", b"list"):
            context = leading_integer(argv[2]) if len(argv) > 2 else CONTEXT_LINES
            self.list_source(leading_integer(argv[1]) if len(argv) > 1 else 0, context)
        elif word in (b"w", b"whole"):
            self.list_source(1, ALL_LINES)
        elif word in (b"b", b"break"):
            self.change_breakpoints(argv)
        elif word in (b"m", b"maxlen"):
            self.change_max_len(argv)
        elif len(argv) > 1 and word in (VALKEY_WORDS if self.is_valkey else REDIS_WORDS):
            self.stops_next = True  # so that the command and its reply are shown
            self.scripts.call(argv[1:])
            self.stops_next = False
        else:
            self.log_line(self.spelled(UNKNOWN))

    def change_breakpoints(self, argv: list[bytes]) -> None:
        """break [line] [-line] [0] ..."""
        if len(argv) == 1:
            if not self.breakpoints:
                self.log_line(b"No breakpoints set. Use 'b <line>' to add one.")
                return
            self.log_line(b"%d breakpoints set:" % len(self.breakpoints))
            for number in self.breakpoints:
                self.log_line(self.source_line(number))
        for word in argv[1:]:
            number = leading_integer(word)
            if not is_int64(word):
                self.log_line(b"Invalid argument:'" + word + b"'")
            elif number == 0:
                self.breakpoints = []
                self.log_line(b"All breakpoints removed.")
            elif number < 0:
                if -number in self.breakpoints:
                    self.breakpoints.remove(-number)
                    self.log_line(b"Breakpoint removed.")
                else:
                    self.log_line(b"No breakpoint in the specified line.")
            elif len(self.breakpoints) == BREAKPOINTS_MAX:
                self.log_line(b"Too many breakpoints set.")
            elif number > len(self.lines) or number in self.breakpoints:
                self.log_line(b"Wrong line number.")
            else:
                self.breakpoints.append(number)
                self.list_source(number, 1)

    def change_max_len(self, argv: list[bytes]) -> None:
        """maxlen [bytes]"""
        if len(argv) == 2:
            limit = leading_integer(argv[1])
            self.max_len_bytes = limit if limit <= 0 else max(limit, LEAST_MAX_LEN_BYTES)
            self.max_len_hint_shown = True
        if self.max_len_bytes > 0:
            self.log_line(b"<value> replies are truncated at %d bytes." % self.max_len_bytes)
        else:
            self.log_line(b"<value> replies are unlimited.")

    # -- script events ------------------------------------------------------------------------------------

    def record_text(self, text: bytes) -> None:
        """redis.debug()"""
        self.log_shortened(b"<debug> line %d: %b" % (self.current_line, text))

    def on_breakpoint(self) -> bool:
        """redis.breakpoint()"""
        self.stops_by_script = True
        return True

    def record_call(self, argv: list[bytes]) -> None:
        """Show a command that the script is about to run, while stepping."""
        if self.stops_next:
            self.log_line((b"<command> " if self.is_valkey else b"<redis> ") + b" ".join(argv))

    def record_refusal(self, reply: bytes) -> None:
        """Show the error of a rejected command, while stepping."""
        if self.stops_next:
            self.log_line(b"<error> " + reply[1:-2].removeprefix(b"ERR "))

    def record_reply(self, reply: bytes) -> None:
        """Show the reply of a command, while stepping."""
        if self.stops_next:
            if reply[:1] == b"-":
                self.log_line(b"<error> " + reply[:-2])
            self.log_shortened(b"<reply> " + shown_reply(reply, 0)[0])


def shown_reply(reply: bytes, at: int) -> tuple[bytes, int]:
    """Format a reply for the debugger; also returns the offset of the next one."""
    end = reply.index(b"\r\n", at)
    mark = reply[at : at + 1]
    line = reply[at + 1 : end]
    after = end + 2
    if mark in (b"+", b"-"):
        return quote(mark + line), after
    if mark == b"$":
        size = int(line)
        if size < 0:
            return b"NULL", after
        return quote(reply[after : after + size]), after + size + 2
    if mark == b"_":
        return b"(null)", after
    if mark == b"#":
        return b"#true" if line == b"t" else b"#false", after
    if mark == b",":
        return b"(double) " + line, after
    if mark in (b"*", b"~", b"%"):
        return shown_items(reply, mark, int(line), after)
    return line, after


def shown_items(reply: bytes, mark: bytes, count: int, at: int) -> tuple[bytes, int]:
    """The elements of an array, set or map."""
    if count < 0:
        return b"NULL", at
    pieces: list[bytes] = []
    for _ in range(count):
        piece, at = shown_reply(reply, at)
        if mark == b"%":
            value, at = shown_reply(reply, at)
            piece += b" => " + value
        pieces.append(piece)
    opening, closing = {b"*": (b"[", b"]"), b"~": (b"~(", b")"), b"%": (b"{", b"}")}[mark]
    return opening + b",".join(pieces) + closing, at


def debug_script(
    scripts: Scripts, caller: Client, argv: list[bytes], keys_count: i64, read_only: bool
) -> None:
    """Scripts.run() under the debugger."""
    backend = scripts.backends.debugger
    if not backend.begin(caller, caller.debug_mode == DEBUG_FORKED):
        caller.propagate_nothing()
        return
    out = caller.reply.out
    mark: i64 = len(out)
    debugger = ScriptDebugger(scripts, backend, argv[1])
    try:
        script = scripts.load(argv[1], True)
        scripts.debugger = debugger
        function = scripts.sandbox().compile(
            read_first_line(script.body, scripts.limits.compat)[1]
        )  # compiled again: under the debugger, no speed-up prologue is added to the source
        script = Script(script.body, script.digest, function, script.flags, True)
        scripts.sandbox().debug(debugger)
        scripts.run(caller, argv, keys_count, script, read_only)
    except CommandError as error:
        out.truncate(mark)
        caller.reply.error(error.message)
    finally:
        scripts.debugger = None
        scripts.sandbox().debug(None)
    debugger.log_line(b"<endsession>")
    debugger.send()
    reply = out.getvalue()[mark:]
    out.truncate(mark)
    backend.end(reply)
