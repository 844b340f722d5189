"""A client that writes at a steady rate, through whatever happens to the servers.

Owns: the writes, when they were answered and by whom, and what of them is left in the end. Writes are sent in
pipelines, so that thousands a second cost the machine little. Must not know: what goes wrong, or how to find
the server that takes writes: subclasses do that.

It adds numbers to a set, and may ask with `WAIT` whether a replica has them.

Invariants: a number is written once and never again, also where its answer was lost. So what was answered and
is not in the set in the end is lost.
"""

from __future__ import annotations

import contextlib
import itertools
import threading
import time
from collections import Counter
from typing import Final, Self

from support.network.namespaces import Machine
from support.wire import WireClient, encode

Place = tuple[str, int]
REDIRECTIONS: Final = (b"MOVED", b"ASK")
GAP_S: Final = 0.1  # a longer gap between replies counts as downtime
WAIT_MS: Final = 500


class SteadyWriter(threading.Thread):
    """Writes within a with statement. `connect` and `turn_to_next` choose the server."""

    def __init__(
        self, key: str, rate: float, batch: int = 1, waits: bool = False, machine: Machine | None = None
    ) -> None:
        super().__init__(daemon=True, name=f"writer of {key}")
        self.key = key
        self.period_s = batch / rate
        self.batch = batch
        self.waits = waits
        self.machine = machine
        self.place: Place = ("", 0)  # whom it is connected to
        self.number = 0
        self.answered: set[int] = set()
        self.confirmed: set[int] = set()  # by a replica, too
        self.answers: list[tuple[float, Place]] = []  # when one came, and from whom
        self.refusals: Counter[bytes] = Counter()  # by the first word of the error
        self.stopping = threading.Event()

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def stop(self) -> None:
        self.stopping.set()
        if self.is_alive():
            self.join()

    def connect(self) -> WireClient:
        """Connect to the server that should accept writes; sets `place`. Raises OSError."""
        raise NotImplementedError

    def turn_to_next(self, refusal: bytes) -> None:
        """A server refused or disconnected: choose the next one."""

    def run(self) -> None:
        with self.machine.inside() if self.machine else contextlib.nullcontext():
            self.write_on()

    def write_on(self) -> None:
        connection: WireClient | None = None
        due_s = time.monotonic()
        while not self.stopping.is_set():
            refusal: bytes | None = b""
            try:
                if connection is None:
                    connection = self.connect()
                refusal = self.write(connection)
            except OSError, IndexError:  # also a partial reply from a server that is just starting
                pass
            if refusal is not None:
                if connection is not None:
                    connection.close()
                connection = None
                self.turn_to_next(refusal)
            # Do not catch up after a pause.
            due_s = max(due_s + self.period_s, time.monotonic() - self.period_s)
            self.stopping.wait(max(0.0, due_s - time.monotonic()))
        if connection is not None:
            connection.close()

    def write(self, connection: WireClient) -> bytes | None:
        """Send as many writes as belong together; the last error that came back."""
        numbers = range(self.number + 1, self.number + 1 + self.batch)
        self.number += self.batch
        requests = [encode(("SADD", self.key, number)) for number in numbers]
        if self.waits:
            requests.append(encode(("WAIT", 1, WAIT_MS)))
        connection.send_raw(b"".join(requests))
        taken: list[int] = []
        refusal: bytes | None = None
        for number in numbers:
            reply = connection.read()
            if reply.is_error:
                refusal = reply.raw[1:-2]
                self.refusals[refusal.split()[0]] += 1
            else:
                taken.append(number)
        if taken:
            self.answered.update(taken)
            self.answers.append((time.monotonic(), self.place))
        if self.waits:
            replicas = connection.read()
            if not replicas.is_error and replicas.plain() >= 1:
                self.confirmed.update(taken)
        return refusal

    # -- what came of it ----------------------------------------------------------------------------------

    def errors(self) -> dict[bytes, int]:
        """Errors other than redirections."""
        return {word: count for word, count in self.refusals.items() if word not in REDIRECTIONS}

    def first_from_another(self, old: Place) -> float | None:
        """When another server than this one first accepted a write."""
        return next((at for at, place in list(self.answers) if place != old), None)

    def last_before(self, moment: float) -> float:
        """The last answer until then; that moment itself where there was none."""
        return max((at for at, _ in self.answers if at <= moment), default=moment)

    def gaps(self, since: float, until: float) -> list[float]:
        """All times without an answer between two moments."""
        times = [since, *(at for at, _ in self.answers if since < at < until), until]
        return [after - before for before, after in itertools.pairwise(times)]

    def refused_s(self, since: float, until: float) -> float:
        """The total time without an accepted write, in gaps that a client notices."""
        return sum(gap for gap in self.gaps(since, until) if gap > GAP_S)

    def kept(self, client: WireClient) -> set[int]:
        """The numbers that a server has."""
        return {int(member) for member in client.call("SMEMBERS", self.key).plain()}
