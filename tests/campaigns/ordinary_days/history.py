"""The log of a server that has been in service for months: one recorded day, repeated with earlier dates."""

from __future__ import annotations

import functools
import re
import time

from support.servers import ServerProcess, wait_until

PREFIX = re.compile(r"(?m)^(\d+):([MSC]) \d\d \w{3} \d{4} \d\d:\d\d:\d\d\.\d{3}")
PORT = "port=PORT"  # by its port, the doctor tells a server's earlier runs from those of others
DAY_S = 86_400
SAVES_A_DAY = 20
UNUSED_PROCESS_IDS = 5_000_000  # above Linux's limit, so that no earlier run seems to be alive


@functools.cache
def recorded_day(kind: str) -> str:
    """A server starts, saves, rewrites its AOF, syncs a replica, hands over to it, and shuts down."""
    options = ["--repl-diskless-sync-delay", "0", "--appendonly", "yes"]
    with ServerProcess(kind, options) as server, ServerProcess(kind, options) as other:
        for command in ["BGSAVE"] * SAVES_A_DAY + ["BGREWRITEAOF"]:
            server.call("INCR", "visits")
            server.call(command)
            server.wait_for_info(rdb_bgsave_in_progress=0, aof_rewrite_in_progress=0)
        other.call("REPLICAOF", "127.0.0.1", server.port)
        wait_until(lambda: "state=online" in server.info("replication").get("slave0", ""))
        server.call("FAILOVER")
        server.wait_for_info(role="slave", master_link_status="up")
        server.terminate()
        return server.log.read_text().replace(f"port={server.port}", PORT)


@functools.cache
def old_log(kind: str, size: int) -> str:
    """About `size` bytes, which end a minute ago."""
    day = recorded_day(kind)
    days = size // len(day) + 1
    step_s = DAY_S / len(PREFIX.findall(day))
    at = time.time() - 60 - days * DAY_S

    def dated(number: int, found: re.Match[str]) -> str:
        nonlocal at
        at += step_s
        process_id = UNUSED_PROCESS_IDS + 1000 * number + int(found[1]) % 1000
        return f"{process_id}:{found[2]} {time.strftime('%d %b %Y %H:%M:%S', time.localtime(at))}.000"

    return "".join(PREFIX.sub(functools.partial(dated, number), day) for number in range(days))
