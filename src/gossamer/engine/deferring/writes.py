"""The clients whose output is final, and waits only for the time to write it.

Such output is "owed". Its writes are durable and committed, and the rest of the server treats it as sent: it counts
towards no limit of its client, and the connection writes it before any later output, and before it closes.
"""

from collections import deque
from typing import final

from gossamer.engine.client import Client, LoopState
from gossamer.engine.deferring.backlog import Progress
from gossamer.engine.deferring.budgets import SHORT, Budget


@final
class DeferredWrites:
    def __init__(self, loop_state: LoopState) -> None:
        self.loop_state: LoopState = loop_state
        self.clients: deque[Client] = deque()
        self.progress: Progress = Progress()
        self.budget: Budget = Budget(loop_state.budgets, SHORT)
        # New output has a share of its own, so a job for one worker does not wait for an earlier broadcast.
        self.direct_budget: Budget = Budget(loop_state.budgets, SHORT)

    def has_clients(self) -> bool:
        return self.progress.left < self.progress.entered

    def add(self, client: Client) -> None:
        self.clients.append(client)
        self.progress.entered += 1
        self.loop_state.is_behind = True

    def send_next(self) -> bool:
        client: Client = self.clients.popleft()
        self.progress.left += 1
        client.transport.send_owed()
        return self.has_clients()

    def send_share(self) -> None:
        batch = self.loop_state.write_batch
        batch.begin(self.progress.entered - self.progress.left)
        if self.loop_state.backlog.is_overrun():
            self.send_all()
        elif self.budget.repeat(self.send_next):
            self.loop_state.is_behind = True
        batch.end()

    def send_all(self) -> None:
        while self.has_clients():
            self.send_next()
