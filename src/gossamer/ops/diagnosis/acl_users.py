"""Reads from ACL LIST what users may do, such as announce an address without being administrators (SECURITY.md)."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from gossamer.base.glob import match
from gossamer.base.peers import HELLO_CHANNEL

# How the rules in ACL LIST begin.
LOGIN_RULES: Final = ("#", "on", "off", "nopass")
PERMISSION_RULES: Final = ("+", "-", "~", "%", "&")
ADMINISTRATION: Final = ("replicaof", "slaveof", "config|set", "acl|setuser")
ADMINISTRATIVE_COMMANDS: Final = (
    *ADMINISTRATION,
    *"psync sync replconf save bgsave bgrewriteaof shutdown failover acl|list acl|log acl|save acl|deluser".split(),
    *"config|get config|rewrite config|resetstat slowlog|get latency|latest".split(),
    *(f"cluster|{name}" for name in "addslotsrange failover forget meet replicate reset setslot".split()),
)
CATEGORIES: Final = {
    **dict.fromkeys(ADMINISTRATIVE_COMMANDS, "@admin @slow @dangerous"),
    **dict.fromkeys(("client|kill", "client|list", "client|unpause"), "@admin @slow @dangerous @connection"),
    **dict.fromkeys(("restore", "flushall"), "@keyspace @write @slow @dangerous"),
    **dict.fromkeys(("unlink", "pexpire"), "@keyspace @write @fast"),
    "publish": "@pubsub @fast",
    "info": "@slow @dangerous",
    "memory|usage": "@read @slow",
    "scan": "@keyspace @read @slow",
    **dict.fromkeys(("dbsize", "type"), "@keyspace @read @fast"),
    "strlen": "@read @string @fast",
    "llen": "@read @list @fast",
    "hlen": "@read @hash @fast",
    "xlen": "@read @stream @fast",
    "scard": "@read @set @fast",
    "zcard": "@read @sortedset @fast",
    "hgetall": "@read @hash @slow",
    **dict.fromkeys(("cluster|nodes", "cluster|help"), "@slow"),
    **dict.fromkeys(("command|info", "command|help"), "@slow @connection"),
}


@dataclass(frozen=True)
class ListedUser:
    name: str
    selectors: list[list[str]]  # the rules of each; the root selector is first

    def may_run(self, command: str) -> bool:
        return any(allows_command(rules, command) for rules in self.selectors)

    def may_publish_hello(self) -> bool:
        return any(allows_command(rules, "publish") and allows_hello(rules) for rules in self.selectors)

    def may_announce_replica(self, is_checked: bool) -> bool:
        """`is_checked`: the server refuses the users of tools, as replication/rights.py does."""
        if is_checked and self.is_tool_user():
            return False
        return self.may_run("replconf") and (self.may_run("psync") or self.may_run("sync"))

    def is_tool_user(self) -> bool:
        explores = (self.may_run("cluster|nodes") and not self.may_run("cluster|help")) or (
            self.may_run("command|info") and not self.may_run("command|help")
        )
        return explores and self.may_run("info") and not {"~*", "%R~*"}.isdisjoint(self.selectors[0])


@dataclass(frozen=True)
class ListedRights:
    """Tells `CommandPrinter` what a login may do."""

    listings: Mapping[str, Sequence[str]]  # the lines of ACL LIST, by the server's address

    def may_run(self, server: str, name: str, commands: Sequence[str]) -> bool | None:
        """Whether this user may run all the commands; None if unknown. An empty `server` stands for any."""
        listings = [self.listings.get(server, ())] if server else self.listings.values()
        users = [user for lines in listings for user in map(listed_user, lines) if user.name == name]
        if not users:
            return None
        return any(all(map(user.may_run, commands)) for user in users)


def listed_user(line: str) -> ListedUser:
    name, _, rules = line.removeprefix("user ").partition(" ")
    return ListedUser(name, [part.removesuffix(")").split(" ") for part in rules.split(" (")])


def rules_of(lines: Sequence[str] | None, user: str, starts: tuple[str, ...]) -> set[str] | None:
    """A user's rules of one sort. Empty if the server lacks the user, and None if its users are unknown."""
    if not lines:
        return None
    words = next((line.split(" ")[2:] for line in lines if line.startswith(f"user {user} ")), [])
    return {word for word in words if word.startswith(starts)}


def restricted_users(lines: Iterable[str]) -> list[ListedUser]:
    """The enabled users that are no administrators."""
    enabled = [user for user in map(listed_user, lines) if "on" in user.selectors[0]]
    return [user for user in enabled if not any(map(user.may_run, ADMINISTRATION))]


def may_use_all_keys(lines: Iterable[str], name: str, command: str) -> bool:
    """Whether this user's root selector allows a reading command on every key."""
    start = f"user {name} "
    rules = next((line.split(" (")[0].split(" ") for line in lines if line.startswith(start)), [])
    has_keys = not {"~*", "%R~*"}.isdisjoint(rules)
    return has_keys and allows_command(rules, command)


def allows_command(rules: list[str], command: str) -> bool:
    """Whether a selector's rules may allow a command. If its categories are unknown, any category may have it.

    A rule for one first argument counts too, because others may follow it. After REPLCONF ACK none is read.
    """
    parent = command.partition("|")[0]
    categories = CATEGORIES.get(command) or CATEGORIES.get(parent, "")
    names = {"@all", command, parent, *categories.split()}
    for rule in reversed(rules):
        if not categories and rule.startswith("+@"):
            return True
        if rule.startswith(("+", "-")) and rule[1:] in names:
            return rule[0] == "+"
        if rule.startswith(f"+{command}|") and rule != "+replconf|ack" and command not in ADMINISTRATION:
            return True
    return False


def allows_hello(rules: list[str]) -> bool:
    patterns = [rule[1:].encode(errors="replace") for rule in rules if rule.startswith("&")]
    if not patterns:
        return "resetchannels" not in rules  # Redis 6.0 has no channel rules
    return any(match(pattern, HELLO_CHANNEL, False) for pattern in patterns)
