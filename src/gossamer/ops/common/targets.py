"""The targets of the tools: addresses, logins, and the targets file that names them.

Owns the only parser of targets, and decides which words are targets where others are allowed too. Must not know what
a tool does there. Makes no connections.

    10.0.0.1            10.0.0.1:7000         :7000           [::1]:7000        /run/redis.sock
    ada:secret@host     secret@host           host:7000/2     host:7000/secret (as in redis-stat)
    redis://ada:secret@host:7000/2            rediss://... for TLS    valkey://  valkeys://  unix:///run/redis.sock
    sentinel://host:26379,other/mymaster/2    a primary as its Sentinels know it; sentinels://... for TLS
    @orders                                   an entry of the targets file (TOML; see ENTRY_TYPES)

Each setting comes from the first of these that has it: the target's own text, the command line options, the
targets file, the environment.
"""

from __future__ import annotations

import os

from gossamer.ops.common.console import warn_once
from gossamer.ops.common.light_dataclasses import dataclass, field, replace
from gossamer.ops.common.passwords import RenewablePassword

TYPE_CHECKING = False
if TYPE_CHECKING:
    from pathlib import Path
    from typing import Any, Final, Protocol

    class Tracker(Protocol):
        """See topology/tracking.py. The types of connections and systems are defined above this module."""

        def discover(self, connect: Any) -> Any: ...
        def is_due(self, connection: Any) -> bool: ...
        def check(self, connection: Any) -> None: ...


DEFAULT_PORT: Final = 6379
SENTINEL_PORT: Final = 26379
PORT_MAX: Final = 65535
PASSWORD_VARIABLE: Final = "REDISCLI_AUTH"
SENTINEL_PASSWORD_VARIABLE: Final = "GOSSAMER_SENTINEL_AUTH"
PEERS_VARIABLE: Final = "GOSSAMER_ALLOWED_PEERS"
VIA_VARIABLE: Final = "GOSSAMER_VIA"
PASSWORD_COMMAND_TIMEOUT_S: Final = 60
TLS_SCHEMES: Final = ("rediss", "valkeys", "sentinels")
EMBEDDED_FOLDER: Final = "gossamer-embedded"  # in a directory of gossamer.open()
SCHEMES: Final = ("redis", "valkey", "sentinel", "unix", *TLS_SCHEMES)
FILE_SUFFIXES: Final = tuple(".acl .aof .conf .csv .gz .html .json .log .rdb .sock .toml .txt .zst".split())
# Query parameters of a URL (redis-py's names) and keys of the targets file -> fields of Access or Tls.
LOGIN_PARAMETERS: Final = {
    "username": "user",
    "password": "password",
    "sentinel_username": "sentinel_user",
    "sentinel_password": "sentinel_password",
}
TLS_PARAMETERS: Final = {
    "ssl_ca_certs": "ca_file",
    "ssl_certfile": "cert_file",
    "ssl_keyfile": "key_file",
    "sni": "server_name",
}
TLS_KEYS: Final = {
    "ca-file": "ca_file",
    "cert-file": "cert_file",
    "key-file": "key_file",
    "sni": "server_name",
}
ENTRY_TYPES: Final[dict[str, type]] = {
    "seeds": list,
    "allowed-peers": list,
    "db": int,
    **dict.fromkeys(("tls", "verify-hostname", "read-only"), bool),
    **dict.fromkeys(("user", "password", "password-command", "password-file", "via", *TLS_KEYS), str),
    **dict.fromkeys(("sentinel", "sentinel-user", "sentinel-password"), str),
    **dict.fromkeys(("sentinel-password-command", "sentinel-password-file"), str),
}
TYPE_NAMES: Final = {
    list: "a list of addresses",
    int: "a number",
    bool: "true or false, without quotes",
    str: "a string in quotes",
}


