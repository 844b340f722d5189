"""The main clients of six languages write through a group's failovers, with the settings of the guide.

All clients run together, through HAProxy and in Sentinel mode. Each fault strikes each member while it is the primary,
so it also strikes every client's own member and first Sentinel. The member stays away until all clients write again.
"""

from __future__ import annotations

import argparse
import contextlib
import shutil
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final

from bench.bounds import judged
from campaigns.clients.deployment import ACCESS, Deployment, Member
from campaigns.clients.libraries import INSTALLED, LIBRARIES, Library, install
from campaigns.clients.writers import INTERVAL_S, Writer
from campaigns.maintenance.balancer import HAPROXY
from campaigns.maintenance.clients import longest_pause
from campaigns.maintenance.members import say
from campaigns.not_run import finish, not_run
from support.network import namespaces

FAULTS: Final = ("failover", "sigterm", "crash", "freeze", "unplug")
PAUSE_MAX_S: Final = 5.0
# Where the client's own timeouts add up to more: 5 s for the primary and for its Sentinel, in each of two attempts.
SILENCE_MAX_S: Final = {"Sidekiq-sentinel": 21.0}
BROKEN_AFTER_S: Final = 30.0
BUSY_INTERVAL_S: Final = 0.04  # so that a FAILOVER meets requests of every client
JOBS_WITHIN_S: Final = 90.0  # the queues repeat an interrupted job after up to a minute


def wait_until_none(find: Callable[[], list[str]], timeout_s: float, pause_s: float = 0.25) -> list[str]:
    """Wait until there are no problems; returns those that remain."""
    deadline_s = time.monotonic() + timeout_s
    while (problems := find()) and time.monotonic() < deadline_s:
        time.sleep(pause_s)
    return problems


def await_writes(writers: Sequence[Writer], timeout_s: float = BROKEN_AFTER_S) -> list[str]:
    """Wait for a new write of each client; returns the problems."""
    now_s = time.time()
    return wait_until_none(
        lambda: [f"{each.name} does not write" for each in writers if not each.has_written_since(now_s)],
        timeout_s,
    )


@contextlib.contextmanager
def fault_of(primary: Member, fault: str, group: Deployment, writers: Sequence[Writer]) -> Iterator[None]:
    if fault == "failover":
        for writer in writers:
            writer.interval_s = BUSY_INTERVAL_S
        time.sleep(INTERVAL_S)
        group.hand_over(group.members[(group.members.index(primary) + 1) % 3])
        time.sleep(INTERVAL_S)
        for writer in writers:
            writer.interval_s = INTERVAL_S
        yield
    elif fault == "freeze":
        primary.suspend()
        yield
        primary.resume()
    elif fault == "unplug":
        group.network.separate([primary.machine], group.network.machines)
        yield
        group.network.heal()
    else:
        if fault == "crash":
            primary.crash()
        else:
            assert primary.terminate() == 0, primary.log_tail()
        yield
        primary.start()


def stored(group: Deployment, member: Member, writers: Sequence[Writer]) -> dict[str, Counter[int]]:
    """How often each write of each client is in the member's own data."""
    with group.client(member) as client:
        client.call("READONLY")
        lists = client.pipeline(("LRANGE", writer.name, 0, -1) for writer in writers)
    return {writer.name: Counter(map(int, each.plain())) for writer, each in zip(writers, lists, strict=True)}


def run_fault(fault: str, group: Deployment, writers: Sequence[Writer], members: int) -> Iterator[str]:
    """Print each client's longest pause, repeated writes and errors; yields the problems."""
    began_s = time.time()
    for member in group.members[:members]:
        group.hand_over(member)
        time.sleep(2)  # for clients that follow the handover late
        yield from await_writes(writers)
        say(f"{fault} of {member.machine.address}")
        with fault_of(member, fault, group, writers):
            yield from await_writes(writers)
        group.wait_until_whole()
        time.sleep(2)  # for HAProxy's health checks
    ended_s = time.time()
    yield from await_writes(writers)
    own_limits = SILENCE_MAX_S if fault in ("freeze", "unplug") else {}
    counts = stored(group, group.primary(), writers)
    for writer in writers:
        pause_s, _ = longest_pause(writer.attempts, began_s, ended_s)
        attempts = [each for each in writer.attempts if each.ended_s >= began_s]
        errors = Counter(each.error for each in attempts if each.error)
        repeats = sum(counts[writer.name][each.number] > 1 for each in attempts)
        usual = f", mostly {errors.most_common(1)[0][0][:90]}" if errors else ""
        say(f"  {writer.name:20} paused {pause_s:4.1f} s, {repeats} repeats, {errors.total()} errors{usual}")
        if pause_s > own_limits.get(writer.name, PAUSE_MAX_S):
            yield from judged([f"{writer.name} paused for {pause_s:.1f} s"])
        if errors and fault == "failover":
            yield f"{writer.name} had {errors.total()} errors"


def check_data(group: Deployment, writers: Sequence[Writer]) -> list[str]:
    """Look for every acknowledged write in each member's own data; returns the problems."""
    acknowledged = {writer.name: writer.acknowledged() for writer in writers}

    def losses() -> list[str]:
        return [
            f"{member.machine.address} lacks these writes of {name}: {sorted(lost)[:10]}"
            for member in group.members
            for name, counts in stored(group, member, writers).items()
            if (lost := acknowledged[name] - counts.keys())
        ]

    say(f"looking for {sum(map(len, acknowledged.values()))} acknowledged writes")
    return wait_until_none(losses, JOBS_WITHIN_S, pause_s=3)


def run(
    access: str, faults: Sequence[str], libraries: Sequence[Library], members: int, directory: Path
) -> Iterator[str]:
    """Yields the problems."""
    group = Deployment(directory, access)
    with group.running(), contextlib.ExitStack() as cleanup:
        writers = []
        for library in libraries:
            for mode in library.modes if library.has_tls or access != "tls" else ():
                writers.append(Writer(library, mode, group.client_settings(), directory))
                cleanup.callback(writers[-1].stop)
                if problems := await_writes(writers[-1:], 60):
                    yield from problems
                    return
        say(
            f"{access}: {', '.join(dict.fromkeys(f'{each.library.name} {each.version}' for each in writers))}"
        )
        for fault in faults:
            yield from (f"{fault}: {problem}" for problem in run_fault(fault, group, writers, members))
        yield from check_data(group, writers)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--access", choices=ACCESS, nargs="+", default=ACCESS)
    parser.add_argument("--fault", choices=FAULTS, nargs="+", default=FAULTS)
    names = [library.name for library in LIBRARIES]
    parser.add_argument("--client", choices=names, nargs="+", default=names)
    parser.add_argument(
        "--members", type=int, choices=(1, 2, 3), default=3, help="how many each fault strikes"
    )
    wanted = parser.parse_args()
    if HAPROXY is None:
        not_run("this needs HAProxy: run `apt-get install haproxy`")
    if not (libraries := install(wanted.client)):
        finish(has_failed=False)
    namespaces.enter("campaigns.clients.run")
    problems = 0
    for access in wanted.access:
        directory = Path(tempfile.mkdtemp())
        try:
            for problem in run(access, wanted.fault, libraries, wanted.members, directory):
                problems += 1
                say(f"BROKEN {access}: {problem}")
        finally:
            shutil.copytree(directory, INSTALLED / "logs" / f"{time.strftime('%Y%m%d-%H%M%S')}-{access}")
    say(f"{problems} problems; the logs are in {INSTALLED / 'logs'}")
    finish(problems > 0)


if __name__ == "__main__":
    main()
