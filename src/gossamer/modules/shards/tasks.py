"""Runs commands that wait for other nodes, while the server goes on serving.

Such a command is a generator. It yields requests by node ID and receives the answers by node ID, or it yields a number
of milliseconds to sleep. Meanwhile its client is blocked. Requests can come with a time limit, after which a silent
node counts as unavailable.

Invariant: a client's generator runs only inside that client's command, so it can reply and raise CommandError.
"""

from collections.abc import Callable, Generator
from functools import partial
from typing import Any, Final, final

from gossamer.base.errors import CommandError
from gossamer.engine.client import Client
from gossamer.engine.engine import Engine
from gossamer.engine.waits.reasons import SHARDS
from gossamer.modules.shards.encoding import encode
from gossamer.modules.shards.interfaces import ShardNetwork
from gossamer.modules.shards.messages import UNAVAILABLE, Answer, Request, failure

type Step = dict[bytes, Request] | tuple[dict[bytes, Request], int] | int
type Steps[T] = Generator[Step, dict[bytes, Answer], T]

BUSY_POLL_MS: Final = 10
NO_LIMIT: Final = 0


def ignore(node: bytes, answer: Answer) -> None:
    """For requests that only end a lease early."""


def _give_up(nodes: list[bytes], on_answer: Callable[[bytes, Answer], None]) -> int:
    for node in nodes:
        on_answer(node, failure(UNAVAILABLE, b"TRYAGAIN A node has not answered in time"))
    return -1


@final
class Tasks:
    """The waiting commands of one node. `answer_locally` runs the requests that the node sends to itself."""

    def __init__(
        self, engine: Engine, network: ShardNetwork, answer_locally: Callable[[Request], Answer]
    ) -> None:
        self.engine: Engine = engine
        self.network: ShardNetwork = network
        self.answer_locally: Callable[[Request], Answer] = answer_locally

    def start(self, client: Client, argv: list[bytes], steps: Steps[None]) -> None:
        """Called by a command, which must then return."""
        Task(self, steps, client, argv).advance()

    def start_in_background(self, steps: Steps[None]) -> None:
        Task(self, steps, None, []).wake()

    def resume(self, client: Client, argv: list[bytes]) -> bool:
        """Continue the command, if this call repeats one that has been waiting."""
        task = task_of(client)
        if task is None or task.argv is not argv:
            return False
        task.advance()
        return True

    def notify(self, nodes: list[bytes], request: Request) -> None:
        """Send a request without waiting for the answers."""
        for node in nodes:
            if node == self.network.own_id():
                self.answer_locally(request)
            else:
                self.network.send(node, encode(request), ignore)


@final
class Task:
    def __init__(self, tasks: Tasks, steps: Steps[None], client: Client | None, argv: list[bytes]) -> None:
        self.tasks: Tasks = tasks
        self.steps: Steps[None] = steps
        self.client: Client | None = client
        self.argv: list[bytes] = argv
        self.answers: Any = None  # a generator must be started with None
        self.awaited: int = 0
        self.is_waiting: bool = False

    def advance(self) -> None:
        """Run the steps until they must wait, or end."""
        client = self.client
        if client is not None:
            client.propagate_nothing()  # writes are propagated by the commands that the steps run
        self.is_waiting = False
        try:
            while self.awaited == 0:
                self.begin(self.steps.send(self.answers))
            self.is_waiting = True
        except StopIteration:
            return
        finally:
            if not self.is_waiting:
                self.end()
        if client is not None:
            client.wait_for(SHARDS, 0).detail = self

    def begin(self, step: Step) -> None:
        network = self.tasks.network
        self.answers = {}
        if isinstance(step, int):
            self.awaited = 1
            network.add_timer(step, self.on_slept)
            return
        requests, limit_ms = (step, NO_LIMIT) if isinstance(step, dict) else step
        self.awaited = len(requests)
        on_answer: Callable[[bytes, Answer], None] = self.on_answer
        if limit_ms != NO_LIMIT and requests:
            on_answer = partial(self.on_first_answer, self.answers)
            network.add_timer(limit_ms, partial(_give_up, list(requests), on_answer))
        own_id = network.own_id()
        last: Request | None = None
        encoded = b""
        for node, request in requests.items():
            if node != own_id:
                if request is not last:
                    last = request
                    encoded = encode(request)
                network.send(node, encoded, on_answer)
        if own_id in requests:  # last, so that the other nodes work meanwhile
            on_answer(own_id, self.tasks.answer_locally(requests[own_id]))

    def on_first_answer(self, answers: dict[bytes, Answer], node: bytes, answer: Answer) -> None:
        """Take a node's answer or the end of the time limit, whichever is first. `answers` belong to that step."""
        if node not in answers:
            self.on_answer(node, answer)

    def on_answer(self, node: bytes, answer: Answer) -> None:
        self.answers[node] = answer
        self.awaited -= 1
        if self.awaited == 0 and self.is_waiting and self.wake() >= 0:
            self.tasks.network.add_timer(BUSY_POLL_MS, self.wake)

    def on_slept(self) -> int:
        self.awaited = 0
        return self.wake()

    def wake(self) -> int:
        """Continue the task. Returns -1, or the time after which to try again because a slow script is running."""
        engine = self.tasks.engine
        if engine.loop_state.runs_command():
            return BUSY_POLL_MS
        client = self.client
        if client is None:
            try:
                self.advance()
            except CommandError as error:
                engine.backends.log.warning("Between shards: " + error.message.decode(errors="replace"))
            return -1
        if task_of(client) is self:
            engine.resume(client)
        if task_of(client) is not self:  # also after a disconnection, CLIENT UNBLOCK or a change of rights
            self.end()
        return -1

    def end(self) -> None:
        self.is_waiting = False
        self.steps.close()


def task_of(client: Client) -> Task | None:
    """The task that a client waits for."""
    detail = None if client.wait is None else client.wait.detail
    return detail if isinstance(detail, Task) else None
