"""The monitor's connection to one server: its requests of a round, late answers, and what it has added to the counters.

Must not know the other servers, or when a round begins.
"""

from __future__ import annotations

import json
import math
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from dataclasses import replace
from functools import partial
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.channel import TIMED_OUT
from gossamer.ops.common.client import (
    LOGIN_REFUSED,
    Connection,
    LoginRefused,
    Refused,
    Reply,
    Unreachable,
    Word,
    encode,
    is_expired_login,
    text_of,
)
from gossamer.ops.common.errors import TIMEOUTS, ErrorCause
from gossamer.ops.common.parallel import GrowingPool
from gossamer.ops.common.passwords import RenewablePassword
from gossamer.ops.common.refusals import is_denial, reply_cause
from gossamer.ops.common.reports import NO_INFO, Info
from gossamer.ops.common.targets import Access, Address
from gossamer.ops.sampling import round_trips
from gossamer.ops.sampling.certificates import CertificateWatch
from gossamer.ops.sampling.followed import NOT_CONNECTED, Answer
from gossamer.ops.sampling.patience import (
    PatientConnection,
    accepts_connections,
    client_address,
)
from gossamer.ops.sampling.probes import Probe, Question
from gossamer.ops.sampling.samples import (
    NO_KEYSPACE,
    OWN,
    OWN_CLIENTS,
    REFUSED_UNTIL,
    SLOW,
)
from gossamer.resp.reply_reader import ErrorReply

SLOW_WAIT_S: Final = 0.25  # in each round, for a server that is known to be slow
TIMING_PAUSE_S: Final = 60.0  # after round trips that have shown no delay
OWN_CLIENTS_KEPT: Final = 8
RETRY_S: Final = 1.0
DENIED_RETRY_S: Final = 3600.0  # each denied probe counts as an error, and is entered in the server's ACL LOG
CLUSTER_NODES: Final[tuple[Word, ...]] = ("CLUSTER", "NODES")
SLOWLOG_LEN: Final[tuple[Word, ...]] = ("SLOWLOG", "LEN")


def ends_connection(error: bytes) -> bool:
    """Whether a server sends this error in place of all replies, and then closes the connection."""
    return reply_cause(error) in (ErrorCause.PROTECTED, ErrorCause.FULL)


def is_unavailable(error: bytes) -> bool:
    """Whether an error will recur. Those of Sentinels about one primary, such as NOQUORUM, do not."""
    return error.startswith((b"NOPERM", b"ERR")) and is_denial(error) and b"No such" not in error


