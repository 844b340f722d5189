"""Keeps Redis and Valkey replicas from receiving what they cannot apply: they would skip it and still acknowledge it.

Owns what each replica is known or assumed to support. Gossamer replicas stop at such a write by themselves, and tools
(which announce no port) report it, so neither is restricted.

A requirement is a command or an RDB version that a write or a snapshot needs (requirements.py). A probe asks a replica
which commands it has (probe.py).
"""

from collections.abc import Callable
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.compat import REDIS_72, compat_for
from gossamer.commands.table import WRITE, Command
from gossamer.datatypes.back_lengths import LONG, SHORT
from gossamer.engine.engine import Engine
from gossamer.rdb.format import VERSION_OLDEST_WRITTEN
from gossamer.replication import requirements
from gossamer.replication.interfaces import ReplicationEnvironment
from gossamer.replication.peer_request import PeerRequest
from gossamer.replication.probe import Probe
from gossamer.replication.replica import Replica
from gossamer.replication.requirements import (
    ARRAYS,
    BACK_LENGTHS,
    FORMS,
    MODULE_TYPES,
    REDIS_7,
    REDIS_812,
    RELEASES_OF,
    VALKEY_9,
)

PROBE_POLL_MS: Final = 2
PROBE_CONNECT_US: Final = 1_500_000
PROBE_REPLY_US: Final = 5_000_000
PROBE_RETRY_US: Final = 30_000_000
SNAPSHOT_RETRY_US: Final = 5_000_000


@final
class Capabilities:
    """Probes what replicas support, and finds the writes and data that they could not apply."""

    def __init__(self, engine: Engine) -> None:
        self.engine: Engine = engine
        self.environment: ReplicationEnvironment | None = None
        self.in_data: dict[bytes, i64] = {}  # requirement of a recent snapshot -> when the entry expires

    def probe(self, replica: Replica, on_done: Callable[[Replica], None]) -> bool:
        """Start probing a replica if a probe is due, and return whether one started.

        `on_done` is called between commands once the probe has ended.
        """
        environment = self.environment
        if environment is None or not replica.skips_errors() or replica.is_identified:
            return False
        if replica.is_being_probed or self.engine.loop_state.now_us < replica.next_probe_us:
            return False
        names = {*RELEASES_OF, REDIS_812, *MODULE_TYPES.values(), *self.guard_commands()}
        attempt = ProbeAttempt(self.engine, replica, Probe(sorted(names)), on_done)
        attempt.start(environment)
        return True

    def guard_commands(self) -> list[bytes]:
        """Mark the commands that a replica may lack, so that they are checked before they run.

        Returns the names of the module commands.
        """
        modules: list[bytes] = []
        for command in self.engine.commands.by_name.values():
            if requirements.is_module_command(command.name):
                modules.append(command.name)
            if requirements.may_be_refused(command.name, self.engine.limits.compat):
                for each in [command, *command.subcommands.values()]:
                    each.needs_replica_support = each.flags & WRITE != 0
        return modules

    def lacks(self, replica: Replica, requirement: bytes) -> bool:
        supported = replica.supported
        if supported is None or requirement in supported:
            return False
        if not replica.is_identified:
            return not self.engine.limits.allow_newer_data
        return requirement != REDIS_7 or self.engine.config.settings.rdb_version != VERSION_OLDEST_WRITTEN

    def first_unsupported(self, replica: Replica, marks: dict[bytes, i64], least: i64) -> bytes:
        """The first requirement that the replica lacks and whose mark is at least `least`; empty if there is none.

        `marks` maps each requirement to a stream offset or an expiry time.
        """
        for requirement, mark in marks.items():
            if mark >= least and self.lacks(replica, requirement):
                return requirement
        return b""

    def record_in_data(self, requirement: bytes) -> None:
        """Remember for a short time that the data set has this requirement, so that a retried sync does not fork."""
        self.in_data[requirement] = self.engine.loop_state.now_us + SNAPSHOT_RETRY_US

    def refusal(self, replicas: list[Replica], command: Command, argv: list[bytes]) -> bytes | None:
        """The error for a write that one of the replicas could not apply."""
        name = command.full_name.partition(b"|")[0]
        for requirement in requirements.of_request(name, argv, self.engine.limits.compat):
            for replica in replicas:
                if replica.has_data() and self.lacks(replica, requirement):
                    return b"ERR This write cannot be replicated: " + explanation(replica, requirement)
        return None


