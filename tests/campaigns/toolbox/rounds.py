"""What a seed draws, and what the jobs of a round share: servers, restrictions, events and the tool's runs."""

from __future__ import annotations

import os
import random
import select
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from campaigns.toolbox.data import Content, content, difference, fill
from campaigns.toolbox.systems import HOT_TAGS, PASSWORD, USER, System, ask, call, eventually, info

KINDS = (
    "gossamer",
    "redis-server-7.2",
    "redis-server-7.4",
    "redis-server-8.8",
    "valkey-server",
    "valkey-server-9",
)
WITH_FIELD_TTLS = ("redis-server-7.4", "redis-server-8.8", "valkey-server-9")
WITH_ATOMIC_MOVES = ("gossamer", "redis-server-8.8", "valkey-server-9")
CLUSTERS = ("cluster", "cluster+replicas")
TOPOLOGIES = ("single", "replicated", "sentinel", "cluster", *CLUSTERS)
JOBS = "backup scan archive archive copy live-copy live-copy import convert reshard fix compare".split()
READS = (
    "psync replconf scan dump pttl pexpiretime time select readonly function info cluster|nodes dbsize client"
)
WRITES = (
    "restore set get del exists select function info config command multi rpush pexpireat scan dump asking"
)
MOVES = (
    "migrate restore-asking select cluster|setslot cluster|getkeysinslot cluster|countkeysinslot config info"
)
# Events after which the source or a store holds a poorer copy; accidents.py plays these rounds.
ACCIDENTS = {
    "backup": ("flush", "empty-restart"),
    "archive": ("empty-restart", "second-archiver", "deleted-backup"),
    "live-copy": ("empty-restart", "stale-restart"),
}
RUN_S = 150.0
LIVE = b"live:"  # in the names of the keys that are written during an event


class Violation(Exception):
    """A tool broke the rule."""


class Refusal(Exception):
    """A tool ended with a clear error where it may."""


@dataclass
class Plan:
    job: str
    source: tuple[str, str]  # kind of server, and topology
    target: tuple[str, str] = ("gossamer", "single")
    features: tuple[str, ...] = ()
    restriction: str = "none"  # or "tls", "limits", "eviction", "deny source|target COMMAND"
    event: str = "none"
    side: str = "source"  # where the event happens
    seed: int = 0

    def unfit_features(self) -> set[str]:
        """What the target cannot hold."""
        kind, topology = self.target
        unfit = {"field-ttls"} if kind not in WITH_FIELD_TTLS else set()
        return unfit | ({"databases"} if topology in CLUSTERS and kind != "valkey-server-9" else set())

    def is_ordinary(self) -> bool:
        """Whether the job must succeed. Managed services deny PSYNC."""
        is_managed = self.restriction == "deny source psync" and self.job in ("backup", "scan", "copy")
        is_allowed = self.restriction in ("none", "tls", "limits") or is_managed
        return is_allowed and not self.unfit_features().intersection(self.features)


def draw(seed: int) -> Plan:
    chance = random.Random(seed)
    job = chance.choice(JOBS)
    is_in_place = job in ("reshard", "fix")
    sources = CLUSTERS if is_in_place else ("single",) if job in ("import", "convert") else TOPOLOGIES
    targets = CLUSTERS if job == "import" else ("single",) if job == "convert" else ("single", *TOPOLOGIES)
    source = (chance.choice(KINDS), chance.choice(sources))
    plan = Plan(
        job, source, source if is_in_place else (chance.choice(KINDS), chance.choice(targets)), seed=seed
    )
    features = {name for name in ("databases", "functions", "field-ttls", "large") if chance.random() < 0.55}
    features -= Plan(job, source, source).unfit_features()
    features -= plan.unfit_features() if job == "compare" or chance.random() < 0.9 else set()
    plan.restriction = chance.choice(("none", "none", "none", "deny", "deny", "tls", "limits", "eviction"))
    if plan.restriction == "deny":
        side, names = (
            ("source", MOVES) if is_in_place else chance.choice((("source", READS), ("target", WRITES)))
        )
        plan.restriction = f"deny {side} {chance.choice(names.split())}"
    elif plan.restriction == "eviction" and job not in ("compare", "convert"):
        features.add("ballast")
    elif plan.restriction == "eviction" or (
        plan.restriction == "tls" and "sentinel" in (*source, *plan.target)
    ):
        plan.restriction = "none"
    plan.features = tuple(sorted(features))
    if job == "import" or (not is_in_place and job != "convert" and chance.random() < 0.3):
        plan.side = "target"
    kind, topology = getattr(plan, plan.side)
    events = ["none", "restart"] + ["failover"] * 2 * (topology not in ("single", "cluster"))
    if topology in CLUSTERS and not is_in_place and (plan.side, plan.restriction) != ("target", "eviction"):
        events += ["new-shard", "reshard"] + ["atomic-reshard"] * 2 * (kind in WITH_ATOMIC_MOVES)
        events += ["open-slot"] * (job in ("backup", "scan", "copy"))
    plan.event = chance.choice(events)
    if job in ACCIDENTS and plan.restriction == "none" and chance.random() < 0.4:
        plan.event, plan.side = chance.choice(ACCIDENTS[job]), "source"
    return plan


