"""The Lua runtime for scripts: its creation, its sandbox, and compiling and running code in it.

Owns lupa and the Lua sources (lua/sandbox.lua defines what a script sees). Must not know what a script's commands
do: they go to a LuaHost.

lupa is the Python binding of Lua. The "host" is the server's side of a script's calls (LuaHost). The "bridge" is
lua_bridge.c, an optional faster path for those calls. The "watchdog" is a hook that calls LuaHost.tick()
periodically, so that a slow script can be noticed and killed.

Invariants: no Python object is reachable from a script (host functions live in upvalues of the sandbox, return
bytes and never raise; attribute access is denied to all Lua code); the runtime's memory is limited, and whatever the
host pushes onto Lua's stack fits in a reserve above the limit, because a Lua error there would abort the process;
bytecode is never loaded. The runtime is LuaJIT, which is faster, or Lua 5.1 if lupa lacks it. Either way, Lua 5.1
defines which scripts are valid and what they mean (`lua_source.py`).
"""

from typing import Any, Final, final

from mypy_extensions import i64

from gossamer.base.compat import Compat
from gossamer.base.errors import GossamerError
from gossamer.base.numbers import INT64_MIN
from gossamer.base.restrictions import RESTRICTIONS
from gossamer.engine.scripts.lua_source import Source
from gossamer.engine.scripts.lupa_modules import load_luajit, load_lupa
from gossamer.resp.errors import quoted
from gossamer.resp.writer import ReplyWriter

MEMORY_MAX_BYTES: Final = 1 << 30  # per runtime: a script that exceeds it fails
RESERVE_BYTES: Final = 64 << 20  # above that limit, for values pushed by the host
LARGE_BYTES: Final = 1 << 20  # a larger reply is pushed only after a memory check
FIRST_WORD: Final = 3  # index of the first key or argument in EVAL and FCALL
# Beyond this many, keys and arguments are passed in a table: Lua's C stack holds 8000 values.
WORDS_MAX: Final = 4000
NO_ROOM: Final = b"-ERR not enough memory\r\n"
COLLECTIONS_MAX: Final = 12
RUN_SCRIPT: Final = 1  # entry points, as lua_bridge.c numbers them
RUN_FUNCTION: Final = 2
LOAD_BRIDGE: Final = b"return package.loadlib(..., 'gossamer_lua_bridge')"
LIBRARIES: Final = ("bit", "cjson", "cmsgpack", "math", "struct")

# Results of LuaHost.tick: 0 to continue, or the index in ABORT_ERRORS of the error that aborts the script.
KILLED: Final = 1
FUNCTION_KILLED: Final = 2
LOAD_TIMEOUT: Final = 3
ABORT_ERRORS: Final = (
    b"Script killed by user with SCRIPT KILL.",
    b"Script killed by user with FUNCTION KILL.",
    b"FUNCTION LOAD timeout",
)


def lua_constants(compat: Compat) -> bytes:
    """The constants of a script's `redis` table, as NAME=value pairs; Valkey reports itself as Redis 7.2.4."""
    redis_version = compat.redis_version()
    words = [b"REDIS_VERSION=" + redis_version, b"REDIS_VERSION_NUM=" + version_number(redis_version)]
    if compat.lua_server_api:
        words += [b"SERVER_NAME=valkey", b"VALKEY_VERSION=" + compat.version]
        words += [b"VALKEY_VERSION_NUM=" + version_number(compat.version)]
    words.append(b"level_word:log" if compat.shows_log_level else b"level_word:debug")  # for error messages
    words.append(b"set_repl_wants:one" if compat.since_72 else b"set_repl_wants:two")
    for feature in ("lua_os_clock", "cjson_marks_arrays", "pluggable_script_engines"):
        if compat.has(feature):
            words.append(b"has:" + feature.encode())
    return b" ".join(words)


