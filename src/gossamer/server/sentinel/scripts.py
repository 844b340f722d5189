"""The scripts of a Sentinel: notification-script and client-reconfig-script.

Owns the queue, the child processes, retries and time limits (Redis: "High availability with Sentinel", scripts).
Must not know why a script runs.

    exit 0: done        exit 1, or killed by a signal: retried, at most 10 times, doubling the delay each time
    any other exit: an error, not retried               longer than 60 s: killed and retried

Invariants: at most `queue_max` jobs, of which at most RUNNING_MAX run; nothing here waits for a child. Urgent jobs
start first. When the queue is full, the oldest waiting job is dropped, an urgent one only if there is no other.
"""

import subprocess
from collections.abc import Callable, Iterator
from itertools import chain, islice
from typing import Final

from gossamer.base.event_log import LOG_DEBUG, LOG_WARNING
from gossamer.sentinel.instances import Timings
from gossamer.sentinel.interfaces import ScriptJob

QUEUE_MAX: Final = 256
JOBS_PER_PRIMARY: Final = 32  # enough for the events of two failovers
RUNNING_MAX: Final = 16
STARTS_PER_STEP: Final = 2  # starting a process takes milliseconds
ATTEMPTS_MAX: Final = 10
EXIT_REPEAT: Final = 1
EXIT_NOT_STARTED: Final = 2

# Level, type and text of an event.
Announce = Callable[[int, bytes, bytes], None]


class SentinelScripts:
    """The script queue. add() queues a script; step(), called several times a second, runs the queue."""

    def __init__(self, timings: Timings, announce: Announce, now_ms: Callable[[], int]) -> None:
        self.timings: Timings = timings
        self.announce: Announce = announce
        self.now_ms: Callable[[], int] = now_ms
        self.jobs: list[ScriptJob] = []
        self.children: dict[int, subprocess.Popen[bytes]] = {}
        self.queue_max: int = QUEUE_MAX

    def follow_size(self, primaries: int) -> None:
        """Make room for the scripts of a failover of all primaries."""
        self.queue_max = max(QUEUE_MAX, primaries * JOBS_PER_PRIMARY)

    def add(self, argv: list[bytes], is_urgent: bool = False) -> None:
        self.jobs.append(ScriptJob(argv, is_urgent))
        if len(self.jobs) > self.queue_max:
            self.jobs.remove(next(self.waiting(False)))

    def waiting(self, urgent_first: bool) -> Iterator[ScriptJob]:
        return chain(
            (job for job in self.jobs if job.is_urgent == urgent_first and not job.running),
            (job for job in self.jobs if job.is_urgent != urgent_first and not job.running),
        )

    def step(self) -> bool:
        """Reap finished jobs, kill those that have timed out, and start a few; return whether more could start."""
        now_ms = self.now_ms()
        for job in [job for job in self.jobs if job.running]:
            self.reap_or_kill(job, now_ms)
        due = (job for job in self.waiting(True) if job.not_before_ms <= now_ms)
        ready = list(islice(due, min(RUNNING_MAX - len(self.children), STARTS_PER_STEP + 1)))
        for job in ready[:STARTS_PER_STEP]:
            self.start(job, now_ms)
        return len(ready) > STARTS_PER_STEP

    def start(self, job: ScriptJob, now_ms: int) -> None:
        job.attempts += 1
        job.not_before_ms = 0
        try:
            child = subprocess.Popen(job.argv, stdin=subprocess.DEVNULL)
        except OSError, ValueError:
            self.finish(job, 0, EXIT_NOT_STARTED)
            return
        job.running = True
        job.pid = child.pid
        job.started_ms = now_ms
        self.children[child.pid] = child
        self.announce(LOG_DEBUG, b"+script-child", b"%d" % child.pid)

    def reap_or_kill(self, job: ScriptJob, now_ms: int) -> None:
        """Reap a job that has exited, or kill it if it has timed out."""
        child = self.children[job.pid]
        status = child.poll()
        if status is None:
            if now_ms - job.started_ms > self.timings.script_max_runtime:
                self.announce(LOG_WARNING, b"-script-timeout", b"%s %d" % (job.argv[0], job.pid))
                job.started_ms = now_ms  # report it once, and allow time for the kill
                child.kill()
            return
        del self.children[job.pid]
        by_signal, exit_code = (-status, 0) if status < 0 else (0, status)
        self.announce(LOG_DEBUG, b"-script-child", b"%d %d %d" % (job.pid, exit_code, by_signal))
        job.running = False
        job.pid = 0
        job.started_ms = 0
        self.finish(job, by_signal, exit_code)

    def finish(self, job: ScriptJob, by_signal: int, exit_code: int) -> None:
        """Retry a job if its exit status asks for that; otherwise drop it."""
        if (by_signal or exit_code == EXIT_REPEAT) and job.attempts < ATTEMPTS_MAX:
            delay_ms = self.timings.script_retry_delay * (1 << (job.attempts - 1))
            job.not_before_ms = self.now_ms() + delay_ms
            return
        self.jobs.remove(job)
        if by_signal or exit_code:
            self.announce(LOG_WARNING, b"-script-error", b"%s %d %d" % (job.argv[0], by_signal, exit_code))

    def running(self) -> int:
        return len(self.children)
