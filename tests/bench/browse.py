"""`gossamer browse` on many keys, a 100 MB string and a huge hash, in a real browser.

For each view it prints the time from the navigation to the first rows, and the server's slowest command meanwhile
(from SLOWLOG). Then the time of a whole scan, and the peak memory of the browse process along the way.
"""

from __future__ import annotations

import argparse
import os
import shutil
import tempfile
import time
from pathlib import Path

from bench.bounds import conclude
from bench.machine import machine_description, two_cores
from campaigns.not_run import not_run
from campaigns.prerequisites import require_servers
from support.servers import ServerProcess
from support.tools.tool_runs import succeed
from support.web.browse import Browse, Tab
from support.web.browser import Browser

FIRST_ROWS_LIMIT_S = 1.0
COMMAND_LIMIT_MS = 10.0
MEMORY_LIMIT_BYTES = 200 << 20
FEWEST_KEYS = 51_000  # the console warns only of a hash with over 10,000 fields
FILL_HASH = "for i = ARGV[1], ARGV[2] do redis.call('HSET', KEYS[1], 'field:' .. i, 'value ' .. i) end"
SHARES = {"session": 0.5, "cache:page": 0.3, "user": 0.2}
VIEWS = (
    ("Keys, as the scan begins", "keys", {}, "[role=treeitem]"),
    ("A 100 MB string", "keys", {"key": "large:string"}, "#value pre"),
    ("The hash", "keys", {"key": "large:hash"}, "#value td"),
    ("Search for a whole name", "keys", {"match": "user:4242"}, "[role=treeitem]"),
    ("Memory", "memory", {}, ".tile"),
    ("Console, HGETALL of the hash", "console", {}, ".notice.warning"),
    ("Channels", "channels", {"match": "*"}, "[data-state=subscribed]"),
    ("Servers", "servers", {}, "#rows tr"),
    ("Recovery, a changed key", "recovery", {"match": "cart:*", "key": "cart:1"}, ".in-backup"),
)
AFTER_THE_SCAN = (
    ("Keys, after the scan", "keys", {}, "[role=treeitem]"),
    ("The largest folder", "keys", {"prefix": "session:"}, "[role=treeitem]"),
    ("Memory, after the scan", "memory", {}, ".tile"),
)


def fill(server, keys, store):
    server.value("HSET", "cart:1", "lamp", 1)
    succeed(f"backup 127.0.0.1:{server.port} {store}")
    server.value("HSET", "cart:1", "lamp", 2)
    server.value("SETRANGE", "large:string", 100_000_000 - 1, "x")
    server.value("EVAL", FILL_HASH, 1, "large:hash", 1, keys // 5)
    for prefix, share in SHARES.items():
        assert server.value("DEBUG", "POPULATE", int(keys * share), prefix) == b"OK"


def slowest_command(server):
    """The time in milliseconds and the name of the slowest command since the last call."""
    entries = [entry for entry in server.value("SLOWLOG", "GET", -1) if entry[3][0].upper() != b"SLOWLOG"]
    server.value("SLOWLOG", "RESET")
    return max(((entry[2] / 1000, entry[3][0].decode()) for entry in entries), default=(0, "all under 1 ms"))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=5_000_000, help="the hash has a fifth as many fields")
    parser.add_argument("--server", default="redis-server-8.8")
    parser.add_argument(
        "--scan-seconds", type=float, default=240, help="stop waiting for the scan after this"
    )
    arguments = parser.parse_args()
    settings = (
        "--enable-debug-command yes --repl-diskless-sync-delay 0 --slowlog-log-slower-than 1000".split()
    )
    if arguments.keys < FEWEST_KEYS:
        parser.error(f"--keys must be at least {FEWEST_KEYS}")
    require_servers(arguments.server)
    if not (shutil.which("chromium") or shutil.which("chromium-browser")):
        not_run("Chromium is not installed")
    missed, failed = [], []

    def report(name, seconds, limit_s=FIRST_ROWS_LIMIT_S):
        slowest_ms, command = slowest_command(server)
        print(
            f"| {name} | {seconds:.2f} s | {slowest_ms:.1f} ms ({command}) | {page.peak_memory_bytes() >> 20} MiB |",
            flush=True,
        )
        if seconds > limit_s or slowest_ms > COMMAND_LIMIT_MS:
            missed.append(name)

    def measure(views):
        for name, view, query, rows in views:
            started_s = time.monotonic()
            tab.open(page, view, **query)
            if view == "console":
                tab.run("HGETALL large:hash")
            tab.wait(rows)
            report(name, time.monotonic() - started_s)

    with (
        ServerProcess(arguments.server, [*settings, "--slowlog-max-len", "20000"]) as server,
        tempfile.TemporaryDirectory() as store,
    ):
        fill(server, arguments.keys, store)
        # SLOWLOG measures wall time, so the server gets a core on which the browser cannot preempt it.
        server_core, other_core = two_cores()
        for thread in Path(f"/proc/{server.process.pid}/task").iterdir():
            os.sched_setaffinity(int(thread.name), {server_core})
        os.sched_setaffinity(0, {other_core})
        with Browse(f"127.0.0.1:{server.port}", "--backup", store) as page, Browser() as browser:
            tab = Tab(browser)
            tab.open(page, "channels")  # the browser's own start is not measured
            tab.wait(".empty")
            slowest_command(server)
            print(f"{machine_description()}; {arguments.server}, {arguments.keys:,} keys\n")
            print("| View | First rows | Slowest command | Peak memory |\n|---|---|---|---|")
            started_s = time.monotonic()
            measure(VIEWS)
            page("keys/stop", id=page("keys", pattern="*user:4242*")["scan"]["id"])
            browser.open("about:blank")  # drawing would take the scan's share of their core
            quarter = 1
            while (scan := page("keys")["scan"])["state"] == "running":
                if scan["keys"] >= arguments.keys * quarter / 4 and quarter < 4:
                    report(f"The scan, at {scan['keys']:,} keys", time.monotonic() - started_s, float("inf"))
                    quarter += 1
                if time.monotonic() - started_s > arguments.scan_seconds:
                    break
                time.sleep(0.5)
            report(
                f"The scan, {scan['state']}: {scan['keys']:,} keys",
                time.monotonic() - started_s,
                float("inf"),
            )
            measure(AFTER_THE_SCAN)
            print(f"\nCPU time of the browse process: {cpu_seconds(page.process.pid):.1f} s")
            if scan["state"] != "running" and scan["keys"] != server.value("DBSIZE"):
                failed.append(f"the scan found {scan['keys']:,} keys, which is not all")
            if page.peak_memory_bytes() > MEMORY_LIMIT_BYTES:
                missed.append("memory")
    conclude(missed, failed)


def cpu_seconds(pid):
    """Including the threads that have ended."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


if __name__ == "__main__":
    main()