class Run:
    """One process of the tool."""

    def __init__(self, round_: Round, words: list[str]) -> None:
        self.words = words
        self.log = round_.folder / f"run-{len(round_.runs)}.log"
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(
                [sys.executable, "-m", "gossamer", *words], stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                env=round_.environment, cwd=round_.folder, process_group=0,
            )  # fmt: skip
        round_.runs.append(self)
        round_.stack.callback(self.kill)

    def output(self) -> str:
        return self.log.read_text(errors="replace")

    def is_running(self) -> bool:
        return self.process.poll() is None

    def kill(self) -> None:
        """End it together with the scratch servers in its process group."""
        if self.is_running():
            os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()

    def wait_for_output(self, text: str) -> bool:
        """Wait for a text; False if the run ends without it."""
        eventually(lambda: text in self.output() or not self.is_running(), f"the tool to say '{text}'")
        return text in self.output()

    def succeeds(self) -> bool:
        try:
            status = self.process.wait(RUN_S)
        except subprocess.TimeoutExpired:
            raise Violation("the tool hangs") from None
        is_killed = status < 0 and not self.output().strip().rpartition("\n")[2].startswith("gossamer ")
        if "Traceback" in self.output() or is_killed or (status and not self.output().strip()):
            raise Violation(f"exit status {status} without a clear error")
        return status == 0


