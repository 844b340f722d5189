"""Says where the users that the tool saves in a node's files make its logins differ from what those files say.

CONFIG REWRITE always writes a line for the user `default`. It overrides `requirepass`, and no command removes it.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from typing import Final

from gossamer.ops.common.acl_rules import WRITER, is_own
from gossamer.ops.common.acl_saving import DEFAULT, REWRITE, Reading
from gossamer.ops.common.client import Connection, pairs, unless_denied
from gossamer.ops.common.targets import Address

SET_AT_RUN_TIME: Final = "Change that password by CONFIG SET requirepass and CONFIG REWRITE"
DELETE_THE_LINE: Final = "Delete that line, unless you have written it yourself"


def passwords_of(reading: Reading, name: str) -> set[str]:
    return reading.users[name].passwords() if name in reading.users else set()


def overrides_requirepass(reading: Reading) -> bool:
    """Whether saving this node's users does that."""
    return reading.save_command() == REWRITE and bool(passwords_of(reading, DEFAULT))


def rewrite_warnings(readings: Mapping[Address, Reading], remedy: str) -> list[str]:
    """For nodes whose users the tool saves."""
    names = ", ".join(str(address) for address, each in readings.items() if overrides_requirepass(each))
    line = (
        f"adding or changing requirepass in the configuration file of {names} has no effect, because of the line "
        f"`user default` that this tool's CONFIG REWRITE puts there. {remedy}"
    )
    return [line] if names else []


def outdated_copies(address: Address, reading: Reading) -> list[str]:
    """The tool's users follow a change of passwords only while it runs."""
    lines = []
    for name in reading.users:
        original = name.removeprefix(WRITER)
        allowed = passwords_of(reading, original)
        if "nopass" not in allowed and not passwords_of(reading, name) <= allowed:
            lines.append(
                f"the user {name} of {address} accepts a login that {original} no longer does, until "
                "`gossamer standby run` updates it"
            )
    return lines


class RequiredPassword:
    """Lasts as long as its connection, so it reads the setting again after a restart."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.checked: set[str] | None = None  # the passwords of `default` that agreed with the setting

    def warnings(self, reading: Reading) -> list[str]:
        passwords = passwords_of(reading, DEFAULT)
        if passwords == self.checked or not (
            overrides_requirepass(reading) and any(map(is_own, reading.users))
        ):
            return []
        with unless_denied():
            wanted = pairs(self.connection.call("CONFIG", "GET", "requirepass")).get("requirepass")
            if (
                isinstance(wanted, bytes)
                and wanted
                and f"#{hashlib.sha256(wanted).hexdigest()}" not in passwords
            ):
                effect = "needs no password" if "nopass" in passwords else "has another password"
                return [
                    f"{self.connection.address} ignores its requirepass, and the user default {effect}: send it "
                    "ACL SETUSER default resetpass >PASSWORD, and CONFIG REWRITE"
                ]
        self.checked = passwords
        return []
