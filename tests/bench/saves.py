"""The memory that a background save adds while clients write."""

from __future__ import annotations

import os
import signal
import time
from pathlib import Path

from bench import report
from bench.footprint import Shape, added_bytes, last_child, several, start_child
from bench.generator import drive, fill, text
from bench.loads import ANY, EACH
from bench.machine import BenchmarkServer
from support.servers import wait_until

OVERWRITTEN = 0.1
SHAPES = (
    Shape("string, 300 B", 1_500_000, f"SET {EACH} {text(300)}", f"GET {ANY}"),
    Shape("hash, 5 x 20 B", 1_500_000, several("HSET", 5, f"field# {text(20)}"), f"HGETALL {ANY}"),
)


def overwrite_of(shape: Shape) -> str:
    """Writes another value of the same size to a random key. An equal value might leave its page untouched."""
    value = shape.write.rpartition(" ")[2]
    return shape.write.replace(EACH, ANY).replace(value, value[::-1])


def added_share(server: BenchmarkServer, shape: Shape) -> float:
    """The peak memory that the save adds, as a share of the server's.

    The child is stopped while the keys are overwritten, as a slow disk would stop it. Otherwise the result would
    depend on how many writes fit into the save.
    """
    before = server.resident_bytes()
    with server.client() as client:
        start_child(client, "BGSAVE")
    child = int(wait_until(lambda: last_child(server), what="the child"))
    os.kill(child, signal.SIGSTOP)
    try:
        drive(server, [overwrite_of(shape)], shape.keys, count=int(shape.keys * OVERWRITTEN))
    finally:
        os.kill(child, signal.SIGCONT)
    peak = 0
    while Path(f"/proc/{child}").exists():
        peak = max(peak, added_bytes(server, child, before))
        time.sleep(0.02)
    assert peak > 0 and server.info()["rdb_last_bgsave_status"] == "ok"
    return peak / before


def run(commands: dict[str, list[str]], output: Path | None) -> None:
    rows, servers = [], {}
    for shape in SHAPES:
        shares = []
        for name, command in commands.items():
            with BenchmarkServer(name, command, []) as server:
                server.start()
                servers[name] = server.description()
                fill(server, [shape.write], shape.keys)
                shares.append(added_share(server, shape))
                server.crash()
        rows.append([shape.name, f"{shape.keys:,}", " / ".join(f"+{share:.0%}" for share in shares)])
    whole = report.Table("saves", ["data", "keys", "memory added by BGSAVE"], rows)
    print(report.in_full([whole]))
    if output is not None:
        provenance = report.provenance(list(servers.values()), "one run")
        report.publish(output, "saves", provenance, whole)
