"""Has Sentinels promote a replica without losing a write.

SENTINEL FAILOVER neither stops the old primary's writes nor waits for a replica, so writes are paused around it.
Invariant: the pause is ended only once the paused server is a replica, or the Sentinels are not replacing it.
A Gossamer Sentinel refuses a request that comes too late for the pause, or after another failover. Other Sentinels
cannot, so that is checked just before the request, and again after it.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Final, TypeVar

from gossamer.ops.common import runtime
from gossamer.ops.common.acl_saving import rewrite_config
from gossamer.ops.common.client import Connection, Refused, Unreachable, Word, address_in, pairs, text_of
from gossamer.ops.common.discovery import as_list, read_sentinel
from gossamer.ops.common.errors import NO_HINT, ErrorCause
from gossamer.ops.common.inquiries import ServerInfo, info_of
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.session import Session, Stop
from gossamer.ops.common.system_nodes import InspectedServer, OpenSystem, open_system
from gossamer.ops.common.targets import Address, Target
from gossamer.ops.common.waiting import attempts, retry_refused, wait_for
from gossamer.ops.topology.promotion import call_extended, pause_until_replicated, pause_writes, promote_alone

RETRY_S: Final = 1.0
ATTEMPTS: Final = 5
CATCH_UP_S: Final = 10.0
DEMOTION_S: Final = 30.0  # after a failover, Sentinels need up to 20 s to make the old primary a replica
# After a failover, Sentinels first check the replicas again.
NOT_YET: Final = ("NOGOODSLAVE", "INPROG", "OUTDATED")
REPLACING: Final = frozenset(("o_down", "failover_in_progress"))
T = TypeVar("T")

PriorityChanges = Mapping[Address, tuple[int, int]]  # a replica's own priority, and its temporary one


def primary_by(sentinel: Connection, name: str) -> Address:
    """The primary according to this Sentinel. Raises Stop."""
    reply = sentinel.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", name)
    if not isinstance(reply, list):
        raise Stop(f"[ERR] {sentinel.address} does not monitor {name}.")
    return Address(text_of(reply[0]), int(text_of(reply[1])))


def run_id_of(server: ServerInfo) -> str | None:
    return info_of(server, "server").run_id


def monitored_primary(opened: OpenSystem, address: Address) -> InspectedServer:
    """The Sentinels' primary, if it can hand over. Raises Stop."""
    primary = opened.find(address)
    if opened.is_refusing(address) or opened.causes.get(address) is ErrorCause.OTHER_SERVER:
        raise Stop(f"[ERR] The primary {opened.why_absent(address)}", cause=opened.causes[address])
    if primary is None or status_of(primary).guard == "outdated":
        problem = "is outdated (safe-start-guard)" if primary else "does not answer"
        raise Stop(
            f"[ERR] The primary {problem}: the Sentinels replace it by themselves. If they do not, use --force."
        )
    return primary


def changes_to_prefer(successor: Address, priorities: Mapping[Address, int]) -> PriorityChanges:
    """The changes that make Sentinels choose the successor. No replica gets 0, so automatic failover still works."""
    own = priorities[successor]
    rivals = {address: value for address, value in priorities.items() if value and address != successor}
    if own and all(value > own for value in rivals.values()):
        return {}
    return {successor: (own, 1)} | {address: (1, 2) for address, value in rivals.items() if value == 1}


