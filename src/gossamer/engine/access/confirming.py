"""With `group-members`: which logins outlast a change of password.

On one server, a connection stays logged in when its password is revoked. But a member that lags or is cut off accepts
passwords that are revoked already. So a login is confirmed only while the member knows that its users are current.
Until then it lasts only as long as its password does.
"""

from gossamer.engine.access.enforcing import BY_CERTIFICATE, act_as_default
from gossamer.engine.access.users import User
from gossamer.engine.client import Client
from gossamer.engine.engine import Engine


def accepts_credential(engine: Engine, user: User, credential: bytes) -> bool:
    """Whether a login with this `Client.credential` would succeed here now."""
    if credential == BY_CERTIFICATE and engine.config.settings.tls_auth_clients_user != b"off":
        return user.enabled
    return user.accepts_hash(credential)


def is_login_valid(engine: Engine, user: User, credential: bytes) -> bool:
    """The same for the earlier login of a member's link, whose user may have been deleted or replaced since."""
    current = user if user is engine.acl.member else engine.acl.users.get(user.name)
    return current is not None and accepts_credential(engine, current, credential)


def unconfirmed_clients(engine: Engine) -> list[Client]:
    return [
        each
        for each in engine.clients.values()
        if each.user.generation not in (b"", each.confirmed_generation)
        and each.authenticated
        and not (each.is_relayed() or each.is_replay_source)
    ]


def end_revoked_logins(engine: Engine) -> None:
    engine.acl.has_unconfirmed = True
    for client in unconfirmed_clients(engine):
        if not accepts_credential(engine, client.user, client.credential):
            if client.has_logged_in or client.last_command is not None:
                client.transport.kill()
            else:
                act_as_default(engine.acl, client)


def confirm_logins(engine: Engine) -> None:
    if engine.acl.has_unconfirmed:
        engine.acl.has_unconfirmed = False
        for client in unconfirmed_clients(engine):
            client.confirmed_generation = client.user.generation
