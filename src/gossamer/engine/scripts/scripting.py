"""Script execution: the script cache, the running script, and its calls to the server.

Owns the EVAL cache, the client that runs a script's commands, and the handling of slow scripts. `lua.py` owns the
runtime; `script_commands.py` has the commands.

Invariants: one script runs at a time; the time is frozen for its commands; its writes are propagated as one
transaction; a script that has written cannot be killed; however a script ends, it leaves no state for the next one.
"""

from __future__ import annotations

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.clock import Clock
from gossamer.base.digests import sha1
from gossamer.base.errors import CommandError
from gossamer.base.limits import Limits
from gossamer.base.numbers import format_double
from gossamer.commands.arguments import integer_argument
from gossamer.commands.table import DENYOOM, NOSCRIPT, WRITE, Command
from gossamer.config.config import bounded
from gossamer.config.settings import Settings
from gossamer.engine.access.enforcing import refusal_in_script
from gossamer.engine.access.users import Acl
from gossamer.engine.client import CLIENT_ACL_RESTRICTED, CLIENT_TRACKING, Client, LoopState
from gossamer.engine.debug.settings import DebugSettings
from gossamer.engine.dispatch.calls import Calls
from gossamer.engine.dispatch.lookup import CommandTable
from gossamer.engine.interfaces import Backends
from gossamer.engine.scripts.lua import (
    FUNCTION_KILLED,
    KILLED,
    LARGE_BYTES,
    LOAD_TIMEOUT,
    MEMORY_MAX_BYTES,
    NO_ROOM,
    LuaDebugger,
    LuaFunction,
    LuaHost,
    LuaSandbox,
    ScriptError,
    lua_constants,
)
from gossamer.engine.scripts.lua_source import Source, SyntaxChecker
from gossamer.engine.scripts.run import (
    ALLOW_OOM,
    COMPATIBLE,
    NO_CLUSTER,
    NO_WRITES,
    REPLICATE_ALL,
    ScriptRun,
    command_flags,
    read_first_line,
)
from gossamer.engine.server_flags import (
    SERVER_BUSY,
    SERVER_DISK_ERROR,
    SERVER_GUARDED,
    SERVER_MAXMEMORY,
    SERVER_READ_ONLY,
    SERVER_STALE,
    SERVER_TOO_FEW_REPLICAS,
    SERVER_WRITE_PROTECTED,
    ServerFlags,
)
from gossamer.resp.errors import (
    GUARDED,
    OUT_OF_MEMORY,
    PRIMARY_DOWN,
    READ_ONLY_REPLICA,
    TOO_FEW_REPLICAS,
    WRITE_PROTECTED,
)

CACHED_BY_EVAL_MAX: Final = 500  # since Valkey 8: beyond this, the oldest EVAL scripts are evicted
NO_REQUEST: Final[list[bytes]] = []

# RESP type bytes.
BULK_MARK: Final = 36
INTEGER_MARK: Final = 58
STATUS_MARK: Final = 43
LINE_END: Final = 13

NO_COMMAND: Final = b"-ERR Please specify at least one argument for this redis lib call\r\n"
BAD_ARGUMENTS: Final = b"-ERR Lua redis lib command arguments must be strings or integers\r\n"
UNKNOWN_COMMAND: Final = b"-ERR Unknown Redis command called from script\r\n"
WRONG_ARITY: Final = b"-ERR Wrong number of args calling Redis command from script\r\n"
NOT_ALLOWED: Final = b"-ERR This Redis command is not allowed from script\r\n"
VALKEY_TEXTS: Final = {
    NO_COMMAND: b"-ERR Please specify at least one argument for this call\r\n",
    BAD_ARGUMENTS: b"-ERR Command arguments must be strings or integers\r\n",
    UNKNOWN_COMMAND: b"-ERR Unknown command called from script\r\n",
    WRONG_ARITY: b"-ERR Wrong number of args calling command from script\r\n",
}
READ_ONLY_SCRIPT: Final = b"READONLY You can not run script with write flag on readonly replica."
STALE_IN_SCRIPT: Final = b"ERR Can not execute the command on a stale replica"
WHOLE_SCRIPT_TEXTS: Final = {STALE_IN_SCRIPT: PRIMARY_DOWN, READ_ONLY_REPLICA: READ_ONLY_SCRIPT}
READ_ONLY: Final = b"-ERR Write commands are not allowed from read-only scripts.\r\n"
REPLICATED_READS: Final = frozenset((b"publish", b"spublish", b"pfcount"))  # may be propagated
NOT_RUNNING: Final = b"NOTBUSY No scripts in execution right now."
UNKILLABLE: Final = (
    b"UNKILLABLE Sorry the script already executed write commands against the dataset. You can either wait the "
    b"script termination or kill the server in a hard way using the SHUTDOWN NOSAVE command."
)
WRITES_IN_RO: Final = b"ERR Can not execute a script with write flag using *_ro command."
OOM_SCRIPT: Final = (
    b"OOM allow-oom flag is not set on the script, can not run it when used memory > 'maxmemory'"
)
BUSY_SCRIPT: Final = b"BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE."
BUSY_FUNCTION: Final = (
    b"BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE."
)


