"""RQ, Celery and BullMQ with default settings, behind a TCP load balancer, while a group's primary is killed.

Each library has a group of its own, with nginx before it on the default port of a network namespace. A producer
enqueues up to ten jobs a second for two workers. After each kill, the member is restarted and jobs must run again.
Every acknowledged job must run, unless the log shows that a Celery or RQ worker popped it during a failover.
"""

from __future__ import annotations

import argparse
import contextlib
import random
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from campaigns.not_run import not_run
from campaigns.queues.libraries import LIBRARIES, TICKET, Application, install
from campaigns.queues.pops import QUEUES, dropped_by_workers, popped_since
from support.network import namespaces
from support.network.machines import SERVER_PORT
from support.servers import ServerProcess, can_bind, peers_directory, wait_until
from support.systems.groups import GroupOfProcesses

NGINX: Final = peers_directory() / "nginx"
# With max_fails=0, a refused connection goes to the next member, and a restarted member is used at once.
BALANCER: Final = """
load_module {prefix}/lib/nginx/modules/ngx_stream_module.so;
user root;  # the only user that is sure to exist; without a master process it has no effect
daemon off;
master_process off;
pid nginx.pid;
events {{}}
stream {{
    upstream members {{ {servers} }}
    server {{ listen 127.0.0.1:{port}; proxy_pass members; }}
}}
"""
WITHIN_S: Final = 120.0
RESTART_WITHIN_S: Final = 600.0  # the AOF grows with each kill, and an interpreted server loads it slowly
DRAIN_S: Final = 100.0  # BullMQ takes up to 90 s to run a stalled job again
TAKING_S: Final = 1.0  # how long before a kill a worker may have popped the job that it drops
ARGUMENTS: Final = ("--aof-timestamp-enabled", "yes")


@contextlib.contextmanager
def balancer(group: GroupOfProcesses, directory: Path) -> Iterator[None]:
    servers = " ".join(f"server 127.0.0.1:{member.port} max_fails=0;" for member in group.members)
    (directory / "nginx.conf").write_text(BALANCER.format(prefix=NGINX, servers=servers, port=SERVER_PORT))
    command = [NGINX / "sbin" / "nginx", "-p", directory, "-c", "nginx.conf", "-e", "nginx.log"]
    with subprocess.Popen(command) as process:
        try:
            wait_until(lambda: not can_bind(SERVER_PORT), what="nginx")
            yield
        finally:
            process.kill()


