"""`gossamer standby promote` opens the standby without the other site; `rejoin` brings that site back as a standby."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field, replace
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.errors import NO_HINT
from gossamer.ops.common.guard import check_change
from gossamer.ops.data.dataset import PrintLine
from gossamer.ops.data.partitions import KeyLog
from gossamer.ops.data.removed_keys import NOWHERE, save_removed, write_live_keys
from gossamer.ops.standby.audit import comparing_job, in_batches
from gossamer.ops.standby.copying import is_worth_saving, log_names
from gossamer.ops.standby.durability import await_watchers, make_durable
from gossamer.ops.standby.marks import needs_mark
from gossamer.ops.standby.pair import (
    COPY_FIELDS,
    Pair,
    PairError,
    check_distinct,
    check_no_standby,
    disconnect_clients,
    may_be_standby_of,
    undecided,
    with_standby,
)
from gossamer.ops.standby.preconditions import check_rejoin, check_site
from gossamer.ops.standby.progress import StoredProgress
from gossamer.ops.standby.records import ACTIVE, FORMER, STANDBY, SiteState
from gossamer.ops.standby.remedies import Remedies, rejoin_command
from gossamer.ops.standby.site import Site, Superseded, new_token
from gossamer.ops.standby.status import INCONSISTENT, moment_text, repair_text, unreported_evictions

UNKNOWN_PEER: Final = "OTHER"
CLAIMS: Final = 5  # a copy that restarts may claim the site at the same moment


@dataclass
class Promoted:
    active: str
    generation: int
    complete_until: str | None = None
    complete_until_ms: int | None = None
    may_have_lost_s: float | None = None
    is_consistent: bool | None = None
    warnings: list[str] = field(default_factory=list)


def promote(site: Site, allows_loss: bool, print_line: PrintLine) -> Promoted:
    """Raises DataError."""
    saves_users = allows_loss or (site.state is not None and needs_mark(site.state))
    check_site(site, (), print_line if saves_users else None)
    if site.state is None:
        if not allows_loss:
            raise PairError(
                f"{site} is no standby, or has lost its role; --allow-loss makes it an active site"
            )
        return promote_without_role(site, print_line)
    if site.state.role == ACTIVE and not allows_loss:
        check_change(f"make sure that {site}, which is active already, accepts writes")
        site.follow_owner()
        if site.state.is_promoted or not site.has_lost_records():  # their loss warns the standby
            site.claim(replace(site.state, is_closing=False))
        site.open(site.live_nodes())
        print_line(f"{site} is active already, and accepts writes")
        return concluded(site, Promoted(str(site), site.state.generation), allows_loss, print_line)
    progress = StoredProgress.of(site)
    if site.state.role == FORMER and not allows_loss:
        raise PairError(
            f"{site} has none of the writes since {site.state.peer} was promoted; --allow-loss opens it anyway"
        )
    if site.has_lost_records() and not allows_loss:
        raise PairError(f"{site} has lost keys, including its records; --allow-loss opens it anyway")
    if site.state.role == STANDBY and not progress.was_complete and not allows_loss:
        raise PairError(
            f"the first copy into {site} has not ended, so it lacks keys; --allow-loss opens it anyway"
        )
    if site.state.role == ACTIVE:
        check_change(f"confirm {site} as the active site, without a standby")
        take_over(site)
        site.open(site.live_nodes())
        print_line(f"{site} stays active, and has no standby now")
        return concluded(site, Promoted(str(site), site.known_state.generation), True, print_line)
    losses = [*site.anchor().report().losses.values(), *unreported_evictions(site, progress)]
    peer_warning = f"{site.known_state.peer} may accept writes until `gossamer standby run` reaches it"
    announced = [*losses, *consistency_warnings(progress), peer_warning]
    for line in announced:
        print_line(f"warning: {line}")
    check_change(f"open {site} for writes. {loss_text(site, progress)}")
    print_line(f"opening {site}. {loss_text(site, progress)}")
    progress = take_over(site)
    site.open(site.live_nodes())
    result = Promoted(str(site), site.known_state.generation, is_consistent=progress.is_exact and not losses)
    if progress.complete_ms:
        result.complete_until, result.complete_until_ms = (
            moment_text(progress.complete_ms),
            progress.complete_ms,
        )
        result.may_have_lost_s = max(site.now_ms() - progress.complete_ms, 0) / 1000
    result.warnings += [*losses, *consistency_warnings(progress), peer_warning]
    print_line(f"{site} is active. {loss_text(site, progress)}")
    return concluded(site, result, allows_loss, print_line, announced)


def consistency_warnings(progress: StoredProgress) -> list[str]:
    if progress.is_repairing:
        return [repair_text(progress)]
    return [] if progress.is_exact else [INCONSISTENT]


def promote_without_role(site: Site, print_line: PrintLine) -> Promoted:
    """It begins a new pair, because its generation in the earlier one is unknown."""
    rejoin = Remedies(site).quoted(rejoin_command(UNKNOWN_PEER, site))
    warning = f"the other site may accept writes until you run {rejoin}"
    print_line(f"warning: {warning}")
    check_change(f"make {site} an active site")
    site.claim(SiteState(new_token(), 2, ACTIVE, str(site), UNKNOWN_PEER, is_promoted=True))
    site.spread((*COPY_FIELDS, b"heartbeat"))
    site.open(site.live_nodes())
    print_line(f"{site} is active")
    return concluded(
        site,
        Promoted(str(site), site.known_state.generation, warnings=[warning]),
        True,
        print_line,
        [warning],
    )


def concluded(
    site: Site, result: Promoted, allows_loss: bool, print_line: PrintLine, announced: Sequence[str] = ()
) -> Promoted:
    """`announced` are the warnings that were printed before the site was opened."""
    answering = site.protection.marks(site.nodes())
    if away := ", ".join(str(address) for address in site.nodes() if address not in answering):
        result.warnings.append(
            f"these replicas are away, and `gossamer standby run` must open them later: {away}"
        )
    for line in result.warnings:
        if line not in announced:
            print_line(f"warning: {line}")
    result.warnings += make_durable(site, print_line, is_required=not allows_loss)
    await_watchers(site)
    site.confirm_open()
    return result


def take_over(site: Site) -> StoredProgress:
    """Store the new role, and end the copy. Returns what the site had then."""
    for attempts_left in reversed(range(CLAIMS)):
        state = site.known_state
        promoted = SiteState(
            state.pair, state.generation + 1, ACTIVE, state.name, state.peer, is_promoted=True
        )
        try:
            site.claim(promoted)
            break
        except Superseded:
            if not attempts_left:
                raise
        site.read_marks()
    progress = StoredProgress.of(site, state.generation) if state.role == STANDBY else StoredProgress()
    site.spread((*COPY_FIELDS, b"heartbeat"))
    return progress


def loss_text(site: Site, progress: StoredProgress) -> str:
    if not progress.complete_ms:
        return "It is unknown which writes it has"
    age_s = max(site.now_ms() - progress.complete_ms, 0) / 1000
    return (
        f"It has every write up to {moment_text(progress.complete_ms)}; "
        f"those of the {age_s:.1f} s since then may be lost"
    )


@dataclass
class Rejoined:
    standby: str
    active: str
    saved_keys: int = 0
    file: str | None = None


def rejoin(old: Site, active: Site, directory: str, print_line: PrintLine) -> Rejoined:
    """Make a site with data of its own the standby. `gossamer standby run` then replaces that data."""
    check_distinct(old, active)
    state, ours = active.state, old.state
    if state is None or state.role != ACTIVE:
        raise PairError(f"{active} is not an active site; name the site that is to become the standby first")
    if ours is not None and ours.generation > state.generation:
        if ours.pair == state.pair and ours.role != FORMER:
            raise PairError(f"{old} has the newer data; name the site that is to become the standby first")
        if ours.role == ACTIVE and not state.is_promoted:  # a new standby has given it a new pair ID
            raise undecided(
                f"{old} is active in another pair, and has a later generation than {active}", old, active
            )
    if ours is not None and ours.pair == state.pair:
        if (ours.role, ours.generation) == (STANDBY, state.generation) and old.has_live_owner():
            print_line(f"{old} follows {active} already")
            return Rejoined(str(old), str(active))
    if not (state.is_promoted or may_be_standby_of(state, old)):
        check_no_standby(active)
    check_rejoin(Pair(active, old), directory, print_line)
    check_change(f"make {old} read-only, save the keys that {active} lacks, and make it the standby")
    former = SiteState(state.pair, state.generation, FORMER, str(old), str(active))
    old.claim(former)
    for address, node in old.protection.protect(old.nodes()).items():
        if node.is_protected is None and address in old.router.addresses:
            raise PairError(
                f"{address} may still accept writes ({node.problem}); run the same command again",
                node.cause,
                NO_HINT,
            )
        if node.is_protected is False:
            print_line(f"warning: {address} still accepts writes, which will be lost: {node.problem}")
    for line in disconnect_clients(old):
        print_line(line)
    result = save_own_keys(Pair(active, old), directory, print_line)
    old.spread((*COPY_FIELDS, b"heartbeat"))
    if active.read() is not None and active.has_lost_records():  # or the copy would take that for a new loss
        active.set_admitted(active.is_protected())  # it may have crashed before a switchover opened it
        active.write(replace(active.known_state), COPY_FIELDS)
    old.write(replace(old.known_state, role=STANDBY))
    with suppress(Superseded):  # `run` has begun to copy, and does the same
        old.renew_marks()
        if (now := active.read()) is not None and (now.is_promoted or now.peer != str(old)):
            active.write(with_standby(now, old))
    if active.read() is not None:  # an old snapshot would say that it has no standby which could be promoted
        active.follow_owner()
        make_durable(active, print_line)
    print_line(f"{old} is the standby of {active}; `gossamer standby run` copies the data")
    return result


def save_own_keys(pair: Pair, directory: str, print_line: PrintLine) -> Rejoined:
    result = Rejoined(str(pair.standby), str(pair.active))
    job = comparing_job(pair, print_line)
    job.stop = runtime.new_event()
    with job.reading, job.writing, closing(job.compare()) as comparison, closing(KeyLog()) as keys:
        for batch in in_batches((name, what, True) for name, what in comparison.differing_keys()):
            log_names(keys, [name for name, what, _ in batch if is_worth_saving(what)])

        def write(path: str) -> None:
            write_live_keys(job.writing, keys, print_line, path)
            result.saved_keys, result.file = keys.count, path

        if keys.count:
            reason = (
                f"{number_of(keys.count, 'key')} of {pair.standby} {'is' if keys.count == 1 else 'are'} missing "
                f"or different in {pair.active}"
            )
            save_removed(directory, reason, write, print_line, keys.count == 1)
            if directory == NOWHERE:
                print_line(f"warning: {reason}, and will be discarded")
        else:
            print_line(f"{pair.standby} has no key that {pair.active} lacks")
    return result
