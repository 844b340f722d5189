"""What a user of the monitor can ask for: a server's slow log, clients or shell, a failover, `gossamer doctor`.

Owns the requests and the format of the answers. Everything that comes from clients (commands, names, keys) is
turned into one printable line. Must not know who asks, nor whether a change is allowed: the screen and the
web page check `--allow-actions`.
"""

from __future__ import annotations

import io
import os
import time
from dataclasses import replace
from typing import Final

from gossamer.ops.admin.failover.plan import FailoverRequest
from gossamer.ops.admin.failover.runner import run_failover
from gossamer.ops.common import runtime
from gossamer.ops.common.advice import CommandPrinter, connection_words
from gossamer.ops.common.client import Connection, Refused, Unreachable, text_of
from gossamer.ops.common.console import printable
from gossamer.ops.common.discovery import SeveralPrimaries, as_list
from gossamer.ops.common.guard import is_dry_run
from gossamer.ops.common.key_encoding import decoded_key
from gossamer.ops.common.passwords import current
from gossamer.ops.common.progress import duration_text
from gossamer.ops.common.session import Session, SessionOptions, Stop
from gossamer.ops.common.targets import PASSWORD_VARIABLE, LocationError, Target
from gossamer.ops.diagnosis.acl_users import ListedRights
from gossamer.ops.diagnosis.groups import without_repeats
from gossamer.ops.doctor.examination import Examination, examine, gather
from gossamer.ops.sampling.client_list import client_fields
from gossamer.ops.sampling.followed import FollowedSystem
from gossamer.ops.sampling.monitor import Monitor
from gossamer.ops.sampling.monitor_link import MonitorLink
from gossamer.ops.sampling.samples import REPLICA, Sample, number_of

SLOW_ENTRIES: Final = 50
CLIENTS_SHOWN: Final = 200
WORDS_SHOWN: Final = 200  # how many characters of a command are shown
CLIENT_FIELDS: Final = ("addr", "name", "user", "db", "cmd", "age", "idle", "flags", "tot-mem")


class ActionError(Exception):
    """The action failed; the text says why."""


Table = list[dict[str, str]]


def slow_log(monitor: Monitor, address: str) -> Table:
    """The recent slow commands, the latest first."""
    table = []
    for entry in as_list(ask(monitor, address, "SLOWLOG", "GET", SLOW_ENTRIES)):
        match entry:
            case [_, int(second), int(microseconds), [*words], *client]:
                text = " ".join(decoded_key(word) if isinstance(word, bytes) else str(word) for word in words)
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
    except OverflowError, ValueError, OSError:
        return str(second)


def clients(monitor: Monitor, address: str) -> Table:
    """The connected clients, those with most memory first."""
    table = []
    for line in filter(None, text_of(ask(monitor, address, "CLIENT", "LIST")).split("\n")):
        fields = client_fields(line)
        table.append({name: printable(fields.get(name, "")) for name in CLIENT_FIELDS})
    table.sort(key=lambda client: -(number_of(client["tot-mem"]) or 0))
    return table[:CLIENTS_SHOWN]


def fail_over(monitor: Monitor, sample: Sample, address: str) -> str:
    """Make a replica the primary of its shard, without losing writes. Returns a text. Raises ActionError."""
    node = next((node for node in sample.nodes if node.address == address), None)
    if node is None:
        raise no_member(address)
    system = next(system for system in monitor.systems if system.name == node.system)
    if system.target.read_only:
        raise ActionError(f"{system.name} is read-only in the targets file")
    if node.role != REPLICA:
        raise ActionError(f"{address} is not a replica: select the replica to promote")
    node_address = member(monitor, address).address
    target = replace(system.target, seeds=tuple(system.sentinels) or (node_address,))
    output = io.StringIO()
    try:
        run_failover(
            Session(SessionOptions(yes=True, dry_run=is_dry_run()), output=output),
            target,
            FailoverRequest(node_address),
        )
    except (Stop, Unreachable, Refused) as error:
        raise ActionError(printable(str(error) or f"{address} does not answer")) from None
    return ("Dry run: " if is_dry_run() else "") + output.getvalue().strip()


