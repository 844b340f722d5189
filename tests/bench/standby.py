"""The lag and the cost of `gossamer standby`, and the times of a switchover and a promotion, over a distant link.

One server in each site; the standby's site also has a native replica of the active server. The load writes to random
keys of the data set. A probe key follows each batch, and its lag is the time from sending the batch until a reader
beside the copy sees it. The clients are in the site that they use. Exits with 1 if a goal is missed. Needs root.
"""

from __future__ import annotations

import argparse
import bisect
import contextlib
import itertools
import os
import random
import shutil
import statistics
import sys
import threading
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from bench.bounds import conclude
from bench.report import provenance, table
from campaigns.catalog import ROOT
from campaigns.prerequisites import require_servers
from campaigns.standby.link import Link, require_tun
from campaigns.standby.sites import Node, Site
from campaigns.standby.tools import Timeline, Tool, is_following, status_of
from support.network.namespaces import enter
from support.servers import wait_until
from support.wire import WireClient, encode

TICK_S: Final = 0.01  # between batches
POLL_S: Final = 0.004  # of the probe key
VALUE_BYTES: Final = 64
WITHIN_S: Final = 3600.0
SET: Final = b"*3\r\n$3\r\nSET\r\n$%%d\r\nkey:%%d\r\n$%d\r\n%%s\r\n" % VALUE_BYTES
INCR: Final = b"*2\r\n$4\r\nINCR\r\n$16\r\n%s\r\n"
EXPIRE: Final = b"*3\r\n$6\r\nEXPIRE\r\n$16\r\n%s\r\n$2\r\n10\r\n"
COUNTERS: Final = [encode(["INCR", f"counter:{number}"]) for number in range(1000)]
SESSIONS: Final = [
    encode(["SET", f"session:{number}", "x" * VALUE_BYTES, "EX", 60]) for number in range(1000)
]
LAG, PAUSE, PROMOTION = "Lag, 99th percentile (ms)", "Switchover: writes stop (s)", "Promotion: command (s)"
GOALS: Final = {LAG: 1000.0, PAUSE: 2.0, PROMOTION: 5.0}


