"""The waits of one server: how they begin, time out and end. docs/design/waits.md describes the design.

A request begins to wait before it runs (`hold`), or because its command calls `Client.wait_for` (`begin`). Then it is
resumed by `Engine.resume`, at once or through `wake`, or answered by `unblock`. Either way, `end` ends the wait.

Must not know when a reason is over, which its own module decides.

Invariants: a client is in the queue of `wait.queued_for`, and in no other; a client whose wait has ended is closed or
in `LoopState.resumed`.
"""

import heapq
from collections import deque
from typing import Final, final

from mypy_extensions import i64

from gossamer.commands.table import Command
from gossamer.engine.client import Client, LoopState
from gossamer.engine.deferring.budgets import SHORT, Budget
from gossamer.engine.dispatch.calls import Calls
from gossamer.engine.server_flags import SERVER_RESUMING
from gossamer.engine.waits.queue import WaitQueue
from gossamer.engine.waits.reasons import (
    CONGESTION,
    HELD,
    PAUSE,
    PRIMARY,
    QUORUM,
    REASONS,
    RELAYED,
    SNAPSHOT,
    Reason,
)
from gossamer.engine.waits.wait import ASKED, ENDED, NO_WORDS, WAITING, WOKEN, Wait

SPARE_DEADLINES: Final = 64


class Resumer:
    """The engine, as far as waits need it."""

    def resume(self, client: Client) -> None:
        raise NotImplementedError


