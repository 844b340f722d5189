"""`gossamer config apply`: makes a group's users and shared settings equal to those of a file.

It sends ordinary commands to the primary, so the rules for edited files do not limit it. It writes no member's files.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase
from typing import Final

from gossamer.base.errors import ConfigError
from gossamer.engine.access.users import DEFAULT_USER, User
from gossamer.engine.dispatch.shared_changes import SETTING, USER
from gossamer.ops.admin.access_changes import access_beyond, rules_of
from gossamer.ops.admin.config import OWN, check_losses, shown, warn
from gossamer.ops.admin.config_losses import Losses
from gossamer.ops.admin.group_files import member_files, report_files
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Refused, Reply, Unreachable, text_of
from gossamer.ops.common.discovery import as_list
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.reports import settings_in
from gossamer.ops.common.session import Session, Stop, stop_on
from gossamer.ops.common.system_nodes import InspectedServer, OpenSystem, open_system
from gossamer.ops.common.targets import Access, Target
from gossamer.ops.common.waiting import wait_for
from gossamer.replication.group.shared_state import Entries, with_prefix
from gossamer.replication.group.shared_values import (
    DEFAULT_KEY,
    REQUIREPASS,
    SEARCH_SETTINGS,
    SharedValues,
    describe,
)
from gossamer.replication.group.user_rights import is_open
from gossamer.resp.reply_reader import ErrorReply

CHECKING_COMMANDS: Final = (b"info", b"readonly", b"config|get", b"acl|list")


@dataclass(frozen=True)
class WantedState:
    """What a file gives a server with the group's `compat`."""

    source: str  # the files, for messages
    entries: Entries  # all users; all shared settings too, unless the file has only users
    values: SharedValues  # of an engine that parses the rules
    passwords: list[bytes]  # those that the file has in clear text
    unshared: Entries  # by name: its directives that each member has for itself
    warnings: list[str]

    def user(self, key: bytes, entries: Entries) -> User | None:
        rules = entries.get(key)
        return self.values.parse_user(key.removeprefix(USER), rules) if rules else None


@dataclass(frozen=True)
class MemberState:
    entries: Entries
    search_options: Entries  # by key: the name in FT.CONFIG of a setting that has no directive on this server


def run_apply(
    session: Session,
    target: Target,
    read_file: Callable[[bytes], WantedState],
    removes_password: bool,
    allows_eviction: bool = False,
) -> int:
    """`read_file` takes the group's `compat`, and raises ConfigError."""
    with open_system(target, session.connect) as opened, ExitStack() as connections:
        primary = primary_of(opened)
        with stop_on(ConfigError):
            wanted = read_file(settings_of(primary, [b"compat"])[b"compat"])
        before = {str(server): state_of(server, wanted) for server in opened.servers}
        keys = keys_to_change(primary, wanted, before)
        preview(session, wanted, keys, [before[str(server)].entries for server in opened.servers])
        report_ignored(session, wanted, opened.servers)
        warn(session, wanted.warnings)
        settings = (texts_of(each, keys) for each in (before[str(primary)].entries, wanted.entries))
        check_losses(session, [Losses(primary, *settings)], allows_eviction)
        if not removes_password:
            refuse_open_access(wanted, before)
        own_key = USER + (primary.connection.login[0].encode() or DEFAULT_USER)
        access = access_afterwards(target.access, wanted, own_key)
        if session.options.dry_run:
            return 0
        if keys and not session.accepts("Apply it?"):
            return 1
        errors = send(primary, requests_for(wanted, before[str(primary)], keys, own_key)) if keys else []
        servers = [reopened(session, server, access, connections) for server in opened.servers]
        check(session, servers, wanted, errors)
        record_as_applied(session, servers, wanted)
        report_files(session, member_files(servers))
        session.print_line(
            f"[OK] {number_of(len(servers), 'member has', 'members have')} the {scope_of(wanted)} of {wanted.source}."
        )
        return 0


def scope_of(wanted: WantedState) -> str:
    return "users and shared settings" if REQUIREPASS in wanted.entries else "users"