def version_number(version: bytes) -> bytes:
    """A version as Redis encodes it in one number, in decimal: 7.0.15 becomes 0x07000f."""
    major, minor, patch = (int(part) for part in version.split(b"."))
    return b"%d" % (major << 16 | minor << 8 | patch)


class ScriptError(GossamerError):
    """A script failed to compile; the message is Lua's."""


@final
class LuaFunction:
    """A Lua function: a compiled script, or a function registered by a library."""

    def __init__(self, made: Any) -> None:
        self.lupa_object: Any = made  # lupa's object, which keeps it alive
        self.number: Any = None  # its number in lua_bridge.c, once it has run


class LuaHost:
    """The server's interface for scripts. Every method returns RESP bytes, errors included, and never raises."""

    def command(self, argv: list[bytes]) -> bytes:
        """Run a command of the script; return its reply in the protocol that the script chose."""
        raise NotImplementedError

    def limits_reply(self) -> bool:
        """Whether a limit applies to the script's reply, which is then measured before it is built."""
        return False

    def accepts(self, size: object) -> bool:
        """Whether the script's reply may have `size` bytes."""
        return True

    def command_of(self, arguments: tuple[object, ...]) -> bytes:
        """command() with the arguments as the script gave them."""
        raise NotImplementedError

    def call(self, *arguments: object) -> object:
        """command_of() for calls through lupa: the most common replies are returned as ready Lua values.

        A status is returned as (text, True), and any other reply as (RESP bytes, False), in the protocol that the
        script chose.
        """
        raise NotImplementedError

    def call_many(self, arguments: Any) -> object:
        """call() with the arguments in a Lua table."""
        return self.call(*[arguments[i] for i in range(1, len(arguments) + 1)])

    def call_joined(self, text: bytes, count: int) -> object:
        """call() with the arguments joined by NUL bytes; None if an argument contains one."""
        words = text.split(b"\0")
        return self.call(*words) if len(words) == count else None

    def checked(self, text: bytes, name: bytes, is_main: bool) -> Source | bytes:
        """Check a text that is about to be compiled. Returns the error if it is invalid."""
        raise NotImplementedError

    def source(self, text: bytes, name: bytes, is_main: bool) -> object:
        """checked() for calls from Lua: the text to compile, False if it is unchanged, or (False, error)."""
        source = self.checked(text, name, is_main)
        if isinstance(source, bytes):
            return False, source
        return source.respelled() if source.changes or source.text is not text else False

    def is_debugging(self) -> bool:
        return False

    def may_use_signals(self) -> bool:
        """Whether the watchdog may install a signal handler: not inside another program's process."""
        return True

    def release_runtime(self) -> None:
        """Drop this host's reference to the runtime: they refer to each other, and that cycle is never collected."""

    def check_acl(self, *arguments: object) -> bytes:
        """redis.acl_check_cmd: the RESP integer 1 if the user may run the command, else 0."""
        raise NotImplementedError

    def log(self, level: int, text: bytes) -> None:
        raise NotImplementedError

    def sha1(self, text: bytes) -> bytes:
        raise NotImplementedError

    def double_text(self, number: object) -> bytes:
        """The digits of a `{double=number}` reply, or of a command's argument."""
        raise NotImplementedError

    def tick(self) -> int:
        """Called periodically while a script runs. Returns 0, or the index in ABORT_ERRORS that aborts it."""
        raise NotImplementedError

    def set_protocol(self, version: int) -> None:
        """redis.setresp"""
        raise NotImplementedError

    def set_replication(self, flags: int) -> None:
        """redis.set_repl"""
        raise NotImplementedError

    def register(self, name: bytes, callback: object, description: object, flags: bytes) -> bytes | None:
        """redis.register_function during a library load: returns the error, or None."""
        raise NotImplementedError


