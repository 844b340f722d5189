"""What a user of the monitor can do with one server: see its slow log or its clients, or start a failover.

Owns the requests and the format of the answers. Everything that comes from clients (commands, names, keys) is
turned into one printable line. Must not know who asks, nor whether a change is allowed: the screen and the
web page check `--allow-actions`.
"""

from __future__ import annotations

import time
from typing import Final

from gossamer.ops.common.client import Refused, Unreachable, text_of
from gossamer.ops.common.console import printable
from gossamer.ops.common.targets import Address, parse_address
from gossamer.ops.monitor.monitor import Monitor
from gossamer.ops.monitor.samples import PRIMARY, REPLICA, NodeSample, Sample, number_of

SLOW_ENTRIES: Final = 50
CLIENTS_SHOWN: Final = 200
WORDS_SHOWN: Final = 200  # how many characters of a command are shown
CLIENT_FIELDS: Final = ("addr", "name", "user", "db", "cmd", "age", "idle", "flags", "tot-mem")


class ActionError(Exception):
    """The action failed; the text says why."""


Table = list[dict[str, str]]


def slow_log(monitor: Monitor, address: str) -> Table:
    """The recent slow commands, the latest first."""
    entries = ask(monitor, address, "SLOWLOG", "GET", SLOW_ENTRIES)
    table = []
    for entry in entries if isinstance(entries, list) else []:
        match entry:
            case [_, int(second), int(microseconds), [*words], *client]:
                text = " ".join(text_of(word) for word in words)
                table.append(
                    {
                        "time": moment_text(second),
                        "milliseconds": f"{microseconds / 1000:.3f}",
                        "command": printable(text[:WORDS_SHOWN]),
                        "client": printable(text_of(client[0])) if client else "",
                    }
                )
    return table


def moment_text(second: int) -> str:
    """A time of the server, in local time."""
    try:
        return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(second))
    except (OverflowError, ValueError, OSError):
        return str(second)


def clients(monitor: Monitor, address: str) -> Table:
    """The connected clients, those with most memory first."""
    table = []
    for line in text_of(ask(monitor, address, "CLIENT", "LIST")).splitlines():
        fields = dict(part.split("=", 1) for part in line.split(" ") if "=" in part)
        table.append({name: printable(fields.get(name, "")) for name in CLIENT_FIELDS})
    table.sort(key=lambda client: -number_of(client["tot-mem"]))
    return table[:CLIENTS_SHOWN]


def fail_over(monitor: Monitor, sample: Sample, address: str) -> str:
    """Make a replica the primary of its shard, without losing writes. Returns a text. Raises ActionError."""
    node = node_of(sample, address)
    system = next(system for system in monitor.systems if system.name == node.system)
    if system.target.read_only:
        raise ActionError(f"{system.name} is read-only by the file of names")
    if node.role != REPLICA:
        raise ActionError(f"{address} is no replica: choose the one that is to become the primary")
    if system.kind == "cluster":
        ask(monitor, address, "CLUSTER", "FAILOVER")
        return f"{address} takes over shard {node.shard}"
    if system.kind == "sentinel":
        name = system.target.sentinel_name
        sentinel = str(system.sentinels[0])
        ask(monitor, sentinel, "SENTINEL", "FAILOVER", name or watched_name(sample, sentinel))
        return f"the Sentinels choose a new primary for {name or 'the primary'}"
    primary = next(
        (
            n
            for n in sample.nodes
            if (n.system, n.shard, n.role) == (node.system, node.shard, PRIMARY) and n.fields
        ),
        None,
    )
    if primary is None:
        raise ActionError("the primary does not answer: nothing can be handed over without losing writes")
    place = parse_address(address)
    ask(monitor, primary.address, "FAILOVER", "TO", place.host, place.port)
    return f"{primary.address} hands over to {address}"


def watched_name(sample: Sample, sentinel: str) -> str:
    """The name of the only primary that a Sentinel watches."""
    fields = node_of(sample, sentinel).fields
    parts = dict(part.split("=", 1) for part in fields.get("master0", "").split(",") if "=" in part)
    return parts.get("name", "mymaster")


def node_of(sample: Sample, address: str) -> NodeSample:
    for node in sample.nodes:
        if node.address == address:
            return node
    raise ActionError(f"{printable(address)} is no server of this system")


def ask(monitor: Monitor, address: str, *words: bytes | str | int) -> object:
    """Send a request to one member over a new connection, and return the reply."""
    place = next((place for place in monitor.links if str(place) == address), None)
    if place is None:
        raise ActionError(f"{printable(address)} is no server of this system")
    return ask_at(monitor, place, *words)


def ask_at(monitor: Monitor, place: Address, *words: bytes | str | int) -> object:
    try:
        with monitor.connect(place, monitor.links[place].access) as connection:
            return connection.call(*words)
    except (Unreachable, Refused) as error:
        raise ActionError(printable(str(error))) from None
