"""Checks the arguments of `gossamer.open()`: each means what a user of sqlite3, diskcache or redis-py expects."""

from __future__ import annotations

import errno
import os
import re
from collections.abc import Container, Mapping

from gossamer.config.config import find_in_any_version
from gossamer.server.embedded_directory import AOF_DIRECTORY, EmbeddedDirectory

# Arguments that cannot be set: the directory determines where the server and its files are.
FIXED = frozenset(
    """host port unix_socket_path connection_pool ssl tls_port bind unixsocket dir dbfilename appendonly
    appendfilename appenddirname daemonize logfile replicaof slaveof cluster_enabled""".split()
)
# Arguments of other libraries, and what to use in their place.
EQUIVALENTS = {
    "size_limit": "use maxmemory=",
    "eviction_policy": "use maxmemory_policy=",
    "check_same_thread": "threads may always share the client",
    "isolation_level": "use db.pipeline() for transactions",
    "autocommit": "use db.pipeline() for transactions",
    "database": "use db= for the number of a database",
    "charset": "use encoding=",
    "errors": "use encoding_errors=",
}
ADDRESS = re.compile(r"[a-z][a-z+]*://.*|file:.*|(localhost|\d+(\.\d+){3})(:\d+)?|[\w.-]+:6379")


def directory_path(path: str | os.PathLike[str]) -> str:
    """The absolute path of the data directory. Raises ValueError or NotADirectoryError if `path` cannot be one."""
    name = os.fsdecode(path)
    if not name:
        raise ValueError("the path is empty")
    if EmbeddedDirectory(name).exists():  # an existing data directory is accepted whatever its name
        return os.path.realpath(name)
    if name == ":memory:":
        raise ValueError("':memory:' is not supported: for data in memory use gossamer.Server().client()")
    if ADDRESS.fullmatch(name):
        raise ValueError(
            "gossamer.open() takes a directory, not an address or URL: use redis.Redis for a server"
        )
    real = os.path.realpath(os.path.expanduser(name))
    parent, last = os.path.split(real)
    if os.path.exists(real) and not os.path.isdir(real):
        raise NotADirectoryError(errno.ENOTDIR, "A store is a directory, but this is a file", real)
    if last in (AOF_DIRECTORY, EmbeddedDirectory.NAME) and EmbeddedDirectory(parent).exists():
        raise ValueError(f"{real} is a part of a store: open {parent}")
    return real


def check_options(options: Mapping[str, object], of_client: Container[str]) -> None:
    """Raises TypeError for an unknown option, ValueError for one that would not do what its name suggests."""
    for name, value in options.items():
        if name in FIXED:
            raise ValueError(f"{name}= cannot be set for an embedded server: use `gossamer serve --dir PATH`")
        if name not in of_client and find_in_any_version(name.replace("_", "-").encode()) is None:
            advice = f": {EQUIVALENTS[name]}" if name in EQUIVALENTS else ""
            raise TypeError(
                f"{name!r} is neither an argument of redis.Redis nor a directive of redis.conf{advice}"
            )
        if not value:
            continue
        if name == "timeout":
            raise ValueError(
                "timeout= would make the server close idle connections: use socket_timeout= to limit the wait "
                "for a reply, or start_timeout= to limit the wait for the server"
            )
        if name.startswith(("ssl_", "tls_")):
            raise ValueError(
                f"{name}= would have no effect: an embedded store uses no TLS and is not encrypted"
            )
        if name in ("unixsocketperm", "unixsocketgroup"):
            raise ValueError(f"{name}= would have no effect: only the owner can use an embedded store")
