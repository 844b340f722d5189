"""The private names of redis-py, valkey-py and asyncio that `gossamer.open()` and the test kit use, and the releases
on which that is tested. docs/design/internals.md says how to extend the ranges.

A name serves one of two purposes:

- A hook hands the library a socket that we have opened. Hooks are used in any release that has them all, because
  only they keep a test free of sockets. Otherwise the library opens the socket itself.
- A shortcut does the library's work faster, and so depends on how the library works inside. Shortcuts are used only
  in tested releases that have every name.

Invariant: embedded/, testing/ and fakeredis/ use no other private name of these libraries (tests/test_internals.py).
"""

from __future__ import annotations

import asyncio
import logging
import re
import sys
from collections.abc import Callable
from functools import cache
from importlib import import_module
from types import SimpleNamespace
from typing import Any, NamedTuple

Release = tuple[int, ...]  # the major and the minor number

TESTED: dict[str, tuple[Release, Release]] = {  # the oldest and the newest
    "cpython": ((3, 14), (3, 15)),
    "redis": ((4, 6), (8, 2)),
    "valkey": ((6, 0), (6, 2)),
}


class Names(NamedTuple):
    """Private attributes of one kind of object."""

    owner: str  # a key of samples()
    names: str
    since_redis: Release = ()  # if set, valkey-py and older releases lack them, and the code allows for that


HOOKS = (
    Names("connection", "_connect _sock _parser"),
    Names("async connection", "_connect _reader _writer _parser"),
    Names("stream reader", "_wait_for_data _loop"),
    Names("parser module", "_RESP2Parser _RESP3Parser _AsyncRESP2Parser _AsyncRESP3Parser"),
)
SHORTCUTS = (
    Names("connection", "_socket_read_size _construct_command_packer"),
    Names("connection", "_should_reconnect", (7, 0)),
    Names("connection", "_resp2_fallback _should_enable_maint_notifications", (8, 2)),
    Names("caching connection", "_conn", (5, 1)),
    Names("retry", "_retries _backoff"),
    Names("parser", "_sock _buffer"),
    Names("parser buffer", "_buffer"),
    Names("hiredis parser", "_reader", (8, 0)),
    Names("async parser", "_connected _stream _buffer _chunks"),
    Names("pool", "_lock _available_connections _in_use_connections"),
    Names("async blocking pool", "_lock _available_connections _in_use_connections", (8, 0)),
    Names("stream reader", "_buffer _maybe_resume_transport"),
)


def release_of(library: str) -> Release:
    """Empty if the library's version has an unknown form."""
    found = re.match(r"(\d+)\.(\d+)", str(getattr(import_module(library), "__version__", "")))
    return tuple(map(int, found.groups())) if found else ()


def samples(library: str) -> dict[str, Callable[[], object]]:
    """For each owner, a function that returns such an object without connecting, or None if it is not in use."""
    sync, aio = import_module(f"{library}.connection"), import_module(f"{library}.asyncio.connection")
    has_parser_module = not hasattr(sync, "PythonParser")  # redis-py 4.6 has its parsers there

    def closed(parser_class: Any) -> object:
        made = parser_class(1)
        made.on_disconnect()  # its constructor does not set every attribute
        return made

    def parser(module: Any, name: str) -> object:
        return closed(getattr(module, name) if has_parser_module else module.PythonParser)

    def parser_buffer() -> object:
        module = import_module(f"{library}._parsers.socket") if has_parser_module else sync
        return module.SocketBuffer(None, 1, None)

    def hiredis_parser() -> object:
        return closed(sync.DefaultParser) if sync.DefaultParser.__module__.endswith(".hiredis") else None

    def caching_connection() -> object:
        module = import_module(f"{library}.cache")
        return sync.CacheProxyConnection(sync.Connection(), module.DefaultCache(module.CacheConfig()), None)

    loop: Any = SimpleNamespace(get_debug=bool)
    return {
        "connection": lambda: sync.Connection(),
        "async connection": lambda: aio.Connection(),
        "caching connection": caching_connection,
        "retry": lambda: sync.Connection().retry,
        "parser module": lambda: import_module(f"{library}._parsers") if has_parser_module else None,
        "parser": lambda: parser(sync, "_RESP2Parser"),
        "parser buffer": parser_buffer,
        "hiredis parser": hiredis_parser,
        "async parser": lambda: parser(aio, "_AsyncRESP2Parser"),
        "pool": lambda: sync.ConnectionPool(),
        "async blocking pool": lambda: aio.BlockingConnectionPool(),
        "stream reader": lambda: asyncio.StreamReader(loop=loop),
    }


def missing(library: str, table: tuple[Names, ...]) -> list[str]:
    """A sentence for each name of the table that is not there."""
    sample_of, found = samples(library), []
    for owner, names, since_redis in table:
        if since_redis and (library != "redis" or release_of(library) < since_redis):
            continue
        try:
            sample = sample_of[owner]()
        except Exception as error:  # an unknown release may raise anything
            found.append(f"the {owner} cannot be created: {error!r}")
            continue
        if sample is not None:
            present = dir(sample)
            found += [f"the {owner} has no {name}" for name in names.split() if name not in present]
    return found


def untested(library: str) -> list[str]:
    """A sentence each for the library and for Python, if its release is not in TESTED."""
    releases = {library: release_of(library), sys.implementation.name: tuple(sys.version_info[:2])}
    return [
        f"{name} {'.'.join(map(str, release))} is not a tested release"
        for name, release in releases.items()
        if name not in TESTED or not TESTED[name][0] <= release <= TESTED[name][1]
    ]


def is_usable(what: str, library: str, obstacles: list[str]) -> bool:
    if obstacles:  # not a warning: results stay correct, and many test suites turn warnings into errors
        logging.getLogger("gossamer").info("Not using %s of %s: %s", what, library, "; ".join(obstacles))
    return not obstacles


@cache
def has_hooks(library: str) -> bool:
    return is_usable("the connection hooks", library, missing(library, HOOKS))


@cache
def has_shortcuts(library: str) -> bool:
    return has_hooks(library) and is_usable(
        "the shortcuts", library, untested(library) or missing(library, SHORTCUTS)
    )


def opening_method(connection_class: type) -> str:
    """The name of the public method through which a connection class always opens its socket."""
    return "connect_check_health" if hasattr(connection_class, "connect_check_health") else "connect"
