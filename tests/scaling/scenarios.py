"""What is measured at N and at 4N: every command over several kinds of state, and states of many clients.

Owns: the state when a command is measured. Must not know: whether a server or an engine plays it.

A scenario sends what comes before, calls stage.begin(), and sends what is measured. Twice as much of anything
may take twice as long; a scenario in which four times as much takes sixteen times as long is a way to stall a
server.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from gossamer.commands.table import READONLY, Command
from scaling.requests import Request, Sizes, fill, is_measured, kind_of, make_request

Word = bytes | str | int


class Stage:
    """Clients by number, which send without waiting for replies."""

    def send(self, client: int, *words: Word) -> None:
        raise NotImplementedError

    def fill_memory(self) -> None:
        """From now on `maxmemory` is reached and nothing can be evicted."""
        raise NotImplementedError

    def wait(self) -> None:
        """Until all that was sent is done: requests of several clients keep no order by themselves."""

    def begin(self) -> None:
        """What follows is measured."""
        raise NotImplementedError


Scenario = Callable[[Stage, int], None]


def leaves(table: dict[bytes, Command]) -> Iterator[Command]:
    """Commands and subcommands, no containers."""
    for command in table.values():
        yield from leaves(command.subcommands) if command.subcommands else (command,)


def prepare(stage: Stage, command: Command, sizes: Sizes) -> Request:
    for request in fill(kind_of(command.full_name.decode()), sizes):
        stage.send(0, *request)
    return make_request(command, sizes)


def command_scenarios(command: Command) -> dict[str, Scenario]:
    """The command with N of each thing."""

    def arguments(stage: Stage, n: int) -> None:
        request = prepare(stage, command, Sizes(arguments=n))
        stage.begin()
        stage.send(0, *request)

    def elements(stage: Stage, n: int) -> None:
        request = prepare(stage, command, Sizes(elements=n))
        stage.begin()
        stage.send(0, *request)

    def keys(stage: Stage, n: int) -> None:
        request = prepare(stage, command, Sizes(keys=n))
        stage.begin()
        stage.send(0, *request)

    def queue(stage: Stage, n: int) -> None:
        request = prepare(stage, command, Sizes(elements=3))
        stage.begin()
        stage.send(0, "MULTI")
        for _ in range(n):
            stage.send(0, *request)
        stage.send(0, "EXEC")

    def queue_without_memory(stage: Stage, n: int) -> None:
        request = prepare(stage, command, Sizes(elements=3))
        stage.fill_memory()
        stage.begin()
        stage.send(0, "MULTI")
        for _ in range(n):
            stage.send(0, *request)
        stage.send(0, "EXEC")

    def tracking(stage: Stage, n: int) -> None:
        request = prepare(stage, command, Sizes(keys=n))
        stage.send(0, "HELLO", 3)
        stage.send(0, "CLIENT", "TRACKING", "ON")
        for number in range(n):
            stage.send(0, "GET", f"other:{number}")
        stage.begin()
        for _ in range(n):
            stage.send(0, *request)

    scenarios: dict[str, Scenario] = {"elements": elements, "keys": keys}
    if len(make_request(command, Sizes(arguments=5))) > len(make_request(command, Sizes())):
        scenarios["arguments"] = arguments
    if command.flags & READONLY:
        scenarios["queue at maxmemory"] = queue_without_memory
        scenarios["tracked keys"] = tracking
    else:
        scenarios["queue"] = queue
    return scenarios


# -- many clients, many names -------------------------------------------------------------------------------


def one_waits_for_many_keys(stage: Stage, n: int) -> None:
    stage.begin()
    stage.send(1, "BLPOP", *[f"k{number}" for number in range(n)], 0)
    stage.wait()
    stage.send(0, "RPUSH", f"k{n - 1}", "x")


def many_wait_for_one_key(stage: Stage, n: int) -> None:
    for client in range(1, n + 1):
        stage.send(client, "BLPOP", "k", 0)
    stage.begin()
    for _ in range(n):
        stage.send(0, "RPUSH", "k", "x")


def many_waits_with_time_outs(stage: Stage, n: int) -> None:
    stage.send(2, "BLPOP", "never", 1000)
    stage.begin()
    for _ in range(n):
        stage.send(1, "BLPOP", "k", 5000)
        stage.send(0, "RPUSH", "k", "x")


def other_types_come_for_those_who_wait(stage: Stage, n: int) -> None:
    for client in range(1, n + 1):
        stage.send(client, "BLPOP", "k", 0)
    stage.begin()
    for _ in range(20):
        stage.send(0, "SET", "k", "x")
        stage.send(0, "DEL", "k")


def messages_to_oneself_behind_a_large_reply(stage: Stage, n: int) -> None:
    stage.send(0, "SET", "large", "x" * 100 * n)
    stage.send(0, "HELLO", 3)
    stage.send(0, "SUBSCRIBE", "c")
    stage.begin()
    stage.send(0, "MULTI")
    stage.send(0, "GET", "large")
    for _ in range(n):
        stage.send(0, "PUBLISH", "c", "m")
    stage.send(0, "EXEC")


def many_keys_watched(stage: Stage, n: int) -> None:
    stage.begin()
    stage.send(0, "WATCH", *[f"k{number}" for number in range(n)])
    stage.send(0, "UNWATCH")


def many_watch_one_key(stage: Stage, n: int) -> None:
    for client in range(1, n + 1):
        stage.send(client, "WATCH", "k")
    stage.begin()
    for client in range(n, 0, -1):
        stage.send(client, "UNWATCH")


def many_channels(stage: Stage, n: int) -> None:
    stage.begin()
    for number in range(n):
        stage.send(0, "SUBSCRIBE", f"c{number}")
    stage.send(0, "UNSUBSCRIBE")


def many_patterns(stage: Stage, n: int) -> None:
    stage.begin()
    for number in range(n):
        stage.send(0, "PSUBSCRIBE", f"c{number}*")
    stage.send(0, "PUNSUBSCRIBE")


def a_full_tracking_table(stage: Stage, n: int) -> None:
    stage.send(0, "CONFIG", "SET", "tracking-table-max-keys", n)
    stage.send(0, "HELLO", 3)
    stage.send(0, "CLIENT", "TRACKING", "ON")
    for number in range(n):
        stage.send(0, "GET", f"k{number}")
    stage.begin()
    for number in range(n):
        stage.send(0, "GET", f"l{number}")


def many_prefixes(stage: Stage, n: int) -> None:
    stage.send(0, "HELLO", 3)
    stage.begin()
    stage.send(
        0, "CLIENT", "TRACKING", "ON", "BCAST", *[word for i in range(n) for word in ("PREFIX", f"p{i}:")]
    )
    stage.send(0, "CLIENT", "TRACKING", "OFF")


def many_clients_leave(stage: Stage, n: int) -> None:
    for client in range(1, n + 1):
        stage.send(client, "SUBSCRIBE", "c")
    stage.begin()
    for client in range(n, 0, -1):
        stage.send(client, "QUIT")


def a_script_with_many_calls(stage: Stage, n: int) -> None:
    stage.begin()
    stage.send(0, "EVAL", "for i = 1, ARGV[1] do redis.call('RPUSH', KEYS[1], i) end", 1, "k", n)


def keys_that_expire_together(stage: Stage, n: int) -> None:
    for number in range(n):
        stage.send(0, "SET", f"k{number}", "x", "EX", 1000)
    stage.begin()
    for number in range(n):
        stage.send(0, "PEXPIREAT", f"k{number}", 1)


SCENARIOS: tuple[Scenario, ...] = (
    one_waits_for_many_keys, many_wait_for_one_key, many_waits_with_time_outs, other_types_come_for_those_who_wait,
    messages_to_oneself_behind_a_large_reply, many_keys_watched, many_watch_one_key, many_channels, many_patterns,
    a_full_tracking_table, many_prefixes, many_clients_leave, a_script_with_many_calls, keys_that_expire_together,
)  # fmt: skip


# By their nature: every element is compared with every other; each of N requests goes through N keys.
QUADRATIC = frozenset(("lcs: elements", "keys: tracked keys"))


def all_scenarios(table: dict[bytes, Command]) -> dict[str, Scenario]:
    """The crowds, and every command of a table over every kind of state, by name."""
    scenarios = {scenario.__name__.replace("_", " "): scenario for scenario in SCENARIOS}
    for command in leaves(table):
        if is_measured(command):
            for dimension, scenario in command_scenarios(command).items():
                scenarios[f"{command.full_name.decode()}: {dimension}"] = scenario
    return {name: scenario for name, scenario in scenarios.items() if name not in QUADRATIC}