def primary_of(opened: OpenSystem) -> InspectedServer:
    """Leaves only the members in `opened`. Raises Stop unless they all answer and share their users."""
    statuses = {str(server): status_of(server, "replication").quorum for server in opened.servers}
    listed = [address for status in statuses.values() for address in status.listed()]
    opened.absent = [each for each in opened.absent if not listed or each[0].address in listed]
    opened.refuse_absent()
    if not listed:
        raise Stop("[ERR] The target is no group (group-members). Use `gossamer config set` and ACL LOAD.")
    for server in list(opened.servers):
        status = statuses[str(server)]
        if not (status.is_self_electing or status.is_member):  # a replica outside the group
            opened.servers.remove(server)
            server.connection.close()
        elif not status.has_member_key:
            raise Stop(
                f"[ERR] {server} does not share the group's users yet: `gossamer quorum status` says why."
            )
    for server in opened.servers:
        if statuses[str(server)].is_serving:
            return server
    raise Stop("[ERR] The group has no primary: `gossamer quorum status` says why.")


# -- reading ------------------------------------------------------------------------------------------------


def bytes_of(reply: Reply) -> bytes:
    """A password or a user's name need not be text."""
    return text_of(reply).encode(errors="surrogateescape")


def settings_of(server: InspectedServer, names: Sequence[bytes]) -> Entries:
    if not names:
        return {}
    found = settings_in(server.call("CONFIG", "GET", *names), server.address)
    return {name.encode(): value.encode(errors="surrogateescape") for name, value in found.items()}


def search_options_of(server: InspectedServer) -> Entries:
    """Empty if the server has no search: its modules are off, or it lacks their libraries."""
    if settings_of(server, [b"builtin-modules"])[b"builtin-modules"] == b"no":
        return {}
    try:
        options = as_list(server.call("FT.CONFIG", "GET", "*"))
    except Refused as error:
        if error.code() == "ERR" and error.is_denial():
            return {}
        raise
    return {bytes_of(name): bytes_of(value) for name, value in map(as_list, options)}


def state_of(server: InspectedServer, wanted: WantedState) -> MemberState:
    names = [key.removeprefix(SETTING) for key in with_prefix(wanted.entries, SETTING)]
    entries = {SETTING + name: b"=" + value for name, value in settings_of(server, names).items()}
    options = {SETTING + name: SEARCH_SETTINGS[name] for name in names if name in SEARCH_SETTINGS}
    options = {key: option for key, option in options.items() if key not in entries}
    if options and (found := search_options_of(server)):
        entries |= {key: b"=" + found[each].replace(b"unlimited", b"-1") for key, each in options.items()}
    else:
        entries |= {key: wanted.entries[key] for key in options}  # nothing uses them
    for line in as_list(server.call("ACL", "LIST")):
        name, _, rules = bytes_of(line).removeprefix(b"user ").partition(b" ")
        entries[USER + name] = b" " + rules
    return MemberState(entries, options)


def keys_to_change(
    primary: InspectedServer, wanted: WantedState, before: dict[str, MemberState]
) -> list[bytes]:
    """Also those that are undecided, even if the members have become equal in them."""
    present = before[str(primary)].entries
    if unknown := [key for key in with_prefix(wanted.entries, SETTING) if key not in present]:
        raise Stop(f"[ERR] {primary} has no directive {describe(unknown)}.")
    undecided = status_of(primary, "replication").quorum.differing.split()
    keys = {key for key in wanted.entries if describe([key]) in undecided}
    for state in before.values():
        keys.update(wanted.values.differing(wanted.entries, state.entries))
    return sorted(keys)


# -- the plan -----------------------------------------------------------------------------------------------


