"""Function libraries: stored code and the functions that it registers.

Owns the libraries and functions by name, and their runtime (separate from EVAL's). `scripting.py` owns how a
function runs.

Invariants: a name belongs to one function of one library; a failed load changes nothing; `codes` holds the code of
every library, in the order in which a snapshot writes it.
"""

from __future__ import annotations

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.compat import Compat
from gossamer.base.errors import CommandError, CorruptError
from gossamer.base.quoting import split_arguments
from gossamer.engine.client import Client
from gossamer.engine.scripts.lua import LuaFunction, LuaSandbox, ScriptError, lua_constants
from gossamer.engine.scripts.run import FLAG_NAMES, NO_WRITES
from gossamer.engine.scripts.scripting import WRITES_IN_RO, EngineLuaHost, Registrar, Scripts
from gossamer.rdb.functions import dump_functions, restore_functions
from gossamer.rdb.payload import is_accepted
from gossamer.resp.errors import quoted

DUPLICATE: Final = b"Function already exists in the library"
LOAD_TIMEOUT_US: Final = 500_000
BAD_NAME: Final = (
    b"Library names can only contain letters, numbers, or underscores(_) "
    b"and must be at least one character long"
)


@final
class Function:
    """One function of a library."""

    def __init__(
        self, name: bytes, callback: LuaFunction, description: bytes | None, flags: list[bytes]
    ) -> None:
        self.name: bytes = name
        self.callback: LuaFunction = callback
        self.description: bytes | None = description
        self.flags: i64 = 0
        for flag in flags:
            self.flags |= FLAG_NAMES[flag]
        self.flag_names: list[bytes] = [name for name in FLAG_NAMES if name in flags]  # shown in this order


@final
class Library:
    """A function library: its name, its code and the functions that it registers."""

    def __init__(self, name: bytes, code: bytes) -> None:
        self.name: bytes = name
        self.code: bytes = code
        self.functions: dict[bytes, Function] = {}


class LibraryRegistrar(Registrar):
    """Adds registered functions to the library being loaded."""

    def __init__(self) -> None:
        self.library: Library | None = None

    def register(self, name: bytes, callback: object, description: object, flags: bytes) -> bytes | None:
        library = self.library
        if library is None:
            return b"redis.register_function can only be called on FUNCTION LOAD command"
        if not is_name(name):
            return BAD_NAME
        if name in library.functions:
            return DUPLICATE
        names = [flag for flag in flags.split(b",") if flag]
        for flag in names:
            if flag not in FLAG_NAMES:
                return b"unknown flag given"
        description_text = description if isinstance(description, bytes) else None
        library.functions[name] = Function(name, LuaFunction(callback), description_text, names)
        return None


def load_error(text: bytes, compat: Compat) -> bytes:
    """Reword a load error for releases with pluggable script engines, which check function names outside Lua."""
    if compat.pluggable_script_engines and text.endswith(BAD_NAME):
        return BAD_NAME.replace(b"Library", b"Function")
    return DUPLICATE if compat.pluggable_script_engines and text.endswith(DUPLICATE) else text


def is_name(name: bytes) -> bool:
    """Whether a name is not empty and has only letters, digits and underscores."""
    if not name:
        return False
    for code in name:
        if not (48 <= code <= 57 or 65 <= code <= 90 or 97 <= code <= 122 or code == 95):
            return False
    return True


def lowered(library: Library) -> set[bytes]:
    """A library's function names in lower case; function names are case-insensitive."""
    return {name.lower() for name in library.functions}


def read_metadata(code: bytes) -> tuple[bytes, bytes]:
    """The library's name, from `#!lua name=...`, and the text to compile; raises CommandError."""
    if not code.startswith(b"#!"):
        raise CommandError(b"ERR Missing library metadata")
    end = quoted(code).find(b"\n")
    if end == -1:
        raise CommandError(b"ERR Invalid library metadata")
    words = split_arguments(code[:end])
    if not words:
        raise CommandError(b"ERR Invalid library metadata")
    engine = words[0][2:]
    name: bytes | None = None
    for word in words[1:]:
        if not word.lower().startswith(b"name="):
            raise CommandError(b"ERR Invalid metadata value given: " + word)
        if name is not None:
            raise CommandError(b"ERR Invalid metadata value, name argument was given multiple times")
        name = word[5:]
    if name is None:
        raise CommandError(b"ERR Library name was not given")
    if not is_name(name):
        raise CommandError(b"ERR " + BAD_NAME)
    if engine.lower() != b"lua":
        raise CommandError(b"ERR Engine '" + engine + b"' not found")
    return name, code[end:]