class Trial:
    """One library through all kills."""

    def __init__(self, group: GroupOfProcesses, application: Application, seed: int) -> None:
        self.rng = random.Random(f"{application.name}:{seed}")
        self.group = group
        self.application = application
        self.kills = 0
        self.logged: set[bytes] = set()  # the tickets in the AOF of some elected primary
        self.popped_at_kills: list[set[bytes]] = []
        self.problems: list[str] = []

    def wait(self, condition: Callable[[], bool], what: str, timeout_s: float = WITHIN_S) -> None:
        wait_until(lambda: self.application.supervise() or condition(), timeout_s, what, 0.1)

    def await_jobs(self) -> None:
        """Until a job runs that is enqueued from now on."""
        tickets = self.application.tickets
        earlier = set(tickets("acknowledged"))
        self.wait(lambda: bool((set(tickets("acknowledged")) - earlier) & set(tickets("done"))), "a new job")

    def read_log(self, primary: ServerProcess) -> None:
        """A full sync replaces a member's AOF, so each new primary's is read."""
        for path in primary.directory.glob("appendonlydir/*.aof"):
            self.logged.update(TICKET.findall(path.read_bytes()))

    def kill_primary(self) -> None:
        time.sleep(self.rng.uniform(1, 3))
        primary = self.group.primary()
        killed_s = time.time()
        primary.crash()
        primary.start_timeout_s = RESTART_WITHIN_S
        self.kills += 1
        self.read_log(self.group.primary())
        self.await_jobs()
        if queue := QUEUES.get(self.application.name):
            log = self.group.primary().directory / "appendonlydir"
            self.popped_at_kills.append(popped_since(log, queue, killed_s - TAKING_S))
        self.group.start()

    def run(self, kills: int) -> None:
        application = self.application
        self.await_jobs()
        for _ in range(kills):
            self.kill_primary()
        assert application.producer.poll() is None, "the producer exited"
        application.producer.kill()
        with contextlib.suppress(AssertionError):
            self.wait(lambda: not application.outstanding(), "the last jobs", DRAIN_S)
        if queue := QUEUES.get(application.name):
            self.wait(lambda: self.group.value(self.group.primary(), "LLEN", queue) == 0, "an empty queue")

    def holders(self) -> dict[bytes, str]:
        """For each ticket that is still in a list or hash: the key, and RQ's status of the job."""
        found = {}
        with self.group.client(self.group.primary()) as client:
            for key in client.call("KEYS", "*").plain():
                replies = client.pipeline([("HVALS", key), ("LRANGE", key, 0, -1), ("HGET", key, "status")])
                status = "" if replies[2].is_error else (replies[2].plain() or b"").decode()
                for ticket in TICKET.findall(replies[0].raw + replies[1].raw):
                    found[ticket] = f"{key.decode()} {status}".strip()
        return found

    def report(self) -> list[str]:
        application = self.application
        acknowledged, done = application.tickets("acknowledged"), application.tickets("done")
        self.read_log(self.group.primary())
        holders = self.holders()
        lost = set(acknowledged) - self.logged
        missing = application.outstanding() - lost
        dropped = dropped_by_workers(missing, self.popped_at_kills)
        places = {each: f"is in {holders[each]}" if each in holders else "is gone" for each in missing}
        self.problems += [f"a worker exited with {each}" for each in application.exits]
        self.problems += [f"{each.decode()} was acknowledged, but is in no primary's log" for each in lost]
        self.problems += [f"{each.decode()} did not run, and {places[each]}" for each in missing - dropped]
        return [
            f"{application.name}: {self.kills} kills; {len(application.exits)} workers exited; "
            f"{len(acknowledged)} enqueues acknowledged, {len(application.tickets('failed'))} failed; "
            f"{len(lost)} lost by the servers, {len(dropped)} popped and dropped by a worker, "
            f"{len(missing - dropped)} others not run, {len(done) - len(set(done))} run twice",
            *(f"  {each.decode()} was popped during a failover, and {places[each]}" for each in dropped),
            *(f"BROKEN {application.name}: {problem}" for problem in self.problems[:20]),
        ]


def try_library(name: str, kills: int, seed: int, logs: Path | None) -> bool:
    directory = Path(tempfile.mkdtemp())
    machine = namespaces.Network().machine(name)
    with machine.inside(), GroupOfProcesses(arguments=ARGUMENTS) as group, balancer(group, directory):
        trial = Trial(group, Application(name, directory), seed)
        try:
            trial.run(kills)
        except (AssertionError, OSError, RuntimeError) as error:
            trial.problems.append(str(error))
        finally:
            trial.application.stop()
            if logs is not None:
                for member in group.members:
                    shutil.copytree(member.directory, directory / f"member-{member.port}")
                shutil.copytree(directory, logs / name, dirs_exist_ok=True)
        print("\n".join(trial.report()), flush=True)
    return not trial.problems


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--kills", type=int, default=20, help="for each library")
    parser.add_argument("--library", choices=[*LIBRARIES], action="append", help="only these")
    parser.add_argument("--parallel", type=int, default=3, help="libraries at the same time")
    parser.add_argument(
        "--seed", type=int, default=random.randrange(1_000_000), help="decides the waits before the kills"
    )
    parser.add_argument("--logs", type=Path, help="a directory for all logs and the members' files")
    wanted = parser.parse_args()
    if not (NGINX / "sbin" / "nginx").exists():
        not_run("this needs nginx: run `tools/install-peers nginx`")
    install()
    namespaces.enter("campaigns.queues.run")
    print(f"--seed {wanted.seed}", flush=True)
    with ThreadPoolExecutor(wanted.parallel) as pool:
        names = wanted.library or LIBRARIES
        passed = list(pool.map(lambda name: try_library(name, wanted.kills, wanted.seed, wanted.logs), names))
    print(f"{sum(passed)} of {len(passed)} libraries passed")
    return 0 if all(passed) else 1


if __name__ == "__main__":
    sys.exit(main())