class SentinelPromotion:
    """The requests of one failover. The target's seeds are Sentinels; the first one performs it."""

    def __init__(self, session: Session, target: Target) -> None:
        self.session = session
        self.target = target
        self.name = target.sentinel_name
        self.sentinel = target.seeds[0]
        self.wait_s = session.options.wait_s
        self.pause_s = CATCH_UP_S + max(self.wait_s, DEMOTION_S)

    def on(self, address: Address, job: Callable[[Connection], T]) -> T:
        """Run a job on a new connection. Retries if that is lost: a Sentinel may close all connections at any time."""
        for _ in range(ATTEMPTS - 1):
            with suppress(Unreachable), self.session.connect(address, self.target.access) as connection:
                return job(connection)
        with self.session.connect(address, self.target.access) as connection:
            return job(connection)

    def send(self, address: Address, *words: Word) -> None:
        self.on(address, lambda connection: connection.call(*words))

    def primary(self) -> Address:
        return self.on(self.sentinel, lambda sentinel: primary_by(sentinel, self.name))

    # -- priorities -----------------------------------------------------------------------------------------

    def set_priorities(
        self, priorities: Mapping[Address, int], changes: PriorityChanges, dead: Address | None = None
    ) -> None:
        """Make the changes, and wait until the Sentinel knows every replica's priority, or has replaced `dead`."""
        wanted = dict(priorities)
        for address, (_, temporary) in changes.items():
            wanted[address] = temporary
            self.send(address, "CONFIG", "SET", "replica-priority", temporary)

        def is_known(sentinel: Connection) -> bool:
            if dead is not None and primary_by(sentinel, self.name) != dead:
                return True
            seen = {
                address_in(each.get("ip"), each.get("port")): text_of(each.get("slave-priority"))
                for each in map(pairs, as_list(sentinel.call("SENTINEL", "SLAVES", self.name)))
            }
            return all(seen.get(address) == str(value) for address, value in wanted.items())

        if not self.on(self.sentinel, lambda sentinel: wait_for(partial(is_known, sentinel), self.wait_s)):
            raise Stop(f"[ERR] {self.sentinel} has not read the replicas' priorities in time (--wait).")

    def restore_priority(self, address: Address, own: int, temporary: int) -> None:
        """Give a replica its own priority back, unless someone else has set another one since."""
        with suppress(Refused):  # the user may lack permission for CONFIG GET
            reply = self.on(address, lambda server: server.call("CONFIG", "GET", "replica-priority"))
            if any(text_of(value) not in (str(own), str(temporary)) for value in as_list(reply)[1:]):
                return

        def set_and_save(server: Connection) -> None:
            """Set and save the priority.

            This is repeated as a whole: a restart in between loads the temporary one, which a Sentinel has saved.
            """
            server.call("CONFIG", "SET", "replica-priority", own)
            try:
                rewrite_config(server)
            except Refused as error:
                if error.code() == "NOPERM":  # otherwise a Sentinel could not write the file either
                    self.session.print_line(
                        f"*** {address} may have `replica-priority {temporary}` instead of {own} in its "
                        f"configuration file: {error.text}"
                    )

        self.on(address, set_and_save)

    # -- the failover ---------------------------------------------------------------------------------------

    def replace(self, old: Address) -> Address:
        """Replace a running primary. Returns the new one. Raises Stop, Refused and Unreachable."""
        new = retry_refused(
            partial(self.attempt, old), lambda error: error.code() in NOT_YET, self.wait_s, RETRY_S
        )
        if new == old:
            raise Stop(f"[ERR] {old} is still the primary: the log of {self.sentinel} says why.")
        return new

    def replace_dead(self, old: Address, successor: Address) -> Address:
        """Replace a dead primary, even without a majority. Returns the new one. Raises Stop, Refused and Unreachable.

        The successor is promoted first. A Sentinel then accepts it even if its link was down for too long, or it
        denies the Sentinel's commands. Unlike SENTINEL REMOVE and MONITOR, the failover keeps the Sentinels' options,
        and has a new epoch, which those that are absent adopt later.
        """

        def promote(server: Connection) -> bool:
            if status_of(server, "replication").quorum.is_member:  # it needs the others to follow it
                return False
            promote_alone(server)
            return True

        def is_noticed(sentinel: Connection) -> bool:
            return primary_by(sentinel, self.name) != old or any(
                address_in(each.get("ip"), each.get("port")) == successor
                and each.get("role-reported") == b"master"
                for each in map(pairs, as_list(sentinel.call("SENTINEL", "SLAVES", self.name)))
            )

        if self.primary() == old and self.on(successor, promote):
            if not wait_for(lambda: self.on(self.sentinel, is_noticed), self.wait_s):
                raise Stop(
                    f"[ERR] {self.sentinel} does not reach {successor}: repair that, and run the command again."
                )
        problem = "see its log"
        for _ in attempts(self.wait_s, RETRY_S / 4):
            # Asked in this order, a failover that ends in between is not followed by a second one.
            view = self.on(self.sentinel, partial(read_sentinel, name=self.name))
            if (new := self.primary()) != old:
                return new
            if "failover_in_progress" not in view.shards[0].primary.flags:
                try:
                    self.request(old, runtime.monotonic() + self.wait_s)
                except Refused as error:
                    if error.code() not in NOT_YET:
                        raise
                    problem = error.text
        raise Stop(
            f"[ERR] {self.sentinel} has not accepted {successor} ({problem}). Keep {old} stopped, and run the same "
            "command again."
        )

    def attempt(self, old: Address) -> Address:
        """Pause the primary, and request one failover. Returns the primary afterwards."""
        if (current := self.primary()) != old:
            return current
        with open_system(self.target, self.session.connect) as opened:
            primary = monitored_primary(opened, old)
            replicas = self.linked_replicas(opened, primary)

            def offsets() -> list[int]:
                return [status_of(replica, "replication").offset for replica in replicas]

            limit_s = min(CATCH_UP_S, self.wait_s)
            paused_run = run_id_of(primary)
            later_runs: list[str | None] = []
            try:
                for pause_s in (limit_s, self.pause_s):  # a run that is killed early leaves the short pause
                    deadline_s = runtime.monotonic() + pause_s - DEMOTION_S
                    if not pause_until_replicated(primary, offsets, pause_s, limit_s):
                        raise Stop(
                            f"[ERR] The replicas of {primary} did not catch up within {limit_s:.0f} s."
                        )
                # The Sentinel hears of another one's failover only after the promotion.
                if not all(status_of(replica, "replication").is_in_sync for replica in replicas):
                    raise Stop(f"[ERR] A replica has just left {primary}: run the same command again.")
                self.request(old, deadline_s)
            finally:
                new = self.release(old, deadline_s + DEMOTION_S, later_runs.append)
            if new != old and later_runs[0] != paused_run:
                raise Stop(
                    f"[ERR] {new} is the primary, but {old} has restarted during the failover, which ended its "
                    "pause: any writes that it then accepted may be lost."
                )
            return new

    def linked_replicas(self, opened: OpenSystem, primary: InspectedServer) -> list[InspectedServer]:
        """The replicas in sync, once the Sentinels would choose no other: they also promote one without a link."""
        for _ in attempts(min(CATCH_UP_S, self.wait_s)):
            statuses = [(each, status_of(each)) for each in opened.servers if each is not primary]
            ranks = [(s.priority, s.is_in_sync) for _, s in statuses if s.is_replica and s.priority]
            linked = [each for each, status in statuses if status.is_in_sync]
            if linked and (not ranks or min(ranks)[1]):
                return linked
        if linked:
            raise Stop(f"[ERR] The preferred replica of {primary} is not in sync: nothing has changed.")
        raise Stop(f"[ERR] No replica of {primary} is in sync: nothing has changed.")

    def request(self, old: Address, deadline_s: float) -> None:
        """Send SENTINEL FAILOVER, unless `old` is replaced already.

        `deadline_s` is the last moment at which a failover can begin, and still end during the pause.
        """
        with self.session.connect(self.sentinel, self.target.access) as sentinel:
            fields, view = info_of(sentinel, "server"), read_sentinel(sentinel, self.name)
            if primary_by(sentinel, self.name) != old:
                return
            if (left_s := deadline_s - runtime.monotonic()) < 0:
                raise Stop(f"[ERR] Too little is left of the pause of {old}: run the same command again.")
            conditional = None
            if "gossamer_version" in fields and (uptime_s := fields.number("uptime_in_seconds")) is not None:
                condition = f"IF {view.sentinel_epoch} {uptime_s + int(left_s)}"
                conditional = ["SENTINEL", "FAILOVER", f"{self.name} {condition}"]
            sentinel.set_timeout(self.pause_s)  # a request that is given up could still arrive later
            call_extended(sentinel, ["SENTINEL", "FAILOVER", self.name], conditional)
            is_late = runtime.monotonic() > deadline_s + DEMOTION_S
            replaced = read_sentinel(sentinel, self.name).shards[0].primary
        if "failover_in_progress" in replaced.flags and (is_late or replaced.address != old):
            self.on(replaced.address, lambda server: pause_writes(server, self.pause_s))
            new = self.release(replaced.address)
            raise Stop(
                f"[ERR] {new} is the primary, but {replaced.address} was not paused when its failover began: "
                "its last writes may be lost."
            )

    def outcome(self, sentinel: Connection, old: Address) -> Address:
        """The primary, once the Sentinel has replaced `old` or is not about to. Raises Stop."""
        for _ in attempts(self.wait_s):
            is_replacing = REPLACING & read_sentinel(sentinel, self.name).shards[0].primary.flags
            if (primary := primary_by(sentinel, self.name)) != old or not is_replacing:
                return primary
        raise Stop(
            f"[ERR] The failover has not ended in time (--wait): see the log of {self.sentinel}. Writes on {old} "
            f"stay paused for up to {self.pause_s:.0f} s, or they could be lost. Run the same command again."
        )

    def release(
        self,
        old: Address,
        paused_until_s: float = math.inf,
        on_run_id: Callable[[str | None], None] = lambda _: None,
    ) -> Address:
        """End the pause of a server that is or was the primary. Returns the primary.

        `on_run_id` gets that server's run ID once the failover is decided, and again after each lost connection.
        """

        def demote_and_unpause(server: Connection) -> Address:
            # A Sentinel that changes the server's role closes this connection, so no outdated order arrives.
            try:
                new = self.on(self.sentinel, lambda sentinel: self.outcome(sentinel, old))
            except Unreachable as error:
                raise Stop(
                    f"[ERR] {self.sentinel} does not answer ({error.reason}), and may have begun the failover. If "
                    f"that ends after the pause of {old} ({self.pause_s:.0f} s), later writes may be lost. "
                    "Run the same command again.",
                    hint=NO_HINT,
                ) from None
            on_run_id(run_id_of(server))
            is_replaced = new != old and not status_of(server, "replication").is_replica
            if is_replaced:
                server.call("REPLICAOF", new.host, new.port)  # or it would accept the paused writes
                with suppress(Refused):  # the Sentinels then demote it after a restart
                    rewrite_config(server)
            server.call("CLIENT", "UNPAUSE")
            if is_replaced and runtime.monotonic() > paused_until_s:
                raise Stop(
                    f"[ERR] {new} is the primary, but the pause of {old} ended first: its last writes may be lost."
                )
            return new

        return self.on(old, demote_and_unpause)
