"""Evidence that a worker took a job: the pops in a member's AOF, which must have timestamps.

The AOF does not say which element a pop returned, so the commands on the queue are replayed from the AOF's base.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

import gossamer
from campaigns.queues.libraries import TICKET, WORKERS

# The list from which each library's workers pop. BullMQ runs a stalled job again, so it may drop none.
QUEUES: Final = {"celery": b"celery", "rq": b"rq:queue:default"}
POPS: Final = (b"LPOP", b"RPOP", b"LMOVE")
RQ_JOB: Final = b"rq:job:"


def logged_commands(path: Path) -> Iterator[tuple[int, list[bytes]]]:
    """The Unix time and arguments of each whole command."""
    time_s = 0
    with path.open("rb") as log:
        while (line := log.readline()).endswith(b"\n"):
            if line.startswith(b"#TS:"):
                time_s = int(line[4:])
            elif line.startswith(b"*"):
                argv = []
                for _ in range(int(line[1:])):
                    if not (header := log.readline()).endswith(b"\n"):
                        return
                    argv.append(log.read(int(header[1:])))
                    if log.read(2) != b"\r\n":
                        return
                yield time_s, argv


def popped_since(directory: Path, queue: bytes, since_s: float) -> set[bytes]:
    """The tickets that were popped from that second on, according to the AOF in `directory`."""
    manifest = (directory / "appendonly.aof.manifest").read_text()
    base, *increments = (directory / name for name in re.findall(r"file (\S+) seq \d+ type [bi]", manifest))
    tickets = set()
    with gossamer.Server(data=base) as replay:
        for path in increments:
            for time_s, argv in logged_commands(path):
                name = argv[0].upper()
                if argv[1:2] == [queue] or (name == b"HSET" and argv[1].startswith(RQ_JOB)):
                    reply = replay.execute(*argv)
                    if name in POPS and time_s >= int(since_s):
                        job = replay.execute("HGET", RQ_JOB + reply, "description") or reply
                        tickets.update(TICKET.findall(job))
    return tickets


def dropped_by_workers(missing: set[bytes], popped_at_kills: Sequence[set[bytes]]) -> set[bytes]:
    """The missing jobs that a kill explains. A worker takes one job at a time, so it can drop only one."""
    dropped: set[bytes] = set()
    for popped in popped_at_kills:
        dropped.update(sorted((missing & popped) - dropped)[:WORKERS])
    return dropped
