"""The TLS handshakes that wait for their next step. A step takes milliseconds, so they run in small batches.

Links between servers, new clients and clients that have begun each have a queue and a part of a batch, so none
waits for another. Within a queue, the hosts take turns: a peer that is not recognized as a link waits for one
step of each host, not for all of their connections.

Under overload, the newest client usually goes first. In order of arrival, every step would go to a client that
is about to give up.
"""

from collections import deque
from collections.abc import Callable
from typing import Final, final

from mypy_extensions import i64

LINK_STEPS_MIN: Final = 2
# While this many connections and hellos arrive in each iteration, reading them goes first, for up to POSTPONED_MAX
# iterations in a row. Otherwise requests and links would wait behind them in the kernel's queues. The limit of
# time is for slow iterations: clients that give up and try again would keep the handshakes waiting.
ARRIVALS_MANY: Final = 10
POSTPONED_MAX: Final = 15
POSTPONED_MAX_US: Final = 10_000
OVERLOAD_US: Final = 100_000  # a new client has waited this long
IN_TURN_EVERY: Final = 8  # new clients under overload, so that every host and every patient client is reached
CLIENT_HELLO: Final = b"\x01"
POST_HANDSHAKE_AUTH: Final = 49  # the number of a TLS 1.3 extension


def is_hello_of_link(hello: bytes) -> bool:
    """Whether a ClientHello offers post-handshake authentication, as those of this server's links do (tls.py).

    Servers ignore the offer, and client libraries do not make it. It decides only the order of handshakes.
    """
    if hello[5:6] != CLIENT_HELLO:
        return False
    position = 43  # after the headers, the version and the random bytes
    for width in (1, 2, 1):  # the session ID, the cipher suites and the compression methods
        position += width + number_at(hello, position, width)
    position += 2
    while position + 4 <= len(hello):
        if number_at(hello, position, 2) == POST_HANDSHAKE_AUTH:
            return True
        position += 4 + number_at(hello, position + 2, 2)
    return False


def number_at(data: bytes, position: int, width: int) -> int:
    return int.from_bytes(data[position : position + width], "big") if position < len(data) else 0


@final
class Step:
    def __init__(self, run: Callable[[], None], is_closed: Callable[[], bool]) -> None:
        self.run: Callable[[], None] = run
        self.is_closed: Callable[[], bool] = is_closed  # whether its connection is
        self.queued_us: i64 = 0
        self.is_taken: bool = False

    def is_due(self) -> bool:
        return not (self.is_taken or self.is_closed())

    def take(self) -> bool:
        """Whether the caller is to run it. A new client's step is in two queues."""
        is_due = self.is_due()
        self.is_taken = True
        return is_due


@final
class HostQueue:
    """Steps in order of arrival for each host, and the hosts in turn."""

    def __init__(self) -> None:
        self.by_host: dict[bytes, deque[Step]] = {}  # the host whose turn it is comes first

    def add(self, host: bytes, step: Step) -> None:
        if host not in self.by_host:
            self.by_host[host] = deque()
        self.by_host[host].append(step)

    def pop(self) -> Step | None:
        """The next step of an open connection."""
        while self.by_host:
            host = next(iter(self.by_host))
            steps = self.by_host.pop(host)
            step: Step = steps.popleft()
            if steps:
                self.by_host[host] = steps
            if step.take():
                return step
        return None

    def take(self, count: i64, taken: list[Step]) -> None:
        """Move up to `count` steps to `taken`."""
        for _ in range(count):
            step = self.pop()
            if step is None:
                return
            taken.append(step)


@final
class Handshakes:
    def __init__(self) -> None:
        self.links: HostQueue = HostQueue()
        self.begun: HostQueue = HostQueue()
        self.new: HostQueue = HostQueue()
        self.by_arrival: deque[Step] = deque()  # the steps of `new` again
        self.overloaded_steps: i64 = 0
        self.is_waiting: bool = False  # a queue is not empty
        self.arrivals: i64 = 0  # since the last call of next_steps()
        self.postponed: i64 = 0
        self.postponed_until_us: i64 = 0

    def add(self, step: Step, host: bytes, is_link: bool, has_begun: bool) -> None:
        queue = self.links if is_link else self.begun if has_begun else self.new
        queue.add(host, step)
        if queue is self.new:
            self.by_arrival.append(step)
        self.is_waiting = True
        self.arrivals += 1

    def next_steps(self, budget: i64, now_us: i64) -> list[Step]:
        """The steps of the next batch: up to `budget` from each queue."""
        taken: list[Step] = []
        self.links.take(max(budget, LINK_STEPS_MIN), taken)
        if self.postponed == 0:
            self.postponed_until_us = now_us + POSTPONED_MAX_US
        may_postpone: bool = self.postponed < POSTPONED_MAX and now_us < self.postponed_until_us
        if may_postpone and self.arrivals >= ARRIVALS_MANY + 2 * budget - 2:
            self.postponed += 1
        else:
            self.postponed = 0
            self.begun.take(budget, taken)
            for _ in range(min(budget, i64(len(self.by_arrival)))):
                self.take_new(now_us, taken)
        self.arrivals = 0
        self.is_waiting = len(self.links.by_host) + len(self.begun.by_host) + len(self.by_arrival) > 0
        return taken

    def take_new(self, now_us: i64, taken: list[Step]) -> None:
        """Move the step of one new client to `taken`."""
        oldest = self.oldest_new()
        if oldest is None:
            return
        is_overloaded: bool = now_us - oldest.queued_us > OVERLOAD_US
        self.overloaded_steps = self.overloaded_steps + 1 if is_overloaded else i64(0)
        if self.overloaded_steps % IN_TURN_EVERY == 0:
            self.new.take(1, taken)
        else:
            newest: Step = self.by_arrival.pop()
            while not newest.take():
                newest = self.by_arrival.pop()
            taken.append(newest)
        if self.oldest_new() is None:
            self.overloaded_steps = 0

    def oldest_new(self) -> Step | None:
        """Also forgets the steps before it."""
        while self.by_arrival:
            step: Step = self.by_arrival[0]
            if step.is_due():
                return step
            self.by_arrival.popleft()
        self.new.by_host.clear()
        return None