def without_passwords(text: str) -> str:
    """Hide the passwords in a text, so that it can be logged: `redis://ada:***@host`."""
    import re

    # A recommended command has a quoted shell variable in place of a password (`commands.Secret`).
    before, *rest = re.split(r'("[^"\s]*\$\{[A-Z_]+:\?\}[^"\s]*")', text, maxsplit=1)
    if rest:
        return without_passwords(before) + rest[0] + without_passwords(rest[1])
    text = re.sub(r"([?&]\w*password=)\S+", r"\1***", text)
    text = re.sub(r"(://[^/\s:@]*):\S*@", r"\1:***@", text)
    text = re.sub(r"(?i)((?:redis|valkey|sentinel)s?://)(?![^/\s:@]*:\*\*\*@)\S+@", r"\1***@", text)
    text = re.sub(r"(unix://)[^/\s:]+@", r"\1***@", text)
    # A URL that ends within its password, and one that has the password in place of the database.
    text = re.sub(
        r"(?i)((?:redis|valkey)s?://[^/\s:@\[]*):(?!\d{1,5}\b)[^\s@]*[^\s@:](?=:?(?:\s|$))", r"\1:***", text
    )
    text = re.sub(
        r"(?i)((?:redis|valkey)s?://[^/\s]*/)(?!\d{0,9}/?(?:[?\s]|[:,.;)']+(?:\s|$)|$))\S{4,}", r"\1***", text
    )
    text = re.sub(
        r"((?:^|\s)[\w.\[\]:,-]*):\d+/\S*@\S*[^\s:]", r"\1:***", text
    )  # either side may be the password
    text = re.sub(r"((?:^|\s)(?:localhost|[0-9.]{7,})/)\S*@\S*[^\s:]", r"\1***", text)
    text = re.sub(r"(^|\s)((?:\w+//)?[^\s:@/]*):(?!//)\S+@(?=\S)", r"\1\2:***@", text)
    text = re.sub(r"(^|\s)[^\s:/][^\s:]*@(?=(?:[\w.-]*|\[[\w:.%]+\]):\d)", r"\1***@", text)
    return re.sub(r"((?:^|\s)[\w.\[\]:,-]*:\d+/)(?!\d{1,2}[:,.;)']*(?:\s|$))\S*[^\s:]", r"\1***", text)


def shown_name(name: str) -> str:
    """Quote a name if `without_passwords` would mistake a part of it for a password.

    An example is `host:26379/mymaster`.
    """
    return name if without_passwords(name) == name else f"'{name}'"


class LocationError(Exception):
    """Something is wrong with a location that the user named; the text contains no password."""

    def __init__(self, text: str) -> None:
        super().__init__(without_passwords(text))


class TargetError(LocationError):
    """A target is not valid; the text names it and says why."""


@dataclass(frozen=True, order=True)
class Address:
    """Where a server listens: a host and a port, or the path of a unix socket."""

    host: str
    port: int = DEFAULT_PORT
    path: str = ""
    hostname: str = field(default="", compare=False, repr=False)  # the name that a cluster node announces

    def __str__(self) -> str:
        if self.path:
            return self.path
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


@dataclass(frozen=True)
class Tls:
    """TLS settings: certificates, verification and ciphers."""

    ca_file: str = ""
    cert_file: str = ""
    key_file: str = ""
    verifies: bool = True
    server_name: str = ""
    ca_directory: str = ""
    ciphers: str = ""  # for TLS 1.2 and older, with OpenSSL's names
    cipher_suites: str = ""  # for TLS 1.3
    verifies_hostname: bool = False  # even with a private CA
    seed_name: str = field(default="", compare=False)  # the host that the user named
    accepted_names: dict[Address, str] = field(default_factory=dict, compare=False, repr=False)  # a cache


@dataclass(frozen=True)
class Entry:
    """The entry of the targets file that an `Access` came from, so that a recommended command can name it."""

    name: str
    seeds: tuple[Address, ...]
    sentinel_name: str
    database: int
    read_only: bool
    given: Access  # what the command line options have added to it


