"""`gossamer standby switchover`: exchanges the roles of two sites without losing a write.

    1. Take the copy over, and compare all keys while the active site still accepts writes.
    2. Store that the active site is closing, and stop its writes on every node.
    3. Apply the streams up to the offsets that its primaries have now. Check that no site has failed over.
    4. Give the active site a checkpoint at the standby's current offsets, for the opposite direction.
    5. Store its new role. This decides the switchover (pair.py).
    6. Store the standby's new role, and open it. Close the connections of the old site's clients.

Writes stop from step 2 to step 6. Those steps read no more keys than changed in the last moments.
"""

from __future__ import annotations

from contextlib import closing, suppress
from dataclasses import dataclass, replace
from typing import Final

from gossamer.ops.backup.follow import FAILURES
from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.common.client import Connection, Refused, Unreachable
from gossamer.ops.common.commands import tool_command
from gossamer.ops.common.discovery import as_list
from gossamer.ops.common.guard import check_change
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.common.parallel import GrowingPool, in_parallel
from gossamer.ops.common.refusals import reply_cause
from gossamer.ops.common.replication import ReplicationStatus
from gossamer.ops.common.reports import NO_INFO, Info
from gossamer.ops.common.targets import Address
from gossamer.ops.copy.copy_checkpoint import Checkpoint, Position, Stream
from gossamer.ops.copy.rewrites import Rewrites
from gossamer.ops.copy.source_guard import ShardPosition, ranges_of, record_of
from gossamer.ops.data.dataset import DataError, PrintLine
from gossamer.ops.data.evictions import qualified
from gossamer.ops.data.replica_snapshot import next_line, send_options
from gossamer.ops.data.router import Request, RouterLink
from gossamer.ops.data.shards import data_shards
from gossamer.ops.restore.options import BackupRestoreOptions
from gossamer.ops.standby.audit import BY_SITE, audit
from gossamer.ops.standby.backlogs import enlarged_backlogs
from gossamer.ops.standby.copying import ROUND_S, StandbyCopy
from gossamer.ops.standby.definitions import remaining_losses
from gossamer.ops.standby.durability import make_durable
from gossamer.ops.standby.findings import Findings, login_warnings, restart_warnings
from gossamer.ops.standby.full_memory import evicted_since, eviction_counts
from gossamer.ops.standby.pair import (
    COPY_FIELDS,
    Pair,
    PairError,
    disconnect_clients,
    end_switchover,
    roles_of,
    store_active_role,
    stored_roles,
)
from gossamer.ops.standby.preconditions import check_switchover
from gossamer.ops.standby.progress import StoredProgress, layout_of
from gossamer.ops.standby.records import ACTIVE, STANDBY, Saved, Sent, record_key
from gossamer.ops.standby.remedies import Remedies
from gossamer.ops.standby.site import Site, StandbyChanged, Superseded, new_token, primary_names
from gossamer.ops.standby.upkeep import SHORT_OUTAGE_S, WriteRates, backlog_bytes

# One round applies every write. More are needed if the standby has refused a value; later ones only see keys expire.
DRAIN_ROUNDS: Final = 3
ATTEMPTS: Final = 4
RETRY_S: Final = 2.0


@dataclass
class Switched:
    active: str
    standby: str
    generation: int
    compared_keys: int = 0
    write_pause_s: float = 0.0
    evicted_keys: int = 0  # during the comparison


def outcome(pair: Pair) -> Switched:
    return Switched(str(pair.active), str(pair.standby), pair.standby.known_state.generation)


def checked_roles(first: Site, second: Site) -> tuple[Pair, bool]:
    """The roles, and whether an interrupted switchover has already taken effect. Raises PairError."""
    pair = roles_of(first, second)
    if not (pair.is_new() or pair.is_divided()) and pair.active.has_lost_records():
        status = Remedies(first, second).quoted(tool_command("standby status", pair.standby))
        raise PairError(f"{pair.active} was flushed or has lost its data; see {status}")
    if pair.is_new():
        raise PairError(f"{first} and {second} are no pair yet; start `gossamer standby run` first")
    for site in (first, second):
        if (heartbeat := site.owner_heartbeat()) and heartbeat.is_switching and site.has_live_owner():
            raise PairError("another switchover is running")
    if pair.is_divided():
        raise PairError.saying(pair.division_message(Remedies(first, second)))
    state = pair.active.known_state
    is_decided = state.role != ACTIVE or (not state.is_closing and pair.active.is_protected())
    return pair, is_decided


