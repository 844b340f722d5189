"""How long a queue of deferred work may run in one iteration. docs/design/deferred-work.md lists the queues.

Each queue may take as long as the previous iteration's other work took, within FLOOR_US and CEILING_US. So a burst
delays a request by milliseconds, and busy clients cannot starve a queue however long they make an iteration.

Invariant: time within a share never enlarges the next share. Time beyond it, as for a slow step, is other work.
"""

from collections.abc import Callable
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.clock import Clock

FLOOR_US: Final = 2000
CEILING_US: Final = 100_000  # a heartbeat's interval
UNLIMITED_US: Final = 1 << 50
# Short steps that run whatever the time, so that a descheduled process does not defer the work for a few clients.
SHORT_STEPS: Final = 16


@final
class Budgets:
    """What the budgets of one server share: the measurement of its iterations."""

    def __init__(self, clock: Clock) -> None:
        self.clock: Clock = clock
        self.floor_us: i64 = FLOOR_US
        self.ceiling_us: i64 = CEILING_US
        self.short_steps: i64 = SHORT_STEPS
        self.iteration: i64 = 0
        self.began_us: i64 = clock.now_us()
        self.idle_since_us: i64 = 0  # when the loop began to wait after this iteration, if it has
        self.charged_us: i64 = 0  # to the shares, in this iteration
        self.other_us: i64 = 0  # the rest of the previous iteration

    def renew(self, now_us: i64) -> None:
        """Begin an iteration."""
        ended_us: i64 = self.idle_since_us if self.idle_since_us != 0 else now_us
        self.other_us = ended_us - self.began_us - self.charged_us
        self.began_us = now_us
        self.idle_since_us = 0
        self.charged_us = 0
        self.iteration += 1

    def lift(self) -> None:
        """Defer nothing for lack of time, so that the machine's speed has no effect."""
        self.floor_us = UNLIMITED_US


# The kinds of step.
SHORT: Final = 0  # for one client: microseconds
LONG: Final = 1  # a read or a command that may take milliseconds
BATCH: Final = 2  # a directive sets its size. It stands for the floor, so only a long iteration repeats it.


@final
class Budget:
    """One queue's share. Ask allows() before each step, between start() and stop(). The first is always allowed."""

    def __init__(self, budgets: Budgets, kind: i64) -> None:
        self.budgets: Budgets = budgets
        self.kind: i64 = kind
        self.iteration: i64 = -1
        self.free_steps: i64 = 0
        self.left_us: i64 = 0
        self.started_us: i64 = 0
        self.charged_before_us: i64 = 0

    def start(self) -> None:
        budgets = self.budgets
        if self.iteration != budgets.iteration:
            self.iteration = budgets.iteration
            self.free_steps = budgets.short_steps if self.kind == SHORT else i64(1)
            self.left_us = max(budgets.floor_us, min(budgets.other_us, budgets.ceiling_us))
            if self.kind == BATCH:
                self.left_us -= budgets.floor_us
        self.started_us = budgets.clock.wake_us()
        self.charged_before_us = budgets.charged_us

    def allows(self) -> bool:
        if self.free_steps > 0:
            self.free_steps -= 1
            return True
        return self.budgets.clock.wake_us() - self.started_us < self.left_us

    def stop(self) -> None:
        budgets = self.budgets
        if self.iteration == budgets.iteration:  # otherwise a step has run the event loop
            used_us: i64 = min(budgets.clock.wake_us() - self.started_us, self.left_us)
            self.left_us -= used_us
            # A step may have charged the same time to another budget.
            budgets.charged_us = max(budgets.charged_us, self.charged_before_us + used_us)

    def start_step(self) -> bool:
        """start() for a single step. If it is not allowed, stop() need not follow."""
        self.start()
        self.free_steps -= 1
        return self.free_steps >= 0 or self.left_us > 0

    def repeat(self, step: Callable[[], bool]) -> bool:
        """Call `step` while it returns that work remains, and time does. Returns whether work remains."""
        self.start()
        remains: bool = True
        while remains and self.allows():
            remains = step()
        self.stop()
        return remains
