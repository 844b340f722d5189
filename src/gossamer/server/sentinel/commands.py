"""A Sentinel's commands: its own, and those that it shares with a data server.

Owns the list of commands (those in a real Sentinel's `COMMAND LIST`) and INFO's sections. The state machine's
commands are in gossamer/sentinel/commands.py.
"""

from collections.abc import Callable
from typing import Final, final

from librt.strings import BytesWriter

from gossamer.commands.table import Command
from gossamer.engine.access import commands as acl_commands
from gossamer.engine.client import CLIENT_REPLY_SUPPRESSED, Client
from gossamer.engine.commands import client as client_commands
from gossamer.engine.commands import connection as connection_commands
from gossamer.engine.commands import pubsub as pubsub_commands
from gossamer.engine.commands import server as server_commands
from gossamer.engine.engine import Caller, Engine
from gossamer.engine.observation import command_commands
from gossamer.engine.observation.info import write_section
from gossamer.engine.observation.info_values import INFO_ALL
from gossamer.sentinel import commands as machine_commands
from gossamer.sentinel import settings
from gossamer.sentinel.info import sentinel_lines
from gossamer.sentinel.machine import Sentinel
from gossamer.server.sentinel.backend import SystemSentinelBackend
from gossamer.server.sentinel.names import hosts_in_request
from gossamer.server.sentinel.turns import Turns
from gossamer.system.resolver import REFRESH_WAIT_S

MONITOR_LOOK_UP_S: Final = 10.0
SECTIONS: Final = (b"server", b"clients", b"stats", b"cpu", b"sentinel")
ALL_SECTIONS: Final = (b"default", b"all", b"everything")
CLIENT_SUBCOMMANDS: Final = frozenset(
    (
        b"caching", b"getname", b"getredir", b"help", b"id", b"info", b"kill", b"list", b"no-evict", b"pause",
        b"reply", b"setinfo", b"setname", b"tracking", b"trackinginfo", b"unblock", b"unpause",
    )
)  # fmt: skip
# Subcommand aliases in Valkey 8.
PRIMARY_NAMES: Final = {
    b"primary": b"master",
    b"primaries": b"masters",
    b"get-primary-addr-by-name": b"get-master-addr-by-name",
    b"is-primary-down-by-addr": b"is-master-down-by-addr",
}
LISTS_PRIMARIES: Final = (
    machine_commands.masters,
    machine_commands.info_cache,
    machine_commands.reset,
    machine_commands.role,
)


class CommandContext:
    """What the commands of one Sentinel share."""

    def __init__(self, engine: Engine, machine: Sentinel, now_ms: Callable[[], int]) -> None:
        self.engine: Engine = engine
        self.machine: Sentinel = machine
        self.now_ms: Callable[[], int] = now_ms
        self.turns: Turns = Turns(engine)
        self.awaiting_save: list[Client] = []  # the clients of machine.unsaved_replies

    def commit(self) -> None:
        """Save what this iteration has changed, before any reply is sent."""
        is_saved = False
        try:
            is_saved = self.machine.commit(self.now_ms())
        except Exception as bug:  # safe to continue: what was not saved has been undone
            self.engine.survive("saving the Sentinel's state", bug, None)
        while self.awaiting_save:
            client = self.awaiting_save.pop()
            if not is_saved and client.transport.gathered_bytes():
                client.drop()  # its reply may have left the writer, where the machine replaces it


@final
class MachineHandler:
    """Adapts a state machine handler to an engine command."""

    def __init__(self, context: CommandContext, handler: machine_commands.Handler) -> None:
        self.context: CommandContext = context
        self.machine: Sentinel = context.machine
        self.handler: machine_commands.Handler = handler
        self.lists_primaries: bool = handler in LISTS_PRIMARIES

    def waits_for_names(self, client: Caller, argv: list[bytes]) -> bool:
        wait = client.engine.backends.waits_for_names
        if self.handler is machine_commands.SUBCOMMANDS[b"monitor"].handler:
            return wait(client, [argv[3]], MONITOR_LOOK_UP_S)
        backend = self.machine.backend
        assert isinstance(backend, SystemSentinelBackend)
        hosts = [host for host in hosts_in_request(argv) if backend.resolver.is_new(host)]
        return wait(client, hosts, REFRESH_WAIT_S)

    def run(self, client: Caller, argv: list[bytes]) -> None:
        if self.machine.state.resolve_hostnames and self.waits_for_names(client, argv):
            return
        if self.lists_primaries:
            self.context.turns.run(client, lambda: self.call(client, argv))
        else:
            self.call(client, argv)

    def call(self, client: Caller, argv: list[bytes]) -> None:
        self.machine.now_ms = self.context.now_ms()
        unsaved_replies = self.machine.unsaved_replies
        count = len(unsaved_replies)
        self.handler(self.machine, argv, client.reply)
        if client.flags & CLIENT_REPLY_SUPPRESSED:
            del unsaved_replies[count:]
        elif len(unsaved_replies) > count:
            self.context.awaiting_save.append(client)


