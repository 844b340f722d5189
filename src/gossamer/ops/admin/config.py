"""`gossamer config`: shows and changes the configuration of all servers of a system together.

A system is a single server, a primary with its replicas, or a cluster.
Owns: the values of each server, their differences, and changes that either all servers accept or none. With
`appendonly yes`, the append-only file is written before the configuration file is changed: a server that
restarted in between would start empty.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, replace
from difflib import get_close_matches
from fnmatch import fnmatchcase
from itertools import product
from typing import Final

from gossamer.base.quoting import quote
from gossamer.config.directives import RELOADING
from gossamer.config.shared import is_shared
from gossamer.ops.admin.config_losses import Losses, amount
from gossamer.ops.admin.durability import DurabilitySwitch
from gossamer.ops.admin.group_files import MemberFiles, member_files, report_files
from gossamer.ops.admin.group_members import GROUP_MEMBERS, GroupSwitch
from gossamer.ops.admin.named_servers import add_named
from gossamer.ops.admin.replication_login import stale_logins, user_in
from gossamer.ops.admin.served_certificates import ServedCertificates
from gossamer.ops.common.acl_saving import rewrite_config
from gossamer.ops.common.advice import target_text
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Connection, LoginRefused, Refused, Unreachable
from gossamer.ops.common.commands import NEW_PASSWORD, tool_command
from gossamer.ops.common.discovery import Connect
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.common.refusals import has_no_password
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.reports import NO_INFO, Report
from gossamer.ops.common.server_work import wait_for_work
from gossamer.ops.common.session import Session, Stop
from gossamer.ops.common.suppress import cleanup_on_error
from gossamer.ops.common.system_nodes import InspectedServer, OpenSystem, open_system
from gossamer.ops.common.targets import Access, Address, Target

SECRETS: Final = frozenset(
    (
        "requirepass",
        "masterauth",
        "primaryauth",
        "tls-key-file-pass",
        "tls-client-key-file-pass",
        "group-sentinel-login",
    )
)
LOGINS: Final = frozenset(("requirepass", "masterauth", "primaryauth", "masteruser", "primaryuser"))
# Directives that are meant to differ from server to server.
OWN: Final = (
    "port", "tls-port", "bind", "bind-source-addr", "unixsocket", "dir", "dbfilename", "logfile", "pidfile", "aclfile",
    "appendfilename", "appenddirname", "slaveof", "replicaof", "cluster-config-file", "cluster-port", "*announce*",
    "syslog-ident", "server_cpulist", "server-cpulist", "availability-zone", "tls-cert-file", "tls-key-file",
    "group-sentinel-port",
)  # fmt: skip
UNHEALTHY: Final = 3
OWN_CERTIFICATE: Final = frozenset(("tls-cert-file", "tls-key-file"))
Settings = dict[str, str]
Holders = dict[str, list[str]]  # for each value of a directive, the servers that have it


def shown(name: str, value: str) -> str:
    """A value formatted for display. Passwords are never shown."""
    if name in SECRETS:
        return "(set)" if value else "(not set)"
    return value if value and value.isprintable() and " " not in value else quote(value.encode()).decode()


def values_by_name(settings: Mapping[str, Settings | Report]) -> dict[str, Holders]:
    """The values of each directive. Another kind or version of server may not have the directive."""
    found: dict[str, Holders] = {}
    for server, known in settings.items():
        for name, value in known.items():
            found.setdefault(name, {}).setdefault(value, []).append(server)
    return dict(sorted(found.items()))


def differences(settings: Mapping[str, Settings | Report], with_own: bool = False) -> dict[str, Holders]:
    """The directives that differ between servers."""
    return {
        name: values
        for name, values in values_by_name(settings).items()
        if len(values) > 1 and (with_own or not any(fnmatchcase(name, pattern) for pattern in OWN))
    }


def read_settings(
    session: Session, targets: Sequence[Target], patterns: Sequence[str]
) -> tuple[dict[str, Settings], bool]:
    """The matching directives of each server, and whether all servers have answered."""
    settings: dict[str, Settings] = {}
    is_whole = True
    for target in targets:
        with open_system(target, session.connect) as opened:
            for node, _ in opened.absent:
                session.print_error(opened.why_absent(node.address))
                is_whole = False
            for server, pattern in product(opened.servers, patterns):
                settings.setdefault(str(server), {}).update(server.settings(pattern))
    return settings, is_whole


def run_get(session: Session, target: Target, patterns: Sequence[str]) -> int:
    settings, is_whole = read_settings(session, [target], patterns)
    if not any(settings.values()):
        raise Stop(f"[ERR] No directive matches {' '.join(patterns)}.")
    session.document["settings"] = {
        server: {name: value if name not in SECRETS else bool(value) for name, value in known.items()}
        for server, known in settings.items()
    }
    for name, values in values_by_name(settings).items():
        if len(values) > 1:
            report_values(session, name, values)
        else:
            session.print_line(f"{name} {shown(name, next(iter(values)))}")
    return 0 if is_whole else 1


def report_values(session: Session, name: str, values: Holders) -> None:
    session.print_line(f"{name}:")
    for value, servers in values.items():
        session.print_line(f"  {shown(name, value)}  {', '.join(servers)}")


def run_diff(session: Session, targets: Sequence[Target], with_own: bool) -> int:
    """Print the differences between the servers of one or several systems."""
    settings, is_whole = read_settings(session, targets, ["*"])
    found = differences(settings, with_own)
    for name, values in found.items():
        report_values(session, name, values)
    session.document["differences"] = {
        name: {shown(name, value): servers for value, servers in values.items()}
        for name, values in found.items()
    }
    files: dict[str, MemberFiles] = {}
    for target in targets if any(each.get(GROUP_MEMBERS) for each in settings.values()) else ():
        with open_system(target, session.connect) as opened:
            files |= member_files(opened.servers)
    report_files(session, files)
    if found or any(each.differing or each.error for each in files.values()):
        return UNHEALTHY
    session.print_line(
        f"[OK] {number_of(len(settings), 'server has', 'servers have')} the same configuration."
    )
    return 0 if is_whole else 1


# -- a change -----------------------------------------------------------------------------------------------


def with_either_password(connect: Connect, new_password: str) -> Connect:
    """After an interrupted change of `requirepass`, some servers accept only the new one."""

    def connect_with_either(address: Address, access: Access) -> Connection:
        try:
            connection = connect(address, access)
            if not access.password:
                with cleanup_on_error(connection.close):
                    info_of(connection, "server")  # shows whether a login is required
            return connection
        except Refused as error:
            if isinstance(error, LoginRefused) or error.code() == "NOAUTH":
                with suppress(Refused):  # the first refusal is reported
                    return connect(address, replace(access, password=new_password))
            raise

    return connect_with_either


def run_set(
    session: Session,
    target: Target,
    wanted: Settings,
    allows_eviction: bool = False,
    allows_unsaved: bool = False,
) -> int:
    connect = session.connect
    if "requirepass" in wanted and target.access.user in ("", "default"):
        connect = with_either_password(connect, wanted["requirepass"])
    with open_system(target, connect) as opened:
        opened.refuse_absent()
        if opened.system.kind in ("single", "replication") and not opened.system.is_self_electing:
            for address in add_named(connect, target.access, opened, target.seeds):
                warn(session, [f"{address} does not answer: run the same command again when it is back."])
        group = GroupSwitch(session, target, opened, wanted) if GROUP_MEMBERS in wanted else None
        has_switch = "durability" in wanted and not (group and group.is_on)
        switch = DurabilitySwitch(session, opened, wanted) if has_switch else None
        rest = {name: value for name, value in wanted.items() if name not in ("durability", GROUP_MEMBERS)}
        plan = {str(server): dict(rest) for server in opened.servers}
        for server in switch.servers if switch else ():
            plan[str(server)]["durability"] = wanted["durability"]
        for server, settings in group.plan() if group else ():
            plan[str(server)] |= settings
        before = {str(server): current(server, plan[str(server)]) for server in opened.servers}
        changed = [
            server for server in opened.servers if report_change(session, server, before, plan[str(server)])
        ]
        session.document["changes"] = [str(server) for server in changed]
        losses = [Losses(each, before[str(each)], plan[str(each)]) for each in changed]
        check_losses(session, losses, allows_eviction)
        if session.options.dry_run:
            return 0
        errors: list[str] = []
        if changed:
            if not session.accepts("Change it?"):
                return 1
            steps = [(server, rest) for server in changed if rest]
            if switch is not None:
                switches = [(server, {"durability": wanted["durability"]}) for server in switch.servers]
                steps = steps + switches if switch.is_on else switches + steps  # a quorum needs the AOF
            if group is not None:
                steps = steps + group.steps() if group.is_on else group.steps() + steps
            sets_tls = any(name in RELOADING for name in wanted)
            certificates = ServedCertificates(session, changed if sets_tls else [])
            change_all(session, steps, before, [each.server for each in losses if each.eviction])
            if sets_tls:
                certificates.check(expects_new=not OWN_CERTIFICATE.isdisjoint(wanted))
                warn(session, certificates.warnings)
                errors += certificates.errors
        # Rewrite the files even if nothing changed: an earlier run may have been killed at this point.
        unsaved = sum(
            not write_file(session, server, plan[str(server)], allows_unsaved)
            for server in opened.servers
            if plan[str(server)]
        )
        if switch is not None:
            switch.wait()
        if group is not None:
            group.wait()
        if not LOGINS.isdisjoint(wanted):
            warn_of_stale_logins(session, opened, target, wanted)
        if password := wanted.get("requirepass"):
            unchanged = [each for each in opened.servers if before[str(each)]["requirepass"] == password]
            errors += check_password(session, unchanged, password)
        errors += [f"{unsaved} could not save them"] if unsaved else []
        done = f"{number_of(sum(map(bool, plan.values())), 'server has', 'servers have')} the new settings"
        if errors:
            raise Stop(f"[ERR] {done}, but {'; '.join(errors)}.")
        session.print_line(f"[OK] {done}.")
        return 0


def warn(session: Session, warnings: Sequence[str]) -> None:
    earlier = session.document.get("warnings")
    session.document["warnings"] = [*(earlier if isinstance(earlier, list) else ()), *warnings]
    for warning in warnings:
        session.print_line(f"[WARNING] {warning}")


def check_losses(session: Session, losses: Sequence[Losses], allows_eviction: bool) -> None:
    """Say which data the change drops. Raises Stop if a server would evict all it can, and that is not allowed."""
    evictions = [each.eviction for each in losses if each.eviction]
    session.document["evictions"] = [asdict(each) for each in evictions]
    warn(session, [*map(str, evictions), *(warning for each in losses for warning in each.warnings)])
    if any(each.is_total() for each in evictions) and not allows_eviction:
        raise Stop(
            "[ERR] Nothing was changed. Does the limit lack a unit? To evict all these keys, pass --allow-eviction."
        )


def check_password(session: Session, servers: Sequence[InspectedServer], password: str) -> list[str]:
    """A server ignores an unchanged `requirepass`, although ACL rules may have overridden it since. Returns errors."""
    errors = []
    remedy = "ACL SETUSER default on resetpass '>PASSWORD'"
    for server in servers:
        try:
            with session.connect(server.address, server.connection.access.without_login()) as connection:
                connection.call("AUTH", password)
        except Refused as error:
            if has_no_password(error.error.message):
                errors.append(
                    f"{server} needs no password, because an ACL rule overrides requirepass; run {remedy}"
                )
            else:
                warn(
                    session,
                    [f"The default user of {server} refuses this password. If it should not: {remedy}"],
                )
    return errors


def warn_of_stale_logins(session: Session, opened: OpenSystem, target: Target, wanted: Settings) -> None:
    system = opened.system
    settings = {
        str(server): server.settings()
        for server in opened.servers
        if not status_of(server).quorum.has_member_key
    }
    command = tool_command("config set", target_text(target), "masterauth", NEW_PASSWORD)
    advice = f"Run {session.printer.quoted(command)}."
    if any(map(user_in, settings.values())):  # that command would replace the password of the masteruser
        advice = f"Run {session.printer.quoted(tool_command('doctor', target_text(target)))} for the repair."
    warnings = [
        f"{stale} {advice}" for stale in stale_logins(system.shards, settings, target.access, session.connect)
    ]
    if "requirepass" in wanted and system.sentinels:
        name = system.sentinel_name
        warnings.append(f"Each Sentinel needs the new password too: SENTINEL SET {name} auth-pass ...")
    warn(session, warnings)


def current(server: InspectedServer, wanted: Settings) -> Settings:
    known: Settings = {}
    for name in wanted:
        found = server.settings(name)
        if name not in found:
            # It may be a part of a password whose spaces were not quoted.
            named = name if SECRETS.isdisjoint(known) else f"with the name that follows {list(known)[-1]}"
            similar = get_close_matches(name, list(server.settings()), 1, 0.7)
            hint = f" Did you mean '{similar[0]}'?" if similar else ""
            raise Stop(f"[ERR] {server} has no directive {named}.{hint}")
        known[name] = found[name]
    return known


def report_change(
    session: Session, server: InspectedServer, before: dict[str, Settings], wanted: Settings
) -> bool:
    known = before[str(server)]
    parts = [
        f"{name} {shown(name, known[name])} -> {shown(name, value)}"
        for name, value in wanted.items()
        if known[name] != value and amount(known[name]) != amount(value)
    ]
    parts += [
        f"reload {name} {shown(name, value)}"
        for name, value in wanted.items()
        if name in RELOADING and value and known[name] == value
    ]
    if parts:
        session.print_line(f"{server}: {', '.join(parts)}")
    return bool(parts)


def change_all(
    session: Session,
    steps: Sequence[tuple[InspectedServer, Settings]],
    before: dict[str, Settings],
    evicting: Sequence[InspectedServer],
) -> None:
    """Change all servers. If one refuses, undo the change on the others."""
    touched: list[InspectedServer] = []
    saved: list[InspectedServer] = []
    for server, wanted in steps:
        needs_quorum = wanted.get("durability", "").lower() == "quorum" or wanted.get(GROUP_MEMBERS)
        if needs_quorum and not status_of(server).quorum.state:
            wait_for_append_only_file(session, server)  # a server needs its AOF to confirm writes
        if server not in touched:
            touched.append(server)
        try:
            set_together(server, wanted)
            if needs_quorum and "durability" in wanted and server.is_primary:
                # Once its replicas have joined the quorum, they would refuse it after a restart without the directive.
                with suppress(Refused):  # `write_file` reports it
                    rewrite_config(server.connection)
                    saved.append(server)
        except (Refused, Unreachable) as error:
            touched.sort(key=lambda each: not each.is_primary)  # undo on primaries first; see durability.py
            is_undone = all([undo(session, other, before[str(other)], other in saved) for other in touched])
            outcome = (
                "nothing was changed"
                if is_undone
                else "the rollback is incomplete (the same command completes the change)"
            )
            refusing = server if isinstance(error, Refused) else None
            if is_undone and any(each in evicting for each in touched if each is not refusing):
                outcome = "the settings were restored, but any keys that were evicted meanwhile are gone"
            if reloaded := [
                str(each) for each in touched if each is not server and reloads(before[str(each)], wanted)
            ]:
                kept = f"{', '.join(reloaded)} reloaded the files, which cannot be undone"
                outcome = kept if is_undone else f"{outcome}, and {kept}"
            raise Stop(f"[ERR] {error}; {outcome}") from None


def reloads(before: Settings, wanted: Settings) -> bool:
    return any(name in RELOADING and value and before.get(name) == value for name, value in wanted.items())


def set_together(server: InspectedServer, settings: Settings) -> None:
    """Apply all settings in one CONFIG SET, because a certificate and its key are valid only together."""
    try:
        server.call("CONFIG", "SET", *(word for pair in settings.items() for word in pair))
    except Refused as error:
        if "wrong number of arguments" not in error.text.lower():
            raise
        for name, value in settings.items():  # before Redis 7.0
            server.call("CONFIG", "SET", name, value)


def undo(session: Session, server: InspectedServer, before: Settings, is_saved: bool) -> bool:
    try:
        if current(server, before) != before:
            set_together(server, before)
        if is_saved:
            rewrite_config(server.connection)
    except (Refused, Unreachable) as error:
        session.print_error(f"{error}: it may still have the new {', '.join(before)}")
        return False
    return True


def write_file(session: Session, server: InspectedServer, wanted: Settings, allows_unsaved: bool) -> bool:
    """Write the change to the configuration file, for the next start. Returns False for an error."""
    if wanted.get("appendonly", "").lower() == "yes":
        wait_for_append_only_file(session, server)
    if needs_no_file(server, wanted):
        return True
    has_file = bool(server.info("server").get("config_file"))
    if allows_unsaved and not has_file:
        warn(
            session, [f"{server} has no configuration file, so it will lose the change at its next restart."]
        )
        return True
    is_saved = server.save_settings(session, "the change at its next restart")
    if not is_saved and not has_file:
        session.print_line(
            "Add the change to its command line. With --allow-unsaved, this is only a warning."
        )
    return is_saved


def needs_no_file(server: InspectedServer, wanted: Settings) -> bool:
    """Whether the server has no configuration file, but its group stores all of these settings."""
    return (
        all(map(is_shared, wanted))
        and status_of(server, "replication").quorum.has_member_key
        and not server.info("server").get("config_file")
    )


def wait_for_append_only_file(session: Session, server: InspectedServer) -> None:
    """Wait until the AOF holds all keys. Raises Stop if it is not written, because the server would restart empty."""
    fields = NO_INFO

    def is_written() -> bool:
        nonlocal fields
        fields = server.info("persistence")
        return "1" not in (fields["aof_rewrite_in_progress"], fields["aof_rewrite_scheduled"])

    is_done = wait_for_work(session, is_written, [server], lambda: session.put("."))
    if not is_done or fields["aof_last_bgrewrite_status"] != "ok":
        reason = "failed" if is_done else f"is not written after {session.options.wait_s:.0f} s (--wait)"
        raise Stop(
            f"[ERR] The append-only file of {server} {reason}: its configuration file still says appendonly no. "
            "Run the command again to resume."
        )
    session.print_line(f">>> {server} has written its append-only file.")