def explanation(replica: Replica, requirement: bytes) -> bytes:
    words = (replica.label().encode(), requirements.described(requirement))
    if replica.is_identified:
        return b"replica %b lacks %b. Upgrade or detach it" % words
    return (
        b"replica %b may lack %b, and could not be asked. If it does not, set 'allow-newer-data yes'" % words
    )


def connect_to_replica(
    environment: ReplicationEnvironment, replica: Replica, request: PeerRequest
) -> Callable[[], None] | None:
    """Start connecting to a replica's client port. Returns how to close the connection; None if it failed at once."""
    # Use the peer address, not the announced one: a client must not be able to direct this server to another host.
    host = replica.client.address.rpartition(b":")[0].strip(b"[]")
    if not 0 < replica.port <= 65535 or replica.client.address.endswith(b":0"):
        request.on_lost("it has no TCP port")
        return None
    try:
        request.send, close = environment.connect_to_replica(host, replica.port, request)
    except OSError as error:
        request.on_lost(error.strerror or str(error))
        return None
    return close


@final
class ProbeAttempt:
    """A probe's connection and deadline, and the handling of its result."""

    def __init__(
        self, engine: Engine, replica: Replica, probe: Probe, on_done: Callable[[Replica], None]
    ) -> None:
        self.engine: Engine = engine
        self.replica: Replica = replica
        self.probe: Probe = probe
        self.on_done: Callable[[Replica], None] = on_done
        self.close: Callable[[], None] | None = None
        self.steps: i64 = 0
        self.deadline_us: i64 = engine.loop_state.now_us + PROBE_CONNECT_US

    def start(self, environment: ReplicationEnvironment) -> None:
        self.replica.is_being_probed = True
        self.close = connect_to_replica(environment, self.replica, self.probe)
        environment.add_timer(0, self.poll)

    def poll(self) -> int:
        probe = self.probe
        now_us: i64 = self.engine.loop_state.now_us
        if probe.steps != self.steps:
            self.steps = probe.steps
            self.deadline_us = now_us + PROBE_REPLY_US
        if now_us > self.deadline_us or self.replica.client.closed:
            probe.on_lost("timeout")
        if not probe.is_over:
            return PROBE_POLL_MS
        close = self.close
        if close is not None:
            close()
        if not self.replica.client.closed:
            self.conclude()
            self.on_done(self.replica)
        return -1

    def conclude(self) -> None:
        """Record what the replica supports. If the probe failed, assume the commands of a likely release."""
        replica = self.replica
        commands = self.probe.commands
        failure = self.probe.failure
        if not failure and VALKEY_9 in commands and (ARRAYS in commands or not replica.reports_valkey):
            failure = "another server answers at its address"  # behind NAT, that may be this server itself
        if failure:
            release = self.engine.limits.compat
            if replica.reports_valkey:
                release = compat_for("valkey", str(int(replica.valkey_version)))
            elif release.valkey:
                release = REDIS_72
            commands = requirements.commands_of(release)
            if replica.next_probe_us == 0:
                self.engine.backends.log.notice(
                    f"Cannot ask replica {replica.label()} for its commands ({failure}): "
                    f"assuming {release.name} without modules, unless allow-newer-data is set"
                )
        supported = requirements.met_by(commands, replica.reports_valkey)
        if not failure and not replica.reports_valkey:
            replica.back_lengths = SHORT if ARRAYS in commands and REDIS_812 not in commands else LONG
        if not failure or replica.reports_valkey:
            supported.add(BACK_LENGTHS)
        if replica.back_lengths in FORMS:
            supported.add(FORMS[replica.back_lengths])
        replica.supported = supported
        replica.is_identified = not failure
        replica.is_being_probed = False
        replica.next_probe_us = self.engine.loop_state.now_us + PROBE_RETRY_US