@final
class SentinelInfo:
    """A Sentinel's INFO command."""

    def __init__(self, context: CommandContext) -> None:
        self.engine: Engine = context.engine
        self.machine: Sentinel = context.machine
        self.now_ms: Callable[[], int] = context.now_ms
        self.turns: Turns = context.turns

    def run(self, client: Client, argv: list[bytes]) -> None:
        self.turns.run(client, lambda: client.reply.verbatim(b"txt", self.text(argv[1:])))

    def text(self, words: list[bytes]) -> bytes:
        """The sections that are asked for, in order; unknown names are ignored."""
        wanted = [word.lower() for word in words]
        if not wanted or any([word in ALL_SECTIONS for word in wanted]):
            wanted = list(SECTIONS)
        info_fields = self.engine.backends.info_fields(INFO_ALL)
        parts: list[bytes] = []
        for name in SECTIONS:
            if name not in wanted:
                continue
            out = BytesWriter()
            if name == b"sentinel":
                out.write(b"".join([line + b"\r\n" for line in sentinel_lines(self.machine, self.now_ms())]))
            else:
                write_section(out, self.engine, name, info_fields)
            title = b"CPU" if name == b"cpu" else name.capitalize()
            parts.append(b"# " + title + b"\r\n" + out.getvalue())
        return b"\r\n".join(parts)


def sentinel_commands(context: CommandContext) -> tuple[Command, ...]:
    """Every command of a Sentinel, its handlers bound to the machine."""
    info = SentinelInfo(context)
    return (
        sentinel_command(context),
        Command(
            b"publish", MachineHandler(context, machine_commands.publish).run, 3,
            "pubsub loading stale fast", "",
        ),
        Command(
            b"role", MachineHandler(context, machine_commands.role).run, 1,
            "noscript loading stale fast", "admin dangerous",
        ),
        Command(
            b"info", info.run, -1, "loading stale", "slow dangerous",
            tips=(b"nondeterministic_output", b"request_policy:all_shards", b"response_policy:special"),
        ),
        client_command(),
        *named(connection_commands.COMMANDS, b"ping", b"auth", b"hello"),
        *named(pubsub_commands.COMMANDS, b"subscribe", b"unsubscribe", b"psubscribe", b"punsubscribe"),
        *named(server_commands.COMMANDS, b"shutdown"),
        *acl_commands.COMMANDS,
        *command_commands.COMMANDS,
    )  # fmt: skip


def sentinel_command(context: CommandContext) -> Command:
    """SENTINEL with its subcommands."""
    known = machine_commands.SUBCOMMANDS
    rows = [(name, name, "") for name in known] + [(new, old, "valkey") for new, old in PRIMARY_NAMES.items()]
    subcommands: list[Command] = []
    for name, old, versions in rows:
        handler = MachineHandler(context, known[old].handler)
        flags = "loading stale" if name == b"help" else "admin"
        only = "before_72" if name == b"config" else versions
        arity = known[old].arity
        subcommands.append(Command(name, handler.run, arity, flags, "", only=only))
    several = MachineHandler(context, settings.config_several)
    subcommands.append(Command(b"config", several.run, -4, "admin", "", only="since_72"))
    return Command(b"sentinel", None, -2, "admin", "", subcommands=tuple(subcommands))


def client_command() -> Command:
    """CLIENT with only those subcommands that a Sentinel has."""
    whole = named(client_commands.COMMANDS, b"client")[0]
    kept = [each for each in whole.declared_subcommands if each.name in CLIENT_SUBCOMMANDS]
    return Command(b"client", None, -2, "", "", subcommands=tuple(kept))


def named(group: tuple[Command, ...], *names: bytes) -> list[Command]:
    return [command for command in group if command.name in names]