def preview(session: Session, wanted: WantedState, keys: list[bytes], members: list[Entries]) -> None:
    """Where the members differ, a user gains and loses what it does on any of them."""
    settings, users = {}, {}
    for key in with_prefix(keys, SETTING):
        name = describe([key])
        texts = [
            entries[key][1:].decode(errors="replace")
            for entries in [*members, wanted.entries]
            if key in entries
        ]
        *olds, new = (shown(name, text) for text in texts)
        settings[name] = {"from": " or ".join(dict.fromkeys(olds)), "to": new}
        session.print_line(f"{name} {settings[name]['from']} -> {new}")
    for key in with_prefix(keys, USER):
        name = key.removeprefix(USER).decode(errors="replace")
        after, befores = wanted.user(key, wanted.entries), [wanted.user(key, each) for each in members]
        action = "deleted" if after is None else "changed" if any(befores) else "created"
        gains = list(dict.fromkeys(text for each in befores for text in access_beyond(after, each)))
        losses = list(dict.fromkeys(text for each in befores for text in access_beyond(each, after)))
        users[name] = {"action": action, "gains": gains, "loses": losses}
        session.print_line(f"user {name} is {action}")
        for rules in dict.fromkeys(rules_of(each) for each in befores if each):
            session.print_line(f"  old rules: {rules}")
        if after:
            session.print_line(f"  new rules: {rules_of(after)}")
        for verb, texts in (("gains", gains), ("loses", losses)):
            if texts:
                session.print_line(f"  {verb} {'; '.join(texts)}")
    session.document |= {"settings": settings, "users": users}
    if not keys:
        session.print_line(f"No change: the group has the {scope_of(wanted)} of {wanted.source}.")


def report_ignored(session: Session, wanted: WantedState, servers: Sequence[InspectedServer]) -> None:
    """Name the unshared directives that are not in effect. One such as `port` needs to match only one member."""
    members = [settings_of(server, list(wanted.unshared)) for server in servers]
    ignored = []
    for name, value in sorted(wanted.unshared.items()):
        matches = [each.get(name) == value for each in members]
        is_own = any(fnmatchcase(name.decode(), pattern) for pattern in OWN)
        if not (any(matches) if is_own else all(matches)):
            ignored.append(name.decode())
    session.document["ignored"] = ignored
    if ignored:
        session.print_line(
            f"Not applied, because each member has its own: {', '.join(ignored)}. "
            "Use `gossamer config set`, or restart each member with its edited file."
        )


def texts_of(entries: Entries, keys: list[bytes]) -> dict[str, str]:
    return {describe([key]): entries[key][1:].decode(errors="replace") for key in with_prefix(keys, SETTING)}


def refuse_open_access(wanted: WantedState, before: dict[str, MemberState]) -> None:
    def has_open_default(entries: Entries) -> bool:
        default = wanted.user(DEFAULT_KEY, entries)
        return default is not None and is_open(default)

    if has_open_default(wanted.entries) and not all(
        has_open_default(each.entries) for each in before.values()
    ):
        raise Stop(
            f"[ERR] {wanted.source} gives full access without a password. Add `requirepass`, or a line for the user "
            "`default`, which an ACL file needs. If you mean it, pass --remove-password."
        )


def access_afterwards(access: Access, wanted: WantedState, own_key: bytes) -> Access:
    """A login for connections that the change ends. Raises Stop if the result could not be checked."""
    has_search = not SEARCH_SETTINGS.keys() <= {
        each.name.encode() for each in wanted.values.engine.config.directives
    }
    commands = [*CHECKING_COMMANDS, *([b"ft.config"] if has_search and REQUIREPASS in wanted.entries else [])]
    users = {key: wanted.user(key, wanted.entries) for key in [own_key, *with_prefix(wanted.entries, USER)]}
    able = {key: user for key, user in users.items() if user and all(map(user.may_run, commands))}
    for key, user in able.items():
        for password in [b"", *wanted.passwords]:
            if user.accepts(password) and (key == own_key or own_key not in able):
                name, text = (
                    each.decode(errors="surrogateescape") for each in (user.name, password or b"any")
                )
                return replace(access, user=name, password=text)
    if own_key in able:
        return access
    raise Stop(
        f"[ERR] {wanted.source} takes from {describe([own_key])} the right to check the result, and has the password "
        "of no administrator in clear text. Log in as an administrator that the file keeps."
    )


