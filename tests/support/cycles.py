"""Finds and names the reference cycles that nothing uses any more. A server's collector is off, so each is a leak.

`leaked_cycles()` watches servers and simulators in this process. `ServerProcess.leaked_cycles` asks a process, compiled
or not. Only interpreted code shows a cycle through a frame or a class marked `acyclic`.
"""

import gc
import itertools
import os
import signal
from collections import Counter, deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType, FunctionType, GeneratorType, MethodType

OURS = "gossamer."
REPORT_LINE = "leaked cycle: "
REPORT_END = "end of the leaked cycles"
# These live as long as a server. One that a test has killed is no leak, and neither is a test's own object.
WHOLE_SERVERS = ("gossamer.engine.engine.Engine",)
OUTSIDE_SERVERS = ("sim.", "support.", "gossamer.testing.", "redis.")
IMPORT_CYCLES_MAX = 200  # of one kind, in the classes and functions that importing a library leaves behind
RUNS_PER_FULL_COLLECTION = 10

_finished_runs = itertools.count(1)


@contextmanager
def leaked_cycles() -> Iterator[list[str]]:
    """Runs the block without the collector. Afterwards the list names the cycles of Gossamer's objects that it made."""
    names: list[str] = []
    was_enabled = gc.isenabled()
    gc.disable()
    gc.collect(0)
    try:
        yield names
        names += [name for name in name_cycles(_collect_unreachable(0), _is_outside_servers) if OURS in name]
    finally:
        gc.collect(1)
        if was_enabled:
            gc.enable()


@contextmanager
def reporting_cycles(problems: list[str], label: str) -> Iterator[None]:
    """For one run of a simulator: adds a problem for each kind of cycle that it leaks."""
    with leaked_cycles() as names:
        yield
    problems += [f"{label}: {REPORT_LINE}{name}" for name in names]
    # A run that its caller still holds moves to the oldest generation, and the collector is rarely on in a campaign.
    if next(_finished_runs) % RUNS_PER_FULL_COLLECTION == 0:
        gc.collect()


def without_imports(names: list[str]) -> list[str]:
    """For a check that follows no warm-up: only cycles with an object of Gossamer, and those that recur."""
    return [name for name in names if OURS in name or int(name.split()[0]) > IMPORT_CYCLES_MAX]


def report_on_signal() -> None:
    """On SIGWINCH, which other processes ignore, free every cycle and write the names to standard error."""

    def report(*_: object) -> None:
        gc.unfreeze()  # the server freezes all objects from time to time, garbage included
        lines = [REPORT_LINE + name for name in name_cycles(_collect_unreachable(2))]
        gc.collect()
        os.write(2, "\n".join(["", *lines, REPORT_END, ""]).encode())

    signal.signal(signal.SIGWINCH, report)


def _is_outside_servers(item: object) -> bool:
    name = f"{type(item).__module__}.{type(item).__qualname__}"
    return name in WHOLE_SERVERS or name.startswith(OUTSIDE_SERVERS)


def _collect_unreachable(generation: int) -> list[object]:
    """Run the collector, and return what it would have freed."""
    flags = gc.get_debug()
    gc.set_debug(flags | gc.DEBUG_SAVEALL)
    try:
        gc.collect(generation)
    finally:
        gc.set_debug(flags)
    found = gc.garbage[:]
    gc.garbage.clear()
    return found


def name_cycles(unreachable: list[object], is_exempt: Callable[[object], bool] | None = None) -> list[str]:
    """A line for each kind of cycle, as in `3 x a.Writer -> a.Output -> a.Writer.emit`, the most frequent first.

    What an exempt object, or a cycle that was already named, refers to is left out.
    """
    left = {id(each): each for each in unreachable}
    if is_exempt is not None:
        _remove_reachable(left, [each for each in unreachable if is_exempt(each)])
    counts: Counter[str] = Counter()
    for start in unreachable:
        cycle = _shortest_cycle(left, start) if id(start) in left else []
        if cycle:
            counts[" -> ".join([_name_of(each) for each in cycle])] += 1
            _remove_reachable(left, [start])
    return [f"{count} x {name}" for name, count in counts.most_common()]


def _shortest_cycle(left: dict[int, object], start: object) -> list[object]:
    """Empty if there is none through `start`."""
    referrers: dict[int, object] = {}
    queue = deque([start])
    while queue:
        current = queue.popleft()
        for each in gc.get_referents(current):
            if each is start:
                cycle = [current]
                while cycle[-1] is not start:
                    cycle.append(referrers[id(cycle[-1])])
                return cycle[::-1]
            if id(each) in left and id(each) not in referrers:
                referrers[id(each)] = current
                queue.append(each)
    return []


def _remove_reachable(left: dict[int, object], pending: list[object]) -> None:
    while pending:
        current = pending.pop()
        if left.pop(id(current), None) is not None:
            pending += gc.get_referents(current)


def _name_of(item: object) -> str:
    if isinstance(item, FrameType):
        return f"frame of {item.f_globals.get('__name__')}.{item.f_code.co_name}"
    if isinstance(item, GeneratorType):
        return f"generator {item.__qualname__}"
    if isinstance(item, type):
        return f"class {item.__module__}.{item.__qualname__}"
    if isinstance(item, FunctionType | MethodType):
        return f"{item.__module__}.{item.__qualname__}"
    return f"{type(item).__module__}.{type(item).__qualname__}".removeprefix("builtins.")
