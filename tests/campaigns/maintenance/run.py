"""Planned maintenance of a group behind HAProxy, while ioredis, BullMQ, redis-py and a Sentinel client write.

The data is loaded once. Each job has its own clients; when it ends they must all still write, and are then stopped so
that the data can be checked.
"""

from __future__ import annotations

import argparse
import contextlib
import shutil
import signal
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from bench.bounds import judged
from campaigns.maintenance import data
from campaigns.maintenance.apps.batches import BATCHES_PER_MB
from campaigns.maintenance.balancer import HAPROXY, Balancer
from campaigns.maintenance.clients import KINDS, Clients, longest_pause, writers_of
from campaigns.maintenance.jobs import JOBS
from campaigns.maintenance.members import Members, command_of_previous, say
from campaigns.not_run import not_run
from campaigns.queues.libraries import install
from campaigns.releases import PREVIOUS_RELEASE

PAUSE_MAX_S: Final = 2.0


def report_clients(clients: Clients, from_s: float, until_s: float) -> Iterator[str]:
    """Print a line for each kind of client, with its worst writer's pause; yields the problems."""
    for kind in KINDS:
        records = [clients.attempts(writer) for writer in writers_of(kind)]
        pause_s, since_s = max(longest_pause(attempts, from_s, until_s) for attempts in records)
        errors = Counter(each.error for attempts in records for each in attempts if each.ended_s >= from_s)
        writes = errors.pop("", 0)
        rate = f", {writes / BATCHES_PER_MB / (until_s - from_s):.1f} MB/s" if kind == "bulk" else ""
        say(f"  {kind:12} longest pause {pause_s:5.2f} s, {errors.total()} errors, {writes} writes{rate}")
        for error, count in errors.most_common(3):
            say(f"      {count} x {error[:160]}")
        if pause_s > PAUSE_MAX_S:
            since = time.strftime("%H:%M:%S", time.localtime(since_s))
            yield from judged([f"{kind} paused for {pause_s:.2f} s from {since}"])


def run_job(name: str, group: Members, balancer: Balancer, megabytes_per_s: float) -> Iterator[str]:
    """Yields the problems."""
    group.wait_until_idle()
    say(name)
    clients = Clients(group.directory / name, group.password)
    try:
        clients.start(balancer.port, group.ports, megabytes_per_s)
        began_s, full_syncs = time.time(), group.full_syncs()
        try:
            JOBS[name](group, balancer, clients)
            group.wait_until_whole()
            ended_s = time.time()
            clients.await_writes()
        except AssertionError as error:
            ended_s = time.time()
            yield str(error)
    finally:
        clients.stop()
    say(f"  {ended_s - began_s:.0f} s, {group.full_syncs() - full_syncs} full syncs")
    yield from report_clients(clients, began_s, ended_s)
    yield from data.check_writes(group, clients)
    yield from data.check_members_equal(group)
    data.delete_writes(group)


def run(names: list[str], wanted: argparse.Namespace, directory: Path) -> Iterator[str]:
    """Yields the problems."""
    previous = command_of_previous(wanted.previous) if "upgrade" in names else None
    with Members(directory, "first-password", previous) as group, contextlib.ExitStack() as cleanup:
        group.start()
        say(f"loading {wanted.megabytes} MB")
        data.load(group, wanted.megabytes)
        balancer = Balancer(directory, group.ports)
        cleanup.callback(balancer.stop)
        balancer.use_password(group.password)
        for name in names:
            yield from (f"{name}: {problem}" for problem in run_job(name, group, balancer, wanted.rate))
        say("reading the loaded data")
        yield from data.check_loaded(group, wanted.megabytes)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--job", choices=[*JOBS], action="append", help="only these")
    parser.add_argument("--megabytes", type=int, default=1000, help="of data, in values of 1,000 bytes")
    parser.add_argument("--rate", type=float, default=2.0, help="MB/s of bulk writes; scales the others too")
    parser.add_argument(
        "--previous", type=Path, help=f"the program to upgrade from; by default {PREVIOUS_RELEASE} is built"
    )
    wanted = parser.parse_args()
    if wanted.megabytes <= 0 or wanted.rate < 0.05:
        parser.error("--megabytes must be at least 1, and --rate at least 0.05")
    if wanted.previous is not None and shutil.which(wanted.previous.absolute()) is None:
        parser.error(f"--previous: {wanted.previous} is not a program")
    if HAPROXY is None:
        not_run("this needs HAProxy: run `apt-get install haproxy`, or `brew install haproxy`")
    install()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that all processes are stopped
    names = [name for name in JOBS if name in (wanted.job or JOBS)]
    directory = Path(tempfile.mkdtemp(prefix="maintenance-"))
    say(f"the logs are in {directory}, and are kept after a failure")
    problems = 0
    for problem in run(names, wanted, directory):
        problems += 1
        say(f"BROKEN {problem}")
    say(f"{', '.join(names)} with {wanted.megabytes} MB: {problems} problems")
    if not problems:
        shutil.rmtree(directory)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
