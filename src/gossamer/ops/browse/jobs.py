"""Work that outlasts a request: scans, comparisons and bulk changes. The web page polls for the job's state.

Memory is bounded because only the newest few jobs of each kind are kept. A job that only reads pauses while no page
polls it, so a closed tab puts no load on the server.
"""

from __future__ import annotations

import secrets
import sqlite3
import threading
import time
from collections.abc import Callable
from typing import Final, Generic, TypeVar

from gossamer.ops.browse.source import FAILURES
from gossamer.ops.browse.text import BrowseError, Document
from gossamer.ops.common.guard import Blocked

UNWATCHED_S: Final = 4.0


class Cancelled(Exception):
    """The job was stopped."""


class Job:
    """A thread that runs `work`. `state` is "running", "complete", "stopped" or "failed"."""

    pauses_unwatched = True  # whether the job pauses while no page polls it
    is_costly = False  # expensive to repeat, so `Jobs` drops other jobs first

    def __init__(self) -> None:
        self.id = secrets.token_hex(8)
        self.state = "running"
        self.error = ""
        self.stopped = threading.Event()
        self.ended = threading.Event()
        self.started_s = self.polled_s = self.ended_s = time.monotonic()

    def work(self) -> None:
        raise NotImplementedError

    def run(self) -> None:
        try:
            self.work()
            self.state = "complete"
        except Cancelled:
            self.state = "stopped"
        except (*FAILURES, Blocked, OSError, sqlite3.OperationalError) as error:
            self.error, self.state = str(error), "failed"
        except Exception as error:
            self.error, self.state = f"{type(error).__name__}: {error}", "failed"
            raise
        finally:
            self.ended_s = time.monotonic()
            self.ended.set()

    def pause(self, seconds: float = 0.0) -> None:
        """Wait between two steps. Raises Cancelled."""
        is_stopped = self.stopped.wait(seconds)
        while not is_stopped and self.pauses_unwatched and time.monotonic() - self.polled_s > UNWATCHED_S:
            is_stopped = self.stopped.wait(0.2)
        if is_stopped:
            raise Cancelled

    def status(self) -> Document:
        self.polled_s = time.monotonic()
        return {"id": self.id, "state": self.state, "error": self.error}


J = TypeVar("J", bound=Job)


class Jobs(Generic[J]):
    """The most recently used jobs of one kind. An older one is stopped and dropped."""

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self.lock = threading.RLock()
        self.by_id: dict[str, J] = {}

    def all(self) -> list[J]:
        with self.lock:
            return list(self.by_id.values())

    def start(self, job: J) -> J:
        with self.lock:
            while len(self.by_id) >= self.limit:
                droppable = [job for job in self.all() if job.pauses_unwatched or job.ended.is_set()]
                if (oldest := min(droppable, key=lambda job: job.is_costly, default=None)) is None:
                    raise BrowseError("Other changes are still running; wait for them.")
                self.drop(oldest)
            self.by_id[job.id] = job
        threading.Thread(target=job.run, name=type(job).__name__, daemon=True).start()
        return job

    def find(self, is_wanted: Callable[[J], bool]) -> J | None:
        with self.lock:
            job = next(filter(is_wanted, reversed(self.all())), None)
            if job is not None:
                self.by_id[job.id] = self.by_id.pop(job.id)
            return job

    def get(self, job_id: str) -> J:
        if (job := self.find(lambda each: each.id == job_id)) is None:
            raise BrowseError("This result was replaced by newer ones; start it again.")
        return job

    def drop(self, job: J) -> None:
        job.stopped.set()
        with self.lock:
            self.by_id.pop(job.id, None)

    def close(self) -> None:
        for job in self.all():
            self.drop(job)