@final
class Script:
    """A compiled script."""

    def __init__(
        self, body: bytes, digest: bytes, function: LuaFunction, flags: i64, from_eval: bool
    ) -> None:
        self.body: bytes = body
        self.digest: bytes = digest  # SHA-1 in lower case
        self.function: LuaFunction = function
        self.flags: i64 = flags
        self.from_eval: bool = from_eval


class Registrar:
    """Receives the functions that a library registers. This default, for EVAL, accepts none."""

    def register(self, name: bytes, callback: object, description: object, flags: bytes) -> bytes | None:
        return b"redis.register_function can only be called on FUNCTION LOAD command"


class EngineLuaHost(LuaHost):
    """The LuaHost that connects scripts to the engine."""

    def __init__(self, scripts: Scripts, registrar: Registrar) -> None:
        self.scripts: Scripts = scripts
        self.registrar: Registrar = registrar
        self.sandbox: LuaSandbox | None = None  # the runtime that this host serves

    def register(self, name: bytes, callback: object, description: object, flags: bytes) -> bytes | None:
        return self.registrar.register(name, callback, description, flags)

    def limits_reply(self) -> bool:
        running = self.scripts.running
        return self.scripts.limits_replies or (running is not None and running.caller.is_subscribed())

    def accepts(self, size: object) -> bool:
        running = self.scripts.running
        assert isinstance(size, (int, float))
        return running is None or running.caller.reply.accepts(int(size))

    def command(self, argv: list[bytes]) -> bytes:
        try:
            reply = self.scripts.call(argv)
            if (
                len(reply) > LARGE_BYTES
                and self.sandbox is not None
                and not self.sandbox.has_room(len(reply))
            ):
                return NO_ROOM
            return reply
        except Exception as bug:
            return self.reply_internal_error(bug)

    def command_of(self, arguments: tuple[object, ...]) -> bytes:
        try:
            argv = self.scripts.words_of(arguments)
        except Exception as bug:
            return self.reply_internal_error(bug)
        return argv if isinstance(argv, bytes) else self.command(argv)

    def reply_internal_error(self, bug: Exception) -> bytes:
        self.scripts.backends.log.bug("redis.call", bug)
        return b"-ERR internal error in a command called from script\r\n"

    def call(self, *arguments: object) -> object:
        return plain_value(self.command_of(arguments))

    def checked(self, text: bytes, name: bytes, is_main: bool) -> Source | bytes:
        try:
            return self.scripts.syntax_checker().checked(text, name, is_main)
        except Exception as bug:
            self.scripts.backends.log.bug("compiling a script", bug)
            return b"internal error"

    def is_debugging(self) -> bool:
        return self.scripts.debugger is not None

    def double_text(self, number: object) -> bytes:
        assert isinstance(number, (int, float))
        return format_double(float(number), self.scripts.limits.compat)

    def may_use_signals(self) -> bool:
        return self.scripts.may_use_signals

    def release_runtime(self) -> None:
        self.sandbox = None

    def check_acl(self, *arguments: object) -> bytes:
        try:
            return self.scripts.check_acl(arguments)
        except Exception as bug:
            self.scripts.backends.log.bug("redis.acl_check_cmd", bug)
            return b":0\r\n"

    def log(self, level: int, text: bytes) -> None:
        try:
            self.scripts.backends.log.write(level, text.decode("utf-8", "replace"))
        except Exception as bug:
            self.scripts.backends.log.bug("redis.log", bug)

    def sha1(self, text: bytes) -> bytes:
        return sha1_of(text)

    def tick(self) -> int:
        try:
            return int(self.scripts.tick())
        except Exception as bug:
            self.scripts.backends.log.bug("a script's watch", bug)
            return 0

    def set_protocol(self, version: int) -> None:
        self.scripts.client.reply.protocol = int(version)

    def set_replication(self, flags: int) -> None:
        running = self.scripts.running
        if running is not None:
            running.replication = int(flags)