class Writer(threading.Thread):
    """Loads one site while that accepts writes, and otherwise tries one write in each tick."""

    def __init__(self, server: Node, keys: int, rate: int, load: str) -> None:
        super().__init__(daemon=True)
        self.server = server
        self.keys = keys
        self.requests = self.mixed_requests if load == "mixed" else self.new_counters
        self.batch = max(1, round(rate * TICK_S))
        self.sent_s: list[float] = []  # by the probe's value
        self.acknowledged_s: list[float] = []
        self.ending = threading.Event()
        self.start()

    def new_counters(self) -> list[bytes]:
        """INCR and EXPIRE of new keys, as from a rate limiter."""
        keys = [b"%016x" % random.getrandbits(64) for _ in range(self.batch // 2)]
        return [request % key for key in keys for request in (INCR, EXPIRE)]

    def mixed_requests(self) -> list[bytes]:
        """70% SET of an existing key, 20% INCR, and 10% SET with a TTL."""
        value = os.urandom(VALUE_BYTES // 2).hex().encode()
        numbers = [int(random.random() * self.keys) for _ in range(self.batch * 7 // 10)]
        requests = [SET % (4 + len(str(number)), number, value) for number in numbers]
        requests += random.choices(COUNTERS, k=self.batch // 5)
        return requests + random.choices(SESSIONS, k=self.batch - len(requests))

    def run(self) -> None:
        while not self.ending.wait(TICK_S):
            with contextlib.suppress(OSError), self.server.client() as client:
                self.write(client)

    def write(self, client: WireClient) -> None:
        is_open, due_s = False, time.monotonic()
        while not self.ending.wait(max(0.0, due_s - time.monotonic())):
            requests = self.requests() if is_open else []
            requests.append(encode(["SET", "probe", len(self.sent_s)]))
            self.sent_s.append(time.monotonic())
            client.socket.sendall(b"".join(requests))
            replies = b""
            while replies.count(b"\n") < len(requests):  # each reply is one line
                if not (received := client.socket.recv(1 << 16)):
                    raise ConnectionError
                replies += received
            is_open = replies.endswith(b"+OK\r\n")
            if is_open:
                self.acknowledged_s.append(time.monotonic())
            due_s = (due_s if is_open else time.monotonic()) + TICK_S

    def stop(self) -> None:
        self.ending.set()
        self.join()


class Reader(threading.Thread):
    """Records when each value of the probe key becomes visible."""

    def __init__(self, server: Node) -> None:
        super().__init__(daemon=True)
        self.client = server.client()
        self.seen_s: list[float] = []  # by value
        self.ending = threading.Event()
        self.start()

    def run(self) -> None:
        with self.client:
            while not self.ending.wait(POLL_S):
                value = int(self.client.call("GET", "probe").plain() or -1)
                self.seen_s += [time.monotonic()] * (value + 1 - len(self.seen_s))

    def lags_ms(self, writer: Writer, probes: range) -> list[float]:
        """Sorted. Ends the reader."""
        wait_until(
            lambda: len(self.seen_s) >= probes.stop or not self.is_alive(), WITHIN_S, "the last probe", 0.1
        )
        self.ending.set()
        return sorted((self.seen_s[probe] - writer.sent_s[probe]) * 1000 for probe in probes)


def cpu_s(pid: int) -> float:
    """Includes threads and children that have ended."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")


class Measurement:
    def __init__(self, options: argparse.Namespace, keys: int, stack: contextlib.ExitStack) -> None:
        self.options = options
        self.keys = keys
        self.stack = stack
        self.figures: dict[str, float] = {}
        logs = options.logs.resolve() / f"bench-{keys}"
        shutil.rmtree(logs, ignore_errors=True)
        logs.mkdir(parents=True)
        self.timeline = Timeline(logs, options.verbose)
        self.link = stack.enter_context(contextlib.closing(Link(options.round_trip_ms)))
        self.a, self.b = self.sites = [Site(end, logs, options.server) for end in self.link.ends]
        self.targets = []
        for site in self.sites:
            stack.callback(site.close)
            site.create()
            self.targets.append(site.target())
        self.tool_site = self.a if options.tool_in == "a" else self.b

    def record(self, name: str, figure: float) -> None:
        self.figures[name] = figure
        self.timeline.note(f"{name}: {figure:.2f}")
        print(f"{self.keys:,} keys: {name}: {figure:.2f}", file=sys.stderr, flush=True)

    def start_writer(self, site: Site) -> Writer:
        writer = Writer(site.servers[0], self.keys, self.options.rate, self.options.load)
        self.stack.callback(writer.stop)
        return writer

    def wait_until_following(self, site: Site) -> None:
        def has_caught_up() -> bool:
            self.run.check_running()
            return is_following(status_of(self.timeline, site))

        wait_until(has_caught_up, WITHIN_S, f"a healthy standby; see {self.timeline.path}", 2.0)

    def copy(self) -> None:
        self.record("Round trip (ms)", self.link.round_trip_ms())
        source = self.a.servers[0]
        source.ask("DEBUG", "POPULATE", self.keys, "key", VALUE_BYTES, timeout_s=WITHIN_S)
        self.replica = self.b.add_server(f"replicaof {source.machine.address} {source.port}")
        self.replica.start()
        wait_until(lambda: self.replica.info()["master_link_status"] == "up", WITHIN_S, "the replica", 0.5)
        if self.options.copy_under_load:
            self.writer = self.start_writer(self.a)
        self.run = Tool(self.timeline, self.tool_site, "standby", "run", *self.targets)
        self.stack.callback(self.run.kill)
        self.run.wait_for_line(" follows ", WITHIN_S)
        self.record("First copy (s)", time.monotonic() - self.run.began_s)
        self.record("First copy: peak memory (MB)", self.run.peak_bytes / 1e6)
        if not self.options.copy_under_load:
            self.writer = self.start_writer(self.a)

    def follow(self) -> None:
        readers = {"Lag": Reader(self.b.servers[0]), "Native replica's lag": Reader(self.replica)}
        pids = {
            "the tool": self.run.process.pid,
            "the standby server": self.b.servers[0].pid,
            "the active server": self.a.servers[0].pid,
            "the native replica": self.replica.pid,
            "the link's relay": self.link.relay.pid,
            "the load and the probes": os.getpid(),
        }
        time.sleep(2.0)
        first, began_s = len(self.writer.sent_s), time.monotonic()
        used_s = {name: cpu_s(pid) for name, pid in pids.items()}
        time.sleep(self.options.seconds)
        self.run.check_running()
        probes, elapsed_s = range(first, len(self.writer.sent_s)), time.monotonic() - began_s
        shares = {name: (cpu_s(pid) - used_s[name]) / elapsed_s for name, pid in pids.items()}
        batches = len(self.writer.acknowledged_s) - bisect.bisect(self.writer.acknowledged_s, began_s)
        self.record("Writes a second", batches * self.writer.batch / elapsed_s)
        for name, reader in readers.items():
            lags_ms = reader.lags_ms(self.writer, probes)
            self.record(f"{name}, median (ms)", statistics.median(lags_ms))
            self.record(f"{name}, 99th percentile (ms)", lags_ms[len(lags_ms) * 99 // 100])
        self.replica.crash()
        # Afterwards, because starting `status` takes CPU time from what is measured.
        reported = []
        for _ in range(5):
            time.sleep(random.random())
            reported.append(status_of(self.timeline, self.b)["lag_s"] * 1000)
        self.record("Lag by `status`, median of 5 (ms)", statistics.median(reported))
        self.record("Lag by `status`, highest of 5 (ms)", max(reported))
        for name, share in shares.items():
            self.record(f"CPU of {name} (% of a core)", share * 100)
        self.run.check_running()
        self.record("Following: peak memory since the start (MB)", self.run.peak_bytes / 1e6)

    def switch_over(self) -> None:
        old, self.writer = self.writer, self.start_writer(self.b)
        tool = Tool(self.timeline, self.tool_site, "standby", "switchover", *self.targets, "--json")
        result = tool.result(WITHIN_S)
        self.record("Switchover: command (s)", time.monotonic() - tool.began_s)
        wait_until(lambda: self.writer.acknowledged_s, what="a write to the new active site")
        old.stop()
        assert old.acknowledged_s[-1] < self.writer.acknowledged_s[0], "both sites accepted writes"
        times_s = old.acknowledged_s[bisect.bisect(old.acknowledged_s, tool.began_s) - 1 :]
        self.record(PAUSE, longest_gap(times_s + self.writer.acknowledged_s))
        self.record("Switchover: pause that it reports (s)", result["write_pause_s"])
        self.record("Switchover: peak memory (MB)", tool.peak_bytes / 1e6)

    def promote(self) -> None:
        self.wait_until_following(self.a)
        time.sleep(3.0)
        writer = self.start_writer(self.a)
        self.link.cut()
        failed_s = time.time()
        self.b.crash()
        if self.tool_site is self.b:
            self.run.kill()
        tool = Tool(self.timeline, self.a, "standby", "promote", self.targets[0], "--json")
        result = tool.result(WITHIN_S)
        self.record(PROMOTION, time.monotonic() - tool.began_s)
        wait_until(lambda: writer.acknowledged_s, what="a write to the promoted site")
        self.record("Promotion: first write (s)", writer.acknowledged_s[0] - tool.began_s)
        self.record(
            "Promotion: complete until before the failure (s)", failed_s - result["complete_until_ms"] / 1000
        )


def longest_gap(times_s: Sequence[float]) -> float:
    return max(later - earlier for earlier, later in itertools.pairwise(times_s))


def measure(options: argparse.Namespace, keys: int) -> dict[str, float]:
    with contextlib.ExitStack() as stack:
        measurement = Measurement(options, keys, stack)
        measurement.copy()
        measurement.follow()
        if not options.only_lag:
            measurement.switch_over()
            measurement.promote()
        return measurement.figures


def cell(name: str, figure: float) -> str:
    return f"{figure:,.2f}" if name.endswith("(s)") else f"{figure:,.0f}"


def main() -> None:
    parser = argparse.ArgumentParser(prog="make campaign NAME=bench-standby ARGS=...", description=__doc__)
    add = parser.add_argument
    add("--keys", type=int, nargs="+", default=[1_000_000, 10_000_000])
    add("--rate", type=int, default=20_000, help="writes a second")
    add("--load", choices=("mixed", "new-counters"), default="mixed", help="new-counters: INCR and EXPIRE")
    add("--seconds", type=float, default=20, help="of measuring the lag, with 100 probes in each")
    add("--round-trip-ms", type=float, default=50)
    add("--server", default="gossamer", help="or a peer, such as redis-server-8.8")
    add("--tool-in", choices=("a", "b"), default="b", help="b is the first standby")
    add("--copy-under-load", action="store_true", help="begin the load before the first copy")
    add("--only-lag", action="store_true", help="no switchover and no promotion")
    add("--logs", type=Path, default=ROOT / "build" / "standby")
    add("--verbose", action="store_true", help="print the timeline")
    options = parser.parse_args()
    require_servers(options.server)
    require_tun()
    enter("bench.standby")
    columns = {f"{keys:,} keys": measure(options, keys) for keys in options.keys}
    names = next(iter(columns.values()))
    rows = [[name, *(cell(name, figures[name]) for figures in columns.values())] for name in names]
    print("\n".join(table(["Figure", *columns], rows)))
    print(
        f"\n{provenance([options.server], f'{options.seconds:g} s of lag, the tool in site {options.tool_in}')}"
    )
    missed = []
    for column, figures in columns.items():
        missed += [f"{column}: {name}" for name, goal in GOALS.items() if figures.get(name, 0) >= goal]
        if figures["Writes a second"] < 0.98 * options.rate:
            missed.append(f"{column}: Writes a second")
    conclude(missed)


if __name__ == "__main__":
    main()
