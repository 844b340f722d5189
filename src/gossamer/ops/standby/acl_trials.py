"""Asks a server whether it refuses each user's writes, so that "protected" does not rest on its rules alone."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Final

from gossamer.ops.common.acl_rules import MOVING_SLOTS, SAVED, CommandTable, Edits, User, is_own
from gossamer.ops.common.client import Refused, Reply, text_of
from gossamer.ops.common.targets import Address
from gossamer.resp.reply_reader import ErrorReply

# A refusal of the key instead would mean that the user may write other keys.
COMMAND_REFUSED: Final = re.compile(r"no permissions to run the '[^']*' command")


class WriteTrials:
    """The results of ACL DRYRUN on one node. They hold until its users change."""

    def __init__(self, address: Address) -> None:
        self.address = address
        self.users: Mapping[str, User] | None = None  # those that were tried
        self.problem = ""
        self.denial = ""

    def requests(self, table: CommandTable, users: Mapping[str, User], spared: str) -> Edits:
        """SET for each user, and one of its own write commands if it never had SET. Redis 6.2 cannot be asked."""
        requests: Edits = []
        if self.denial or "acl|dryrun" not in table.arities:
            return requests
        for name, user in users.items():
            if is_own(name) or name == spared or table.only_replicates(user):
                continue
            selectors = users.get(SAVED + name, user).selectors
            had = {each for selector in selectors for each in table.allowed(selector) & table.writes}
            commands = ["set"] if "set" in had else ["set", *sorted(had.difference(MOVING_SLOTS))[:1]]
            requests += [
                ["ACL", "DRYRUN", name, *table.example(each)] for each in commands if each in table.arities
            ]
        return requests

    def judge(self, requests: Edits, replies: Sequence[Reply]) -> None:
        self.problem = ""
        for (_, _, name, command, *_), reply in zip(requests, replies, strict=True):
            if isinstance(reply, ErrorReply):
                error = Refused(self.address, reply)
                if not error.is_denial():
                    raise error
                if not error.text.startswith("ERR User "):  # deleted since it was listed
                    self.denial = error.text
            elif not COMMAND_REFUSED.search(text_of(reply)):
                self.problem = f"by ACL DRYRUN, the user {name} may still run {command.upper()}"

    def warnings(self) -> list[str]:
        line = f"only the users' rules show that {self.address} refuses writes: {self.denial}"
        return [line] if self.denial else []
