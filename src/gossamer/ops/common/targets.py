"""The targets of the tools: addresses, how to log in, and names for both.

Owns the syntax of targets and the file of names. Must not know what a tool does there. Makes no connections.

    10.0.0.1            10.0.0.1:7000         :7000           [::1]:7000        /run/redis.sock
    ada:secret@host     secret@host           host:7000/secret (as in redis-stat)
    redis://ada:secret@host:7000/2            rediss://... for TLS    valkey://  valkeys://  unix:///run/redis.sock
    sentinel://host:26379/mymaster            a primary as its Sentinels know it
    @orders                                   an entry of the file of names

The file of names is TOML, in $GOSSAMER_TARGETS or ~/.config/gossamer/targets.toml:

    [orders]
    seeds = ["10.0.0.1:6379", "10.0.0.2:6379"]
    user = "operator"
    password-command = "pass show redis/orders"    # or: password = "..."
    tls = true                                     # with ca-file, cert-file, key-file if they are needed
    sentinel = "mymaster"                          # the seeds are Sentinels, and this is the primary's name
    read-only = true                               # the shell and the monitor change nothing there
    via = "ssh://ada@jump"                         # the route to all nodes; $GOSSAMER_VIA for all systems
"""

from __future__ import annotations

import os
import re
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final
from urllib.parse import unquote, urlsplit

DEFAULT_PORT: Final = 6379
SENTINEL_PORT: Final = 26379
PORT_MAX: Final = 65535
PASSWORD_VARIABLE: Final = "REDISCLI_AUTH"
VIA_VARIABLE: Final = "GOSSAMER_VIA"
PASSWORD_COMMAND_TIMEOUT_S: Final = 60
SCHEMES: Final = {"redis": False, "valkey": False, "rediss": True, "valkeys": True, "sentinel": False}
NAMED_KEYS: Final = frozenset(
    ("seeds", "user", "password", "password-command", "tls", "ca-file", "cert-file", "key-file")
    + ("sentinel", "read-only", "via")
)


def without_passwords(text: str) -> str:
    """Hide the passwords in a text, so that it can be logged: `redis://ada:***@host`."""
    text = re.sub(r"(://[^/\s:@]*):\S*@", r"\1:***@", text)
    text = re.sub(r"((?:redis|valkey|sentinel)s?://)[^\s:@/]+@", r"\1***@", text)
    return re.sub(r"(^|\s)([^\s:@/]+):(?!//)[^\s@]+@(?=\S)", r"\1\2:***@", text)


class PlaceError(Exception):
    """Something is wrong with a place that the user named; the text contains no password."""

    def __init__(self, text: str) -> None:
        super().__init__(without_passwords(text))


class TargetError(PlaceError):
    """A target is not valid; the text names it and says why."""


@dataclass(frozen=True, order=True)
class Address:
    """Where a server listens: a host and a port, or the path of a unix socket."""

    host: str
    port: int = DEFAULT_PORT
    path: str = ""

    def __str__(self) -> str:
        if self.path:
            return self.path
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


@dataclass(frozen=True)
class Tls:
    """The settings of TLS, by which the server and we prove our identity."""

    ca_file: str = ""
    cert_file: str = ""
    key_file: str = ""
    verifies: bool = True
    server_name: str = ""
    ca_directory: str = ""
    ciphers: str = ""  # for TLS 1.2 and older, with OpenSSL's names
    cipher_suites: str = ""  # for TLS 1.3


@dataclass(frozen=True)
class Access:
    """Login, TLS and route. They are the same for all nodes of a system."""

    user: str = ""
    password: str = field(default="", repr=False)
    tls: Tls | None = None
    via: str = ""  # connect through this machine, by ssh
    sentinel_user: str = ""  # the Sentinels' login, if it differs from that of the servers
    sentinel_password: str = field(default="", repr=False)
    read_only: bool = False  # connections refuse every request that may change the server
    is_scratch: bool = False  # a tool's own temporary server, which a dry run may write to

    def without_login(self) -> Access:
        """The same access, without user and password."""
        return replace(self, user="", password="")


@dataclass(frozen=True)
class Target:
    """One system: the first addresses to ask, and the access."""

    seeds: tuple[Address, ...]
    access: Access = Access()
    database: int = 0
    sentinel_name: str = ""  # the seeds are Sentinels, and this is the primary's name
    name: str = ""  # its entry in the file of names
    names_database: bool = False  # tells redis://host/0 from redis://host

    @property
    def read_only(self) -> bool:
        return self.access.read_only

    def __str__(self) -> str:
        return f"@{self.name}" if self.name else str(self.seeds[0])


def parse_target(text: str, access: Access | None = None) -> Target:
    """Parse a target. Everything about the access that the text omits is taken from `access`."""
    target = target_of_text(text, access or Access())
    return replace(target, access=access_from_environment(target.access))


def target_of_text(text: str, given: Access) -> Target:
    if text.startswith("@"):
        return named_target(text[1:], names_file(), given)
    if "://" in text:
        return target_of_url(text, given)
    if text.startswith("/"):
        return Target((Address("", 0, text),), given)
    login, _, place = text.rpartition("@")
    place, slash, password = place.partition("/")
    if slash:
        given = replace(given, password=password)
    return Target((parse_address(place),), with_login(given, login))


def with_login(access: Access, login: str) -> Access:
    """The access with a login: `user:password`, or only a password."""
    if not login:
        return access
    user, colon, password = login.partition(":")
    return replace(access, user=user, password=password) if colon else replace(access, password=login)


