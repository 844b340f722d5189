"""ACL enforcement: authenticates clients and denies the requests that their user may not run.

Owns: denial messages and ACL LOG entries. Must not know rule syntax (rules.py), user management (managing.py), the
ACL command's replies (commands.py).

Invariant: CLIENT_ACL_RESTRICTED is set exactly while the client's user is restricted, so other clients skip the ACL
checks.
"""

from __future__ import annotations

from typing import Final

from mypy_extensions import i64

from gossamer.base.compat import Compat
from gossamer.commands.table import Command
from gossamer.engine.access.acl_log import AclLogEntry
from gossamer.engine.access.databases import database_number
from gossamer.engine.access.users import (
    DENIED_AUTHENTICATION,
    DENIED_CERTIFICATE,
    DENIED_COMMAND,
    DENIED_DATABASE,
    DENIED_KEY,
    MEMBER_KEYS_MAX,
    MEMBER_USER,
    Acl,
    Denial,
    User,
    hashed,
)
from gossamer.engine.client import CLIENT_ACL_RESTRICTED, Client
from gossamer.engine.clients.listing import client_line

TOPLEVEL: Final = b"toplevel"
IN_MULTI: Final = b"multi"
IN_SCRIPT: Final = b"lua"
BY_CERTIFICATE: Final = b"certificate"  # as a `Client.credential`

RULES_CHANGED: Final = (
    b"NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This command "
    b"is no longer allowed for the following reason: "
)
REDACTED: Final = b"(redacted)"
# Commands that take another request as arguments, and where it begins.
INNER_REQUEST: Final = {b"acl|dryrun": 3, b"command|getkeys": 2, b"command|getkeysandflags": 2}
TAKES_PASSWORDS: Final = (b"auth", b"hello", b"migrate", b"acl", b"config", b"sentinel")


# -- refusals ------------------------------------------------------------------------------------------------


def refusal_text(acl: Acl, client: Client, command: Command, argv: list[bytes]) -> bytes | None:
    """Return and log the error if the client's user may not run the request; None if it is allowed."""
    if not client.queued:
        client.queued_database = client.db.index
    denial = client.user.check(command, argv, client.queued_database)
    if denial is None:
        if command.full_name == b"select":
            selected = database_number(argv[1], acl.catalogue.database_count)
            if selected >= 0:
                client.queued_database = selected
        return None
    client.last_command = command
    context = TOPLEVEL if client.queued is None else IN_MULTI
    record_denial(acl, client, command, argv, denial, context)
    return b"NOPERM " + short_text(client.limits.compat, client.user, command, denial)


def refusal_at_exec(acl: Acl, client: Client, command: Command, argv: list[bytes]) -> bytes | None:
    """Like refusal_text(), for a queued command: the rules may have changed since it was queued."""
    denial = client.user.check(command, argv, client.db.index)
    if denial is None:
        return None
    record_denial(acl, client, command, argv, denial, IN_MULTI)
    if denial.reason == DENIED_DATABASE:
        return RULES_CHANGED + b"no permission"
    if denial.reason == DENIED_COMMAND:
        return RULES_CHANGED + b"no permission to execute the command or subcommand"
    if denial.reason == DENIED_KEY:
        return RULES_CHANGED + b"no permission to touch the specified keys"
    return RULES_CHANGED + b"no permission to access one of the channels used as arguments"


def refusal_in_script(
    acl: Acl, caller: Client, command: Command, argv: list[bytes], database: i64, logs: bool
) -> bytes | None:
    """Like refusal_text(), for a command called by a script that `caller` runs."""
    if not caller.flags & CLIENT_ACL_RESTRICTED:
        return None
    denial = caller.user.check(command, argv, database)
    if denial is None:
        return None
    if logs:
        record_denial(acl, caller, command, argv, denial, IN_SCRIPT)
    if caller.limits.compat.since_72 or denial.reason == DENIED_DATABASE:
        return b"ERR ACL failure in script: " + short_text(caller.limits.compat, caller.user, command, denial)
    who = b"ERR The user executing the script can't "
    if denial.reason == DENIED_COMMAND:
        return who + b"run this command or subcommand"
    if denial.reason == DENIED_KEY:
        return who + b"access at least one of the keys mentioned in the command arguments"
    return who + b"publish to the channel mentioned in the command"


def short_text(compat: Compat, user: User, command: Command, denial: Denial) -> bytes:
    """The denial reason, without the key or channel name."""
    if denial.reason == DENIED_DATABASE:
        return b"No permissions to access database"
    if not compat.since_72:
        who = b"this user has no permissions to "
        if denial.reason == DENIED_COMMAND:
            return who + b"run the '" + command.full_name + b"' command"
        what = b"keys" if denial.reason == DENIED_KEY else b"channels"
        return who + b"access one of the " + what + b" used as arguments"
    if denial.reason == DENIED_COMMAND:
        return b"User " + user.name + b" has no permissions to run the '" + command.full_name + b"' command"
    return b"No permissions to access a " + (b"key" if denial.reason == DENIED_KEY else b"channel")


