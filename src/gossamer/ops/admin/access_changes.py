"""Says in words what an ACL user gains and loses by a change. Shows no password and no hash."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from gossamer.engine.access.users import User
from gossamer.ops.common.amounts import number_of
from gossamer.replication.group.user_rights import Grants

COMMANDS_SHOWN: Final = 8
KINDS: Final = ((b"&", "the channels"), (b"db=", "the databases"))
DEFAULT_RULES: Final = ("sanitize-payload", "resetchannels", "alldbs")


def rules_of(user: User) -> str:
    """As in ACL LIST, but without the hashes of passwords and the rules that every new user has."""
    words = user.text().decode(errors="replace").split(" ")
    return " ".join(
        "(password)" if word.startswith("#") else word for word in words if word not in DEFAULT_RULES
    )


def can_log_in(user: User | None) -> bool:
    return user is not None and user.enabled and (user.needs_no_password or bool(user.passwords))


def access_beyond(user: User | None, other: User | None) -> list[str]:
    """What `user` has and `other` lacks. None is a user that does not exist."""
    if user is None or not can_log_in(user):
        return []
    grants = Grants(user)
    if other is None or not can_log_in(other):
        return [
            "login without a password" if user.needs_no_password else "login",
            *in_words(grants.words - {b"db=*"}),
        ]
    logins = []
    if user.needs_no_password and not other.needs_no_password:
        logins.append("login without a password")
    elif not other.needs_no_password and (count := len(set(user.passwords) - set(other.passwords))):
        logins.append("a password" if count == 1 else number_of(count, "password"))
    return logins + in_words(grants.words - grants.among(Grants(other)))


def in_words(grants: Collection[bytes]) -> list[str]:
    def named(prefix: bytes) -> list[str]:
        return sorted(
            each.removeprefix(prefix).decode(errors="replace") for each in grants if each.startswith(prefix)
        )

    found = []
    if commands := [each.removesuffix("|*") for each in named(b"+")]:
        is_short = len(commands) <= COMMANDS_SHOWN
        found.append(
            f"the commands {' '.join(commands)}" if is_short else number_of(len(commands), "command")
        )
    read, written = set(named(b"%R~")), set(named(b"%W~"))
    patterns = (("~", read & written), ("%R~", read - written), ("%W~", written - read))
    if keys := [prefix + glob for prefix, globs in patterns for glob in sorted(globs)]:
        found.append(f"the keys {' '.join(keys)}")
    found += [f"{text} {' '.join(names)}" for prefix, text in KINDS if (names := named(prefix))]
    return found + [f"the selector ({each}" for each in named(b"(")]