def fits_runtime(reply_bytes: int) -> bool:
    """Whether a script may receive a reply of this size. As in Redis, its caller's output limits do not apply."""
    return reply_bytes <= MEMORY_MAX_BYTES


def sha1_of(text: bytes) -> bytes:
    return sha1(text).hex().encode()


@final
class Scripts:
    """The scripts of one engine."""

    def __init__(
        self,
        calls: Calls,
        commands: CommandTable,
        acl: Acl,
        settings: Settings,
        debug: DebugSettings,
        client: Client,
    ) -> None:
        self.calls: Calls = calls
        self.server_flags: ServerFlags = calls.server_flags
        self.loop_state: LoopState = calls.loop_state
        self.backends: Backends = calls.backends
        self.limits: Limits = client.limits
        self.commands: CommandTable = commands
        self.acl: Acl = acl
        self.settings: Settings = settings
        self.debug: DebugSettings = debug
        self.known: dict[bytes, Script] = {}  # by lower-case SHA-1, oldest first
        self.by_body: dict[bytes, Script] = {}  # the same scripts, by their text
        self.may_use_signals: bool = True
        # Measures a script's run time if the engine's clock can be frozen.
        self.real_clock: Clock | None = None
        self.limits_replies: bool = False  # a limit applies to the output of normal clients
        self.first_tick_us: i64 = 0  # time of the running script's first tick(), on `real_clock`
        self.from_eval: i64 = 0  # number of cached scripts added by EVAL
        self.cached_bytes: i64 = 0
        self.evicted: i64 = 0
        self.running: ScriptRun | None = None
        self.sandbox_if_created: LuaSandbox | None = None  # the Lua runtime, once sandbox() has created it
        self.parser: SyntaxChecker | None = None
        # The test kit's reset() leaves the runtimes here; they count as absent until their next use.
        self.spare_sandbox: LuaSandbox | None = None
        self.spare_parser: SyntaxChecker | None = None
        self.debugger: LuaDebugger | None = None  # while a client debugs
        self.load_until_us: i64 = 0  # deadline for the library being loaded
        self.client: Client = client  # runs the scripts' commands
        self.client.deny_blocking = True
        self.client.reply.set_limit(fits_runtime)

    def sandbox(self) -> LuaSandbox:
        """The runtime, created on first use."""
        sandbox = self.sandbox_if_created
        if sandbox is None:
            sandbox = self.sandbox_if_created = self.spare_sandbox
            self.spare_sandbox = None
        if sandbox is None:
            host = EngineLuaHost(self, Registrar())
            sandbox = LuaSandbox(host, lua_constants(self.limits.compat))
            host.sandbox = sandbox
            self.sandbox_if_created = sandbox
        return sandbox

    def syntax_checker(self) -> SyntaxChecker:
        """The Lua 5.1 syntax checker, shared by scripts and functions."""
        checker = self.parser
        if checker is None:
            checker = self.spare_parser or SyntaxChecker(MEMORY_MAX_BYTES)
            self.parser = checker
        return checker

    def memory_bytes(self) -> int:
        """The memory of the Lua runtime and of the syntax checker."""
        parser = self.parser
        parsing: int = 0 if parser is None else parser.memory_bytes()
        return (
            parsing
            if self.sandbox_if_created is None
            else parsing + int(self.sandbox_if_created.memory_bytes())
        )

    def collect(self) -> None:
        """Collect Lua garbage."""
        if self.sandbox_if_created is not None:
            self.sandbox_if_created.collect()

    # -- the cache ----------------------------------------------------------------------------------------

    def load(self, body: bytes, from_eval: bool) -> Script:
        """Compile a script and cache it. Raises CommandError."""
        script = self.by_body.get(body)
        if script is not None:
            if script.from_eval and not from_eval:
                script.from_eval = False  # SCRIPT LOAD exempts it from eviction
                self.from_eval -= 1
            return script
        flags, text = read_first_line(body, self.limits.compat)
        try:
            function = self.sandbox().compile(text)
        except ScriptError as error:
            message = f"ERR Error compiling script (new function): {error}"
            raise CommandError(message.encode("utf-8", "replace")) from None
        if from_eval and self.limits.compat.evicts_eval_scripts:
            self.make_room()
        script = Script(body, sha1_of(body), function, flags, from_eval)
        self.by_body[body] = script
        self.known[script.digest] = script
        self.cached_bytes += len(body)
        if from_eval:
            self.from_eval += 1
        return script

    def make_room(self) -> None:
        """Evict the oldest script added by EVAL if there are too many."""
        if self.from_eval < CACHED_BY_EVAL_MAX:
            return
        for digest, script in self.known.items():
            if script.from_eval:
                self.evicted += 1
                self.forget(digest)
                return

    def forget(self, digest: bytes) -> None:
        script = self.known.pop(digest, None)
        if script is not None:
            del self.by_body[script.body]
            self.cached_bytes -= len(script.body)
            if script.from_eval:
                self.from_eval -= 1

    def flush(self) -> None:
        """SCRIPT FLUSH: empty the cache and discard the runtime."""
        self.known = {}
        self.by_body = {}
        self.from_eval = 0
        self.cached_bytes = 0
        if self.sandbox_if_created is not None:
            self.sandbox_if_created.close()
            self.sandbox_if_created = None

    # -- running ------------------------------------------------------------------------------------------

    def run(
        self,
        caller: Client,
        argv: list[bytes],
        keys_count: i64,
        script: Script,
        read_only: bool,
    ) -> None:
        """Run a script for a client and write its reply. argv: the command, whose keys begin at argv[3]."""
        if read_only and script.flags & (COMPATIBLE | NO_WRITES) == 0:
            raise CommandError(WRITES_IN_RO)
        flags = script.flags | NO_WRITES if read_only else script.flags
        self.begin(caller, argv, script.digest, flags, False)
        try:
            if self.sandbox().run(script.function, script.digest, keys_count, argv, caller.reply):
                self.calls.statistics.is_counted = True
        finally:
            if self.end():
                self.sandbox().restore_watchdog()

    def begin(self, caller: Client, argv: list[bytes], name: bytes, flags: i64, is_function: bool) -> None:
        """Prepare to run a script; raises CommandError if it may not run now."""
        running = ScriptRun(caller, argv, name, flags, self.loop_state.now_us, is_function)
        if not caller.is_replay_source:  # a script from the primary must run, whatever this server's state
            self.check_server_state(running)
        client = self.client
        client.caller = caller
        client.caller_request = argv
        client.db = caller.db
        client.user = caller.user
        client.set_flag(CLIENT_ACL_RESTRICTED, caller.flags & CLIENT_ACL_RESTRICTED != 0)
        client.set_flag(CLIENT_TRACKING, caller.flags & CLIENT_TRACKING != 0)
        client.reply.protocol = 2
        self.running = running
        self.first_tick_us = 0
        self.loop_state.enter_unit()

    def check_server_state(self, running: ScriptRun) -> None:
        """Raise CommandError if the server's state does not allow a script with these flags."""
        flags = running.flags
        if self.backends.cluster is not None and flags & NO_CLUSTER:
            raise CommandError(b"ERR Can not run script on cluster, 'no-cluster' flag is set.")
        does: i64 = command_flags(flags)
        if self.server_flags.bits & SERVER_MAXMEMORY and not self.backends.hooks.free_memory():
            if does & DENYOOM:
                raise CommandError(OOM_SCRIPT)
            running.out_of_memory = flags & ALLOW_OOM == 0
        refusal = self.refusal_by_state(running, does)
        if refusal is not None:
            raise CommandError(WHOLE_SCRIPT_TEXTS.get(refusal, refusal))

    def end(self) -> bool:
        """End the run of a script; return whether it was killed."""
        running = self.running
        assert running is not None
        self.running = None
        self.client.caller = None
        self.client.fieldsets = None
        self.client.caller_request = NO_REQUEST
        self.calls.statistics.nested_us += self.loop_state.leave_unit(running.started_us)
        running.caller.commands_processed += self.client.commands_processed
        self.client.commands_processed = 0
        self.server_flags.set(SERVER_BUSY, False)
        running.caller.propagate_nothing()
        return running.killed

    def words_of(self, arguments: tuple[object, ...]) -> list[bytes] | bytes:
        """Convert redis.call's arguments to a request; returns the error reply if they are invalid."""
        if not arguments:
            return self.refused(self.spelled(NO_COMMAND))
        argv: list[bytes] = []
        for argument in arguments:
            if isinstance(argument, bytes):
                argv.append(argument)
            elif isinstance(argument, float):
                argv.append(format_double(argument, self.limits.compat))
            elif isinstance(argument, int) and not isinstance(argument, bool):
                is_small = -(10**15) < argument < 10**15
                argv.append(
                    b"%d" % argument if is_small else format_double(float(argument), self.limits.compat)
                )
            else:
                return self.refused(self.spelled(BAD_ARGUMENTS))
        return argv

    def call(self, argv: list[bytes]) -> bytes:
        """Run a command of the running script; return its reply."""
        running = self.running
        if running is None:
            return NOT_ALLOWED
        debugger = self.debugger
        if debugger is not None:
            debugger.record_call(argv)
        command = self.commands.find(argv)
        if command is None or command.function is None:
            return self.refused(self.spelled(UNKNOWN_COMMAND))
        refusal = self.refusal_of(running, command, argv)
        if len(refusal) > 0:
            command.rejected_calls += 1
            return self.refused(refusal)
        client = self.client
        flags: i64 = command.flags
        if flags & WRITE:
            running.wrote = True
        if running.replication == REPLICATE_ALL:
            self.calls.call(client, command, argv)
        else:
            mark: i64 = len(self.calls.effects.waiting)
            self.calls.call(client, command, argv)
            self.calls.effects.restrict(mark, running.replication)
        writer = client.reply
        reply = NO_ROOM if writer.is_discarding else writer.out.getvalue()
        if writer.is_discarding or len(reply) > LARGE_BYTES:
            writer.renew()
            writer.set_limit(fits_runtime)
        else:
            writer.out.truncate(0)
        if debugger is not None:
            debugger.record_reply(reply)
        return reply

    def refused(self, reply: bytes) -> bytes:
        """Count an error raised outside any command, even if the script catches it. Returns the reply."""
        self.calls.statistics.count_error(reply[1:].split(maxsplit=1)[0])
        if self.debugger is not None:
            self.debugger.record_refusal(reply)
        return reply

    def refusal_of(self, running: ScriptRun, command: Command, argv: list[bytes]) -> bytes:
        """The error reply if a script may not call this command now; empty if it may."""
        arity: i64 = command.arity
        n: i64 = len(argv)
        if n != arity and (arity > 0 or n < -arity):
            return self.spelled(WRONG_ARITY)
        flags: i64 = command.flags
        if flags & NOSCRIPT and not self.debug.noscript_lifted:
            compat = self.limits.compat
            return compat.signed(NOT_ALLOWED) if compat.pluggable_script_engines else NOT_ALLOWED
        if running.flags & NO_WRITES and (flags & WRITE or command.name in REPLICATED_READS):
            return READ_ONLY
        if command.needs_replica_support and not running.caller.is_replay_source:
            unsupported = self.backends.replication.refusal(command, argv)
            if unsupported is not None:
                return b"-" + unsupported + b"\r\n"
        if (
            self.server_flags.bits & ~SERVER_MAXMEMORY == 0
            and not running.out_of_memory
            and not running.caller.flags & CLIENT_ACL_RESTRICTED
        ):
            if self.backends.cluster is None:
                return b""  # neither the server's state nor the user's rights forbid it
        if not running.caller.is_replay_source:
            refusal = self.refusal_by_state(running, flags)
            if refusal is None and running.out_of_memory and flags & DENYOOM and not running.wrote:
                refusal = OUT_OF_MEMORY
            if refusal is not None:
                return b"-" + refusal + b"\r\n"
        denied = refusal_in_script(self.acl, running.caller, command, argv, self.client.db.index, True)
        if denied is None and self.backends.cluster is not None and not running.caller.is_replay_source:
            denied = self.backends.cluster.refusal(self.client, command, argv)
        if denied is not None:
            return b"-" + denied + b"\r\n"
        return b""

    def refusal_by_state(self, running: ScriptRun, flags: i64) -> bytes | None:
        """The error if the server's state rejects a script or script command with these command flags."""
        against: i64 = self.server_flags.refusing(flags)
        if against & SERVER_STALE:
            return STALE_IN_SCRIPT
        if against & SERVER_READ_ONLY:
            return READ_ONLY_REPLICA
        if self.server_flags.bits & SERVER_WRITE_PROTECTED and flags & WRITE:
            if not running.caller.writes_to_standby:
                running.caller.note_refused_write()
                return WRITE_PROTECTED
        if against & SERVER_DISK_ERROR:
            refusal = self.backends.hooks.disk_error()
            if refusal is not None:
                return refusal
        if against & SERVER_GUARDED:
            return GUARDED
        if against & SERVER_TOO_FEW_REPLICAS and not running.wrote:
            return TOO_FEW_REPLICAS
        return None

    def spelled(self, message: bytes) -> bytes:
        """Adapt an error message to the emulated server."""
        if self.limits.compat.valkey_wording:
            return VALKEY_TEXTS.get(message, message)
        return message

    def check_acl(self, arguments: tuple[object, ...]) -> bytes:
        """redis.acl_check_cmd: whether the caller's user may run the command."""
        argv = self.words_of(arguments)
        if isinstance(argv, bytes):
            return argv
        command = self.commands.find(argv)
        if command is None:
            api = b"server" if self.limits.compat.lua_server_api else b"redis"
            return b"-ERR Invalid command passed to " + api + b".acl_check_cmd()\r\n"
        if len(argv) != command.arity and not 0 < -command.arity <= len(argv):
            if self.limits.compat.acl_check_cmd_checks_arity:
                return b"-ERR Wrong number of args for redis.acl_check_cmd()\r\n"
        running = self.running
        assert running is not None
        denied = refusal_in_script(self.acl, running.caller, command, argv, self.client.db.index, False)
        return b":1\r\n" if denied is None else b":0\r\n"

    # -- slow scripts -------------------------------------------------------------------------------------

    def tick(self) -> i64:
        """Called periodically while a script runs; serves other clients if the script is slow.

        Returns 0, or the index in ABORT_ERRORS of the error that aborts the script.
        """
        running = self.running
        if running is None:
            if self.load_until_us and self.loop_state.clock.now_us() > self.load_until_us:
                return LOAD_TIMEOUT
            return 0
        if not running.is_slow:
            now_us: i64 = self.loop_state.clock.now_us()
            self.backends.hooks.answer_cluster_pings(now_us)
            elapsed_us: i64 = now_us - running.started_us
            if self.real_clock is not None:
                real_us: i64 = self.real_clock.now_us()
                if self.first_tick_us == 0:
                    self.first_tick_us = real_us
                elapsed_us = real_us - self.first_tick_us
            if elapsed_us < bounded(self.settings.busy_reply_threshold * 1000):
                return 0
            running.is_slow = True
            self.server_flags.set(SERVER_BUSY, True)
            self.backends.log.notice(
                f"Slow script detected: still in execution after {elapsed_us // 1000} milliseconds. "
                "You can try killing the script using the SCRIPT KILL command."
            )
        if not self.backends.hooks.serve_others():
            running.killed = True
        if not running.killed:
            return 0
        return FUNCTION_KILLED if running.is_function else KILLED

    def busy_error(self) -> bytes:
        """The error that other clients get while a slow script runs."""
        running = self.running
        text = BUSY_FUNCTION if running is not None and running.is_function else BUSY_SCRIPT
        return self.limits.compat.signed(text)

    def kill(self, is_function: bool) -> None:
        """SCRIPT KILL, FUNCTION KILL; raises CommandError."""
        running = self.running
        if running is None:
            raise CommandError(NOT_RUNNING)
        if running.is_function != is_function:
            raise CommandError(self.busy_error())
        if running.wrote:
            raise CommandError(UNKILLABLE)
        running.killed = True


def plain_value(reply: bytes) -> object:
    """Decode a bulk string, integer, null or status for LuaHost.call(); any other reply is returned with False."""
    mark: i64 = reply[0]
    if mark == BULK_MARK:
        begin: i64 = 2
        while i64(reply[begin]) != LINE_END:
            begin += 1
        if begin + 2 == len(reply):
            return False
        return reply[begin + 2 : -2]
    if mark == INTEGER_MARK:
        return int(reply[1:-2])
    if mark == STATUS_MARK:
        return reply[1:-2], True
    return reply, False


def keys_of(argv: list[bytes]) -> i64:
    """Parse numkeys (argv[2]); raises CommandError."""
    count: i64 = integer_argument(argv[2])
    if count > len(argv) - 3:
        raise CommandError(b"ERR Number of keys can't be greater than number of args")
    if count < 0:
        raise CommandError(b"ERR Number of keys can't be negative")
    return count