@dataclass(frozen=True)
class Access:
    """Login, TLS and ssh jump host. They are the same for all nodes of a system."""

    user: str = ""
    password: str = field(default="", repr=False)
    tls: Tls | None = None
    via: str = ""  # connect through this machine, by ssh
    sentinel_user: str = ""  # the Sentinels' login, if it differs from that of the servers
    sentinel_password: str = field(default="", repr=False)
    read_only: bool = False  # connections refuse every request that may change the server
    is_scratch: bool = False  # a tool's own temporary server, which a dry run may write to
    allowed_peers: str = (
        ""  # if set, other addresses than these and `named` are not contacted (base/peers.py)
    )
    named: tuple[Address, ...] = field(default=(), compare=False)  # with `allowed_peers`: the target's seeds
    logs_in_only_at: frozenset[Address] | None = None  # if set, other addresses are contacted without a login
    # The servers with `group-members` that discovery has found. Connections to them begin with READONLY.
    group_members: set[Address] = field(default_factory=set, compare=False, repr=False)
    # Replicas that did not answer in time, and until when each is not asked again (timeouts.py).
    timed_out: dict[Address, float] = field(default_factory=dict, compare=False, repr=False)
    # If set, discovery and connections are limited to the system that was found first.
    tracker: Tracker | None = field(default=None, compare=False, repr=False)
    entry: Entry | None = field(default=None, compare=False, repr=False)

    def untracked(self) -> Access:
        """For asking a server that may not be part of the system."""
        return replace(self, tracker=None)

    def allows(self, address: Address) -> bool:
        if not self.allowed_peers or address.path or address in self.named:
            return True
        from gossamer.base.peers import AllowedPeers

        return AllowedPeers(self.allowed_peers).allows(address.host, address.port)

    def without_login(self) -> Access:
        """The same access, without user and password, and with no request on connecting."""
        return replace(
            self.untracked(),
            user="",
            password="",
            sentinel_user="",
            sentinel_password="",
            group_members=set(),
        )


@dataclass(frozen=True)
class Target:
    """A server, replication group or cluster: its seed addresses, and how to connect to it."""

    seeds: tuple[Address, ...]
    access: Access = Access()
    database: int = 0
    sentinel_name: str = ""  # the seeds are Sentinels, and this is the primary's name
    name: str = ""  # its entry in the targets file
    names_database: bool = False  # distinguishes redis://host/0 from redis://host

    @property
    def read_only(self) -> bool:
        return self.access.read_only

    def __str__(self) -> str:
        return f"@{self.name}" if self.name else str(self.seeds[0])


def parse_target(text: str, access: Access | None = None) -> Target:
    """Parse a target. `access` is what the command line options say. Raises TargetError."""
    target = target_of_text(text, access or Access())
    if (tls := target.access.tls) is not None and "-----BEGIN" in tls.ca_file + tls.cert_file + tls.key_file:
        raise TargetError("the TLS options take the name of a file, not the key or certificate itself")
    access = with_seed_name(access_from_environment(target.access), target.seeds[0].host)
    return replace(target, access=replace(access, named=target.seeds) if access.allowed_peers else access)


def with_seed_name(access: Access, host: str) -> Access:
    return access if access.tls is None else replace(access, tls=replace(access.tls, seed_name=host))


def target_of_text(text: str, given: Access) -> Target:
    """`parse_target` without the environment."""
    if not text:  # an unset shell variable must not select the local server
        raise TargetError("the target is empty")
    if text.startswith("@"):
        return named_target(text[1:], names_file(), given)
    if "://" in text:
        return target_of_url(text, given)
    is_relative_path = "@" not in text and text.replace("\\", "/").partition("/")[0] in (".", "..")
    if (is_relative_path or "/" in text or os.sep in text) and os.path.isdir(
        os.path.join(text, EMBEDDED_FOLDER)
    ):
        return Target(
            (Address("", 0, os.path.abspath(os.path.join(text, EMBEDDED_FOLDER, "socket"))),), given
        )
    if text.startswith("/") or os.path.isabs(text):
        return Target((Address("", 0, text),), given)
    if is_relative_path or is_existing_path(text):
        return Target((Address("", 0, os.path.abspath(text)),), given)
    login, host_port, tail = split_target(text)
    hosts = host_port.split(",")
    if len(hosts) > 1 and not all(hosts):
        raise TargetError(f"an address is empty in {host_port}")
    target = Target(tuple(map(parse_address, hosts)), with_login(given, login))
    if login or not tail or is_digits(tail, 2):
        return with_database(target, tail)
    return replace(target, access=replace(given, password=tail))


def is_existing_path(text: str) -> bool:
    """Tells a socket's relative path from HOST and HOST/PASSWORD."""
    return ("/" in text or text.endswith(".sock")) and ":" not in text and os.path.exists(text)


def has_target_form(word: str) -> bool:
    """Whether a word is a target rather than the name of a command or directive. A host name alone may be either."""
    if (
        word.replace("\\", "/").startswith(("@", "/", "./", "../"))
        or os.path.isabs(word)
        or is_existing_path(word)
        or lacks_slash(word)
    ):
        return True
    if "://" in word:
        return word.partition("://")[0].isalpha()
    try:
        login, hosts, _ = split_target(word)
    except TargetError:  # the parser explains it
        return True
    has_number = ":" in hosts and hosts.rpartition(":")[2].isdigit()
    return is_host(hosts) and (bool(login) or "," in hosts or has_number or are_literal_hosts(hosts))