class MonitorLink:
    """The connection to one server, or the attempt to make one, and the requests of the current round."""

    def __init__(self, address: Address, access: Access) -> None:
        self.address = address
        self.access = access
        self.connection: Connection | None = None
        self.attempt: Future[Connection] | None = None
        self.problem = ""  # why there is no answer, only for display
        self.cause: ErrorCause | None = None  # of `problem`
        self.retry_at = 0.0
        self.refused_until = ""
        self.has_slow_log = True
        self.certificate = CertificateWatch()
        self.own: Counter[str] = Counter()  # what key sampling and the probes added to the counters of INFO
        self.requests: list[tuple[Word, ...]] = []
        self.replies: list[Reply] = []
        self.sent_at = 0.0
        self.info = NO_INFO  # the last answer
        self.info_before = NO_INFO
        self.denials: dict[tuple[Word, ...], tuple[float, ErrorReply]] = {}  # by command, with when to retry
        self.asked_probes: list[tuple[Probe, int]] = []  # in this round, each with its number of requests
        self.probed_at: dict[str, float] = {}  # by the probe's name
        self.probed: dict[str, dict[str, str]] = {}
        self.clients: tuple[str, ...] = ()  # the addresses of our latest connections
        self.client = ""  # that of `connection`
        # While another thread uses the connection, it is here instead, with that thread's result.
        self.background: tuple[Connection, Future[Answer | None]] | None = None
        self.late_answer: Answer | None = None  # that no sample has yet
        self.is_accepting = False
        self.is_serving = False  # its last answer to INFO was no error
        self.is_slow = False  # from a missed round until a prompt answer
        self.waiting_since: float | None = None
        self.answer_ms = 0.0
        self.series: round_trips.RoundTrips | None = None  # that no sample has yet
        self.timing_due = 0.0
        self.is_delaying = False  # in the last series

    def connect(self) -> Connection:
        """A new connection to the server, which the caller closes."""
        connection = PatientConnection(self.address, self.access, partial(setattr, self, "is_accepting"))
        self.clients = (*self.clients, client_address(connection))[-OWN_CLIENTS_KEPT:]
        return connection

    def begin_wait(self) -> None:
        if self.waiting_since is None:
            self.waiting_since = runtime.monotonic()

    def run_in_background(self, pool: GrowingPool, work: Callable[[Connection], Answer | None]) -> None:
        assert self.connection is not None
        connection, self.connection = self.connection, None
        self.note_timeout()
        self.begin_wait()
        self.background = connection, pool.submit(work, connection)

    def receive_late(self, connection: Connection) -> Answer:
        """Wait for an answer that has missed its round. Raises Unreachable."""
        if not self.is_slow:  # an open connection does not show that its host has failed
            self.is_slow = True
            self.is_accepting = accepts_connections(self.address, self.access)
        while (answer := self.receive(connection)) is None:
            pass
        answer.silent_s = round(answer.answer_ms / 1000, 1)
        return answer

    def time_round_trips(self, limit_s: float, connection: Connection) -> None:
        """Time a series of requests, for the next sample. Raises Unreachable."""
        series = round_trips.time_series(connection, limit_s)
        self.own.update(dict.fromkeys(("total_commands_processed", "cmdstat_info.calls"), series.requests))
        self.series = series
        self.is_delaying = max(series.waits_ms) >= series.fastest_ms + round_trips.NOTICEABLE_MS
        self.timing_due = runtime.monotonic() + TIMING_PAUSE_S

    def needs_timing(self, now: float) -> bool:
        return self.is_delaying or (self.answer_ms >= round_trips.NOTICEABLE_MS and now >= self.timing_due)

    def collect_background(self) -> None:
        if self.background is None or not self.background[1].done():
            return
        (self.connection, work), self.background = self.background, None
        try:
            self.late_answer = work.result()
            self.waiting_since = None
            self.clear_problem()
        except Unreachable as error:
            self.fail(error.reason, error.cause, 0.0)
            if error.cause not in TIMEOUTS:
                self.clear_problem()  # the next round connects again, and waits for that

    def outcome(self, answer: Answer | None) -> Answer:
        """What the sample of this round says, given the answer that came in time."""
        late, self.late_answer = self.late_answer, None
        if answer is not None:
            return replace(answer, silent_s=late.silent_s) if late else answer
        if late is not None and self.background is not None:
            return late
        if self.problem:
            silence = Answer(problem=self.problem, cause=self.cause)
        elif self.is_accepting:
            silence = Answer(problem=TIMED_OUT, cause=ErrorCause.TIMED_OUT)
        else:
            silence = Answer(problem=NOT_CONNECTED, cause=ErrorCause.NOT_CONNECTED)
        if self.is_accepting and silence.cause in TIMEOUTS and self.waiting_since is not None:
            silence.sign_of_life = SLOW
            silence.silent_s = round(runtime.monotonic() - self.waiting_since, 1)
        return silence

    def collect_connection(self, now: float) -> None:
        """Collect the results of the other threads, if there are any."""
        self.collect_background()
        if self.attempt is None or not self.attempt.done() or self.background is not None:
            return
        attempt, self.attempt = self.attempt, None
        try:
            connection = attempt.result()
            self.close()
            self.connection, self.client = connection, client_address(connection)
            if connection.login[1]:
                self.waiting_since = None  # it has answered AUTH
            if self.cause is ErrorCause.LOGIN:
                self.refused_until = str(int(runtime.unix_time()) + 1)
            self.clear_problem()
        except (Unreachable, LoginRefused) as error:
            self.fail(error.reason, error.cause, now)
        except Refused as refused:
            self.fail(refused.error.message.decode("utf-8", "replace"), refused.cause, now)
        except OSError as error:  # for example, a certificate that cannot be read
            self.fail(str(error), None, now)

    def needs_connection(self) -> bool:
        """Whether there is no connection, or its token is outdated and the server will soon close it."""
        if self.connection is None:
            return self.background is None
        password = self.connection.login[1]
        if not isinstance(password, RenewablePassword):
            return False
        return password.is_expiring() or password.latest != self.connection.sent_password

    def send(self, requests: list[tuple[Word, ...]], probes: Sequence[Probe], question: Question) -> None:
        """Begin a round, with those probes that are due. Raises Unreachable."""
        assert self.connection is not None
        self.asked_probes, now = [], runtime.monotonic()
        for probe in probes:
            if now - self.probed_at.get(probe.name, -math.inf) < probe.pause_s(question):
                continue
            self.probed.pop(probe.name, None)
            more = probe.requests(question)
            denials = (self.denials[words[:2]] for words in more if words[:2] in self.denials)
            if errors := [error for retry_at, error in denials if now < retry_at]:
                self.probed[probe.name] = probe.fields(errors)
            elif more:
                self.asked_probes.append((probe, len(more)))
                requests = requests + more
        self.begin_wait()
        self.connection.send_bytes(b"".join(map(encode, requests)))
        self.requests, self.replies, self.sent_at = requests, [], runtime.monotonic()

    def receive(self, connection: Connection) -> Answer | None:
        """Read what has arrived. Returns the answer once it is complete. Raises Unreachable."""
        self.replies += connection.receive_arrived()
        if (
            self.replies
            and isinstance(first := self.replies[0], ErrorReply)
            and ends_connection(first.message)
        ):
            raise Unreachable(self.address, text_of(first.message), cause=reply_cause(first.message))
        if len(self.replies) < len(self.requests):
            return None
        own = dict(self.own)  # INFO comes first, so it has not counted this round's requests yet
        self.count_own_requests()
        answer = Answer(at=runtime.unix_time(), answer_ms=(runtime.monotonic() - self.sent_at) * 1000)
        self.answer_ms, self.is_accepting = answer.answer_ms, True
        self.is_slow = self.is_slow and answer.answer_ms > SLOW_WAIT_S * 1000
        self.take_probe_replies()
        for words, reply in zip(self.requests, self.replies, strict=False):
            if isinstance(reply, ErrorReply):
                self.take_error(answer, words, reply)
            else:
                self.take_reply(answer, words, reply)
        self.is_serving = bool(answer.fields)
        if answer.fields:
            answer.problem, answer.cause = "", None
            self.add_own_fields(answer, own)
            self.info_before, self.info = self.info, Info(answer.fields)
        return answer

    def take_error(self, answer: Answer, words: tuple[Word, ...], error: ErrorReply) -> None:
        """Keep the first error of a round as its problem. Raises Unreachable if the login has expired."""
        if is_expired_login(error):
            reason = f"{LOGIN_REFUSED}: {text_of(error.message)}"
            raise Unreachable(self.address, reason, cause=ErrorCause.LOGIN)
        if words == SLOWLOG_LEN and is_denial(error.message):
            self.has_slow_log = False
        if not answer.problem:
            answer.problem = error.message.decode("utf-8", "replace")
            answer.cause = reply_cause(error.message)

    def take_reply(self, answer: Answer, words: tuple[Word, ...], reply: Reply) -> None:
        """Add the reply to one request to the answer."""
        if words == CLUSTER_NODES:
            answer.cluster_nodes = text_of(reply)
        elif words != SLOWLOG_LEN:
            answer.fields.update((info := Info.parse(reply, self.address)).items())
            if words[0] == "INFO" and info and not info.has_keyspace:
                answer.fields[NO_KEYSPACE] = "1"
        elif answer.fields:
            answer.fields["slowlog_length"] = text_of(reply)

    def add_own_fields(self, answer: Answer, own_counts: dict[str, int]) -> None:
        """Add what the monitor knows beside INFO: its own requests and connections, and the probes' results."""
        answer.fields.update({OWN + name: str(count) for name, count in own_counts.items()})
        answer.fields[OWN_CLIENTS] = " ".join(sorted({self.client, *self.clients}))
        if self.series is not None:
            answer.fields[round_trips.FIELD], self.series = json.dumps(self.series), None
        if self.refused_until:
            answer.fields[REFUSED_UNTIL] = self.refused_until
        for fields in self.probed.values():
            answer.fields.update(fields)
        answer.fields.update(self.certificate.fields)

    def count_own_requests(self) -> None:
        """Note what this round adds to the server's counters: its errors, and the probes."""
        first_probe = len(self.requests) - sum(count for _, count in self.asked_probes)
        for index, (words, reply) in enumerate(zip(self.requests, self.replies, strict=False)):
            if isinstance(reply, ErrorReply):
                name = "info" if words[0] == "INFO" else "|".join(map(text_of, words[:2])).lower()
                self.own[f"errorstat_{text_of(reply.code())}.count"] += 1
                self.own[f"cmdstat_{name}.rejected_calls"] += 1
            elif index >= first_probe:
                self.own["total_commands_processed"] += 1
                self.own["total_net_output_bytes"] += len(reply) if isinstance(reply, bytes) else 0

    def take_probe_replies(self) -> None:
        """Remove them from the end of the replies, and keep their results."""
        for probe, count in reversed(self.asked_probes):
            first = len(self.replies) - count
            replies = self.replies[first:]
            del self.replies[first:]
            self.probed[probe.name] = probe.fields(replies)
            self.probed_at[probe.name] = self.sent_at
            for words, reply in zip(self.requests[first:], replies, strict=False):
                if isinstance(reply, ErrorReply) and is_unavailable(reply.message):
                    self.denials[words[:2]] = (self.sent_at + DENIED_RETRY_S, reply)

    def note_timeout(self) -> None:
        self.problem, self.cause = TIMED_OUT, ErrorCause.TIMED_OUT

    def clear_problem(self) -> None:
        self.problem, self.cause = "", None

    def fail(self, problem: str, cause: ErrorCause | None, now: float) -> None:
        """Close the connection, and connect again RETRY_S after `now`."""
        self.problem, self.cause = problem, cause
        self.retry_at = now + RETRY_S
        if not (self.is_accepting and cause in TIMEOUTS):
            self.is_accepting, self.is_slow, self.waiting_since = False, False, None
        self.close()

    def close(self) -> None:
        if self.connection is not None:
            self.connection.close()
            self.connection = None
        if self.background is not None:
            self.background[0].close()
            self.background = None
        self.probed_at.clear()
