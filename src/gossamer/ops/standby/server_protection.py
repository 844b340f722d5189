"""Write protection of one node, by the server itself where it can (Gossamer after 0.5.0), and else by its ACL.

A server that was protected by its ACL before an upgrade has both, until `unprotect`.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from gossamer.ops.common.acl_rules import ROLE
from gossamer.ops.common.acl_saving import Reading
from gossamer.ops.common.client import Connection, Refused
from gossamer.ops.standby.acl_protection import AclProtection
from gossamer.ops.standby.clients import applications, close_clients
from gossamer.ops.standby.logins import RequiredPassword
from gossamer.ops.standby.node_protection import NodeProtection

FIELD: Final = "gossamer_write_protection"  # of INFO
MARK_FIELD: Final = "gossamer_role_mark"
NO_MARK: Final = "none"
KEEPS_NO_MARK: Final = "it runs an older release, which keeps the role only in its keys: upgrade it"
COMMAND: Final = ("REPLCONF", "WRITE-PROTECTION")
NOT_SAVED: Final = "it could not store this state: let it write to its directory"


class ServerProtection:
    """Lasts as long as its connection. The methods raise Refused and Unreachable."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.acl = AclProtection(connection)
        self.required_password = RequiredPassword(connection)
        self.role_mark = ""

    def warnings(self, reading: Reading) -> tuple[str, ...]:
        logins = self.required_password.warnings(reading) if self.acl.may_read_config else []
        return (*logins, *self.acl.trials.warnings(), *self.acl.refused_writers.warnings())

    def disconnect(self, reading: Reading) -> NodeProtection:
        try:
            close_clients(self.connection, applications(self.connection))
        except Refused as error:
            return NodeProtection(None, error.text, cause=error.cause)
        return NodeProtection(None)

    def inspect(self, reading: Reading) -> NodeProtection:
        if FIELD not in reading.info:
            return self.acl.inspect(reading)
        if reading.info[FIELD] == "off" and reading.has_traces():
            return self.acl.inspect(reading)
        return own_state(reading)

    def prepare(self, reading: Reading) -> NodeProtection:
        if FIELD in reading.info:
            self.connection.call(*COMMAND, "ADMIT")  # it needs the same rights as ON
        return self.acl.prepare(reading) if needs_acl(reading) else self.inspect(reading)

    def protect(self, reading: Reading) -> NodeProtection:
        if FIELD not in reading.info:
            return self.acl.protect(reading) if needs_acl(reading) else self.inspect(reading)
        result = self.switch(reading, "on")
        if needs_acl(reading) and self.acl.protect(reading).was_changed:
            return replace(result, was_changed=True)
        return result

    def unprotect(self, reading: Reading) -> NodeProtection:
        result = self.switch(reading, "off") if FIELD in reading.info else NodeProtection(False)
        if needs_acl(reading):
            by_acl = self.acl.unprotect(reading)
            warning = result.restart_warning or by_acl.restart_warning
            return NodeProtection(False, "", warning, result.was_changed or by_acl.was_changed)
        return replace(result, is_protected=True) if self.awaits_users(reading) else result

    def mark(self, reading: Reading, mark: str) -> NodeProtection:
        if "gossamer_version" not in reading.info and MARK_FIELD not in reading.info:
            return self.acl.mark(reading, mark)
        if MARK_FIELD not in reading.info:
            return NodeProtection(None, KEEPS_NO_MARK)
        if (
            ROLE in reading.users and not reading.is_follower()
        ):  # from the files of a Redis that it has replaced
            self.acl.mark(reading, "")
        try:
            self.connection.call(*COMMAND, "MARK", mark or NO_MARK)
        except Refused as error:
            if error.code() != "MISCONF":
                raise
            return NodeProtection(None, restart_warning=NOT_SAVED)
        return NodeProtection(None)

    def awaits_users(self, reading: Reading) -> bool:
        """Whether a follower still has the users of its protected group."""
        return reading.has_traces() and self.acl.refuses_writes(reading)

    def switch(self, reading: Reading, state: str) -> NodeProtection:
        is_changed = reading.info[FIELD] != state
        if not (is_changed or own_state(reading).restart_warning):
            return own_state(reading)
        return replace(own_state(self.acl.read([*COMMAND, state])), was_changed=is_changed)


def mark_in(reading: Reading) -> str:
    """The node's role mark; empty if it has none."""
    if (mark := reading.info.get(MARK_FIELD)) and mark != NO_MARK:
        return mark
    patterns = reading.users[ROLE].selectors[0].patterns if ROLE in reading.users else ()
    return next((each[1:] for each in patterns if each.startswith("~")), "")


def own_state(reading: Reading) -> NodeProtection:
    warning = NOT_SAVED if f"{FIELD}_unsaved" in reading.info else ""
    return NodeProtection(reading.info[FIELD] == "on", restart_warning=warning)


def needs_acl(reading: Reading) -> bool:
    """Whether the tool must manage this node's users. Those of a group's follower are its primary's."""
    return not reading.is_follower() and (FIELD not in reading.info or reading.has_traces())
