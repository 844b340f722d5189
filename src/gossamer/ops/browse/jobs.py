"""Work that outlasts a request: scans, comparisons and bulk changes. The web page polls for the job's state.

A job is never dropped while a page waits for it. Memory is bounded because only a few jobs of each kind run at once,
and only the newest few others are kept. A job that only reads pauses while no page polls it, so a closed tab puts no
load on the server.
"""

from __future__ import annotations

import math
import sqlite3
from collections.abc import Callable
from typing import Final

from gossamer.ops.browse.source import FAILURES, DataSource, SourceRouter
from gossamer.ops.browse.text import OUT_OF_MEMORY, BrowseError, Document
from gossamer.ops.common import runtime
from gossamer.ops.common.guard import Blocked

UNWATCHED_S: Final = 4.0
RUNNING_MAX: Final = 8  # of each kind of job that only reads; further ones are queued
QUEUE_POLL_S: Final = 0.1
STATUS_WAIT_S: Final = 0.2


class Cancelled(Exception):
    """The job was stopped."""


class Job:
    """A thread that runs `work`. `state` is "running", "complete", "stopped" or "failed"."""

    pauses_unwatched = True  # whether the job pauses while no page polls it
    is_costly = False  # expensive to repeat, so `Jobs` drops other jobs first

    def __init__(self) -> None:
        self.id = runtime.token_hex(8)
        self.state = "running"
        self.error = ""
        self.is_queued = False
        self.routers: list[SourceRouter] = []
        self.stopped = runtime.new_event()
        self.ended = runtime.new_event()
        self.started_s = self.polled_s = self.progressed_s = self.ended_s = runtime.monotonic()

    def work(self) -> None:
        raise NotImplementedError

    def run(self, may_begin: Callable[[Job], bool] = lambda _: True) -> None:
        try:
            while not may_begin(self):
                self.pause(QUEUE_POLL_S)
            self.work()
            self.state = "complete"
        except Cancelled:
            self.state = "stopped"
        except (*FAILURES, Blocked, OSError, sqlite3.OperationalError) as error:
            self.error, self.state = str(error), "failed"
        except MemoryError:
            self.error, self.state = OUT_OF_MEMORY, "failed"
        except Exception as error:
            self.error, self.state = f"{type(error).__name__}: {error}", "failed"
            raise
        finally:
            self.ended_s = runtime.monotonic()
            self.ended.set()

    def new_router(self, source: DataSource) -> SourceRouter:
        """A router whose reason for waiting is part of the job's status."""
        self.routers.append(router := SourceRouter(source))
        return router

    def pause(self, seconds: float = 0.0) -> None:
        """Wait after a step that has succeeded. Raises Cancelled."""
        self.progressed_s = math.inf  # the job's own pause is not a wait for a server
        try:
            self.wait(seconds)
        finally:
            self.record_progress()

    def record_progress(self) -> None:
        self.progressed_s = runtime.monotonic()

    def wait(self, seconds: float) -> None:
        """Wait without counting as progress, as before a retry. Raises Cancelled."""
        is_stopped = self.stopped.wait(seconds)
        while not is_stopped and self.pauses_unwatched and not self.is_watched():
            is_stopped = self.stopped.wait(0.2)
        if is_stopped:
            raise Cancelled

    def is_watched(self) -> bool:
        return runtime.monotonic() - self.polled_s <= UNWATCHED_S

    def is_idle(self) -> bool:
        """Whether the job does no work, and no page waits for its result."""
        if self.ended.is_set():
            return self.polled_s >= self.ended_s or not self.is_watched()
        return self.pauses_unwatched and not self.is_watched()

    def status(self) -> Document:
        """`stalled_ms` is the time since a running job last made progress."""
        now_s = self.polled_s = runtime.monotonic()
        state = self.state
        return {
            "id": self.id,
            "state": state,
            "error": self.error,
            "queued": self.is_queued,
            "waiting": [problem for router in self.routers if (problem := router.problem)],
            "stalled_ms": int(1000 * max(now_s - self.progressed_s, 0)) if state == "running" else 0,
        }


class Jobs[J: Job]:
    """The jobs of one kind. Of the idle ones, the `limit` most recently used are kept; older ones are dropped."""

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self.lock = runtime.new_rlock()
        self.by_id: dict[str, J] = {}

    def all(self) -> list[J]:
        with self.lock:
            return list(self.by_id.values())

    def start(self, job: J) -> J:
        with self.lock:
            if sum(not (each.pauses_unwatched or each.ended.is_set()) for each in self.all()) >= self.limit:
                raise BrowseError("Other changes are still running; wait for them.")
            self.drop_idle(self.limit - 1)
            job.is_queued = job.pauses_unwatched
            self.by_id[job.id] = job
            self.may_begin(job)
        runtime.new_thread(
            target=job.run, args=(self.may_begin,), name=type(job).__name__, daemon=True
        ).start()
        return job

    def may_begin(self, job: Job) -> bool:
        """Take a job out of the queue, if there is room for it and for those that have waited longer."""
        with self.lock:
            ahead = sum(
                not each.is_queued or each.started_s < job.started_s
                for each in self.all()
                if not (each.ended.is_set() or each.is_idle())
            )
            job.is_queued = job.is_queued and ahead >= RUNNING_MAX
            return not job.is_queued

    def drop_idle(self, kept: int) -> None:
        idle = sorted(filter(Job.is_idle, self.all()), key=lambda job: job.is_costly)
        for job in idle[: max(len(idle) - kept, 0)]:
            self.drop(job)

    def find(self, is_wanted: Callable[[J], bool]) -> J | None:
        with self.lock:
            job = next(filter(is_wanted, reversed(self.all())), None)
            if job is not None:
                del self.by_id[job.id]
                self.drop_idle(self.limit - job.is_idle())
                self.by_id[job.id] = job
            return job

    def get(self, job_id: str) -> J:
        if (job := self.find(lambda each: each.id == job_id)) is None:
            raise BrowseError("This result was replaced by newer ones; start it again.")
        return job

    def poll(self, job_id: str, stops: bool) -> Document:
        """The status of a job, after a short wait for its end."""
        job = self.get(job_id)
        if stops:
            job.stopped.set()
        job.ended.wait(STATUS_WAIT_S)
        return job.status()

    def discard(self, job_id: str) -> None:
        """Drop a job, unless it is gone already."""
        if job := self.find(lambda each: each.id == job_id):
            self.drop(job)

    def drop(self, job: J) -> None:
        job.stopped.set()
        with self.lock:
            self.by_id.pop(job.id, None)

    def close(self) -> None:
        for job in self.all():
            self.drop(job)
