"""The commands that get an audit line (audit.py), and which of their arguments it shows.

Invariant: no password, hash or value of a secret directive is shown, nor a user name that does not exist.
"""

from collections.abc import Callable
from typing import Final

from gossamer.engine.access.enforcing import REDACTED
from gossamer.engine.access.users import DEFAULT_USER
from gossamer.engine.engine import Caller

# Gets the arguments after the command's name, before it runs. Returns those to show, or None if it changes nothing.
Shown = Callable[[Caller, list[bytes]], list[bytes] | None]

PASSWORD_RULES: Final = (b">", b"<", b"#", b"!")
REPLCONF_CHANGES: Final = (
    b"quorum remove",
    b"quorum force",
    b"write-protection on",
    b"write-protection off",
    b"write-protection mark",
)
# Options of SENTINEL SET and SENTINEL CONFIG SET, and how many secret values follow each.
SENTINEL_SECRETS: Final = {
    b"auth-pass": 1,
    b"auth-user": 1,
    b"sentinel-pass": 1,
    b"sentinel-user": 1,
    b"rename-command": 2,
}


def everything(client: Caller, words: list[bytes]) -> list[bytes] | None:
    return words


def if_any(client: Caller, words: list[bytes]) -> list[bytes] | None:
    return words or None


def if_it_changes(client: Caller, words: list[bytes]) -> list[bytes] | None:
    """For a command whose first argument says whether it reads or changes."""
    return words if words and words[0].lower() in (b"set", b"reset", b"import", b"cancel") else None


def without_payload(client: Caller, words: list[bytes]) -> list[bytes] | None:
    return words[1:]


def directives(client: Caller, words: list[bytes]) -> list[bytes] | None:
    for position in client.engine.config.sensitive_positions([b"config", b"set", *words]):
        words[position - 2] = REDACTED
    return words


def user_rules(client: Caller, words: list[bytes]) -> list[bytes] | None:
    """A password is hidden also in the place of the name, which may have been forgotten."""
    if client.engine.config.settings.hide_user_data_from_log:
        words = words[:1]  # the rules name keys and channels
    return [word[:1] + REDACTED if word[:1] in PASSWORD_RULES else word for word in words]


def existing_users(client: Caller, words: list[bytes]) -> list[bytes] | None:
    names = [name for name in words if name in client.engine.acl.users]
    return [REDACTED if name[:1] in PASSWORD_RULES else name for name in names] or None


def sentinel_options(client: Caller, words: list[bytes]) -> list[bytes] | None:
    shown = list(words)
    for at, word in enumerate(words):
        for hidden in range(at + 1, min(at + 1 + SENTINEL_SECRETS.get(word.lower(), 0), len(words))):
            shown[hidden] = REDACTED
    return shown


def sentinel_config(client: Caller, words: list[bytes]) -> list[bytes] | None:
    return sentinel_options(client, words) if words[0].lower() == b"set" else None


def replconf_changes(client: Caller, words: list[bytes]) -> list[bytes] | None:
    return words if b" ".join(words[:2]).lower() in REPLCONF_CHANGES else None


def login_name(command_name: bytes, argv: list[bytes]) -> bytes:
    """The user that a failed AUTH or HELLO has named."""
    if command_name == b"auth":
        return argv[1] if len(argv) == 3 else DEFAULT_USER
    name = b""
    at = 2
    while at + 2 < len(argv):
        if argv[at].lower() == b"auth":
            name = argv[at + 1]
            at += 1
        at += 2
    return name


LOGINS: Final = (b"auth", b"hello")
# An error leaves the earlier arguments of these in force.
STEPWISE: Final = (b"sentinel|set", b"sentinel|debug")
AUDITED: Final[dict[bytes, Shown]] = {
    # flushes
    b"flushall": everything,
    b"flushdb": everything,
    b"swapdb": everything,
    b"trimslots": everything,
    b"cluster|flushslot": everything,
    b"script|flush": everything,
    b"function|flush": everything,
    b"function|delete": everything,
    b"function|restore": without_payload,
    # settings
    b"config|set": directives,
    b"config|rewrite": everything,
    b"config|resetstat": everything,
    b"ft.config": if_it_changes,
    # users
    b"acl|setuser": user_rules,
    b"acl|deluser": existing_users,
    b"acl|load": everything,
    b"acl|save": everything,
    b"acl|log": if_it_changes,
    # roles and availability
    b"replicaof": everything,
    b"slaveof": everything,
    b"failover": everything,
    b"replconf": replconf_changes,
    b"shutdown": everything,
    b"client|pause": everything,
    b"client|unpause": everything,
    # a cluster's members and slots
    b"cluster|meet": everything,
    b"cluster|forget": everything,
    b"cluster|replicate": everything,
    b"cluster|failover": everything,
    b"cluster|reset": everything,
    b"cluster|bumpepoch": everything,
    b"cluster|set-config-epoch": everything,
    b"cluster|addslots": everything,
    b"cluster|addslotsrange": everything,
    b"cluster|delslots": everything,
    b"cluster|delslotsrange": everything,
    b"cluster|flushslots": everything,
    b"cluster|setslot": everything,
    b"cluster|migrateslots": everything,
    b"cluster|cancelslotmigrations": everything,
    b"cluster|migration": if_it_changes,
    # Sentinel
    b"sentinel|monitor": everything,
    b"sentinel|remove": everything,
    b"sentinel|reset": everything,
    b"sentinel|failover": everything,
    b"sentinel|set": sentinel_options,
    b"sentinel|config": sentinel_config,
    b"sentinel|debug": if_any,
    b"sentinel|simulate-failure": everything,
}
