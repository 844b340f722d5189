"""Which addresses may receive a password. The server, Sentinel and the tools share these rules; see SECURITY.md.

An `allowed-peers` list has entries such as these, separated by spaces or commas:

    10.0.0.7    10.0.1.0/24    fd00::/64    db1.example.com    *.example.com    10.0.1.0/24:6379    [fd00::7]:6379

A host is matched as it was announced, without DNS: whoever announces a name may also control its address.
"""

from __future__ import annotations

from typing import Final, final

HELLO_CHANNEL: Final = b"__sentinel__:hello"
NOT_ALLOWED: Final = "the address is not in allowed-peers"
_NAME_BYTES: Final = b"abcdefghijklmnopqrstuvwxyz0123456789-_."


def is_host(text: bytes) -> bool:
    """Whether a text has only the characters of host names and IP addresses."""
    return not text.lower().translate(None, _NAME_BYTES + b":%[]")


def primary_in_hello(message: bytes) -> bytes:
    """The host:port of the primary that a Sentinel's hello message (sentinel/hello.py) names."""
    return b":".join(message.split(b",")[5:7])


def restricts_hellos(gossamer_version: str) -> bool:
    """Whether a server accepts hello messages only from users who may run REPLICAOF. Other products have no version."""
    return bool(gossamer_version) and not gossamer_version.startswith(("0.1.", "0.2.", "0.3."))


def is_name(host: str) -> bool:
    last_label = host.rpartition(".")[2]
    is_plain = host.isascii() and not host.encode().translate(None, _NAME_BYTES)
    return is_plain and bool(last_label) and not last_label.isdigit()


@final
class PeerPattern:
    """One entry of the list. Raises ValueError."""

    def __init__(self, entry: str) -> None:
        import ipaddress

        host = entry.lower()
        self.port: int = 0  # any
        if "]:" in host or host.count(":") == 1:
            host, _, port = host.rpartition(":")
            if not (port.isascii() and port.isdigit() and 0 < int(port) <= 65535):
                raise ValueError(entry)
            self.port = int(port)
        self.host: str = host.strip("[]").removesuffix(".")
        self.is_network: bool = not is_name(self.host.removeprefix("*."))
        if self.is_network:
            ipaddress.ip_network(self.host)

    def matches(self, host: str, port: int) -> bool:
        import ipaddress

        if self.port != 0 and self.port != port:
            return False
        if not self.is_network:
            is_below = self.host.startswith("*.") and host.endswith(self.host[1:])
            return is_name(host) and (is_below or host == self.host)
        try:
            address = ipaddress.ip_address(host.removeprefix("::ffff:") if "." in host else host)
        except ValueError:
            return False
        return address in ipaddress.ip_network(self.host)


@final
class AllowedPeers:
    """A parsed list; an empty one allows every address. Raises ValueError with a message for the user."""

    def __init__(self, text: str) -> None:
        self.patterns: list[PeerPattern] = []
        for entry in text.replace(",", " ").split():
            try:
                self.patterns.append(PeerPattern(entry))
            except ValueError:
                forms = "an IP address, a network such as 10.0.1.0/24, a host name or *.domain"
                raise ValueError(f"{entry!a} is not {forms}, with an optional :port") from None

    def allows(self, host: str, port: int) -> bool:
        plain = host.lower().strip("[]").removesuffix(".")
        return not self.patterns or any([pattern.matches(plain, port) for pattern in self.patterns])


def is_allowed_peer(directive: bytes, host: bytes, port: int) -> bool:
    """Whether a valid value of the directive `allowed-peers` allows an address."""
    return not directive or AllowedPeers(directive.decode("latin-1")).allows(host.decode("latin-1"), port)
