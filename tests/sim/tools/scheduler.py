"""Runs the threads of several simulated processes one at a time, as greenlets.

A thread runs until it waits. The seed orders those that can continue, and time passes only when none can. The caller's
own greenlet runs the others while it waits. A killed process never runs again, so none of its handlers sees the kill.
"""

import math
import random
from collections import deque
from concurrent import futures
from contextlib import suppress

from greenlet import GreenletExit, getcurrent, greenlet

SHORTEST_WAIT_S = 0.0001  # so that a loop that polls reaches its deadline
ROUNDS_AT_ONE_TIME = 200  # then time passes, even if some thread is always busy


def never():
    return False


class Process:
    def __init__(self):
        self.is_frozen = False
        self.has_ended = False
        self.sockets = {}

    def resume(self, thread):
        thread.greenlet.switch()

    def on_error(self, error):
        raise error

    def kill(self):
        self.has_ended = True
        for sock in list(self.sockets):
            sock.close()


class Thread:
    """Has the interface of threading.Thread."""

    def __init__(self, scheduler, process, target, daemon=False):
        self.scheduler, self.process, self.target, self.daemon = scheduler, process, target, daemon
        self.condition, self.deadline_s = never, 0.0
        self.signal_handlers = []  # to be called when it next runs
        self.greenlet = self.ident = None

    def start(self):
        self.greenlet = greenlet(self.run, self.scheduler.main.greenlet)
        self.ident = id(self)
        self.scheduler.threads.append(self)
        return self

    def run(self):
        try:
            self.target()
        except GreenletExit:
            pass
        except BaseException as error:
            self.process.on_error(error)
        finally:
            self.scheduler.threads.remove(self)

    def is_alive(self):
        return self.greenlet is not None and not self.greenlet.dead

    def join(self, timeout=None):
        self.scheduler.wait(lambda: not self.is_alive(), timeout)


class Scheduler:
    def __init__(self, now, idle_until, seed):
        self.now, self.idle_until = now, idle_until
        self.random = random.Random(seed)
        self.threads = []
        self.main = self.current = Thread(self, Process(), None)
        self.main.greenlet = getcurrent()
        self.is_closed = False

    def spawn(self, target, process=None):
        return Thread(self, process or self.main.process, target).start()

    def sleep(self, seconds):
        self.wait(never, seconds)

    def wait(self, condition, timeout_s=None):
        """Returns whether the condition holds. The condition itself must not wait."""
        if self.is_closed:
            raise GreenletExit
        thread = self.current
        deadline_s = math.inf if timeout_s is None else self.now() + max(timeout_s, SHORTEST_WAIT_S)
        while not condition():
            if self.now() >= deadline_s:
                return False
            if thread is self.main:
                self.run_until(condition, deadline_s)
            else:
                self.suspend(condition, deadline_s)
        return True

    def suspend(self, condition, deadline_s):
        """Let the other threads run, even if this one could continue."""
        thread = self.current
        thread.condition, thread.deadline_s = condition, deadline_s
        self.main.greenlet.switch()
        while thread.signal_handlers:
            thread.signal_handlers.pop(0)()

    def run_until(self, condition, deadline_s):
        busy_rounds = 0
        while not condition() and (now_s := self.now()) < deadline_s:
            ready, next_s = [], deadline_s
            for thread in self.threads:
                if thread.process.is_frozen or thread.process.has_ended:
                    continue
                if thread.deadline_s <= now_s or thread.condition():
                    ready.append(thread)
                elif thread.deadline_s < next_s:
                    next_s = thread.deadline_s
            if not ready or busy_rounds > ROUNDS_AT_ONE_TIME:
                assert ready or next_s < math.inf, "every thread waits for ever"
                self.idle_until(now_s + 0.001 if ready else next_s)
                busy_rounds = 0
                continue
            busy_rounds += 1
            if len(ready) > 1:
                self.random.shuffle(ready)
            try:
                for self.current in ready:
                    process = self.current.process
                    if not (process.is_frozen or process.has_ended):
                        process.resume(self.current)
            finally:
                self.current = self.main

    def close(self):
        """Unwind the remaining threads, so that they close their files. What they raise no longer matters."""

        def unwind():
            raise GreenletExit

        self.is_closed = True
        for thread in [thread for thread in self.threads if thread.greenlet]:
            self.current, thread.signal_handlers = thread, [unwind]
            with suppress(Exception):
                thread.process.resume(thread)
        self.current = self.main


# -- the classes of `threading` and `concurrent.futures` ----------------------------------------------------


class Event:
    def __init__(self, scheduler):
        self.scheduler, self.flag = scheduler, False

    def is_set(self):
        return self.flag

    def set(self):
        self.flag = True

    def clear(self):
        self.flag = False

    def wait(self, timeout=None):
        return self.scheduler.wait(self.is_set, timeout)


class Semaphore:
    """Serves threads in the order of their arrival."""

    def __init__(self, scheduler, count=1):
        self.scheduler, self.free, self.queue = scheduler, count, deque()

    def acquire(self, blocking=True, timeout=None):
        if self.queue or not self.free:
            self.queue.append(thread := self.scheduler.current)
            timeout = 0 if not blocking else None if timeout == -1 else timeout
            try:
                if not self.scheduler.wait(lambda: self.free and self.queue[0] is thread, timeout):
                    return False
            finally:
                self.queue.remove(thread)
        self.free -= 1
        return True

    def release(self):
        self.free += 1

    def locked(self):
        return not self.free

    def __enter__(self):
        return self.acquire()

    def __exit__(self, *_):
        self.release()


class RLock(Semaphore):
    owner, depth = None, 0

    def acquire(self, blocking=True, timeout=None):
        if self.owner is not self.scheduler.current and not super().acquire(blocking, timeout):
            return False
        self.owner, self.depth = self.scheduler.current, self.depth + 1
        return True

    def release(self):
        self.depth -= 1
        if not self.depth:
            self.owner = None
            super().release()


class Condition(RLock):
    notifications = 0

    def notify_all(self):
        self.notifications += 1

    notify = notify_all

    def wait(self, timeout=None):
        seen, depth, self.depth = self.notifications, self.depth, 1
        self.release()
        try:
            return self.scheduler.wait(lambda: self.notifications != seen, timeout)
        finally:
            self.acquire()
            self.depth = depth

    def wait_for(self, predicate, timeout=None):
        deadline_s = self.scheduler.now() + (math.inf if timeout is None else timeout)
        while not (result := predicate()) and (left_s := deadline_s - self.scheduler.now()) > 0:
            self.wait(left_s)
        return result


class Future(futures.Future):
    def __init__(self, scheduler):
        super().__init__()
        self.scheduler, self.number = scheduler, scheduler.random.getrandbits(32)

    def __hash__(self):
        return self.number  # a set of futures has the same order in every run

    def result(self, timeout=None):
        self.scheduler.wait(self.done, timeout)
        return super().result(0)
