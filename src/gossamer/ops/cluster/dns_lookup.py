"""Finds the addresses of all servers behind a DNS name: A, AAAA and SRV records.

Owns the DNS queries. Must not know what the addresses are for. For a name like `_redis._tcp.redis.example`,
the SRV records are read, with their ports; for any other name, the addresses. Queries go to the system's
resolver, or to the given one.
"""

from __future__ import annotations

import ipaddress
import socket
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.libraries import needs_library
from gossamer.ops.common.targets import DEFAULT_PORT, Address, TargetError, parse_address

if TYPE_CHECKING:
    from dns.resolver import Resolver

LIFETIME_S: Final = 3.0
DNS_PORT: Final = 53


class NoAnswer(Exception):
    """DNS gave no answer. This is different from the answer that there are no records."""


def shared_name(addresses: Sequence[Address]) -> tuple[Address, str] | None:
    """The first name that stands for several machines, with a sentence that says so.

    One machine may have an IPv4 and an IPv6 address, so the families are counted apart.
    """
    for address in addresses:
        try:
            hosts = set(() if address.path else runtime.resolve(address.host))
        except OSError, UnicodeError:  # only a jump host may know the name
            continue
        ipv6 = sum(":" in host for host in hosts)
        if (count := max(ipv6, len(hosts) - ipv6)) > 1:
            found = number_of(count, "address", "addresses")
            return address, f"{address.host} has {found}, but a name counts as one node."
    return None


class Lookup:
    """A DNS name that is resolved repeatedly."""

    def __init__(self, name: str, resolver: str = "") -> None:
        self.address = parse_address(name, DEFAULT_PORT)
        self.zones: dict[str, str] = {}  # by machine; DNS has none, but a subclass may know them
        self.is_srv = self.address.host.startswith("_")
        self.resolver = self.make_resolver(resolver) if resolver or self.is_srv else None

    def make_resolver(self, given: str) -> Resolver:
        try:
            from dns.resolver import NoResolverConfiguration, Resolver
        except ImportError:
            raise TargetError(f"an SRV record or --resolver {needs_library('dnspython')}") from None
        try:
            resolver = Resolver()  # --resolver replaces the servers, but not the search domains
        except NoResolverConfiguration:
            if not given:
                raise TargetError("this system has no DNS server configured: pass --resolver") from None
            resolver = Resolver(configure=False)
        resolver.lifetime = LIFETIME_S
        if given:
            address = parse_address(given, DNS_PORT)
            try:
                resolver.nameservers = [str(ipaddress.ip_address(address.host))]
            except ValueError:
                raise TargetError(f"--resolver {given}: an IP address is needed") from None
            resolver.port = address.port
        return resolver

    def addresses(self) -> set[Address]:
        """All current addresses; none if the name has no records. Raises NoAnswer."""
        if self.resolver is None:
            return self.ask_system()
        if not self.is_srv:
            return {Address(host, self.address.port) for host in self.ask(self.address.host, "A", "AAAA")}
        found = set()
        for record in self.ask(self.address.host, "SRV"):
            _, _, port, target = record.split(" ")
            found |= {Address(host, int(port)) for host in self.ask(target, "A", "AAAA")}
        return found

    def ask_system(self) -> set[Address]:
        try:
            answers = runtime.resolve(self.address.host)
        except socket.gaierror as error:
            if error.errno in (socket.EAI_NONAME, getattr(socket, "EAI_NODATA", socket.EAI_NONAME)):
                return set()
            raise NoAnswer(f"{self.address.host}: {error.strerror}") from None
        return {Address(answer, self.address.port) for answer in answers}

    def records(self, name: str, kind: str) -> set[str]:
        import dns.resolver

        assert self.resolver is not None
        try:
            answer = self.resolver.resolve(name, kind, search=True)
        except dns.resolver.NoNameservers:  # a server may refuse the search domains but know the bare name
            answer = self.resolver.resolve(name, kind, search=False)
        return {record.to_text() for record in answer}

    def ask(self, name: str, *kinds: str) -> set[str]:
        """The records of these kinds, as texts. Some DNS servers refuse a kind that a name does not have."""
        import dns.exception
        import dns.resolver

        found: set[str] = set()
        problems = []
        for kind in kinds:
            try:
                found |= self.records(name, kind)
            except dns.resolver.NXDOMAIN, dns.resolver.NoAnswer:
                continue
            except dns.exception.DNSException as error:
                problems.append(error)
        if len(problems) == len(kinds) or (problems and not found):
            raise NoAnswer(f"{name}: {problems[0]}")
        return found