def lacks_slash(word: str) -> bool:
    """Whether a word begins like a URL with only one slash."""
    scheme, separator, rest = word.partition(":/")
    return bool(separator) and scheme in SCHEMES and not rest.startswith("/")


def is_certain_target(word: str) -> bool:
    """Whether a word is a target rather than a key, such as `user:1000`."""
    scheme, separator, _ = word.partition("://")
    if separator:
        return scheme in SCHEMES
    return is_host(word[1:]) if word.startswith("@") else has_port(word) and are_literal_hosts(word)


def are_literal_hosts(hosts: str) -> bool:
    """Whether a list has only `localhost` and IP addresses. Any other name may be a mistyped file name."""
    import _socket

    try:
        for each in hosts.split(","):
            host = parse_address(each).host.partition("%")[0] if each else ""
            if host != "localhost":
                _socket.inet_pton(_socket.AF_INET6 if ":" in host else _socket.AF_INET, host)
    except TargetError, OSError, ValueError:
        return False
    return True


def is_port(word: str) -> bool:
    return is_digits(word, 5) and 0 < int(word) <= PORT_MAX


def port_hint(port: str) -> str:
    return f"for a port, write HOST:{port}, or :{port} on this machine"


def doubt_about(word: str) -> str:
    """A warning if a target was probably meant otherwise. Raises TargetError for a port without a host."""
    if is_port(word):  # the resolver would make it an address in 0.0.0.0/16
        raise TargetError(f"{word} is not a server; {port_hint(word)}")
    if lacks_slash(word) and "@" not in word:  # with @, it can be a login
        raise TargetError(f"a URL needs two slashes: {word.partition(':')[0]}://")
    if not is_host(word):
        return ""
    host, _, last = word.rpartition(":")
    is_bare_ipv6 = "::" in host and "[" not in host and "," not in host
    if is_bare_ipv6 and len(last) == 4 and is_port(last) and parse_address(word).host == word:
        return f"{word} is taken as an IPv6 address without a port; for port {last}, write [{host}]:{last}"
    for port in filter(is_port, word.split(",")):
        return f"{port} is taken as a host name; {port_hint(port)}"
    if word.lower().endswith(FILE_SUFFIXES) and not has_target_form(word):
        return f"{word} is taken as a host name, not as a file; check the order of the arguments"
    return ""


def split_target(text: str) -> tuple[str, str, str]:
    """The login, the hosts and the rest of LOGIN@HOSTS/DATABASE or HOSTS/PASSWORD. Raises TargetError.

    A password may contain both `/` and `@`. If it is unclear which side is the server, neither is contacted.
    """
    login, _, after = text.rpartition("@")
    if is_digits(after, 5) and "/" not in login.rpartition("@")[2] and has_port(login):
        return split_target(login)  # HOST:PORT@BUS, as in CLUSTER NODES
    hosts, _, tail = after.partition("/")
    first, slash, rest = text.partition("/")
    if not slash or "@" in first or "@" not in rest:
        return login, hosts, tail
    host, _, port = first.rpartition(",")[2].rpartition(":") if has_port(first) else (first, "", "")
    is_numeric = host.count(".") == 3 and host.replace(".", "").isdigit()
    may_be_server = is_host(hosts) or (not port and (":" in first or not hosts))
    if is_numeric or host == "localhost" or host.startswith("[") or (port and not may_be_server):
        return "", first, rest
    if len(port) < 4 and may_be_server:
        return login, hosts, tail
    if not may_be_server or ("." in host and not has_port(hosts)):
        return "", first, rest
    raise TargetError(
        "a target has both / and @, so either side may be the password; give the password with -a or "
        "--password-file, or in a URL with / as %2F and @ as %40"
    )


def has_port(text: str) -> bool:
    _, colon, port = text.rpartition(":")
    return bool(colon) and is_port(port)


def is_host(text: str) -> bool:
    """Whether a text can be a list of addresses. A mere number is no host name."""
    return bool(text) and not text.isdigit() and all(c.isalnum() or c in ".-_:[],%" for c in text)


def is_digits(text: str, most: int) -> bool:
    return text.isascii() and text.isdigit() and len(text) <= most