class LuaDebugger:
    """The debugger's callbacks, for lua/debugger.lua and for the script's commands. No method raises."""

    def lua_line(self, line: int, is_count: bool) -> object:
        """Called before each line of the script: returns None to continue, or a request and its argument."""
        raise NotImplementedError

    def on_lua_answer(self, text: bytes) -> object:
        """Receive Lua's response to a request; return the next request."""
        raise NotImplementedError

    def lua_source_line(self, line: int) -> bytes:
        raise NotImplementedError

    def record_text(self, text: bytes) -> None:
        """redis.debug()"""
        raise NotImplementedError

    def on_breakpoint(self) -> bool:
        """redis.breakpoint()"""
        raise NotImplementedError

    def record_call(self, argv: list[bytes]) -> None:
        """Called before the script runs a command."""
        raise NotImplementedError

    def record_refusal(self, reply: bytes) -> None:
        """Called when a command of the script is rejected."""
        raise NotImplementedError

    def record_reply(self, reply: bytes) -> None:
        """Called with the reply to a command of the script."""
        raise NotImplementedError


def deny_attributes(value: object, name: object, is_setting: bool) -> str:
    raise AttributeError("no attribute of the host is open to scripts")


class LuaSandbox:
    """One sandboxed Lua runtime. EVAL scripts and function libraries each have their own.

    `constants` are extra fields of the `redis` table, as `NAME=value` pairs.
    """

    def __init__(self, host: LuaHost, constants: bytes, for_functions: bool = False) -> None:
        luajit = load_luajit()
        lupa = luajit or load_lupa("lua51")
        self.error_type: Any = lupa.LuaError
        self.host: LuaHost = host
        self.runtime: Any = lupa.LuaRuntime(
            encoding=None,
            register_eval=False,
            register_builtins=False,
            unpack_returned_tuples=True,
            attribute_filter=deny_attributes,
            max_memory=MEMORY_MAX_BYTES + RESERVE_BYTES,
        )
        self.used_bytes: Any = self.runtime.get_memory_used
        if luajit is None:
            self.run_source("lua51")
        elif RESTRICTIONS.forbids_executable_memory:
            self.runtime.execute(b"jit.off()")
        replies = self.run_source("replies")
        bounds = self.run_source("bounds", *self.run_source("patterns"), self.run_source("conversions"))
        self.bridge: Any = None
        self.run_by_bridge: Any = None
        bridge_arguments = self.build_bridge(luajit)
        made = self.run_source(
            "sandbox",
            *replies,
            bounds,
            MEMORY_MAX_BYTES,
            self.runtime.table_from(ABORT_ERRORS),
            host.source,
            host.call,
            host.call_many,
            host.call_joined,
            host.log,
            host.sha1,
            host.tick,
            host.check_acl,
            host.set_protocol,
            host.set_replication,
            host.register,
            host.accepts,
            host.double_text,
            constants,
            for_functions,
            *bridge_arguments,
        )
        self.run_script: Any = made[0]
        self.run_function: Any = made[1]
        self.number_of: Any = made[2]
        self.compile_script: Any = made[3]
        self.load_code: Any = made[4]
        self.watch: Any = made[5]
        add_library, seal = made[6], made[7]
        self.open_debugger: Any = made[8]
        self.limit_replies: Any = made[9]
        self.compile_enclosed: Any = made[10]  # None without LuaJIT
        self.is_reply_limited: bool = False
        for name in LIBRARIES:
            add_library(name.encode(), self.runtime.compile(source_of(name), name=b"@gossamer"))
        seal()
        self.watch()

    def run_source(self, name: str, *arguments: object) -> Any:
        return self.runtime.execute(source_of(name), *arguments, name=b"@gossamer")

    def build_bridge(self, luajit: Any) -> Any:
        """Open the C fast path if it was built and lupa's library is compatible; return the sandbox's arguments."""
        nothing = (False, False, False, False, False, False)
        try:
            from gossamer.engine.scripts import lua_bridge
        except ImportError:
            return nothing
        if luajit is None or not lua_bridge.find_api(luajit.__file__):
            return nothing
        opener = self.runtime.execute(LOAD_BRIDGE, lua_bridge.__file__.encode())
        if isinstance(opener, tuple):
            return nothing
        self.bridge = lua_bridge.Bridge(
            self.runtime,
            self.host.command,
            self.host.command_of,
            self.host.double_text,
            self.error_type,
            MEMORY_MAX_BYTES // 1024,
            self.host.may_use_signals(),
        )
        self.run_by_bridge = self.bridge.run
        return self.bridge.open(opener)

    def compile(self, body: bytes) -> LuaFunction:
        """Compile a script; raises ScriptError with Lua's message."""
        if not self.has_room(len(body)):
            raise ScriptError("not enough memory")
        source = self.host.checked(body, b"@user_script", True)
        if isinstance(source, bytes):
            raise ScriptError(source.decode("utf-8", "replace"))
        try:
            made = None
            # The debugger must show only the script's own lines and locals.
            if not (source.has_dots or self.compile_enclosed is None or self.host.is_debugging()):
                made = self.compile_enclosed(source.enclosed())
            if made is None:
                made = self.compile_script(source.respelled(), source.has_dots)
        except self.error_type as error:
            raise ScriptError(str(error)) from None
        if isinstance(made, tuple):
            raise ScriptError(made[1].decode("utf-8", "replace"))
        return LuaFunction(made)

    def has_room(self, wanted_bytes: i64) -> bool:
        """Whether the host may push `wanted_bytes` onto Lua's stack, collecting garbage if needed."""
        if self.memory_bytes() + wanted_bytes <= MEMORY_MAX_BYTES:
            return True
        self.runtime.gccollect()
        return self.memory_bytes() + wanted_bytes <= MEMORY_MAX_BYTES

    def load_library(self, body: bytes) -> None:
        """Run the code of a library, which registers functions with the host. Raises ScriptError."""
        if not self.has_room(len(body)):
            raise ScriptError("Error compiling function: not enough memory")
        source = self.host.checked(body, b"@user_function", False)
        if isinstance(source, bytes):
            raise ScriptError("Error compiling function: " + source.decode("utf-8", "replace"))
        try:
            problem = self.load_code(source.respelled())
        except self.error_type as error:
            raise ScriptError(f"Error registering functions: {error}") from None
        if problem is not None:
            text = problem[1].decode("utf-8", "replace")
            if problem[0] == b"compile":
                raise ScriptError(f"Error compiling function: {text}")
            raise ScriptError(f"Error registering functions: {text}")

    def run(
        self, function: LuaFunction, name: bytes, keys_count: i64, argv: list[bytes], reply: ReplyWriter
    ) -> bool:
        """Run a compiled script and write its result, or its error. Keys and arguments begin at argv[3].

        Returns True if the result is an error from one of the script's commands, which errorstats already counts.
        """
        return self.run_by(RUN_SCRIPT, function, name, keys_count, argv, reply)

    def run_registered(
        self, function: LuaFunction, name: bytes, keys_count: i64, argv: list[bytes], reply: ReplyWriter
    ) -> bool:
        """Like run(), for a library function."""
        return self.run_by(RUN_FUNCTION, function, name, keys_count, argv, reply)

    def run_by(
        self,
        runner: i64,
        function: LuaFunction,
        name: bytes,
        keys_count: i64,
        argv: list[bytes],
        reply: ReplyWriter,
    ) -> bool:
        """Run a function through the entry point `runner` (RUN_SCRIPT or RUN_FUNCTION); the result is as in run()."""
        result: Any
        try:
            if self.host.limits_reply() != self.is_reply_limited:
                self.limit_replies(not self.is_reply_limited)
                self.is_reply_limited = not self.is_reply_limited
            if self.bridge is None:
                result = self.run_by_lupa(runner, function, keys_count, argv, reply.protocol)
            else:
                if function.number is None:
                    function.number = self.number_of(function.lupa_object)
                result = self.run_by_bridge(runner, function.number, reply.protocol, keys_count, argv)
        except self.error_type as error:  # not a script error: out of memory or C stack
            text = str(error) or "not enough memory"
            reply.error(b"ERR " + text.encode("utf-8", "replace"))
            return False
        if isinstance(result, bytes):
            reply.bulk(result)
        elif isinstance(result, tuple):
            if len(result) == 2:
                reply.raw(result[1])
                return result[0] is False
            reply.error(error_text(name, result[0], result[1], result[2], reply.compat))
            return result[3] is True
        elif result is None:
            reply.null()
        else:
            reply.integer(integer_of(result))
        return False

    def run_by_lupa(
        self, runner: i64, function: LuaFunction, keys_count: i64, argv: list[bytes], protocol: i64
    ) -> Any:
        wanted: i64 = 0
        for word in argv:
            wanted += len(word) + 64
        if not self.has_room(wanted):
            raise self.error_type("not enough memory")
        run = self.run_script if runner == RUN_SCRIPT else self.run_function
        if len(argv) - FIRST_WORD <= WORDS_MAX:
            return run(function.lupa_object, int(protocol), int(keys_count), *argv[FIRST_WORD:])
        listed = self.runtime.table_from(argv[FIRST_WORD:])
        return run(function.lupa_object, int(protocol), int(-1 - keys_count), listed)

    def debug(self, session: LuaDebugger | None) -> None:
        """Attach a debugger session, or with None detach it and restore the watchdog."""
        if session is None:
            self.open_debugger(None)
            self.restore_watchdog()
            return
        chunk = self.runtime.compile(source_of("debugger"), name=b"@gossamer")
        backends = (
            session.lua_line,
            session.on_lua_answer,
            session.lua_source_line,
            session.record_text,
            session.on_breakpoint,
        )
        self.open_debugger(chunk, *backends)

    def close(self) -> None:
        """Allow the runtime to be freed once none of its functions is referenced."""
        self.host.release_runtime()

    def collect(self) -> None:
        """Collect Lua garbage repeatedly: a long string also leaves a buffer, which each collection only halves."""
        before: i64 = self.memory_bytes()
        for _ in range(COLLECTIONS_MAX):
            self.runtime.gccollect()
            now: i64 = self.memory_bytes()
            if before - now < 1 << 20:
                return
            before = now

    def restore_watchdog(self) -> None:
        """Restore the watchdog after a script was killed."""
        self.watch()

    def memory_bytes(self) -> i64:
        used: int = self.used_bytes()
        small: int = 0 if self.bridge is None else self.bridge.block_bytes()
        return i64(used + small)


