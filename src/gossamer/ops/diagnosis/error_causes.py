"""The cause of an error, from its code, the command that fails, the server's settings, and the other servers."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.diagnosis.actions import USERS, Change, Condition, Task
from gossamer.ops.diagnosis.server_view import Server, command_text, duration
from gossamer.ops.diagnosis.steps import PREVENT, Step
from gossamer.ops.sampling.absent_commands import ABSENT_COMMANDS, OFTEN_RENAMED
from gossamer.ops.sampling.samples import REPLICA, version_of

BULK_LIMIT: Final = "proto-max-bulk-len"
BULK_DEFAULT: Final = 512 << 20
# The server counts these errors like any other ERR.
TOO_LONG: Final = Condition(
    "values-too-long",
    'If the log of a client says "invalid bulk length" or "string exceeds maximum allowed size"',
)
NOT_REPLICABLE: Final = Condition("not-replicable", 'If the log of a client says "cannot be replicated"')
SWITCHES: Final = {"debug": "enable-debug-command", "module|load": "enable-module-command"}


class Cause(NamedTuple):
    text: str  # whole sentences
    steps: Sequence[Step]


def client_fault(text: str, advice: str = "Correct the client, whose log has the error's text") -> Cause:
    """A cause whose repair is a change of the client."""
    return task_cause(text, advice, "fix-client")


def task_cause(text: str, advice: str, task: str) -> Cause:
    return Cause(text, [Step(advice, Task(task))])


BY_CODE: Final = {
    "WRONGTYPE": client_fault(
        "A key has another type than the command needs.", "Give each use of that key its own name"
    ),
    "NOGROUP": task_cause(
        "The stream or its consumer group does not exist.",
        "Create the group again with XGROUP CREATE and MKSTREAM",
        "create-consumer-group",
    ),
    "STANDBY": task_cause(
        "The server belongs to a read-only standby site.",
        "Point these clients at the active site",
        "point-clients",
    ),
    "NOAUTH": task_cause(
        "Clients send commands without logging in.", "Give these clients the password", "fix-client-login"
    ),
    "NOPERM": Cause(
        "An ACL user lacks a permission.",
        [Step("Grant the right that ACL LOG names with ACL SETUSER", Change("edit-users", "", (USERS,)))],
    ),
    "BUSYKEY": client_fault("The key to restore exists already.", "Make the client skip such keys"),
    "EXECABORT": client_fault("A command of the transaction was refused."),
}
# For ERR, by the commands that fail while they run.
BY_COMMAND: Final = {
    "incr incrby decr decrby hincrby incrbyfloat hincrbyfloat": client_fault(
        "The stored value or the increment is no number of that sort, or the result overflows.",
        "Correct the increment, or the key's value",
    ),
    "setex psetex": client_fault(
        "The TTL is not a positive integer.", "Make the client round its TTLs up to at least 1"
    ),
    "set getex expire pexpire expireat pexpireat": client_fault(
        "The TTL is invalid, or an option does not apply."
    ),
    "exec multi watch": client_fault(
        "MULTI, WATCH and EXEC arrive out of order, as when threads share a connection.",
        "Give each transaction a connection of its own",
    ),
    "eval evalsha eval_ro evalsha_ro": client_fault("A script raises an error."),
    "xadd": client_fault(
        "The entry's ID is invalid, or not above the stream's last one.", "Let the server choose IDs, with *"
    ),
    "xgroup|create": client_fault("The stream does not exist.", "Add MKSTREAM to XGROUP CREATE"),
    "rename renamenx": client_fault("The key to rename does not exist."),
    "restore": client_fault(
        "The payload is damaged, or from a newer release.",
        "Copy the keys with Gossamer's restore tool instead",
    ),
    "scan hscan sscan zscan": client_fault(
        "The cursor or an option is invalid.", "Make the client pass cursors on as text"
    ),
    "client|setname": client_fault(
        "The name has a space or a special character.", "Change the client's name"
    ),
    "config|set": client_fault(
        "The value is invalid, or the setting is unknown, immutable or protected (enable-protected-configs).",
        "Move the setting from the client into the server's file",
    ),
    "config|rewrite": task_cause(
        "The server has no configuration file that it may write.",
        "Make that file writable",
        "fix-configuration-file",
    ),
    "bgsave bgrewriteaof": client_fault("A snapshot or a rewrite is running already, or the fork fails."),
    "cluster|slots cluster|shards cluster|nodes": client_fault(
        "A cluster client is connected to a server with cluster-enabled no.",
        "Turn the client's cluster mode off",
    ),
}


def cause_of(server: Server, code: str, command: str) -> Cause:
    """Explain an error code. `command` is the one that has most probably got it."""
    if code == "NOSCRIPT":
        return Cause(
            f"The script is not cached, and no client loads it. {script_loss(server)}",
            [
                Step("Restart the client, so that it loads its scripts", Task("restart-client")),
                Step("Make the client fall back on EVAL after NOSCRIPT", Task("fix-client"), phase=PREVENT),
            ],
        )
    if code == "ERR":
        return limit_cause(server, command) or command_cause(server, command)
    if code == "READONLY" and server.node.info.get("gossamer_write_protection") == "on":
        return BY_CODE["STANDBY"]
    return BY_CODE.get(code) or client_fault("")


def command_cause(server: Server, command: str) -> Cause:
    """The usual reason for which a command gets ERR."""
    other = client_fault(
        f"An argument or a stored value does not suit the command on {version_of(server.node)}."
    )
    text, steps = next((cause for names, cause in BY_COMMAND.items() if command in names.split()), other)
    return Cause(text + other_release(server), steps)


def limit_cause(server: Server, command: str) -> Cause | None:
    """The setting or the state for which a command gets ERR."""
    name = command_text(command)
    if command in SWITCHES and (value := server.settings.get(SWITCHES[command])) in ("no", "local"):
        return client_fault(f"{SWITCHES[command]} is {value}.", f"Stop the client from sending {name}")
    if any(each.command == command for each in server.clients.subscribers):
        return client_fault(
            f"A client sends {name} on a connection that has subscribed to channels.",
            "Give the subscriber a connection of its own",
        )
    if server.rejected.get(command, 0) > server.failed.get(command, 0):
        return rejection_cause(server, name)
    if command in ("select", "move", "swapdb"):
        return database_limit(server)
    if command in ("append", "setrange", "setbit", "bitfield"):
        text = f"The string would exceed {BULK_LIMIT}, or the offset is invalid."
        return bulk_limit(server) or client_fault(text, "Split the value over several keys")
    if command in ("fcall", "fcall_ro") and server.node.number("number_of_functions") == 0:
        return task_cause(
            "The server has no functions.",
            "Load the library on every primary with FUNCTION LOAD",
            "load-functions",
        )
    return None


def rejection_cause(server: Server, name: str) -> Cause:
    """A command gets ERR before it runs. Gossamer also refuses a write that a Redis or Valkey replica would skip."""
    text = f"{name} has the wrong number of arguments for {version_of(server.node)}, as with an empty list."
    foreign = [each for each in server.peers if each.role == REPLICA and "gossamer_version" not in each.info]
    if not foreign or "gossamer_version" not in server.node.info or server.node.role == REPLICA:
        return client_fault(text + other_release(server))
    cause = client_fault(f"Either a Redis or Valkey replica cannot apply the write, or {text}")
    upgrade = Step(
        "Upgrade or detach the replica that it names", Task("upgrade-replica"), condition=NOT_REPLICABLE
    )
    return Cause(cause.text, [upgrade, *(replace(step, is_alternative=True) for step in cause.steps)])


def database_limit(server: Server) -> Cause:
    name = "cluster-databases" if server.number("cluster_enabled") else "databases"
    if count := server.settings.number(name):
        text = (
            f"The client selects a database that does not exist: {name} is {count}.{server.difference(name)}"
        )
        return client_fault(text, f"Give the client a database number below {count}")
    text = (
        "A cluster has only database 0."
        if server.number("cluster_enabled")
        else "The database does not exist."
    )
    return client_fault(text, "Give the client the database number 0")


def bulk_limit(server: Server) -> Cause | None:
    """Blame the limit for the size of a value, if it is below its default."""
    if (limit := server.settings.number(BULK_LIMIT) or BULK_DEFAULT) >= BULK_DEFAULT:
        return None
    return Cause(
        f"Values probably exceed {BULK_LIMIT}, which is {size_text(limit)}.{server.difference(BULK_LIMIT)}",
        server.config_set(
            BULK_LIMIT, server.larger_value(BULK_LIMIT) or "512mb", f"Raise {BULK_LIMIT}", condition=TOO_LONG
        ),
    )


def script_loss(server: Server) -> str:
    """Say how the server has most probably lost a script."""
    if server.total("script|flush"):
        return "A client has sent SCRIPT FLUSH."
    if evicted := server.number("evicted_scripts"):
        return (
            f"The server has evicted {number_of(evicted, 'script')}, "
            "because it keeps only 500 of those that EVAL sends."
        )
    count = server.number("number_of_cached_scripts")
    for peer in server.peers:
        if (theirs := peer.number("number_of_cached_scripts") or 0) > count:
            return (
                f"It has {number_of(count, 'script')}, and {peer.address} has {theirs:.0f}: "
                "scripts are not replicated."
            )
    if server.number("second_repl_offset") > 0:
        return "It has taken part in a failover or a restart, and scripts are neither replicated nor saved."
    return (
        f"It started {duration(max(1, server.number('uptime_in_seconds')))} ago, and scripts are not saved."
    )


def nameless_cause(server: Server, count: int) -> Cause:
    """Explain errors that belong to no command. After an error of the protocol, the server closes the connection."""
    may_be_protocol = server.closed >= count - 1
    if may_be_protocol and (cause := bulk_limit(server)):
        return cause
    text = "They had an unknown command" + (", or broke the protocol." if may_be_protocol else ".")
    missing = ABSENT_COMMANDS.result(server.node) or []
    if renamed := [name for name in missing if name in OFTEN_RENAMED]:
        text += f" rename-command has renamed or disabled {', '.join(renamed)}."
    else:
        modules = f", without the modules for {', '.join(missing)}" if missing else ""
        text += f" The server is {version_of(server.node)}{modules}."
    advice = "Provide the command that the client's log names, or change the client"
    return client_fault(text + other_release(server), advice)


def other_release(server: Server) -> str:
    """A sentence after a space, if another server of the system runs another release."""
    ours = version_of(server.node)
    other = next((peer for peer in server.peers if version_of(peer) != ours), None)
    return f" It runs {ours}, but {other.address} runs {version_of(other)}." if other else ""
