"""Asks many servers at the same time, so that the timeouts of those that hang do not add up."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from typing import Any, Final, TypeVar

from gossamer.ops.common import runtime
from gossamer.ops.common.targets import Access

FIRST_THREADS: Final = 8  # sshd drops logins when more than ten are under way
MOST_THREADS: Final = 1024
STALL_S: Final = 0.02
Result = TypeVar("Result")


class GrowingPool:
    """Runs calls on a few threads, and doubles them whenever all are stuck while other calls wait.

    A thread ends when no call waits. None keeps the process from exiting.
    """

    def __init__(self, accesses: Iterable[Access] = ()) -> None:
        self.most = FIRST_THREADS if any(access.via for access in accesses) else MOST_THREADS
        self.lock = runtime.new_lock()
        self.waiting: deque[tuple[Future[Any], Callable[..., object], tuple[object, ...]]] = deque()
        self.threads = 0
        self.begun = 0  # calls
        self.is_watched = False

    def submit(self, function: Callable[..., Result], *arguments: object) -> Future[Result]:
        future: Future[Result] = runtime.new_future()
        with self.lock:
            self.waiting.append((future, function, arguments))
            if self.threads < FIRST_THREADS:
                self.add_thread()
            elif not self.is_watched:
                runtime.new_thread(target=self.watch, name="pool", daemon=True).start()
                self.is_watched = True
        return future

    def cancel_waiting(self) -> None:
        with self.lock:
            while self.waiting:
                self.waiting.pop()[0].cancel()

    def add_thread(self) -> None:
        try:
            runtime.new_thread(target=self.work, name="request", daemon=True).start()
        except RuntimeError as error:  # if the system allows no more, the others do the work
            if not self.threads or "can't start new thread" not in str(error):
                raise
        else:
            self.threads += 1

    def watch(self) -> None:
        while True:
            begun = self.begun
            runtime.sleep(STALL_S)
            with self.lock:
                if not self.waiting:
                    self.is_watched = False
                    return
                if begun == self.begun:
                    for _ in range(min(self.threads, len(self.waiting), self.most - self.threads)):
                        self.add_thread()

    def work(self) -> None:
        while self.run_next():
            pass

    def run_next(self) -> bool:
        with self.lock:
            if not self.waiting:
                self.threads -= 1
                return False
            future, function, arguments = self.waiting.popleft()
            self.begun += 1
        try:
            future.set_result(function(*arguments))
        except BaseException as error:  # `result()` raises it
            future.set_exception(error)
        return True


def in_parallel[Item, Result](
    function: Callable[[Item], Result], items: Iterable[Item], access: Access | None = None
) -> list[Result]:
    """The results in the order of the items. After an exception no further call begins, and the first is raised."""
    pool = GrowingPool([access] if access else [])
    try:
        futures = [pool.submit(function, item) for item in items]
        runtime.wait_for_futures(futures, until_error=True)
    finally:
        pool.cancel_waiting()
    begun = [future for future in futures if not future.cancelled()]
    runtime.wait_for_futures(begun)  # so that the caller can close what they open
    return [future.result() for future in futures]