@final
class Waits:
    def __init__(self, clients: dict[i64, Client], calls: Calls) -> None:
        self.clients: dict[i64, Client] = clients
        self.calls: Calls = calls
        self.loop_state: LoopState = calls.loop_state
        self.resumer: Resumer = Resumer()
        self.queues: list[WaitQueue] = [WaitQueue() for _ in REASONS]
        self.queued: i64 = 0  # the number of clients in them
        self.timed: i64 = 0  # those of them that are blocked with a timeout
        self.woken: deque[Client] = deque()
        self.timeout_budget: Budget = Budget(self.loop_state.budgets, SHORT)
        # Heap of (deadline in monotonic ms, client id). Entries of waits that have ended are skipped.
        self.deadlines: list[tuple[int, int]] = []
        self.use_queue(WaitQueue(), [PAUSE, QUORUM, CONGESTION, SNAPSHOT])  # see readmit()

    def use_queue(self, queue: WaitQueue, reasons: list[Reason]) -> None:
        """Keep the clients that wait for these reasons in one queue. Call this before any client waits."""
        for reason in reasons:
            self.queues[reason.index] = queue

    # -- the beginning ------------------------------------------------------------------------------------

    def hold(self, client: Client, reason: Reason, command: Command | None, argv: list[bytes]) -> Wait:
        """Make a request wait without running it. If it waits already, this changes the reason."""
        wait = client.wait_for(reason, 0)
        wait.argv = argv
        if command is not None:
            client.last_command = command
        self.enqueue(client, wait, command, argv)
        return wait

    def begin(self, client: Client, wait: Wait, command: Command, argv: list[bytes]) -> None:
        """After a command has run: begin the wait that it has asked for, if it has."""
        if wait.phase != ASKED:
            return
        if not wait.has_run:
            wait.has_run = True
            client.commands_processed -= 1  # counted when the wait ends
        if wait.argv is NO_WORDS:
            wait.argv = argv
        self.enqueue(client, wait, command, argv)

    def enqueue(self, client: Client, wait: Wait, command: Command | None, argv: list[bytes]) -> None:
        """A request that waits again for the same reason keeps its position."""
        if client.closed:
            self.end(client)
            return
        wait.phase = WAITING
        reason = wait.reason
        if wait.queued_for is reason:
            return
        if wait.request is NO_WORDS:
            wait.request = argv
        else:
            self.dequeue(client, wait)
            client.mark_pending()  # its connection may have to be read again
        wait.command = command
        wait.queued_for = reason
        wait.since_us = self.loop_state.now_us
        self.queues[reason.index].add(client, wait)
        self.queued += 1
        if wait.deadline_ms > 0 and reason.kind != HELD:
            wait.is_timed = True
            self.timed += 1
        if wait.deadline_ms > 0 and reason.can_unblock:
            heapq.heappush(self.deadlines, (int(wait.deadline_ms), int(client.client_id)))
            if len(self.deadlines) > 2 * self.queued + SPARE_DEADLINES:
                self.drop_old_deadlines()

    def dequeue(self, client: Client, wait: Wait) -> None:
        reason = wait.queued_for
        if reason is not None:
            self.queues[reason.index].remove(client, wait)
            self.queued -= 1
            if wait.is_timed:
                wait.is_timed = False
                self.timed -= 1
            wait.queued_for = None

    # -- who waits ----------------------------------------------------------------------------------------

    def waiting_for(self, reason: Reason) -> list[tuple[Client, Wait]]:
        """The waits for a reason, in order of arrival."""
        clients = self.queues[reason.index].clients
        return [(client, wait) for client, wait in clients.items() if wait.queued_for is reason]

    def first_waiting_for(self, reason: Reason) -> Client | None:
        """The client that has waited longest, for a reason with a queue of its own."""
        for client in self.queues[reason.index].clients:
            return client
        return None

    def blocked(self) -> list[tuple[Client, Wait]]:
        """The waits of the commands that are blocked or under way, as opposed to held."""
        found: list[tuple[Client, Wait]] = []
        for reason in REASONS:
            if reason.kind != HELD:
                found += self.waiting_for(reason)
        return found

    def count_local(self) -> i64:
        """The number of clients that wait for this server, rather than for a group's primary."""
        forwarded: i64 = len(self.queues[PRIMARY.index].clients) + len(self.queues[RELAYED.index].clients)
        return self.queued - forwarded + i64(len(self.woken))

    # -- resuming later -----------------------------------------------------------------------------------

    def wake(self, client: Client) -> None:
        """Have a waiting request resume at the end of the iteration, when no command is running."""
        wait = client.wait
        if wait is not None and wait.phase == WAITING:
            self.dequeue(client, wait)
            wait.phase = WOKEN
            wait.woken_in = self.loop_state.budgets.iteration
            self.woken.append(client)

    def readmit(self) -> None:
        """Wake the requests that admission holds, in order of arrival. Those that must still wait are held again.

        They go before the requests that are woken already, which have arrived later, and before all new ones.
        """
        count = len(self.woken)
        for client in list(self.queues[PAUSE.index].clients):
            self.wake(client)
        if len(self.woken) > count:
            self.woken.rotate(-count)
            self.calls.server_flags.set(SERVER_RESUMING, True)

    def first_woken(self) -> Wait | None:
        """The wait of `woken[0]`, after the removal of the clients that have gone."""
        while self.woken:
            client: Client = self.woken[0]
            wait = client.wait
            if wait is not None and wait.phase == WOKEN:
                return wait
            self.woken.popleft()
        return None

    # -- the end ------------------------------------------------------------------------------------------

    def unblock(self, client: Client, error: bytes | None) -> None:
        """Answer a waiting request with an error or, if that is None, as at its timeout."""
        wait = client.wait
        if wait is None or wait.phase != WAITING:
            return
        if error is None and wait.last_argv is not None:
            wait.argv = wait.last_argv
            self.resumer.resume(client)
            return
        command = wait.command
        assert command is not None
        mark: i64 = len(client.reply.out)
        if error is None:
            self.queues[wait.reason.index].write_reply(client, wait)
        else:
            client.reply.error(error)
            self.calls.statistics.record_error(client.reply.out, mark)
            if client.limits.compat.unblocking_is_rejection:
                command.rejected_calls += 1
            else:
                command.failed_calls += 1
        client.drop_unwanted_reply(mark)
        self.end(client)
        if client.limits.compat.since_72:
            self.calls.logs.record_served(client, command, wait.request, 0)

    def end(self, client: Client) -> None:
        """End a client's wait, because it has its reply, has gone to another member, or is closed."""
        wait = client.wait
        if wait is None:
            return
        self.dequeue(client, wait)
        client.wait = None
        wait.phase = ENDED
        wait.detail = None
        if client.closed:
            return
        if wait.has_run:
            client.commands_processed += 1
            if client.tracking is not None:
                client.tracking.caching_requested = False
        client.last_interaction_us = self.loop_state.now_us
        client.mark_pending()
        self.loop_state.resumed.append(client)

    # -- timeouts -----------------------------------------------------------------------------------------

    def deadline_of(self, client: Client | None) -> i64:
        """When a client's wait times out; 0 if it does not. A request does not time out while it is held."""
        wait = None if client is None else client.wait
        if wait is None or not wait.reason.can_unblock:
            return 0
        return wait.deadline_ms

    def drop_old_deadlines(self) -> None:
        """Rebuild the heap without the entries of ended waits, which pile up behind an earlier deadline."""
        current: set[tuple[int, int]] = set()
        for until_ms, client_id in self.deadlines:
            if self.deadline_of(self.clients.get(client_id)) == until_ms:
                current.add((until_ms, client_id))
        self.deadlines = sorted(current)

    def next_deadline_ms(self) -> i64:
        """The earliest timeout in ms, or 0 if there is none."""
        deadlines = self.deadlines
        while deadlines:
            until_ms, client_id = deadlines[0]
            if self.deadline_of(self.clients.get(client_id)) == until_ms:
                return until_ms
            heapq.heappop(deadlines)
        return 0

    def time_out(self) -> None:
        """Unblock one iteration's share of the clients that have timed out."""
        if self.has_timed_out() and self.timeout_budget.repeat(self.time_out_next):
            self.loop_state.is_behind = True

    def has_timed_out(self) -> bool:
        return 0 < self.next_deadline_ms() <= self.loop_state.now_us // 1000

    def time_out_next(self) -> bool:
        _, client_id = heapq.heappop(self.deadlines)
        self.unblock(self.clients[client_id], None)
        return self.has_timed_out()