def requests_for(
    wanted: WantedState, primary: MemberState, keys: list[bytes], own_key: bytes
) -> list[list[bytes]]:
    """`requirepass` changes the default user, so the users follow it. The tool's own is last, as it may lose rights."""
    settings = {key: wanted.entries[key][1:] for key in with_prefix(keys, SETTING)}
    requests = [
        [b"FT.CONFIG", b"SET", option, settings.pop(key)]
        for key, option in primary.search_options.items()
        if key in settings
    ]
    if settings:
        words = [word for key, value in settings.items() for word in (key.removeprefix(SETTING), value)]
        requests.append([b"CONFIG", b"SET", *words])
    users = {*with_prefix(keys, USER), *([DEFAULT_KEY] if REQUIREPASS in keys else [])}
    for key in sorted(users, key=lambda each: (each == own_key, each != DEFAULT_KEY, each)):
        name, rules = key.removeprefix(USER), wanted.entries.get(key)
        requests.append(
            [b"ACL", b"SETUSER", name, b"reset", *rules[1:].split(b" ")]
            if rules
            else [b"ACL", b"DELUSER", name]
        )
    return requests


# -- the change ---------------------------------------------------------------------------------------------


def send(primary: InspectedServer, requests: list[list[bytes]]) -> list[str]:
    """In one transaction, unless the server is full and refuses any. Returns the errors."""

    def errors_in(replies: Sequence[Reply]) -> list[str]:
        return [each.message.decode(errors="replace") for each in replies if isinstance(each, ErrorReply)]

    try:
        primary.call("MULTI")
        refusals = errors_in(primary.connection.call_each(requests))
        if not refusals:
            return errors_in(as_list(primary.call("EXEC")))
        primary.call("DISCARD")
        if not all(each.startswith("OOM") for each in refusals):
            raise Stop(f"[ERR] {primary}: {refusals[0]}; nothing was changed")
        return errors_in(primary.connection.call_each(requests))
    except Unreachable as error:  # deleting the tool's user closes its connections
        return [str(error)]


def reopened(session: Session, server: InspectedServer, access: Access, stack: ExitStack) -> InspectedServer:
    """The server, on a new connection if the change has ended this one or taken its rights."""
    try:
        if access.user in ("", server.connection.login[0] or DEFAULT_USER.decode()):
            server.call("ACL", "LIST")
            return server
    except Refused, Unreachable:
        pass
    return InspectedServer(server.node, stack.enter_context(session.connect(server.address, access)))


def check(session: Session, servers: list[InspectedServer], wanted: WantedState, errors: list[str]) -> None:
    """Raises Stop unless every member has the file's values. One that is cut off gets them late."""
    differing: dict[str, str] = {}

    def is_equal() -> bool:
        for server in servers:
            entries = state_of(server, wanted).entries
            differing[str(server)] = describe(wanted.values.differing(wanted.entries, entries))
        return not any(differing.values())

    is_applied = is_equal() if errors else wait_for(is_equal, session.options.wait_s)
    session.document["members"] = {address: names.split() for address, names in differing.items()}
    if not is_applied:
        lines = [
            f"{address} differs from the file in {names}" for address, names in differing.items() if names
        ]
        raise Stop("\n".join(f"[ERR] {line}" for line in [*errors, *lines]))


def record_as_applied(session: Session, servers: list[InspectedServer], wanted: WantedState) -> None:
    """Tell the group that these values are a file's, so that a member with that file does not apply them again."""
    reason = "the group has no primary"
    for server in servers:
        try:
            if status_of(server, "replication").quorum.is_serving:
                server.call(
                    "REPLCONF", "group-file", "applied" if REQUIREPASS in wanted.entries else "loaded"
                )
                return
        except Refused as error:
            reason = error.text
    warning = (
        f"A member that restarts with this file will apply its edits once more, over later changes: {reason}"
    )
    warn(session, [warning])