class Round:
    def __init__(self, plan: Plan, folder: Path, stack: ExitStack, tools: str) -> None:
        self.plan, self.folder, self.stack = plan, folder, stack
        self.chance = random.Random(plan.seed)
        self.runs: list[Run] = []
        self.is_event_due = plan.event != "none"
        self.was_disturbed = False  # the event met a running tool
        self.environment = {**os.environ, "PYTHONPATH": tools, "HOME": str(folder), "TMPDIR": str(folder)}

    def start(self) -> None:
        plan = self.plan
        certificates = self.make_certificates() if plan.restriction == "tls" else None
        self.source = self.target = System(self.stack, *plan.source, 2, certificates)
        if plan.job not in ("reshard", "fix", "convert"):
            self.target = System(
                self.stack, *plan.target, 3 if plan.target[1] == "cluster" else 2, certificates
            )
        fill(self.source, random.Random(plan.seed), plan.features, "first")
        self.wanted = content(self.source.primaries())

    def make_certificates(self) -> Path:
        """A certificate for the host name alone, from an authority that the tool's machine trusts."""
        import trustme

        authority = trustme.CA()
        certificate = authority.issue_cert("localhost")
        authority.cert_pem.write_to_path(self.folder / "ca.crt")
        certificate.cert_chain_pems[0].write_to_path(self.folder / "server.crt")
        certificate.private_key_pem.write_to_path(self.folder / "server.key")
        self.environment["SSL_CERT_FILE"] = str(self.folder / "ca.crt")
        return self.folder

    def restrict(self) -> None:
        name, *rest = self.plan.restriction.split()
        if name == "deny":
            getattr(self, rest[0]).configure("ACL", "SETUSER", USER, f"-{rest[1]}")
        elif name == "limits":
            self.source.configure("CONFIG", "SET", "timeout", 2, "repl-backlog-size", 16384)
            self.target.configure("CONFIG", "SET", "timeout", 2)
            if self.target is not self.source and not (self.target.is_cluster and self.plan.side == "target"):
                self.target.configure("CONFIG", "SET", "proto-max-bulk-len", "1mb")  # MIGRATE needs more
        elif name == "eviction":
            nodes = self.target.primaries()
            for node in nodes[-1:] if self.target is self.source else nodes:
                limit = int(info(node, "memory")["used_memory"]) + 700_000
                call(node, "CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "maxmemory", limit)

    def login(self) -> list[str]:
        return ["--user", USER, "-a", PASSWORD, *(["--tls"] if self.plan.restriction == "tls" else [])]

    # -- events -------------------------------------------------------------------------------------------

    def event_is_at(self, side: str) -> bool:
        return self.is_event_due and side in (self.plan.side, "both")

    def happen(self) -> None:
        system, event = getattr(self, self.plan.side), self.plan.event
        self.is_event_due = False
        if event in ("new-shard", "open-slot"):
            system.add_shard()
        if event == "failover":
            system.failover(self.chance)
        elif event == "atomic-reshard":
            system.move_atomically(0, 2)
        elif event == "open-slot":
            system.move_slot(0, is_completed=False)
        else:
            for slot in range(3):
                system.move_slot(slot)

    def disturbed(self, words: list[str]) -> Run | None:
        """Start a run, and hold it still for the event after some of its commands. None if it was killed."""
        with ExitStack() as stack:
            monitors = [stack.enter_context(node.client()) for node in getattr(self, self.plan.side).nodes]
            for monitor in monitors:
                monitor.call("MONITOR")
            run, left = Run(self, words), self.chance.choice((2, 4, 6, 9, 14, 25, 50))
            deadline_s = time.monotonic() + RUN_S
            while left > 0 and run.is_running() and time.monotonic() < deadline_s:
                select.select([monitor.socket for monitor in monitors], [], [], 0.05)
                left -= sum(len(monitor.available()) for monitor in monitors)
            run.process.send_signal(signal.SIGSTOP)
        self.was_disturbed = run.is_running()
        if self.plan.event == "restart":
            self.is_event_due = False
            run.kill()
            return None if run.process.returncode == -signal.SIGKILL else run
        self.happen()
        run.process.send_signal(signal.SIGCONT)
        return run

    @contextmanager
    def writing(self) -> Iterator[None]:
        """Clients write to the source during the block, also to the slots that move."""
        stop = threading.Event()

        def write() -> None:
            number = 0
            while not stop.wait(0.04):
                number += 1
                for node in list(self.source.nodes):
                    with suppress(OSError):
                        ask(
                            node,
                            "RPUSH",
                            (*HOT_TAGS, "")[number % 4].encode() + LIVE + b"%d" % (number % 9),
                            number,
                        )

        thread = threading.Thread(target=write)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()

    # -- the rule -----------------------------------------------------------------------------------------

    def start_tool(self, *words: str) -> Run:
        return Run(self, self.resolved(words))

    def resolved(self, words: tuple[str, ...]) -> list[str]:
        return [{"SOURCE": self.source.url(), "TARGET": self.target.url()}.get(word, word) for word in words]

    def tool(self, *words: str, side: str = "") -> None:
        """Run a step to success. The event may make it fail, but then the same command must complete it."""
        if self.event_is_at(side):
            run = self.disturbed(self.resolved(words))
            if run is not None and run.succeeds():
                return
            may_be_done = run is None and words[0] == "restore"
            may_be_done &= self.plan.restriction != "eviction"  # there, reading the target would evict keys
            if may_be_done and content(self.target.primaries()) == self.wanted:
                return  # killed after its last write: a second run rightly finds the target occupied
        self.require(self.start_tool(*words))

    def require(self, run: Run) -> None:
        if not run.succeeds():
            if self.plan.is_ordinary():
                raise Violation("an ordinary case was refused")
            if "NOT EQUAL" in run.output() and self.plan.job == "compare":
                raise Violation("compare calls equal data different")
            raise Refusal(run.output().strip().splitlines()[-1])

    def read(self, system: System, allows_copies: bool = False) -> Content:
        system.configure("CONFIG", "SET", "maxmemory", 0)
        return content(system.primaries(), allows_copies)

    def expect(self, wanted: Content, found: Content, what: str) -> None:
        if text := difference(wanted, found):
            raise Violation(f"{what}: {text}")

    def expect_copy(self) -> None:
        self.expect(self.wanted, self.read(self.target), "exit status 0, but the target differs")

    def expect_source_intact(self) -> None:
        self.expect(steady(self.wanted), steady(self.read(self.source, True)), "the source was damaged")

    def write_more(self, prefix: str) -> None:
        self.expect_source_intact()
        fill(self.source, self.chance, set(self.plan.features) - {"large", "ballast"}, prefix)
        self.wanted = self.read(self.source)

    def empty_target(self) -> None:
        for node in self.target.primaries():
            call(node, "FLUSHALL")
            call(node, "FUNCTION", "FLUSH")


def steady(found: Content) -> Content:
    return {key: value for key, value in found.items() if LIVE not in key[1]}
