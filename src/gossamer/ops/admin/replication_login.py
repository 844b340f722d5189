"""Finds servers that could not log in to their primary, or to the other shards for a query.

A replication link outlives a change of password, so a stale `masterauth` shows only at the next disconnection.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from itertools import compress
from typing import Final

from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.commands import Secret
from gossamer.ops.common.discovery import Connect, Shard
from gossamer.ops.common.parallel import in_parallel
from gossamer.ops.common.refusals import is_login_error
from gossamer.ops.common.reports import NO_SETTINGS, Report
from gossamer.ops.common.targets import Access, Address

PRIMARY_PASSWORD: Final = Secret("PRIMARY_PASSWORD")
USER_PASSWORD: Final = Secret("MASTERUSER_PASSWORD")
REPLICA_RIGHTS: Final = ("+psync", "+replconf", "+ping")


@dataclass(frozen=True)
class StaleLogin:
    server: Address
    refused_by: Address
    is_primary: bool  # if so, `server` needs its masterauth only after a failover
    user: str  # its masteruser
    has_password: bool

    def __str__(self) -> str:
        when = "after a failover" if self.is_primary else "after its next disconnection"
        if not self.has_password:
            return f"{self.server} has no masterauth, which {self.refused_by} requires, so it cannot replicate {when}."
        user = f" for the user {self.user}" if self.user else ""
        refusal = f"{self.refused_by} does not accept the masterauth of {self.server}{user}"
        return f"{refusal}, which cannot replicate {when}."


def stale_logins(
    shards: list[Shard],
    settings: Mapping[str, Report],
    access: Access,
    connect: Connect,
) -> Iterator[StaleLogin]:
    """Yield the servers whose `masterauth` is refused. `settings` is the CONFIG GET reply of each address.

    A login that differs from `requirepass` is tried before it is reported, because an ACL user may accept it.
    """
    logins: list[tuple[Access, StaleLogin]] = []
    for shard in shards:
        primary = shard.primary.address
        pairs = [(replica.address, primary) for replica in shard.replicas]
        for server, other in pairs + [(primary, replica.address) for replica in shard.replicas[:1]]:
            own, theirs = (settings.get(str(each), NO_SETTINGS) for each in (server, other))
            if (login := doubtful_login(own, theirs, access)) is not None:
                stale = StaleLogin(server, other, server == primary, user_in(own), bool(login.password))
                logins.append((login, stale))
    refusals = in_parallel(lambda each: is_refused(each[1].refused_by, each[0], connect), logins, access)
    yield from compress([stale for _, stale in logins], refusals)


def user_in(settings: Report) -> str:
    """The user as which a server replicates; empty for the default one."""
    return settings.get("masteruser") or settings.get("primaryuser") or ""


def doubtful_login(own: Report, theirs: Report, access: Access) -> Access | None:
    """How a server logs in to replicate another, given their settings. None if that is unknown, or `requirepass`."""
    user = user_in(own)
    password = own.get("masterauth" if "masterauth" in own else "primaryauth")
    if own.get("group-members") and not user and not password:
        password = own.get("requirepass")
    if password is None or (not user and password == theirs.get("requirepass")):
        return None
    return replace(access.without_login(), user=user if password else "", password=password)


def refused_by_shards(
    shards: list[Shard], settings: Mapping[str, Report], access: Access, connect: Connect
) -> Iterator[Address]:
    """Yield the nodes whose `masterauth` the next shard's primary refuses, so that their queries fail."""
    logins: list[tuple[Address, Address, Access]] = []
    for shard, following in zip(shards, [*shards[1:], *shards[:1]], strict=True):
        other = following.primary.address
        for node in shard.nodes() if shard is not following else ():
            own = settings.get(str(node.address), NO_SETTINGS)
            user, password = user_in(own), own.get("masterauth")
            if password is None or (
                not user and password == settings.get(str(other), NO_SETTINGS).get("requirepass")
            ):
                continue
            login = replace(access.without_login(), user=user if password else "", password=password)
            logins.append((node.address, other, login))
    refusals = in_parallel(lambda each: is_refused(each[1], each[2], connect), logins, access)
    yield from compress([address for address, _, _ in logins], refusals)


def is_refused(address: Address, access: Access, connect: Connect) -> bool:
    try:
        with connect(address, access) as connection:
            if connection.is_password_unused:  # unlike a tool, a server gives up
                return True
            connection.call("PING")
    except Refused as error:
        return is_login_error(error.error.message)
    except Unreachable:
        pass  # reported by the caller, which has asked the same server
    return False