def examine_systems(monitor: Monitor) -> tuple[Examination, CommandPrinter]:
    """Run `gossamer doctor`. The printer is for the commands of its steps."""
    targets = [system.target for system in monitor.systems]
    try:
        collection = gather([with_known_servers(system) for system in monitor.systems], Connection)
    except (Unreachable, Refused, SeveralPrimaries) as error:
        raise ActionError(printable(str(error))) from None
    return examine(collection), CommandPrinter(targets, ListedRights(collection.evidence.users).may_run)


def doctor_findings(monitor: Monitor) -> Table:
    """The findings of `gossamer doctor`, each with its remedy as a paragraph."""
    examination, printer = examine_systems(monitor)
    return [
        {
            "finding": printable(f"{each.text}. {each.explanation()}"),
            "text": each.text,
            "why": each.explanation(),
            "severity": each.severity,
            "where": printable(each.where),
            "who": printable(each.who),
            "fix": each.remedy(printer),
        }
        for each in without_repeats(examination.findings)
    ]


def with_known_servers(system: FollowedSystem) -> Target:
    """A system's target with its known servers as further seeds, because a seed that is down leads to no others.

    The first seed, which may be the name, and the access stay the same. So the allowed peers do not include them.
    """
    known = system.sentinels or [node.address for node in system.nodes()]
    members = [address for address in known if address not in system.unrelated]
    return replace(system.target, seeds=tuple(dict.fromkeys([*system.target.seeds, *members])))


def backups(location: str) -> Table:
    """The newest backup of each system in a store."""
    from gossamer.ops.backup.listing import inspect, newest_times_s
    from gossamer.ops.stores.backup_records import read_catalog
    from gossamer.ops.stores.stores import open_location

    try:
        store = open_location(location)
        store.retries.period_s, store.retries.report = 0.0, lambda _: None  # the next refresh asks again
        newest = {backup.system: backup for backup in read_catalog(store).backups}
        entries = [inspect(store, backup) for backup in newest.values()]
    except LocationError as error:
        raise ActionError(printable(str(error))) from None
    return [
        {
            "system": printable(each.backup.system),
            "age": duration_text(
                max(0.0, runtime.unix_time() - max(each.backup.begun_ms / 1000, *newest_times_s([each])))
            ),
            "keys": str(each.backup.key_count()),
            "state": "damaged" if each.damage else "stale" if each.backup.stale else "complete",
        }
        for each in entries
    ]


def shell_arguments(monitor: Monitor, address: str) -> tuple[list[str], dict[str, str]]:
    """Arguments and environment for `gossamer cli`, with the monitor's login, TLS, route and restrictions."""
    link = member(monitor, address)
    node_address, access = link.address, link.access
    user, password = access.user, access.password
    if access.sentinel_password and any(node_address in system.sentinels for system in monitor.systems):
        user, password = access.sentinel_user, access.sentinel_password
    path = node_address.path
    arguments = ["-s", path] if path else ["-h", node_address.host, "-p", str(node_address.port)]
    arguments += connection_words(replace(access, user=user), node_address)
    flags = {"--read-only": access.read_only, "--dry-run": is_dry_run()}
    return arguments + [name for name in flags if flags[name]], {
        **os.environ,
        PASSWORD_VARIABLE: current(password),
    }


def no_member(address: str) -> ActionError:
    return ActionError(f"{printable(address)} is not a server of this system")


def member(monitor: Monitor, address: str) -> MonitorLink:
    try:
        return monitor.find(address)
    except Unreachable:
        raise no_member(address) from None


def ask(monitor: Monitor, address: str, *words: bytes | str | int) -> object:
    """Send a request to one member over a new connection, and return the reply."""
    try:
        with member(monitor, address).connect() as connection:
            return connection.call(*words)
    except (Unreachable, Refused) as error:
        raise ActionError(printable(str(error))) from None
