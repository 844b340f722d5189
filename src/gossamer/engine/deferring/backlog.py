"""The messages that the server has accepted but not yet passed to the sockets, and when their producers must wait.

Messages are not tracked one by one. When half the limit has accumulated, a round begins: it waits for each stage in
turn to pass on what that stage holds, and then subtracts that amount.

Invariant: no stage waits for a client's socket, so a slow receiver never holds up a producer.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.engine.server_flags import SERVER_BEHIND, ServerFlags

LIMIT_BYTES: Final = 16 << 20
RECEIVER_BYTES: Final = 64  # the least that a message counts for each receiver
SHARED_DIVISOR: Final = 4  # shared bytes take no memory for each receiver, but still take time
PRODUCER_DIVISOR: Final = 256  # a client that has caused this part of the limit in a round is a producer


class Stage:
    """A queue through which messages pass on their way to the sockets."""

    def mark(self) -> None:
        """Remember the present end of the queue."""

    def has_passed_mark(self) -> bool:
        raise NotImplementedError


@final
class Progress(Stage):
    """The stage of a first-in, first-out queue, which counts its entries here."""

    def __init__(self) -> None:
        self.entered: i64 = 0
        self.left: i64 = 0
        self.marked: i64 = 0

    def mark(self) -> None:
        self.marked = self.entered

    def has_passed_mark(self) -> bool:
        return self.left >= self.marked


@final
class Backlog:
    def __init__(self, server_flags: ServerFlags) -> None:
        self.server_flags: ServerFlags = server_flags
        self.limit_bytes: i64 = LIMIT_BYTES
        self.stages: list[Stage] = []  # in the order in which messages pass them
        self.size_bytes: i64 = 0
        self.excess_bytes: i64 = 0  # added in this round while it was full
        self.is_active: bool = False  # a round is due or under way
        self.round: i64 = 0
        self.round_bytes: i64 = 0  # 0 between rounds
        self.stage: i64 = 0

    def remove_stage(self, stage: Stage) -> None:
        self.stages = [each for each in self.stages if each is not stage]
        self.round_bytes = 0  # the round begins again

    def is_full(self) -> bool:
        return self.size_bytes >= self.limit_bytes

    def is_overrun(self) -> bool:
        """Whether producers that cannot wait, such as expiry or a primary, have added as much again."""
        return self.excess_bytes >= self.limit_bytes

    def add(self, size: i64) -> None:
        if self.is_full():
            self.excess_bytes += size
        self.size_bytes += size
        if 2 * self.size_bytes >= self.limit_bytes:
            self.update_flags()

    def update_flags(self) -> None:
        self.is_active = 2 * self.size_bytes >= self.limit_bytes
        self.server_flags.set(SERVER_BEHIND, self.is_full())

    def advance(self) -> None:
        """Begin, continue or end rounds. Call this after a flush, when all messages are in the stages."""
        while self.is_active:
            if self.round_bytes == 0:
                self.round_bytes = self.size_bytes
                self.stage = 0
                self.stages[0].mark()
            if not self.stages[self.stage].has_passed_mark():
                return
            self.stage += 1
            if self.stage < len(self.stages):
                self.stages[self.stage].mark()
            else:
                self.size_bytes -= self.round_bytes
                self.round_bytes = 0
                self.excess_bytes = 0
                self.round += 1
                self.update_flags()