def switch_over(
    first: Site, second: Site, wanted: Site | None, options: BackupRestoreOptions, print_line: PrintLine
) -> Switched:
    """Raises one of FAILURES, Waiting or Superseded. `wanted` is the site that is to be active, if that was named."""
    pair, is_decided = checked_roles(first, second)
    was_interrupted = pair.is_switching() or is_decided
    closed: list[str] = []
    for attempts_left in reversed(range(ATTEMPTS)):
        try:
            if pair.is_switching() or is_decided:
                end_switchover(pair, print_line)
            elif not was_interrupted and pair.active is wanted and pair.standby.known_state.generation > 1:
                check_change(f"close the connections of the clients of {pair.standby}")
                closed = disconnect_clients(pair.standby) or [
                    f"closed the clients' connections to {pair.standby}"
                ]
            break
        except Superseded:  # `run` is doing the same, or has begun the opposite copy
            if not attempts_left:
                raise
            runtime.sleep(RETRY_S)
            first.read_marks()
            second.read_marks()
            pair = checked_roles(first, second)[0]
    if pair.active is wanted or (is_decided and wanted is None):
        print_line(f"{pair.active} is active")
        for line in closed:
            print_line(line)
        return outcome(pair)
    if not StoredProgress.of(pair.standby).was_complete:
        raise PairError(f"the first copy into {pair.standby} has not ended; see `gossamer standby status`")
    check_switchover(pair, options.allows_loss, print_line)
    check_change(f"compare the sites, stop the writes of {pair.active}, and open {pair.standby}")
    with enlarged_backlogs(pair, print_line):
        with closing(StandbyCopy(pair, options, Findings(print_line))) as copy:
            result = Switchover(copy).run()
        with suppress(Superseded):  # `run` has begun the opposite copy, and has marked that site
            pair.active.renew_marks()
        make_durable(pair.standby, print_line)
        pair.standby.confirm_open()
    return result


def create_backlog(link: RouterLink) -> None:
    """A server keeps its latest writes only once a replica has asked for them. The snapshot is not waited for."""
    if info_of(link, "replication").get("repl_backlog_active") != "0":
        return
    with Connection(link.address, link.access) as connection:
        send_options(connection, True)
        connection.send(["PSYNC", "?", -1])
        for _ in range(100):
            if info_of(link, "replication").get("repl_backlog_active") != "0":
                return
            if connection.has_bytes(ROUND_S) and (line := next_line(connection)[0]).startswith(b"-"):
                raise DataError(
                    f"{link.address} refuses replication: {line[1:].decode('latin-1')}", reply_cause(line[1:])
                )
    raise DataError(f"{link.address} does not begin a replication backlog")