def parse_address(text: str, default_port: int = DEFAULT_PORT) -> Address:
    """Parse HOST, HOST:PORT, :PORT or [IPV6]:PORT. Raises TargetError."""
    if text.startswith("["):
        host, bracket, rest = text[1:].partition("]")
        if not bracket or (rest and not rest.startswith(":")):
            raise TargetError(f"not an address: {text}")
        return Address(host, parse_port(rest[1:], text) if rest else default_port)
    if text.count(":") > 1:
        return Address(text, default_port)  # an IPv6 address without a port
    host, colon, port = text.partition(":")
    if host.startswith("-"):
        raise TargetError(f"not an address: {text}")
    return Address(host or "127.0.0.1", parse_port(port, text) if colon else default_port)


def parse_port(port: str, text: str) -> int:
    if not port.isascii() or not port.isdigit() or len(port) > 5 or not 0 < int(port) <= PORT_MAX:
        raise TargetError(f"not a port: {port or 'nothing'} in {text}")
    return int(port)


def target_of_url(text: str, access: Access) -> Target:
    """Parse a target in the form of a URL, as client libraries accept it."""
    try:
        url = urlsplit(text)
        port = url.port
    except ValueError:  # do not show its text: it may contain a part of the password
        raise TargetError(f"not a URL: {text} (in a password / is %2F, and @ is %40)") from None
    if url.scheme == "unix":
        return Target((Address("", 0, unquote(url.path)),), access)
    if url.scheme not in SCHEMES:
        raise TargetError(f"{text}: the scheme {url.scheme} is not known; use redis:// or rediss://")
    if url.username is not None or url.password is not None:
        password = url.password if url.password is not None else url.username
        user = url.username if url.password is not None else None
        access = replace(access, user=unquote(user or ""), password=unquote(password or ""))
    if SCHEMES[url.scheme] and access.tls is None:
        access = replace(access, tls=Tls())
    part = unquote(url.path.strip("/"))
    if url.scheme == "sentinel":
        return Target(
            (Address(url.hostname or "127.0.0.1", port or SENTINEL_PORT),), access, 0, part or "mymaster"
        )
    if part and not (part.isascii() and part.isdigit() and len(part) < 10):
        raise TargetError(f"{text}: the database {part} is not a number")
    return Target(
        (Address(url.hostname or "127.0.0.1", port or DEFAULT_PORT),),
        access,
        int(part or 0),
        names_database=bool(part),
    )


# -- names --------------------------------------------------------------------------------------------------


def names_file() -> Path:
    """The path of the file of names."""
    given = os.environ.get("GOSSAMER_TARGETS")
    if given:
        return Path(given)
    return Path(os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config") / "gossamer" / "targets.toml"


def read_names(path: Path) -> dict[str, dict[str, object]]:
    """The entries of the file of names; none if there is no file. Raises TargetError."""
    import tomllib  # imported only when needed, like subprocess: a shell must start quickly

    try:
        with path.open("rb") as file:
            entries = tomllib.load(file)
    except FileNotFoundError:
        return {}
    except (OSError, tomllib.TOMLDecodeError, UnicodeDecodeError) as error:
        raise TargetError(f"{path}: {error}") from None
    for name, entry in entries.items():
        if not isinstance(entry, dict):
            raise TargetError(f"{path}: {name} stands outside of a [name]")
        unknown = sorted(set(entry) - NAMED_KEYS)
        if unknown:
            raise TargetError(f"{path}: [{name}] has {unknown[0]}, which is not known")
    return entries


def named_target(name: str, path: Path, access: Access) -> Target:
    """The target with a name from the file. Raises TargetError."""
    entries = read_names(path)
    if name not in entries:
        known = f"; known are {', '.join(sorted(entries))}" if entries else ""
        raise TargetError(f"no target {name} in {path}{known}")
    entry = entries[name]

    def text(key: str) -> str:
        value = entry.get(key, "")
        if not isinstance(value, str):
            raise TargetError(f"{path}: {key} of [{name}] is not a text")
        return value

    seeds = entry.get("seeds")
    if not isinstance(seeds, list) or not seeds or not all(isinstance(seed, str) for seed in seeds):
        raise TargetError(f"{path}: [{name}] needs seeds, a list of addresses")
    sentinel = text("sentinel")
    tls = access.tls
    if tls is None and entry.get("tls"):
        tls = Tls(text("ca-file"), text("cert-file"), text("key-file"))
    password = access.password or text("password")
    if not password and text("password-command"):
        password = output_of(text("password-command"), f"{path}: [{name}]")
    return Target(
        tuple(parse_address(seed, SENTINEL_PORT if sentinel else DEFAULT_PORT) for seed in seeds),
        replace(
            access,
            user=access.user or text("user"),
            password=password,
            tls=tls,
            via=access.via or text("via"),
            read_only=access.read_only or entry.get("read-only") is True,
        ),
        0,
        sentinel,
        name,
    )


def read_password(path: str) -> str:
    return Path(path).read_text(encoding="utf-8-sig").rstrip("\r\n")


def output_of(command: str, where: str) -> str:
    """Run a command of the user, and return its output without the line end: a password from outside."""
    import subprocess

    try:
        done = subprocess.run(
            command, shell=True, stdout=subprocess.PIPE, check=True, timeout=PASSWORD_COMMAND_TIMEOUT_S
        )
    except (OSError, subprocess.SubprocessError) as error:
        raise TargetError(f"{where}: the password command failed: {error}") from None
    return done.stdout.decode("utf-8", "surrogateescape").rstrip("\r\n")


def access_from_environment(access: Access) -> Access:
    """Take the password (as redis-cli does) and the route from the environment, if the user gave none."""
    return replace(
        access,
        password=access.password or os.environ.get(PASSWORD_VARIABLE, ""),
        via=access.via or os.environ.get(VIA_VARIABLE, ""),
    )