@final
class Functions:
    """All libraries of one engine."""

    def __init__(self, scripts: Scripts) -> None:
        self.scripts: Scripts = scripts
        self.libraries: dict[bytes, Library] = {}
        self.functions: dict[bytes, Function] = {}  # by lower-case name
        self.codes: list[bytes] = []
        self.code_bytes: i64 = 0
        self.registrar: LibraryRegistrar = LibraryRegistrar()
        self.sandbox_if_created: LuaSandbox | None = None  # the Lua runtime, once sandbox() has created it
        self.spare_sandbox: LuaSandbox | None = None  # as in Scripts

    def sandbox(self) -> LuaSandbox:
        """The functions' Lua runtime, created on first use."""
        sandbox = self.sandbox_if_created
        if sandbox is None:
            sandbox = self.sandbox_if_created = self.spare_sandbox
            self.spare_sandbox = None
        if sandbox is None:
            host = EngineLuaHost(self.scripts, self.registrar)
            sandbox = LuaSandbox(host, lua_constants(self.scripts.limits.compat), True)
            host.sandbox = sandbox
            self.sandbox_if_created = sandbox
        return sandbox

    def memory_bytes(self) -> int:
        """The memory of the Lua runtime."""
        return 0 if self.sandbox_if_created is None else self.sandbox_if_created.memory_bytes()

    def collect(self) -> None:
        """Collect garbage in the functions' runtime."""
        if self.sandbox_if_created is not None:
            self.sandbox_if_created.collect()

    # -- libraries ----------------------------------------------------------------------------------------

    def load(self, code: bytes, replace: bool) -> bytes:
        """Load a library; return its name. Raises CommandError."""
        name, body = read_metadata(code)
        old = self.libraries.get(name)
        if old is not None and not replace:
            raise CommandError(b"ERR Library '" + name + b"' already exists")
        library = self.compile(name, code, body)
        replaced = lowered(old) if old is not None else set()
        for function in library.functions:
            if function.lower() in self.functions and function.lower() not in replaced:
                raise CommandError(b"ERR Function " + function + b" already exists")
        self.put(library)
        return name

    def compile(self, name: bytes, code: bytes, body: bytes) -> Library:
        """Run the code of a library and collect its functions; raises CommandError."""
        library = Library(name, code)
        scripts = self.scripts
        sandbox = self.sandbox()
        self.registrar.library = library
        scripts.load_until_us = self.scripts.loop_state.clock.now_us() + LOAD_TIMEOUT_US
        try:
            sandbox.load_library(body)
        except ScriptError as error:
            scripts.load_until_us = 0
            sandbox.restore_watchdog()
            raise CommandError(
                b"ERR " + load_error(str(error).encode("utf-8", "replace"), scripts.limits.compat)
            ) from None
        finally:
            scripts.load_until_us = 0
            self.registrar.library = None
        if not library.functions:
            raise CommandError(b"ERR No functions registered")
        return library

    def put(self, library: Library) -> None:
        """Add a library; it replaces one of the same name."""
        if library.name in self.libraries:
            self.remove(library.name)
        self.libraries[library.name] = library
        for function in library.functions.values():
            self.functions.setdefault(function.name.lower(), function)
        self.codes.append(library.code)
        self.code_bytes += len(library.code)

    def remove(self, name: bytes) -> None:
        library = self.libraries.pop(name, None)
        if library is None:
            raise CommandError(b"ERR Library not found")
        for function in lowered(library):
            del self.functions[function]
        self.codes.remove(library.code)
        self.code_bytes -= len(library.code)

    def clear(self) -> None:
        """Delete all libraries and discard the runtime."""
        self.libraries = {}
        self.functions = {}
        self.codes.clear()
        self.code_bytes = 0
        if self.sandbox_if_created is not None:
            self.sandbox_if_created.close()
            self.sandbox_if_created = None

    def load_all(self, codes: list[bytes]) -> None:
        """Replace all libraries with a snapshot's. If one is invalid, change nothing and raise CommandError."""
        libraries, functions, sandbox = self.libraries, self.functions, self.sandbox_if_created
        known = self.codes.copy()
        self.clear()
        try:
            for code in codes:
                self.load(code, False)
        except CommandError:
            self.libraries, self.functions, self.sandbox_if_created = libraries, functions, sandbox
            self.codes[:] = known
            self.code_bytes = sum([len(each) for each in known])
            raise

    # -- payloads -----------------------------------------------------------------------------------------

    def dump(self) -> bytes:
        """The payload of FUNCTION DUMP: every library, in the format of the emulated release."""
        return dump_functions(self.codes, self.scripts.limits.compat.dump_version)

    def restore(self, payload: bytes, policy: bytes) -> None:
        """FUNCTION RESTORE; `policy` is flush, append or replace. All or nothing. Raises CommandError."""
        if not is_accepted(payload, self.scripts.limits, False):
            raise CommandError(b"ERR DUMP payload version or checksum are wrong")
        try:
            codes = restore_functions(payload)
        except CorruptError:
            raise CommandError(b"ERR given type is not a function") from None
        arriving: dict[bytes, Library] = {}
        names: set[bytes] = set()
        for code in codes:
            name, body = read_metadata(code)
            if name in arriving or (policy == b"append" and name in self.libraries):
                raise CommandError(b"ERR Library " + name + b" already exists")
            arriving[name] = self.compile(name, code, body)
            for function in arriving[name].functions:
                if function.lower() in names:
                    raise CommandError(b"ERR Function " + function + b" already exists")
            names |= lowered(arriving[name])
        if policy != b"flush":
            for library in self.libraries.values():
                if library.name not in arriving:
                    for function in library.functions:
                        if function.lower() in names:
                            raise CommandError(b"ERR Function " + function + b" already exists")
        else:
            for name in list(self.libraries):
                self.remove(name)
        for library in arriving.values():
            self.put(library)

    # -- running ------------------------------------------------------------------------------------------

    def call(
        self, caller: Client, function: Function, argv: list[bytes], keys_count: i64, read_only: bool
    ) -> None:
        """Run a function for a client and write its reply; `argv` is the FCALL request."""
        name = function.name
        if read_only and function.flags & NO_WRITES == 0:
            raise CommandError(WRITES_IN_RO)
        scripts = self.scripts
        scripts.begin(caller, argv, name, function.flags, True)
        try:
            if self.sandbox().run_registered(function.callback, name, keys_count, argv, caller.reply):
                self.scripts.calls.statistics.is_counted = True
        finally:
            if scripts.end():
                self.sandbox().restore_watchdog()
