"""The budget of the commands that go through all primaries, such as SENTINEL MASTERS and INFO.

After a failover, thousands of clients may send them at once. Those beyond an iteration's budget wait for their turn,
so that pings, votes and other clients are served in between.
"""

from collections.abc import Callable

from gossamer.engine.client import Client
from gossamer.engine.deferring.budgets import LONG, Budget
from gossamer.engine.engine import Engine
from gossamer.engine.waits.reasons import BUDGET


class Turns:
    def __init__(self, engine: Engine) -> None:
        self.engine: Engine = engine
        self.budget: Budget = Budget(engine.loop_state.budgets, LONG)
        self.has_waiting: bool = False

    def run(self, client: Client, command: Callable[[], None]) -> None:
        """Run a client's command, or have its request run again when it is its turn."""
        if client.waits_for(BUDGET):
            command()
        elif not self.has_waiting and self.budget.start_step():
            command()
            self.budget.stop()
        else:
            client.wait_for(BUDGET, 0)
            if not self.has_waiting:
                self.has_waiting = True
                self.engine.loop_state.add_work(self.resume_share)

    def resume_share(self) -> bool:
        self.has_waiting = self.budget.repeat(self.resume_next)
        return self.has_waiting

    def resume_next(self) -> bool:
        client = self.engine.waits.first_waiting_for(BUDGET)
        if client is not None:
            self.engine.resume_pipeline(client)
        return client is not None
