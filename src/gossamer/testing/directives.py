"""Options of the test kit's servers. Each one either takes effect or is rejected."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterable, Mapping
from copy import copy
from pathlib import Path
from typing import Any
from urllib.parse import quote

from gossamer.config.config import compat_named
from gossamer.config.keywords import lines_of, spelled
from gossamer.server.embedded_directory import EmbeddedDirectory, has_aof, import_snapshot
from gossamer.testing.runtime.host import Directory
from gossamer.testing.transport.certificates import CA_FILE, is_certificate, tls_lines

Word = str | bytes | int | float | os.PathLike[str]  # a bool is an int
Value = Word | Iterable[object] | None

# Defaults that differ from redis-server's.
DEFAULTS: dict[str, Value] = {
    "port": 0,  # a port is opened when a test asks for it
    "bind": "127.0.0.1",
    "save": "",
    "repl_diskless_sync": False,
}
PATHS = ("dir", "unixsocket")  # relative to the working directory of the caller
NEED_A_PROCESS = ("pidfile", "supervised", "syslog_enabled", "oom_score_adj", "proc_title_template")
OF_ONE_SERVER = ("unixsocket", "tls_port", "replicaof", "slaveof")  # must not be shared between servers
INTERNAL_USER = "gossamer-internal"


class Options:
    """The options that `gossamer.Server` was given. Raises ValueError for those that cannot work."""

    def __init__(
        self,
        compat: str = "redis:7.2",
        data: str | Path | None = None,
        users: Mapping[str, str] | None = None,
        tls: Any = None,
        replicas: int = 0,
        seed: int | None = None,
        **directives: Any,
    ) -> None:
        given = {name.replace("-", "_"): value for name, value in directives.items() if value is not None}
        given.update({name: os.path.abspath(os.fsdecode(given[name])) for name in PATHS if given.get(name)})
        self.compat = compat_named(compat.encode())
        self.data = Path(data).absolute() if data is not None else None
        self.users = dict(users or {})
        self.tls = tls
        self.replicas = replicas
        self.seed = seed
        self.port = int(given.pop("port", 0))
        self.dir: str | None = given.pop("dir", None) or None
        self.directives: dict[str, Value] = {**DEFAULTS, **given}
        if self.has_quorum():
            self.directives.setdefault("appendonly", True)
            self.directives.setdefault("quorum_timeout", 4)  # within redis-py's socket timeout
        self.refuse(("daemonize", "loadmodule"), "is not available in the test kit")
        if tls is not None and not is_certificate(tls):
            raise ValueError(
                "tls= takes a trustme.CA, a certificate issued by one, or (certificate, key[, ca])"
            )
        if replicas < 0 or (replicas and tls is not None):
            raise ValueError("replicas= must not be negative, and cannot be combined with tls=")
        if replicas:
            self.check_replicas(replicas)
            self.allow_replication()

    def is_plain(self) -> bool:
        """Whether they differ from the defaults in nothing but `compat`, `seed` and `port`."""
        others = (self.data, self.dir, self.tls, self.users, self.replicas)
        return self.directives == DEFAULTS and not any(others)

    def has_quorum(self) -> bool:
        return self.text("durability").lower() == "quorum"

    def check_replicas(self, replicas: int) -> None:
        if self.has_quorum() and replicas < 2:
            raise ValueError('durability="quorum" needs replicas=2 or more')

    def text(self, name: str, default: str = "") -> str:
        return spelled(self.directives.get(name, default)).decode("utf-8", "surrogateescape")

    def has(self, name: str) -> bool:
        """Whether a directive was given with a value that enables it."""
        return name in self.directives and self.text(name).lower() not in ("", "no", "0")

    def refuse(self, names: Iterable[str], reason: str) -> None:
        for name in names:
            if self.has(name):
                raise ValueError(f"{name}= {reason}")

    def login(self) -> tuple[str, str]:
        """Credentials with all permissions, for the test kit. Adds a user if the default one is restricted."""
        if "default" not in self.users:
            return "", self.text("requirepass")
        rules = self.users.setdefault(INTERNAL_USER, f"on ~* &* +@all >{os.urandom(16).hex()}")
        return INTERNAL_USER, rules.rpartition(">")[2]

    def allow_replication(self) -> None:
        """Set `masteruser` and `masterauth`, so that servers with these options can replicate each other."""
        if not (self.has("masterauth") or self.has("primaryauth")):
            user, password = self.login()
            self.directives.update(masteruser=user or None, masterauth=password or None)

    def for_replica(self, primary: tuple[str, int]) -> Options:
        """The same options for a replica, which starts empty in a temporary directory."""
        other = copy(self)
        kept = {name: value for name, value in self.directives.items() if name not in OF_ONE_SERVER}
        other.directives = {**kept, "replicaof": primary}
        other.data, other.dir, other.replicas = None, None, 0
        return other

    def lines(self, directory: Directory) -> bytes:
        """The lines of a configuration file. Other files that it needs are written into the directory."""
        lines = [lines_of(self.directives)]
        lines += [f"user {name} {rules}".encode() for name, rules in self.users.items()]
        if self.tls is not None:
            lines.append(tls_lines(self.tls, directory))
        return b"\n".join(lines)

    def url(self, port: int, directory: str) -> str:
        """The URL of a server with these options at a port of this machine."""
        if self.tls is None:
            return f"redis://127.0.0.1:{port}/0"
        authority = Path(directory, CA_FILE)
        query = f"?ssl_ca_certs={quote(str(authority))}" if authority.exists() else ""
        return f"rediss://127.0.0.1:{port}/0{query}"

    def new_directory(self) -> Directory:
        """The directory for a start, with the files of `data` in it."""
        directory = Directory(self.dir)
        if self.dir is not None:
            os.makedirs(self.dir, exist_ok=True)
        if self.data is not None:
            self.copy_data(self.data, directory.path_of(""))
        return directory

    def copy_data(self, data: Path, destination: str) -> None:
        """Copy the data files to where the server will load them."""
        snapshot = self.text("dbfilename", "dump.rdb")
        aof = self.text("appenddirname", "appendonlydir"), self.text("appendfilename", "appendonly.aof")
        names = os.listdir(data) if data.is_dir() else []
        if any(os.path.exists(os.path.join(destination, name)) for name in (*names, snapshot, *aof)):
            raise ValueError(f"data= would overwrite files in {destination}")
        if data.is_dir():
            target = os.path.join(destination, aof[0]) if f"{aof[1]}.manifest" in names else destination
            ignored = shutil.ignore_patterns(EmbeddedDirectory.NAME)
            shutil.copytree(data, target, dirs_exist_ok=True, ignore=ignored, copy_function=shutil.copyfile)
        else:
            shutil.copyfile(data, os.path.join(destination, aof[1] if data.suffix == ".aof" else snapshot))
        is_embedded = EmbeddedDirectory.NAME in names  # a snapshot there is older than the AOF
        if has_aof(destination, *aof) and (
            is_embedded or not os.path.exists(os.path.join(destination, snapshot))
        ):
            self.directives.setdefault("appendonly", True)
        if self.has("appendonly"):
            import_snapshot(destination, snapshot, *aof)
        if self.dir is not None:
            self.data = None  # later starts load the copy
