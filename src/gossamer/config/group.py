"""The directives of a group: their syntax, and what `group-members` implies for other directives."""

from typing import Final

from gossamer.base.compat import Compat
from gossamer.base.errors import ConfigError
from gossamer.base.peers import is_host

MEMBERS_MIN: Final = 3
MEMBERS_MAX: Final = 9
HOST_MAX_BYTES: Final = 255
IMPLIED: Final = ((b"appendonly", b"yes"), (b"durability", b"quorum"))
NOT_IN_CLUSTER: Final = "group-members cannot be used in cluster mode, where the cluster elects the primaries"
NOT_IN_SENTINEL: Final = "group-members cannot be used in a Sentinel"
BAD_LOGIN: Final = (
    "each user name must be followed by nopass, >PASSWORD or #SHA256, as in 'default >PASSWORD'"
)
SHA256_DIGITS: Final = 64


def split_address(address: bytes) -> tuple[bytes, int]:
    """The host and the port of `host:port`; the port is 0 if it is missing or invalid."""
    host, _, port = address.rpartition(b":")
    is_valid = port.isdigit() and len(port) <= 5 and int(port) <= 65535
    return host.strip(b"[]"), int(port) if is_valid else 0


def is_loopback_address(address: bytes) -> bool:
    """Whether `host:port` means something else on each machine."""
    host = split_address(address)[0].removeprefix(b"::ffff:")
    return host in (b"localhost", b"::1") or (host.startswith(b"127.") and host.replace(b".", b"").isdigit())


def member_addresses(text: bytes) -> list[bytes]:
    """The addresses in a value of `group-members`, each as `host:port` without brackets. Raises ConfigError."""
    entries = text.replace(b",", b" ").split()
    addresses: list[bytes] = []
    for entry in entries[: MEMBERS_MAX + 1]:
        shown = ascii(entry.decode("latin-1"))
        host, port = split_address(entry.lower())
        is_ambiguous = b":" in host and not entry.startswith(b"[")
        if not host or not port or not is_host(host) or len(host) > HOST_MAX_BYTES or is_ambiguous:
            raise ConfigError(f"{shown} is not HOST:PORT or [IPV6]:PORT")
        if host in (b"0.0.0.0", b"::"):
            raise ConfigError(f"{shown} is not the address of one server")
        address = b"%b:%d" % (host, port)
        if address in addresses:
            raise ConfigError(f"{shown} is listed twice")
        addresses.append(address)
    if text and not MEMBERS_MIN <= len(entries) <= MEMBERS_MAX:
        raise ConfigError(f"a group has {MEMBERS_MIN} to {MEMBERS_MAX} members, not {len(entries)}")
    return addresses


def check_members(word: bytes, compat: Compat) -> None:
    member_addresses(word)


def check_group_name(word: bytes, compat: Compat) -> None:
    if not word or not all([32 < code < 127 and code not in (44, 61) for code in word]):
        raise ConfigError("the name must be printable ASCII without spaces, commas or equals signs")


def sentinel_logins(text: bytes) -> dict[bytes, list[bytes]]:
    """The users in a value of `group-sentinel-login`, each with its ACL rules for passwords. Raises ConfigError."""
    users: dict[bytes, list[bytes]] = {}
    name = b""
    for word in text.split():
        if word.lower() != b"nopass" and not word.startswith((b">", b"#")):
            name = word
            users.setdefault(name, [])
        elif not name or word == b">" or (word.startswith(b"#") and not is_sha256(word[1:])):
            raise ConfigError(BAD_LOGIN)
        else:
            users[name].append(word)
    if not all(users.values()):
        raise ConfigError(BAD_LOGIN)
    return users


def is_sha256(digits: bytes) -> bool:
    return len(digits) == SHA256_DIGITS and not digits.strip(b"0123456789abcdef")


def check_sentinel_login(word: bytes, compat: Compat) -> None:
    sentinel_logins(word)