class Switchover:
    def __init__(self, copy: StandbyCopy) -> None:
        self.copy, self.print_line = copy, copy.print_line
        self.old, self.new = copy.pair.active, copy.pair.standby
        self.nodes: dict[Site, list[Address]] = {}
        self.restart_warnings: list[str] = []
        self.evicted: dict[str, int] = {}  # by the new site, up to the checkpoint of step 4
        self.evicted_keys = 0  # by both sites, during the comparison
        copy.is_switching = True
        copy.rewrites = self.rewrites = Rewrites()

    def run(self) -> Switched:
        self.copy.start()
        self.copy.advance()
        rates = WriteRates(self.copy.shards.infos)
        compared_keys = self.compare()
        try:
            self.prepare(rates)
            self.print_line(f"stopping the writes of {self.old}")
            self.copy.mirror.synchronize()
            began_s = runtime.monotonic()
            self.drain()
            self.reverse()
        except Superseded:
            raise
        except BaseException:
            self.recover()
            raise
        pause_s = self.open(began_s)
        self.print_line(
            f"{self.new} is active, and {self.old} is its standby; writes stopped for {pause_s:.2f} s"
        )
        self.move_clients()
        if count := evicted_since(self.evicted, self.new.router.on_primaries(info_of).values()):
            self.print_line(
                f"warning: {self.new} has evicted {number_of(count, 'key')} since it got the last write"
            )
        generation = self.old.known_state.generation
        return Switched(
            str(self.new), str(self.old), generation, compared_keys, round(pause_s, 3), self.evicted_keys
        )

    def compare(self) -> int:
        self.print_line(f"comparing {self.old} with {self.new}")
        auditing = GrowingPool().submit(audit, self.copy)
        while not runtime.wait_for_futures([auditing], ROUND_S):
            self.copy.advance()
        count, _, self.evicted_keys = auditing.result()
        self.copy.rewrites = None
        verdict = qualified(self.rewrites.verdict(BY_SITE), self.evicted_keys)
        self.print_line(f"compared {number_of(count, 'key')}: {verdict}")
        copy = self.copy
        if missing := remaining_losses(
            copy.reading, copy.writing, copy.findings.losses, copy.advance, copy.indexes
        ).values():
            if not self.copy.options.allows_loss:
                raise DataError(f"not safe to switch: {'; '.join(missing)}")
            self.print_line(f"warning: {'; '.join(missing)}")
        copy.findings.set_warnings("indexes", copy.indexes.warnings)
        return count

    def prepare(self, rates: WriteRates) -> None:
        """Everything that can fail or take time, and does not need the writes to be stopped."""
        self.copy.reading.settle()
        self.copy.writing.settle()
        self.old.refresh()
        self.new.refresh()
        self.old.read()
        self.old.check_owner()
        self.old.claim(replace(self.copy.pair.active_state(), is_closing=True), admits=True)
        for site in (self.old, self.new):
            answers = site.protection.prepare(site.nodes())
            for address, node in answers.items():
                if site is self.old and node.is_protected is False and node.problem:
                    raise DataError(f"{address} cannot stop its writes: {node.problem}", node.cause)
                if node.is_protected is None:
                    self.print_line(
                        f"warning: `gossamer standby run` must change {address} later: {node.problem}"
                    )
            self.nodes[site] = [
                address
                for address, node in answers.items()
                if node.is_protected is not None or address in site.router.addresses
            ]
        for line in login_warnings(self.old.router, self.new.router):
            self.print_line(f"warning: {line}")
        self.new.router.on_primaries(create_backlog)
        shortest = rates.shortest(self.copy.shards.infos)
        sizes = [backlog_bytes(info) for info in self.new.router.on_primaries(info_of).values()]
        if shortest and shortest[1] and (size := min(filter(None, sizes), default=0)):
            if size / shortest[0] * shortest[1] < SHORT_OUTAGE_S:
                self.print_line(
                    f"warning: the replication backlog of {self.new} ({size_text(size)}) may be too short to reverse "
                    "the direction without a new copy; raise repl-backlog-size"
                )
        in_parallel(self.roles, (self.old, self.new))  # opens the connections
        self.old.now_ms()  # reads its clock

    def roles(self, site: Site) -> set[Address]:
        """The nodes that say that they are primaries."""

        def asked(link: RouterLink) -> Info:
            try:
                return info_of(link, "replication")
            except Unreachable, Refused:
                return NO_INFO

        with site.lock:
            infos = site.router.on_links(asked, self.nodes[site])
        statuses = dict(zip(self.nodes[site], map(ReplicationStatus, infos), strict=True))
        return {address for address, each in statuses.items() if each.is_primary and not each.is_handing_over}

    def drain(self) -> None:
        nodes = self.old.protection.protect(self.nodes[self.old])
        self.old.require(nodes, True, "cannot stop its writes")
        self.restart_warnings = restart_warnings(nodes)
        for _ in range(DRAIN_ROUNDS):
            self.copy.mirror.synchronize(discovers=False)
            if not self.copy.applier.stale:
                break
        self.copy.finish()
        expected = [set(router.addresses) for router in (self.copy.reading, self.copy.writing)]
        if in_parallel(self.roles, (self.old, self.new)) != expected:
            raise DataError("not safe to switch: a site is failing over; try again")

    def reverse(self) -> None:
        """Steps 4 and 5."""
        generation = self.old.known_state.generation + 1
        positions = self.end_positions()
        streams = [
            Stream(
                new_token(),
                each.slots,
                Position(each.history.replication_id, each.history.offset),
                0,
                index == 0,
            )
            for index, each in enumerate(positions)
        ]
        with self.copy.applier.lock:
            copied = self.copy.mirror.current()
        checkpoint = Checkpoint(streams, target=layout_of(self.old.router.system))
        checkpoint.libraries, checkpoint.indexes = copied.libraries, copied.indexes
        checkpoint.aliases, checkpoint.dictionaries = copied.aliases, copied.dictionaries
        saved = Saved(1, generation, checkpoint.encode().decode(), record_of(positions).decode())
        saved.complete_ms, saved.was_complete, saved.is_exact = self.old.now_ms(), True, True
        saved.primaries = primary_names(self.old.router.system)
        saved.evicted = eviction_counts(self.copy.shards.infos.values())
        saved.switch_evicted = self.evicted
        sent = Sent(1, generation, 0, {each.origin: list(each.position[:2]) for each in streams}, True)
        self.old.set_fields(self.old.slots, "saved", saved.encode(), "sent", sent.encode())
        state = replace(self.old.known_state, role=STANDBY, generation=generation, is_closing=False)
        self.old.write(replace(state, name=str(self.old), peer=str(self.new)), (b"report", b"reporter"))

    def end_positions(self) -> list[ShardPosition]:
        """The offsets of the standby's primaries. The write that follows each one selects database 0."""
        site = self.new
        assert self.copy.recorder is not None
        keys = {site.router.owners[slot]: record_key(slot) for slot in self.copy.recorder.slots}
        shards = [each for each in data_shards(site.router.system) if ranges_of(each)]
        if keys.keys() != {shard.primary.address for shard in shards}:
            raise DataError("not safe to switch: the standby is being resharded; try again")
        requests = {
            address: Request(0, key, [["MULTI"], ["INFO"], ["HSET", key, "switched", site.token], ["EXEC"]])
            for address, key in keys.items()
        }
        with site.lock:
            site.router.run_checked(list(requests.values()))
            site.wait_for_replicas()
        positions = []
        for shard in shards:
            address = shard.primary.address
            info = Info.parse(as_list(requests[address].replies[-1])[0], address)
            before = self.copy.mirror.info_snapshot.nodes.get(address, NO_INFO)
            if info.run_id != before.run_id or not ReplicationStatus(info).is_primary:
                raise DataError(f"not safe to switch: {address} has restarted or failed over; try again")
            self.copy.report_evictions(eviction_counts([before]), [info])
            self.evicted |= eviction_counts([info])
            history = info.history()
            positions.append(ShardPosition(str(address), ranges_of(shard), history, info.run_id or ""))
        return positions

    def open(self, began_s: float) -> float:
        """Step 6. Returns how long the writes were stopped."""
        state = replace(Pair(self.new, self.old).active_state(), owner=self.new.token)
        try:
            self.new.write(state, COPY_FIELDS)
            self.new.open(self.nodes[self.new])
        except (StandbyChanged, *FAILURES) as error:
            raise DataError(
                f"{self.old} is the standby now, but {self.new} is not open yet: {error}. Repeat this command, or "
                "`gossamer standby run` finishes it"
            ) from None
        pause_s = runtime.monotonic() - began_s
        for line in self.restart_warnings:
            self.print_line(f"warning: {line}")
        return pause_s

    def move_clients(self) -> None:
        closed = (
            f"closed the clients' connections to {self.old}; once their address leads to {self.new}, this command "
            f"with --to {self.new} closes those that have come back"
        )
        with suppress(Superseded):  # `run` has taken over, and closes those that write
            for line in disconnect_clients(self.old) or [closed]:
                self.print_line(line)

    def recover(self) -> None:
        """After a failure, open the site that the stored roles make the active one."""
        self.copy.close()
        for site in (self.old, self.new):
            site.set_admitted(False)
        try:
            if self.old.read() is not None and self.old.known_state.owner == self.old.token:
                with suppress(
                    Unreachable
                ):  # it cannot have been opened before the old site's role has changed
                    self.new.router.wait_limit_s = 0
                    self.new.read()
                pair = stored_roles(self.old, self.new)
                if not pair.is_divided():
                    store_active_role(pair)
                    self.print_line(f"{pair.active} accepts writes")
        except (Superseded, StandbyChanged, *FAILURES) as error:
            self.print_line(f"warning: no site may accept writes until you repeat this command: {error}")
