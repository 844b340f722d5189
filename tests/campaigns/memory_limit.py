"""A server that fills 75% of a memory limit saves, rewrites its AOF and syncs a replica, while clients overwrite keys.

The limit is a control group below this process's own, so this needs root. The server has its default settings, and
must find out by itself that it cannot fork. Every copy is compared with the data by DEBUG DIGEST.
"""

import argparse
import contextlib
import os
import shutil
import threading
from pathlib import Path

from bench.generator import NUMBER, drive, fill, text
from bench.loads import ANY, EACH
from bench.machine import BenchmarkServer
from campaigns.not_run import not_run
from support.servers import program_of, wait_until

VALUE_BYTES = 1000
KEY_BYTES = 1075  # what such a key adds to used_memory, roughly
WAIT_S = 900
OPTIONS = [
    "--enable-debug-command",
    "yes",
    "--auto-aof-rewrite-percentage",
    "0",
    "--repl-diskless-sync-delay",
    "0",
]


@contextlib.contextmanager
def control_group(limit_bytes):
    paths = {
        line.split(":")[1]: line.split(":", 2)[2]
        for line in Path("/proc/self/cgroup").read_text().splitlines()
    }
    if "memory" in paths:
        parent, limits = (
            "/sys/fs/cgroup/memory" + paths["memory"],
            ("memory.limit_in_bytes", "memory.memsw.limit_in_bytes"),
        )
    else:
        parent, limits = "/sys/fs/cgroup" + os.path.dirname(paths[""]), ("memory.max", "memory.swap.max")
    group = Path(parent, f"gossamer-limit-{os.getpid()}")
    try:
        group.mkdir()
    except OSError as error:
        not_run(f"this needs root and writable control groups: {error}")
    try:
        (group / limits[0]).write_text(str(limit_bytes))
        if (group / limits[1]).exists():  # no swap
            (group / limits[1]).write_text(str(limit_bytes if "memory" in paths else 0))
        yield group
    finally:
        wait_until(lambda: not (group / "cgroup.procs").read_text(), what="an empty control group")
        group.rmdir()


def call(server, *words):
    with server.client() as client:
        client.timeout_s = WAIT_S
        reply = client.call(*words)
    assert not reply.is_error, reply.raw
    return reply.plain()


def under_overwrites(server, keys, what, is_done, **load):
    """Overwrite random keys with new values until the work is done, and print its cost."""
    value = NUMBER + text(VALUE_BYTES - len(NUMBER))
    before, peak, rates, stop = server.resident_bytes(), 0, [], threading.Event()

    def write():
        while not stop.is_set():
            rates.append(
                drive(server, [f"SET {ANY} {value}"], keys, seconds=1, run=len(rates), **load).per_second
            )

    def sample():
        nonlocal peak
        assert writer.is_alive(), "a write failed"
        peak = max(peak, server.resident_bytes())
        return is_done()

    writer = threading.Thread(target=write)
    writer.start()
    try:
        wait_until(sample, WAIT_S, what)
    finally:
        stop.set()
        writer.join()
    print(
        f"{what}: {len(rates)} s, {sum(rates) / keys:.2f} overwrites per key, peak {peak >> 20} MiB "
        f"({(peak - before) / before:+.1%})",
        flush=True,
    )


def digest_of_copy(files, *options):
    with BenchmarkServer("copy", program_of("gossamer"), [*OPTIONS, *options]) as copy:
        (shutil.copytree if files.is_dir() else shutil.copy)(files, copy.directory / files.name)
        copy.start()
        wait_until(lambda: copy.info()["loading"] == "0", WAIT_S, "loading")
        return call(copy, "DEBUG", "DIGEST")


def run(server, maxmemory):
    keys = maxmemory * 99 // 100 // KEY_BYTES
    fill(server, [f"SET {EACH} {text(VALUE_BYTES)}"], keys)
    used = int(server.info()["used_memory"])
    print(f"{keys:,} keys: {used >> 20} MiB of maxmemory {maxmemory >> 20} MiB", flush=True)
    assert used > 0.95 * maxmemory

    digest = call(server, "DEBUG", "DIGEST")
    call(server, "BGSAVE")
    under_overwrites(server, keys, "save", lambda: server.info()["rdb_bgsave_in_progress"] == "0")
    info = server.info()
    assert (info["rdb_last_bgsave_status"], info["rdb_last_bgsave_type"]) == ("ok", "forkless")
    assert digest_of_copy(server.directory / "dump.rdb") == digest

    call(server, "CONFIG", "SET", "appendonly", "yes")
    under_overwrites(server, keys, "AOF rewrite", lambda: server.info()["aof_rewrite_in_progress"] == "0")
    assert server.info()["aof_last_bgrewrite_status"] == "ok"

    with BenchmarkServer("replica", program_of("gossamer"), OPTIONS) as replica:
        replica.start()
        call(replica, "REPLICAOF", "127.0.0.1", server.port)
        # One client, so that the writes during the sync fit into the default replication buffer.
        under_overwrites(
            server,
            keys,
            "full sync",
            lambda: replica.info()["master_link_status"] == "up",
            clients=1,
            pipeline=1,
        )
        wait_until(
            lambda: replica.info()["master_repl_offset"] == server.info()["master_repl_offset"], WAIT_S
        )
        assert server.info()["sync_full"] == "1"
        digest = call(server, "DEBUG", "DIGEST")
        assert call(replica, "DEBUG", "DIGEST") == digest
        assert digest_of_copy(server.directory / "appendonlydir", "--appendonly", "yes") == digest

        # After a failover, the full server may have to replace all its data.
        call(replica, "REPLICAOF", "NO", "ONE")
        call(server, "SET", "diverged", "yes")
        call(server, "REPLICAOF", "127.0.0.1", replica.port)
        wait_until(lambda: server.info()["master_link_status"] == "up", WAIT_S, "the sync in return")
        assert replica.info()["sync_full"] == "1" and call(server, "DEBUG", "DIGEST") == digest
    assert server.info()["total_forks"] == "0" and call(server, "DBSIZE") == keys
    print("The server survived, also a full sync as a replica, and its three copies are equal to the data.")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, default=1536, help="the limit; the default is the chart's")
    parser.add_argument("--percent", type=int, default=75, help="maxmemory, as a share of the limit")
    arguments = parser.parse_args()
    limit = arguments.megabytes << 20
    maxmemory = limit * arguments.percent // 100
    with control_group(limit) as group:
        command = [
            "sh",
            "-c",
            'echo $$ > "$0" && exec "$@"',
            str(group / "cgroup.procs"),
            *program_of("gossamer"),
        ]
        with BenchmarkServer("limited", command, [*OPTIONS, "--maxmemory", str(maxmemory)]) as server:
            server.start()
            run(server, maxmemory)


if __name__ == "__main__":
    main()