def with_database(target: Target, text: str) -> Target:
    """The target with a database number; unchanged for an empty text."""
    if not text:
        return target
    if not is_digits(text, 9):
        raise TargetError(f"{target}: the database is not a number")
    if target.names_database and target.database != int(text):
        raise TargetError(f"{target}: two databases are given, {target.database} and {text}")
    return replace(target, database=int(text), names_database=True)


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
        host, _, port = text.rpartition(":")
        if (
            has_port(text)
            and not host.endswith(":")
            and (len(port) == 5 or "." in host or host.count(":") == 7)
        ):
            return Address(host, int(port))  # as in CLUSTER NODES; the whole is no valid IPv6 address
        return Address(text, default_port)  # an IPv6 address without a port
    host, colon, port = text.partition(":")
    if host.startswith("-"):
        raise TargetError(f"not an address: {text}")
    return Address(host or "127.0.0.1", parse_port(port, text) if colon else default_port)


def parse_port(port: str, text: str) -> int:
    if not is_port(port):
        raise TargetError(f"not a port: {port or 'nothing'} in {text}")
    return int(port)


def target_of_url(text: str, access: Access) -> Target:
    """Parse a URL, as client libraries accept it."""
    shown = "".join(
        ["%20" if c.isspace() else c for c in text]
    )  # so that a password with spaces is hidden whole
    try:
        scheme, location, path, query, fragment = split_url(text)
        login, _, hosts = location.rpartition("@")
        if fragment or (scheme != "unix" and has_stray_at(path, query)):
            raise ValueError
        is_sentinel = scheme.startswith("sentinel")
        port = SENTINEL_PORT if is_sentinel else DEFAULT_PORT
        seeds = tuple(parse_address(host.removesuffix(":"), port) for host in hosts.split(","))
        seeds = tuple(Address(decoded(seed.host), seed.port) for seed in seeds)
    except ValueError, TargetError:  # their text may contain a part of the password
        raise TargetError(
            f"not a URL: {shown} (in a password, write / as %2F, ? as %3F, # as %23, @ as %40)"
        ) from None
    if scheme not in SCHEMES:
        raise TargetError(f"{shown}: unknown scheme {scheme}; use redis://, rediss:// or sentinel://")
    user, _, password = login.partition(":") if ":" in login else ("", "", login)
    access = replace(access, user=decoded(user) or access.user, password=decoded(password) or access.password)
    if scheme in TLS_SCHEMES and access.tls is None:
        access = replace(access, tls=Tls())
    if scheme == "unix":
        if hosts not in ("", "localhost"):
            raise TargetError(f"{shown}: a socket is on this machine; write unix:///PATH, with three slashes")
        target = Target((Address("", 0, decoded(path)),), access)
    elif is_sentinel:
        name, database = path.strip("/"), ""
        before, _, last = name.rpartition("/")
        if before and last.isascii() and last.isdigit():
            name, database = before, last
        target = with_database(Target(seeds, access, sentinel_name=decoded(name) or "mymaster"), database)
    else:
        target = with_database(Target(seeds, access), path.strip("/"))
    follows_password = False
    for parameter in filter(None, query.split("&")):
        name, _, value = parameter.partition("=")
        target = with_parameter(target, name, decoded(value), follows_password)
        follows_password |= name.endswith("password")
    return target


def has_stray_at(path: str, query: str) -> bool:
    """Whether an `@` after the host suggests that a `/` or `?` in the password has ended the host early."""
    others = [each for each in query.split("&") if each.partition("=")[0] not in LOGIN_PARAMETERS]
    return any("@" in each for each in (path, *others))


def split_url(text: str) -> tuple[str, str, str, str, str]:
    """`urlsplit`, which is imported only if it has something to check or to normalize. Raises ValueError."""
    scheme, _, rest = text.partition("://")
    if scheme not in SCHEMES or not (rest.isascii() and rest.isprintable()) or "[" in rest or "]" in rest:
        from urllib.parse import urlsplit

        return urlsplit(text)
    rest, _, fragment = rest.partition("#")
    rest, _, query = rest.partition("?")
    location, slash, path = rest.partition("/")
    return scheme, location, slash + path, query, fragment


def decoded(part: str) -> str:
    if "%" not in part:
        return part
    from urllib.parse import unquote

    return unquote(part, errors="surrogateescape")


