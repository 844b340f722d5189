"""Takes the write commands from ACL users and gives them back, as text. Must not know connections.

A protected node has these users besides its own:

    gossamer-standby:NAME         the tool writes as this copy of its login user, which keeps the write commands
    gossamer-standby-saved:NAME   disabled and without a password; has the rights that NAME had before

The disabled user `gossamer-standby-role` stays when the node is opened. Its key pattern is the role mark (marks.py).

Invariant: only rules for commands are changed, so passwords, keys, channels and databases are always the present ones.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

from gossamer.ops.common.client import Reply, text_of

WRITER: Final = "gossamer-standby:"
SAVED: Final = "gossamer-standby-saved:"
UNSAVED: Final = "gossamer-standby-unsaved"  # exists while the node's files lack the present users
ROLE: Final = "gossamer-standby-role"
FLAGS: Final = ("on", "off", "nopass", "sanitize-payload", "skip-sanitize-payload")
# The rules for keys, channels and databases. None of them allows a command.
PATTERN_PREFIXES: Final = ("~", "%R~", "%W~", "%RW~", "&", "db=")
PATTERN_WORDS: Final = ("allkeys", "resetkeys", "allchannels", "resetchannels", "alldbs", "resetdbs")
MOVING_SLOTS: Final = ("migrate", "restore-asking")  # a cluster cannot be resharded without them


@dataclass(frozen=True)
class Selector:
    patterns: tuple[str, ...]  # the rules for keys, channels and databases
    commands: tuple[str, ...]

    @staticmethod
    def parse(words: Sequence[str]) -> Selector:
        commands = tuple(word for word in words if word.startswith(("+", "-")))
        return Selector(tuple(word for word in words if word not in commands), commands)


@dataclass(frozen=True)
class User:
    login: tuple[str, ...]  # flags and password hashes
    selectors: tuple[Selector, ...]  # the root selector is first

    def rules(self) -> list[str]:
        """The arguments with which ACL SETUSER makes this user, whatever it was before."""
        root, *others = self.selectors
        selectors = [f"({' '.join(each.patterns + each.commands)})" for each in others]
        return ["reset", "resetchannels", *self.login, *root.patterns, *root.commands, *selectors]

    def command_rules(self) -> list[str]:
        """The arguments that set only the commands, so that they cannot undo a change of the password."""
        root, *others = self.selectors
        selectors = [f"({' '.join(each.patterns + each.commands)})" for each in others]
        return ["-@all", *root.commands, *(["clearselectors", *selectors] if others else [])]

    def passwords(self) -> set[str]:
        """The hashes that it can log in with, or `nopass`."""
        if "on" not in self.login:
            return set()
        return {word for word in self.login if word == "nopass" or word.startswith("#")}


def parse_users(listed: Reply) -> dict[str, User]:
    """The users by name, from the reply to ACL LIST."""
    users = {}
    for line in listed if isinstance(listed, list) else []:
        kind, _, rest = text_of(line).partition(" ")
        if kind != "user":
            continue
        name, _, rules = rest.partition(" ")
        root, *others = rules.split(" (")
        login = tuple(word for word in root.split(" ") if word in FLAGS or word.startswith("#"))
        parts = [[word for word in root.split(" ") if word and word not in login]]
        parts += [each.removesuffix(")").split(" ") for each in others]
        users[name] = User(login, tuple(map(Selector.parse, parts)))
    return users


def unknown_rules(listed: Reply, users: Mapping[str, User]) -> list[str]:
    """Describes each line and rule of ACL LIST that may allow writes in a way that this module does not know."""
    kinds = {text_of(line).partition(" ")[0] for line in listed} if isinstance(listed, list) else set()
    return [f"the `{kind}` lines" for kind in sorted(kinds - {"user"})] + [
        f"`{word.partition('=')[0]}` of the user {name}"  # its value may be a secret
        for name, user in users.items()
        if not is_own(name)
        for selector in user.selectors
        for word in selector.patterns
        if word and word not in PATTERN_WORDS and not word.startswith(PATTERN_PREFIXES)
    ]


def is_own(name: str) -> bool:
    """Whether the tool has made this user."""
    return is_temporary(name) or name == ROLE


def is_temporary(name: str) -> bool:
    """Whether the tool needs this user only while the node is protected."""
    return name.startswith((WRITER, SAVED)) or name == UNSAVED


class CommandTable:
    """A server's commands, from its reply to COMMAND, and what rules make of them."""

    def __init__(self, reply: Reply) -> None:
        self.members: dict[str, set[str]] = {"@all": set()}  # by category, container or own name
        self.writes: set[str] = set()
        self.arities: dict[str, int] = {}
        for name, arity, flags, categories in described_commands(reply):
            self.arities[name] = arity
            for group in ("@all", name, name.partition("|")[0], *categories):
                self.members.setdefault(group, set()).add(name)
            if "write" in flags or "@write" in categories:  # a module's command may lack the category
                self.writes.add(name)
        self.known: dict[tuple[str, ...], frozenset[str]] = {}

    def allowed(self, selector: Selector) -> frozenset[str]:
        """The commands that a selector allows. One that it allows only with a first argument is `name|argument`."""
        if selector.commands not in self.known:
            names: set[str] = set()
            for rule in selector.commands:
                named = self.members.get(rule[1:].lower(), {rule[1:].lower()})
                if rule.startswith("+"):
                    names |= named
                else:
                    names = {each for each in names - named if self.command_of(each) not in named}
            self.known[selector.commands] = frozenset(names)
        return self.known[selector.commands]

    def example(self, name: str) -> list[str]:
        """A request with enough arguments."""
        words = name.split("|")
        return words + ["1"] * (abs(self.arities[name]) - len(words))

    def command_of(self, name: str) -> str:
        return name if name in self.members["@all"] else name.partition("|")[0]

    def allowed_writes(self, selector: Selector) -> set[str]:
        return {name for name in self.allowed(selector) if self.command_of(name) in self.writes}

    def only_replicates(self, user: User) -> bool:
        """Whether it is evidently a replication user. Valkey's atomic slot migration writes as that user."""
        names = {name for each in user.selectors for name in self.allowed(each)}
        return {"psync", "cluster|syncslots"} <= names and names.isdisjoint(("get", "acl|setuser"))

    def can_write(self, user: User) -> bool:
        """Whether an application could write as this user."""
        if self.only_replicates(user):
            return False
        return any(self.allowed_writes(each).difference(MOVING_SLOTS) for each in user.selectors)

    def without_writes(self, user: User) -> User:
        def restrict(selector: Selector) -> Selector:
            writes = self.allowed_writes(selector)
            if not writes:
                return selector
            others = {self.command_of(name) for name in writes} - self.members.get("@write", set())
            rules = ["-@write", *(f"-{name}" for name in sorted(others))]
            rules += [f"+{name}" for name in MOVING_SLOTS if name in writes]
            return replace(selector, commands=(*selector.commands, *rules))

        return replace(user, selectors=tuple(map(restrict, user.selectors)))

    def with_writes(self, user: User, saved: User | None) -> User:
        """A user with the write commands that it had. Other changes that were made meanwhile stay."""

        def restore(now: Selector, before: Selector) -> Selector:
            wanted = self.allowed(now) | self.allowed_writes(before)
            if wanted == self.allowed(now) and wanted != self.allowed(before):
                return now
            # The earlier rules are the basis, so that a category still covers commands of later releases.
            rules = [f"-{name}" for name in sorted(self.allowed(before) - wanted)]
            rules += [f"+{name}" for name in sorted(wanted - self.allowed(before))]
            return replace(now, commands=(*before.commands, *rules))

        if saved is None:
            return user
        selectors, earlier = [restore(user.selectors[0], saved.selectors[0])], list(saved.selectors[1:])
        for selector in user.selectors[1:]:
            match = next((each for each in earlier if each.patterns == selector.patterns), None)
            if match is not None:
                earlier.remove(match)
            selectors.append(selector if match is None else restore(selector, match))
        return replace(user, selectors=tuple(selectors))

    def meaning(self, user: User) -> object:
        """Equal for users that are the same. Servers differ in how they write the rules back."""
        selectors = [(set(each.patterns), self.allowed(each)) for each in user.selectors]
        return user.passwords(), selectors


