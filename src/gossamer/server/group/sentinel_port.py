"""`group-sentinel-port`: the commands and the users with which a member appears as a Sentinel.

The commands only report addresses and states, so every user that can log in may run them all. They also run while the
member loads, is paused or has no primary.
"""

from typing import Final

from gossamer import __version__
from gossamer.base.errors import CommandError
from gossamer.commands.table import NO_AUTH, Command
from gossamer.config.group import sentinel_logins
from gossamer.engine.access.users import Acl
from gossamer.engine.client import CLIENT_SENTINEL_PORT, Client
from gossamer.engine.commands import client as client_commands
from gossamer.engine.commands import connection as connection_commands
from gossamer.engine.commands import pubsub as pubsub_commands
from gossamer.engine.dispatch.admission import PUBSUB_CONTEXT, refusal_while_subscribed, unknown_command
from gossamer.engine.dispatch.lookup import CommandTable
from gossamer.engine.engine import HTTP_WORDS, Caller
from gossamer.resp import errors
from gossamer.server.group import sentinel_queries
from gossamer.server.group.node import GroupNode
from gossamer.server.group.sentinel_events import SentinelEvents
from gossamer.server.group.sentinel_queries import node_of, primary_fields, primary_of

SHARED_COMMANDS: Final = b"ping auth hello quit subscribe unsubscribe psubscribe punsubscribe".split()
# Some libraries set up a connection to a Sentinel as they do one to a primary.
CLIENT_SUBCOMMANDS: Final = b"id info getname setname setinfo no-evict no-touch capa".split()
ALL_SECTIONS: Final = frozenset((b"default", b"all", b"everything"))


class SentinelPort:
    """The port's clients, from the moment when `group-members` is set until it is unset."""

    def __init__(self, node: GroupNode) -> None:
        self.engine = node.engine
        self.events = SentinelEvents(node)
        self.commands = CommandTable()
        self.commands.add(port_commands(), self.engine.limits.compat)
        self.login = b""
        self.engine.sentinel_clients.acl = self.engine.acl
        self.engine.sentinel_clients.handler = self.execute

    def apply_login(self) -> None:
        """Apply `group-sentinel-login`. After a change, every client must log in again."""
        engine = self.engine
        login = engine.config.settings.group_sentinel_login.strip()
        if login != self.login:
            self.login = login
            engine.sentinel_clients.acl = own_users(engine.acl, login) if login else engine.acl
            self.close_clients()

    def close_clients(self) -> None:
        """Close the port's connections, after the events that are due."""
        self.events.publish_changes()
        for client in list(self.engine.clients.values()):
            if client.flags & CLIENT_SENTINEL_PORT:
                client.transport.flush()
                client.transport.close()

    def close(self) -> None:
        self.close_clients()
        self.engine.sentinel_clients.handler = None

    def execute(self, client: Client, argv: list[bytes]) -> None:
        if argv[0].lower() in HTTP_WORDS:
            client.transport.close()
            return
        try:
            command = self.admitted_command(client, argv)
            client.last_command = command
            client.commands_processed += 1
            assert command.function is not None
            command.function(client, argv)
        except CommandError as error:
            client.reply.error(error.message)

    def admitted_command(self, client: Client, argv: list[bytes]) -> Command:
        """The command that a request names. Raises CommandError if the client may not run it."""
        command = self.commands.find(argv)
        if command is None:
            raise CommandError(unknown_command(self.commands, argv, client.limits.compat))
        if len(argv) != command.arity and not 0 < -command.arity <= len(argv):
            raise CommandError(errors.wrong_arity(command.full_name))
        acl = self.engine.acl_of(client)
        if not client.authenticated and not command.flags & NO_AUTH and acl.default_needs_login():
            raise CommandError(errors.NO_AUTH)
        if client.is_subscribed() and client.reply.protocol == 2 and command.name not in PUBSUB_CONTEXT:
            raise CommandError(refusal_while_subscribed(command))
        return command


def own_users(server_acl: Acl, login: bytes) -> Acl:
    """The users of `group-sentinel-login`. Their failed logins appear in the server's ACL LOG."""
    acl = Acl(server_acl.compat)
    acl.log = server_acl.log
    acl.with_rules(acl.default, [b"off", b"resetpass"])
    for name, passwords in sentinel_logins(login).items():
        user = acl.users.setdefault(name, acl.new_user(name))
        acl.with_rules(user, [b"on", *passwords])
    return acl


def role(client: Caller, argv: list[bytes]) -> None:
    client.reply.array(2)
    client.reply.bulk(b"sentinel")
    client.reply.bulk_array([client.engine.config.settings.group_name])


def accept_tracking(client: Caller, argv: list[bytes]) -> None:
    """CLIENT TRACKING: there are no keys, so nothing is ever invalidated."""
    client.reply.ok()


def info(client: Caller, argv: list[bytes]) -> None:
    node = node_of(client, argv)
    wanted = {word.lower() for word in argv[1:]}
    sections = []
    for title, lines in ((b"Server", server_lines(node)), (b"Sentinel", sentinel_lines(node, client))):
        if not wanted or wanted & ALL_SECTIONS or title.lower() in wanted:
            sections.append(b"".join(line + b"\r\n" for line in [b"# " + title, *lines]))
    client.reply.verbatim(b"txt", b"\r\n".join(sections))


def server_lines(node: GroupNode) -> list[bytes]:
    engine = node.engine
    compat = engine.limits.compat
    lines = [
        b"redis_version:" + compat.redis_version(),
        b"gossamer_version:" + __version__.encode(),
        b"redis_mode:sentinel",
        b"group_name:" + node.config.settings.group_name,
        b"run_id:" + node.elector.process,
        b"tcp_port:%d" % node.config.settings.group_sentinel_port,
        b"uptime_in_seconds:%d" % ((engine.loop_state.now_us - engine.statistics.started_us) // 1_000_000),
    ]
    if compat.reports_valkey:
        lines += [
            b"server_name:" + compat.server,
            b"valkey_version:" + compat.version,
            b"server_mode:sentinel",
        ]
    return lines


def sentinel_lines(node: GroupNode, client: Caller) -> list[bytes]:
    fields = dict(primary_fields(node, client))
    primary = [
        b"name=" + fields[b"name"],
        b"status=ok" if primary_of(node) else b"status=sdown",
        b"address=%b:%b" % (fields[b"ip"], fields[b"port"]),
        b"slaves=" + fields[b"num-slaves"],
        b"sentinels=%d" % (int(fields[b"num-other-sentinels"]) + 1),
    ]
    return [b"sentinel_masters:1", b"sentinel_tilt:0", b"master0:" + b",".join(primary)]


def port_commands() -> tuple[Command, ...]:
    shared = (*connection_commands.COMMANDS, *pubsub_commands.COMMANDS)
    (whole_client,) = client_commands.COMMANDS
    subcommands = [each for each in whole_client.declared_subcommands if each.name in CLIENT_SUBCOMMANDS]
    subcommands.append(Command(b"tracking", accept_tracking, -3, "", ""))
    return (
        *sentinel_queries.COMMANDS,
        *[each for each in shared if each.name in SHARED_COMMANDS],
        Command(b"client", None, -2, "", "", subcommands=tuple(subcommands)),
        Command(b"role", role, 1, "", ""),
        Command(b"info", info, -1, "", ""),
    )
