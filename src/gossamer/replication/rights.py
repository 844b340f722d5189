"""Who may act as a member of a replication group.

Replicas and backup tools both run PSYNC and REPLCONF. But Sentinels and tools log in at the address that a replica
announces, and a member confirms quorum writes and hands over the primary role. See SECURITY.md.
"""

from typing import Final

from gossamer.base.errors import CommandError
from gossamer.base.peers import NOT_ALLOWED, is_allowed_peer
from gossamer.engine.access.users import DEFAULT_USER, User
from gossamer.engine.engine import Caller

NOT_A_MEMBER: Final = (
    b"NOPERM Only a replication user may act as a replica: this server's masteruser, a user with +replicaof, or one "
    b"with just +psync +replconf +ping"
)


def is_tool_user(user: User) -> bool:
    """Whether a user has what `gossamer acl` grants to every tool, and a replica has no use for.

    It grants single subcommands. A category such as +@all includes HELP, and says nothing about the user's purpose.
    """
    explores = (user.may_run(b"cluster|nodes") and not user.may_run(b"cluster|help")) or (
        user.may_run(b"command|info") and not user.may_run(b"command|help")
    )
    return explores and user.may_run(b"info") and user.root.reads_every_key()


def is_own_user(client: Caller) -> bool:
    """Whether the client logs in as this server does on a primary."""
    config = client.engine.config
    return bool(config.text("masterauth")) and client.user.name == (config.text("masteruser") or DEFAULT_USER)


def is_named_member(client: Caller) -> bool:
    """Whether the client logs in as this server does, or may choose this server's primary."""
    return is_own_user(client) or client.user.may_move_primary()


def require_replica(client: Caller) -> None:
    """Raise CommandError unless the client may announce itself as a server."""
    user = client.user
    if not is_named_member(client) and (is_tool_user(user) or not user.may_run(b"replconf")):
        raise CommandError(NOT_A_MEMBER)


def require_member(client: Caller) -> None:
    """Raise CommandError unless the client may take part in a quorum or a failover."""
    user = client.user
    if user.unrestricted or is_named_member(client):
        return
    require_replica(client)
    if not (user.may_run(b"psync") and user.may_run(b"ping")):
        raise CommandError(NOT_A_MEMBER)


def require_own_user(client: Caller) -> None:
    """Raise CommandError unless the client may read any key and change any index, as another shard's node does."""
    if not (client.user.unrestricted or is_own_user(client)) or client.deny_blocking:
        raise CommandError(b"NOPERM Only this server's masteruser may act as another shard")


def require_allowed(client: Caller, host: bytes, port: int) -> None:
    """Raise CommandError unless `allowed-peers` has an announced address. Tools announce no port."""
    if port != 0 and not is_allowed_peer(client.engine.config.settings.allowed_peers, host, port):
        raise CommandError(b"NOPERM %b:%d: %b" % (host, port, NOT_ALLOWED.encode()))