def error_text(name: bytes, text: bytes, source: Any, line: Any, compat: Compat) -> bytes:
    """The text of a script's error, with the line in the script if that is known."""
    text = quoted(text)
    if source is False or not line:
        return text
    named = name + b", " if compat.script_error_names_script else b""
    return b"%b script: %bon %b:%d." % (text, named, source, int(line))


def integer_of(number: Any) -> i64:
    """A Lua number as an integer reply: truncated, or INT64_MIN if it does not fit."""
    if isinstance(number, float):
        if not -9223372036854775808.0 <= number < 9223372036854775808.0:  # true for NaN, too
            return INT64_MIN
        return i64(int(number))
    whole: int = number
    if -(1 << 61) < whole < 1 << 61 or -(1 << 63) <= whole < 1 << 63:  # the first test needs no objects
        return i64(whole)
    return INT64_MIN


_SOURCES: Final[dict[str, bytes]] = {}


def source_of(name: str) -> bytes:
    """The text of one of the Lua sources of this package."""
    if not _SOURCES:  # read every file at once: an upgrade may replace the files under a running server
        from importlib.resources import files

        folder = files("gossamer.engine.scripts").joinpath("lua")
        _SOURCES.update({file.name: file.read_bytes() for file in folder.iterdir() if file.is_file()})
    return _SOURCES[f"{name}.lua"]
