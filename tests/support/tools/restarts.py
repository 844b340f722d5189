"""Checks that what a plan has changed on a server outlasts its restart, whichever step has changed it."""

import contextlib
import os
import re

from support.servers import ServerProcess, program_of, wait_until

PASSWORD = "secret"  # of the tests that set their own


class ServerWithFile(ServerProcess):
    def command_line(self):
        program = program_of(self.kind)
        return [*program, str(self.directory / "server.conf"), *super().command_line()[len(program) :]]


def started_at(address):
    return ServerProcess.started.get(int(address.rpartition(":")[2]))


@contextlib.contextmanager
def administrator(server):
    with server.client(timeout_s=10) as client:
        if client.call("PING").raw.startswith(b"-NOAUTH"):
            client.call("AUTH", os.environ.get("REDISCLI_AUTH", PASSWORD))
        yield client


def settings_of(client):
    words = [word.decode() for word in client.call("CONFIG", "GET", "*").plain()]
    return dict(zip(words[::2], words[1::2], strict=True))


def users_of(client):
    """The rules of each user, without the flag that some releases add when they load a user."""
    lines = (line.decode().split(" ") for line in client.call("ACL", "LIST").plain())
    return {name: [rule for rule in rules if rule != "sanitize-payload"] for _, name, *rules in lines}


def state_of(server):
    """The settings and users of a server; empty if it does not tell, as while it is blocked or full."""
    with contextlib.suppress(OSError), administrator(server) as client:
        if not client.call("CONFIG", "GET", "port").is_error:
            users = {f"user {name}": sorted(rules) for name, rules in users_of(client).items()}
            return settings_of(client) | users
    return {}


def states_of(plans):
    """The states of the servers that have answered the doctor."""
    rows = (row for plan in plans for row in plan["servers"] if row["role"] != "sentinel")
    servers = (started_at(row["reached_at"]) for row in rows if row["round_trip_ms"] is not None)
    return {server: state_of(server) for server in servers if server}


def put_on_command_line(server, directives):
    """What the operator of a server without a configuration file does, so that it starts as it runs now."""
    with administrator(server) as client:
        settings, users = settings_of(client), users_of(client)
    for name in directives:
        if name == "user":
            words = [word for user, rules in users.items() for word in ("--user", user, *rules)]
        else:
            is_list = name in ("replicaof", "save", "client-output-buffer-limit")
            words = [
                f"--{name}",
                *(settings[name].split() if is_list and settings[name] else [settings[name]]),
            ]
        server.arguments = without_option(server.arguments, f"--{name}")
        if name != "replicaof" or settings[name]:
            server.arguments += words


def without_option(arguments, option):
    kept, is_dropped = [], False
    for word in arguments:
        is_dropped = word == option if str(word).startswith("--") else is_dropped
        if not is_dropped:
            kept.append(word)
    return kept


def lasting_keys(server):
    with administrator(server) as client:
        counts = re.findall(rb"keys=(\d+),expires=(\d+)", client.call("INFO", "keyspace").raw)
    return sum(int(keys) - int(expiring) for keys, expiring in counts)


def restart(server):
    """Restart a server as it is configured, and check that it still has its keys."""
    state, keys = state_of(server), lasting_keys(server)
    server.terminate()
    server.start()
    if state["save"] or state["appendonly"] == "yes":
        wait_until(lambda: lasting_keys(server) >= keys, what=f"{keys} keys after the restart")


def check_restarts(before):
    """Restart each server whose state differs from `before`, and check that the differences remain."""
    for server, old in before.items():
        new = state_of(server) if old else {}
        changes = {name: value for name, value in new.items() if value != old.get(name)}
        if new.get("cluster-enabled") == "yes":  # the roles are in nodes.conf
            changes = {name: changes[name] for name in changes.keys() - {"replicaof", "slaveof"}}
        if changes:
            restart(server)
            restarted = state_of(server)
            lost = {
                name: (value, restarted.get(name))
                for name, value in changes.items()
                if restarted.get(name) != value
            }
            assert not lost, f"the restart of {server.port} has undone a part of the plan: {lost}"