def long_text(compat: Compat, user: User, command: Command, argv: list[bytes], denial: Denial) -> bytes:
    """The denial reason in ACL DRYRUN's wording."""
    who = b"User " + user.name if compat.since_72 else b"This user"
    if denial.reason == DENIED_DATABASE:
        return who + b" has no permissions to access database " + argv[denial.position]
    if denial.reason == DENIED_COMMAND:
        return who + b" has no permissions to run the '" + command.full_name + b"' command"
    what = b"key" if denial.reason == DENIED_KEY else b"channel"
    return who + b" has no permissions to access the '" + argv[denial.position] + b"' " + what


def record_denial(
    acl: Acl, client: Client, command: Command, argv: list[bytes], denial: Denial, context: bytes
) -> None:
    denied = argv[denial.position] if denial.position else command.full_name
    log_denial(acl, client, denial.reason, context, denied, client.user.name)


def log_denial(acl: Acl, client: Client, reason: i64, context: bytes, denied: bytes, user: bytes) -> None:
    line = client_line(client, client.loop_state.now_us)[:-1]
    acl.log.add(AclLogEntry(reason, context, denied, user, client.loop_state.unix_us() // 1000, line))


# -- authentication ------------------------------------------------------------------------------------------


def log_in(acl: Acl, client: Client, argv: list[bytes], name: bytes, password: bytes) -> bool:
    """Authenticate the client as a user, logging a failure. `argv` is the AUTH or HELLO request."""
    user = acl.users.get(name)
    digest = hashed(password)
    if user is not None and user.accepts_hash(digest):
        record_login(acl, client, user, digest)
        return True
    member = acl.member
    if member is not None and name == MEMBER_USER:
        for key in password.split(b" ", MEMBER_KEYS_MAX):
            if member.accepts(key):
                record_login(acl, client, member, hashed(key))
                return True
    if user is None and name == MEMBER_USER:
        # Not a denial: a member tries its key before its password, also where the key has not arrived yet.
        return False
    context = TOPLEVEL if client.queued is None and client.loop_state.depth == 0 else IN_MULTI
    log_denial(acl, client, DENIED_AUTHENTICATION, context, argv[0], name)
    return False


def log_in_by_certificate(acl: Acl, client: Client, names: list[bytes]) -> None:
    """tls-auth-clients-user: authenticate as the first enabled user that the client's certificate names."""
    for name in names:
        user = acl.users.get(name)
        if user is not None and user.enabled:
            record_login(acl, client, user, BY_CERTIFICATE)
            return
    if names:
        log_denial(acl, client, DENIED_CERTIFICATE, TOPLEVEL, b"", names[0])


def act_as_default(acl: Acl, client: Client) -> None:
    """Assign the default user to a client that has not authenticated."""
    client.act_as(acl.default, not acl.default_needs_login())
    client.has_logged_in = False
    record_credential(acl, client, b"")


def record_login(acl: Acl, client: Client, user: User, credential: bytes) -> None:
    client.log_in_as(user)
    record_credential(acl, client, credential)


def record_credential(acl: Acl, client: Client, credential: bytes) -> None:
    """Keep what another member of a group needs to judge this login (confirming.py)."""
    client.credential = credential
    client.confirmed_generation = b""
    if client.authenticated and client.user.generation:
        if client.loop_state.clock.monotonic_us() < acl.current_until_us:
            client.confirmed_generation = client.user.generation
        else:
            acl.has_unconfirmed = True


def without_secrets(command: Command, argv: list[bytes], compat: Compat) -> list[bytes]:
    """The request with secrets redacted, for the slow log and MONITOR."""
    name = command.full_name
    if name == b"auth":
        return redacted_from(argv, 1)
    if name == b"acl|setuser" or (name in (b"acl|getuser", b"acl|deluser") and compat.redacts_acl_user_names):
        return redacted_from(argv, 2)
    if name == b"hello" or name == b"migrate":
        return without_options(argv, name == b"migrate")
    inner = INNER_REQUEST.get(name, len(argv))
    if inner < len(argv) and argv[inner].lower() in TAKES_PASSWORDS:
        return redacted_from(argv, inner + 1)
    return argv


def redacted_from(argv: list[bytes], start: int) -> list[bytes]:
    return argv[:start] + [REDACTED] * (len(argv) - start)


def without_options(argv: list[bytes], is_migrate: bool) -> list[bytes]:
    """HELLO or MIGRATE with the values of its AUTH and AUTH2 options redacted, even if the request is malformed."""
    shown = list(argv)
    for position in range(4 if is_migrate else 1, len(argv)):  # after MIGRATE's key
        if is_migrate and shown[position].lower() == b"keys":
            break
        word = argv[position].lower()
        if word not in (b"auth", b"auth2"):
            continue
        values = 1 if word == b"auth" and is_migrate else 2
        for hidden in range(position + 1, min(position + 1 + values, len(argv))):
            shown[hidden] = REDACTED
    return shown
