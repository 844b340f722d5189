"""Adds, changes and removes ACL users, and disconnects clients that lose access as a result.

Owns: loading users from the configuration or ACL file at startup, ACL LOAD and SAVE. Must not know rule syntax
(rules.py), the ACL command's replies (commands.py).
"""

from typing import Final

from gossamer.base.compat import Compat
from gossamer.base.errors import ConfigError
from gossamer.config.config import Config
from gossamer.config.file import FileError
from gossamer.engine.access.rules import SYNTAX, has_blanks
from gossamer.engine.access.users import (
    DEFAULT_USER,
    OpenParenthesis,
    RuleRefused,
    User,
    check_declaration,
    load_error,
)
from gossamer.engine.client import Client
from gossamer.engine.engine import Engine

USERS_AND_FILE: Final = (
    "Configuring Redis with users defined in redis.conf and at the same setting an ACL file path is invalid. This "
    "setup is very likely to lead to configuration errors and security holes, please define either an ACL file or "
    "declare users directly in your redis.conf, but not both."
)


class UsersRefused(ConfigError):
    """The configured users prevent startup. The message is logged line by line."""


# -- changing users ------------------------------------------------------------------------------------------


def change_user(engine: Engine, draft: User) -> None:
    """Update a user's permissions. Its clients are disconnected if their subscriptions are no longer allowed."""
    user = engine.acl.users.get(draft.name)
    if user is None:
        engine.acl.users[draft.name] = draft
        return
    user.copy_rights_of(draft)
    for client in list(engine.clients.values()):
        if client.user is user:
            client.act_as(user, client.authenticated)
            if not may_keep_subscriptions(client):
                disconnect_client(engine, client)


def remove_user(engine: Engine, name: bytes) -> bool:
    """Delete a user and close its connections; False if there is no such user."""
    user = engine.acl.users.pop(name, None)
    if user is None:
        return False
    for client in list(engine.clients.values()):
        if client.user is user:
            client.act_as(engine.acl.default, False)
            if not client.is_relayed():  # the primary knows which user it has now
                disconnect_client(engine, client)
    return True


def replace_users(engine: Engine, users: dict[bytes, User]) -> None:
    """Replace all users with those of an ACL file.

    Clients of removed users are disconnected; before Redis 7.4, all clients except the default user's are.
    """
    acl = engine.acl
    acl.default.copy_rights_of(users[DEFAULT_USER])
    users[DEFAULT_USER] = acl.default
    acl.users = users
    for client in list(engine.clients.values()):
        if client.user is acl.member or engine.acl_of(client) is not acl:
            continue
        user = users.get(client.user.name)
        if user is None or (user is not acl.default and not engine.limits.compat.acl_load_keeps_clients):
            client.act_as(acl.default, False)
            disconnect_client(engine, client)
            continue
        client.act_as(user, client.authenticated)
        if not may_keep_subscriptions(client):
            disconnect_client(engine, client)


def may_keep_subscriptions(client: Client) -> bool:
    """Whether the client's user still allows all of its subscriptions."""
    user = client.user
    if user.unrestricted:
        return True
    for pattern in client.patterns:
        if not user.allows_subscription(pattern, True):
            return False
    for channel in [*client.channels, *client.shard_channels]:
        if not user.allows_subscription(channel, False):
            return False
    return True


def disconnect_client(engine: Engine, client: Client) -> None:
    """Close a connection. The client that is running the current command gets its reply first."""
    if engine.loop_state.running is client:
        client.close_soon()
    else:
        client.transport.kill()


# -- startup -------------------------------------------------------------------------------------------------


def check_user_lines(engine: Engine, config: Config) -> None:
    """Raise FileError for `user` directives whose rules can never be valid."""
    for number, line, words in config.users:
        reason = b""
        try:
            reason = check_declaration(engine.acl.catalogue, words[2:])
        except OpenParenthesis:
            reason = b"Unmatched parenthesis in selector definition."
        if reason:
            name = words[1].decode("utf-8", "replace")
            text = f"Error in user declaration '{name}': {reason.decode('latin-1')}"
            raise FileError(number, line, text, config.compat)