def with_parameter(target: Target, name: str, value: Any, follows_password: bool = False) -> Target:
    """Apply a query parameter. Unknown ones, such as an application's pool settings, only cause a warning."""
    access = target.access
    if name in ("db", "database"):
        return with_database(target, value)
    if name in LOGIN_PARAMETERS:
        access = replace(access, **{LOGIN_PARAMETERS[name]: value})
    elif name in TLS_PARAMETERS:
        access = replace(access, tls=replace(access.tls or Tls(), **{TLS_PARAMETERS[name]: value}))
    elif follows_password:  # its name may be the rest of the password
        warn_once(f"{target}: a URL parameter after the password has no effect; write & as %26")
    else:
        warn_once(f"{target}: the URL parameter {name} has no effect")
    return replace(target, access=access)


# -- names --------------------------------------------------------------------------------------------------


def names_file() -> Path:
    """The path of the targets file."""
    from pathlib import Path

    given = os.environ.get("GOSSAMER_TARGETS")
    if given:
        return Path(given)
    return Path(os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config") / "gossamer" / "targets.toml"


def read_names(path: Path) -> dict[str, dict[str, Any]]:
    """The entries of the targets file; none if there is no file. Raises TargetError."""
    import re
    import tomllib

    from gossamer.base.text_files import plain_text

    try:
        text = plain_text(path.read_bytes()).decode()
        entries = tomllib.loads(text)
    except FileNotFoundError:
        return {}
    except UnicodeDecodeError as error:
        line = error.object[: error.start].count(b"\n") + 1
        raise TargetError(f"{path}: line {line} is not valid UTF-8; save the file as UTF-8") from None
    except tomllib.TOMLDecodeError as error:
        hint = (
            "; the file has non-breaking spaces or curly quotes"
            if re.search("[\xa0\u2018-\u201e]", text)
            else ""
        )
        raise TargetError(f"{path}: not valid TOML: {error}{hint}") from None
    except OSError as error:
        raise TargetError(f"{path}: {error}") from None
    for name, entry in entries.items():
        if not isinstance(entry, dict):
            raise TargetError(f"{path}: {name} is outside of a [name] section")
        unknown = sorted(set(entry) - set(ENTRY_TYPES))
        if unknown:
            raise TargetError(
                f"{path}: [{name}] has {unknown[0]}, which is not known; the keys are {', '.join(ENTRY_TYPES)}"
            )
    return entries


def named_target(name: str, path: Path, access: Access) -> Target:
    """The target with a name from the file. Raises TargetError."""
    entries = read_names(path)
    if name not in entries:
        known = f"; known are {', '.join(sorted(entries))}" if entries else ""
        raise TargetError(f"no target {name} in {path}{known}")
    entry, where = entries[name], f"{path}: [{name}]"
    check_entry(entry, where)
    entry |= {key: system_text(value) for key, value in entry.items() if key.endswith(("-file", "-command"))}
    sentinel, given = entry.get("sentinel", ""), access
    access = replace(
        access,
        user=access.user or entry.get("user", ""),
        password=access.password or secret_of(entry, "password", where),
        sentinel_user=access.sentinel_user or entry.get("sentinel-user", ""),
        sentinel_password=access.sentinel_password or secret_of(entry, "sentinel-password", where),
        tls=tls_of(entry, access.tls, where),
        via=access.via or system_text(entry.get("via", "")),
        allowed_peers=access.allowed_peers or " ".join(map(str, entry.get("allowed-peers", []))),
        read_only=access.read_only or entry.get("read-only", False),
    )
    port = SENTINEL_PORT if sentinel else DEFAULT_PORT
    seeds = tuple(
        Address("", 0, system_text(seed)) if seed[0] == "/" else parse_address(seed, port)
        for seed in entry["seeds"]
    )
    target = with_database(Target(seeds, sentinel_name=sentinel, name=name), str(entry.get("db", "")))
    origin = Entry(name, seeds, sentinel, target.database, entry.get("read-only", False), given)
    return replace(target, access=replace(access, entry=origin))


def system_text(text: str) -> str:
    """A path or command of the targets file. If the locale cannot encode it, the system gets the file's own bytes."""
    try:
        os.fsencode(text)
    except UnicodeEncodeError:
        return os.fsdecode(text.encode())
    return text


def check_entry(entry: dict[str, Any], where: str) -> None:
    """Refuse values of the wrong type: `read-only = "true"` must not mean writable."""
    for key, value in entry.items():
        if type(value) is not ENTRY_TYPES[key]:
            problem = f"{where}: {key} must be {TYPE_NAMES[ENTRY_TYPES[key]]}"
            # These strings have always been accepted as booleans.
            if key != "tls" or value not in ("true", "yes", 1, 0):
                raise TargetError(problem)
            warn_once(f"{problem}")
    seeds = entry.get("seeds")
    if not seeds or not all(seed and isinstance(seed, str) and "://" not in seed for seed in seeds):
        raise TargetError(f'{where} needs seeds, a list such as ["10.0.0.1:6379"]')


def tls_of(entry: dict[str, Any], given: Tls | None, where: str) -> Tls | None:
    keys = [key for key in (*TLS_KEYS, "verify-hostname") if entry.get(key)]
    if given is None and not entry.get("tls"):
        if keys:
            warn_once(f"{where}: {keys[0]} has no effect without tls = true")
        return None
    tls = given or Tls()
    values: dict[str, Any] = {
        name: getattr(tls, name) or os.path.expanduser(entry.get(key, "")) for key, name in TLS_KEYS.items()
    }
    return replace(tls, verifies_hostname=tls.verifies_hostname or "verify-hostname" in keys, **values)


def secret_of(entry: dict[str, str], key: str, where: str) -> str:
    """The password from KEY, KEY-file or KEY-command."""
    sources = [name for name in (key, f"{key}-file", f"{key}-command") if entry.get(name)]
    if len(sources) > 1:
        warn_once(f"{where}: {sources[1]} has no effect with {sources[0]}")
    if not sources or sources[0] == key:
        return entry.get(key, "")
    value = entry[sources[0]]
    if sources[0].endswith("-file"):
        return password_from_file(value)
    return RenewablePassword(lambda: output_of(value, where), TargetError)


def password_from_file(path: str) -> str:
    """Read a password file. A regular file is read again after a refused login; a pipe is read only once."""
    if not os.path.isfile(os.path.expanduser(path)):
        return read_password(path)
    return RenewablePassword(lambda: read_password(path), TargetError, os.path.expanduser(path))


def read_password(path: str) -> str:
    """The password in a file of one line. Raises TargetError."""
    from pathlib import Path

    try:
        password = password_in(Path(os.path.expanduser(path)).read_bytes(), path)
    except OSError as error:
        # The password itself may have been given in place of its file.
        is_path = os.path.lexists(path) or (path.startswith(("/", "./", "../", "~/")) and "/" in path[1:])
        shown = path if is_path else "(the name is hidden: it may be a password)"
        raise TargetError(f"cannot read the password file {shown}: {error.strerror}") from None
    if not password or "\n" in password:
        raise TargetError(f"the password file {path} must hold exactly one line")
    return password


def password_in(content: bytes, where: str) -> str:
    """The text without blank lines and line endings. Spaces are kept: they may be part of the password."""
    from gossamer.base.text_files import plain_text

    password = b"\n".join(line for line in plain_text(content).splitlines() if line.strip())
    if password != password.strip():
        warn_once(f"{where}: the password begins or ends with a space")
    return password.decode("utf-8", "surrogateescape")


def output_of(command: str, where: str) -> str:
    """Run the user's password command, and return its output without the line ending."""
    import subprocess

    try:
        done = subprocess.run(
            command, shell=True, stdout=subprocess.PIPE, check=True, timeout=PASSWORD_COMMAND_TIMEOUT_S
        )
    except (OSError, ValueError, subprocess.SubprocessError) as error:
        raise TargetError(f"{where}: the password command failed: {error}") from None
    return password_in(done.stdout, where)


def has_peers(allowed_peers: str) -> bool:
    from gossamer.base.peers import AllowedPeers

    try:
        return bool(AllowedPeers(allowed_peers).patterns)
    except ValueError as error:
        raise TargetError(f"allowed-peers: {error}") from None


def access_from_environment(access: Access) -> Access:
    """Take the password (as redis-cli does) and other settings from the environment, if the user gave none."""
    allowed_peers = access.allowed_peers or os.environ.get(PEERS_VARIABLE, "")
    return replace(
        access,
        allowed_peers=allowed_peers if allowed_peers and has_peers(allowed_peers) else "",
        password=access.password or os.environ.get(PASSWORD_VARIABLE, ""),
        sentinel_password=access.sentinel_password or os.environ.get(SENTINEL_PASSWORD_VARIABLE, ""),
        via=access.via or os.environ.get(VIA_VARIABLE, ""),
    )
