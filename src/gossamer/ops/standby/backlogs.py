"""Enlarges the replication backlogs for the time of a switchover.

The copy passes from `run` to `switchover` and back, and nothing reads the stream in between. Under heavy writes, a
default backlog lasts for less than that, so all keys would be copied again.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import size_text
from gossamer.ops.common.client import Connection, Refused, Unreachable
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.common.link_limits import BACKLOG, info_at
from gossamer.ops.common.quorum import number
from gossamer.ops.common.replication import NEAR_BYTES, ReplicationStatus
from gossamer.ops.common.reports import Info
from gossamer.ops.common.targets import Address
from gossamer.ops.common.waiting import attempts, growth_of, wait_for
from gossamer.ops.copy.copy_checkpoint import Position
from gossamer.ops.data.dataset import DataError, PrintLine
from gossamer.ops.standby.copying import HEARTBEAT_S
from gossamer.ops.standby.pair import Pair
from gossamer.ops.standby.progress import StoredProgress
from gossamer.ops.standby.site import Site

HANDOVER_S: Final = 20
MAX_BYTES: Final = 256 << 20


def stream_rate(info: Info) -> int:
    """The bytes that a primary sends to each replica in a second."""
    kib = number((info.get("instantaneous_output_repl_kbps") or "").partition(".")[0])
    return (kib << 10) // (info.number("connected_slaves") or 1)


def may_enlarge(info: Info, size_bytes: int) -> bool:
    """Not if keys could be evicted for it, nor before Redis 7, which empties a backlog to resize it."""
    limit_bytes, used_bytes = info.number("maxmemory"), info.number("used_memory") or 0
    has_room = not limit_bytes or used_bytes + 2 * size_bytes < limit_bytes
    is_smaller = 0 < (info.number("repl_backlog_size") or 0) < size_bytes
    return has_room and is_smaller and "mem_total_replication_buffers" in info


def resize(site: Site, address: Address, size_bytes: int) -> None:
    with Connection(address, site.target.access) as connection:
        connection.call("CONFIG", "SET", BACKLOG, size_bytes)


def await_checkpoint(pair: Pair, print_line: PrintLine) -> None:
    """Let a `run` that is far behind catch up, while it gains. The source keeps its writes only for its connection."""
    site, checked = pair.standby, pair.standby.known_state
    excesses: list[
        int
    ] = []  # of the writes that were sent, since `run` stores a checkpoint only once it has caught up
    print_line("waiting for the standby to catch up")
    gained = growth_of(lambda: excesses[0] - min(excesses))
    for _ in attempts(HANDOVER_S, HEARTBEAT_S, has_advanced=gained):
        state = site.read()
        if state is None or (state.role, state.generation) != (checked.role, checked.generation):
            raise DataError(f"the role of {site} has changed meanwhile; see `gossamer standby status`")
        primaries = pair.active.router.on_primaries(info_of).values()
        if not is_catching_up(site, primaries):
            return
        excesses.append(excess_bytes((StoredProgress.of(site).sent or {}).values(), primaries))


def is_catching_up(standby: Site, primaries: Iterable[Info]) -> bool:
    checkpoint = StoredProgress.of(standby).checkpoint
    positions = [each.position for each in checkpoint.streams] if checkpoint else []
    return excess_bytes(positions, primaries) > 0 and standby.has_live_owner()


def excess_bytes(positions: Iterable[Position], primaries: Iterable[Info]) -> int:
    """How much further behind these positions are than the primaries' backlogs safely allow."""
    offsets = {each.replication_id: each.offset for each in positions}
    total = 0
    for status in map(ReplicationStatus, primaries):
        if status.replication_id in offsets:
            allowed_bytes = max(NEAR_BYTES, (status.info.number("repl_backlog_size") or 0) // 4)
            total += max(0, status.offset - offsets[status.replication_id] - allowed_bytes)
    return total


@contextmanager
def enlarged_backlogs(pair: Pair, print_line: PrintLine) -> Iterator[None]:
    """After a block that has succeeded, the sizes are restored only once `run` reads from the new active site."""

    def restore(site: Site, address: Address, size_bytes: int) -> None:
        try:
            resize(site, address, size_bytes)
        except (Unreachable, Refused) as error:
            print_line(f"warning: {BACKLOG} was not set back to {size_bytes}: {error}")

    def is_read(address: Address) -> bool:
        now = info_at(address, new.target.access)
        return ReplicationStatus(now).stream_readers > ReplicationStatus(infos[new][address]).stream_readers

    old, new = pair.active, pair.standby
    infos = {site: site.router.on_primaries(info_of) for site in (old, new)}
    wanted_bytes = min(HANDOVER_S * sum(map(stream_rate, infos[old].values())), MAX_BYTES)
    enlarged: dict[Site, list[Address]] = {old: [], new: []}
    with ExitStack() as afterwards:
        for site, primaries in infos.items():
            for address, info in primaries.items():
                if may_enlarge(info, wanted_bytes):
                    with suppress(Refused):  # the switchover warns of a backlog that stays too short
                        resize(site, address, wanted_bytes)
                        afterwards.callback(restore, site, address, info.required_number("repl_backlog_size"))
                        print_line(
                            f"{address} has a {BACKLOG} of {size_text(wanted_bytes)} during the switchover"
                        )
                        enlarged[site].append(address)
        is_followed = any(enlarged.values()) and new.has_live_owner()
        if is_catching_up(new, infos[old].values()):
            await_checkpoint(pair, print_line)
        if is_followed and enlarged[old]:
            runtime.sleep(2 * HEARTBEAT_S)  # until `run` has stored a checkpoint within the larger backlog
        yield
        if is_followed:
            wait_for(lambda: all(map(is_read, enlarged[new])), HANDOVER_S)