def start_users(engine: Engine, config: Config) -> None:
    """Load users from the configuration or its ACL file; raises FileError or UsersRefused."""
    engine.acl.catalogue.database_count = len(engine.keyspace.databases)
    check_user_lines(engine, config)
    path = config.settings.aclfile
    if config.users and path:
        raise UsersRefused(spelled(USERS_AND_FILE, config.compat))
    for _, _, words in config.users:
        declare_user(engine, words[1], words[2:])
    if path:
        errors = load_file(engine, path)
        if errors:
            server = "Valkey" if config.compat.valkey_wording else "Redis"
            text = errors.decode("utf-8", "replace")
            raise UsersRefused(f"Aborting {server} startup because of ACL errors: {text}")
    included = {
        name: engine.acl.users[name].text(True) if applies else b""
        for name, applies in config.included_users.items()
    }
    config.user_lines = lambda: [] if path else lines_to_save(engine, included)


def lines_to_save(engine: Engine, included: dict[bytes, bytes]) -> list[bytes]:
    """The `user` lines for CONFIG REWRITE. `included` has the rules of the users that included files declare.

    Such a user gets a line only if it has changed, and a line without rights if it was deleted.
    """
    unchanged = {b"user %b %b" % (name, rules) for name, rules in included.items()}
    deleted = [b"user %b off" % name for name in included if name not in engine.acl.users]
    return [line for line in engine.acl.lines(True) if line not in unchanged] + deleted


def spelled(text: str, compat: Compat) -> str:
    """Adapt product names in a message to the emulated server."""
    return (
        text.replace("redis.conf", "valkey.conf").replace("Redis", "Valkey")
        if compat.valkey_wording
        else text
    )


def declare_user(engine: Engine, name: bytes, rules: list[bytes]) -> None:
    acl = engine.acl
    if has_blanks(name):
        raise UsersRefused("Spaces not allowed in ACL usernames\nCritical error while loading ACLs. Exiting.")
    if name == DEFAULT_USER:
        acl.default.apply(b"reset")
    try:
        draft = acl.changed(name, rules)
    except RuleRefused as error:
        rule = error.word.decode("utf-8", "replace")
        user = name.decode("utf-8", "replace")
        raise UsersRefused(
            f"Error loading ACL rule '{rule}' for the user named '{user}': {error.reason.decode('latin-1')}\n"
            "Critical error while loading ACLs. Exiting."
        ) from None
    change_user(engine, draft)


def load_file(engine: Engine, path: bytes) -> bytes:
    """Load all users of an ACL file, or none if any is invalid. Returns the errors as one message."""
    users, errors = read_users(engine, path)
    if not errors:
        replace_users(engine, users)
    return errors


def read_users(engine: Engine, path: bytes) -> tuple[dict[bytes, User], bytes]:
    """The users of an ACL file, and its errors as one message."""
    try:
        content = engine.config.backend.read_file(path)
    except OSError as error:
        reason = (error.strerror or str(error)).encode()
        return {}, b"Error loading ACLs, opening file '" + path + b"': " + reason
    users, invalid = engine.acl.parsed(path, content)
    errors = load_error(invalid)
    for each in invalid:
        for hint in user_hints(engine, each.line):
            errors += f"\nHint: line {each.number}: {hint}".encode()
    return users, errors


def user_hints(engine: Engine, line: bytes) -> list[str]:
    """Hints for an invalid ACL file line. Tokens are identified by position, because one may be a password."""
    from gossamer.config.hints import spelling_hints

    hints = spelling_hints(line)
    if b"\t" in line.strip():
        hints.append("Separate the rules with spaces, not tabs.")
    for position, word in enumerate(line.split()[2:], 3):
        if not hints and check_declaration(engine.acl.catalogue, [word.strip(b"()")]) == SYNTAX:
            hints.append(
                f"Word {position} is not a rule. A password starts with '>', a key pattern with '~'."
            )
    return hints


def save_file(engine: Engine, path: bytes, users: list[User] | None = None) -> bool:
    """Write these users, or all, to an ACL file durably; on failure, log it and return False."""
    lines = [b"user %b %b\n" % (user.name, user.text(True)) for user in users or engine.acl.sorted_users()]
    try:
        engine.config.backend.replace_file(path, b"".join(lines))
    except OSError as error:
        name = path.decode("utf-8", "replace")
        engine.backends.log.notice(f"Writing the ACL file '{name}' for ACL SAVE: {error.strerror or error}")
        return False
    return True