def described_commands(reply: Reply) -> Iterator[tuple[str, int, list[str], list[str]]]:
    """The name, arity, flags and categories of each command and subcommand."""
    for entry in reply if isinstance(reply, list) else []:
        match entry:
            case [bytes(name), int(arity), list(flags), _, _, _, list(categories), *rest]:
                yield text_of(name).lower(), arity, list(map(text_of, flags)), list(map(text_of, categories))
                yield from described_commands(rest[2] if len(rest) > 2 else None)


# -- the commands that change a node ------------------------------------------------------------------------
# Their order is safe without a transaction too: rights are saved before they are taken, and restored before
# the saved ones are deleted.

Edits = list[list[str]]


def writer_edits(table: CommandTable, users: Mapping[str, User], logins: Iterable[str]) -> Edits:
    """Make each of the tool's users, and those for `logins`, equal to its original."""
    edits: Edits = []
    for name in sorted({*logins, *(each.removeprefix(WRITER) for each in users if each.startswith(WRITER))}):
        present = users.get(WRITER + name)
        if name in users:
            wanted = table.with_writes(users[name], users.get(SAVED + name))
            if present is None or table.meaning(present) != table.meaning(wanted):
                edits.append(["ACL", "SETUSER", WRITER + name, *wanted.rules()])
        elif present is not None:
            edits.append(["ACL", "DELUSER", WRITER + name])
    return edits


def protecting_edits(table: CommandTable, users: Mapping[str, User], spared: str = "") -> Edits:
    edits: Edits = []
    for name, user in users.items():
        if name.startswith(SAVED) and name.removeprefix(SAVED) not in users:
            edits.append(["ACL", "DELUSER", name])  # or a later user of that name would get these rights
        elif not is_own(name) and name != spared and table.can_write(user):
            saved = replace(table.with_writes(user, users.get(SAVED + name)), login=("off",))
            edits.append(["ACL", "SETUSER", SAVED + name, *saved.rules()])
            edits.append(["ACL", "SETUSER", name, *table.without_writes(user).command_rules()])
    return edits


def unprotecting_edits(table: CommandTable, users: Mapping[str, User]) -> Edits:
    edits = [
        ["ACL", "SETUSER", name, *table.with_writes(user, users[SAVED + name]).command_rules()]
        for name, user in users.items()
        if SAVED + name in users
    ]
    own = [name for name in users if is_temporary(name)]
    return [*edits, ["ACL", "DELUSER", *own]] if own else []
