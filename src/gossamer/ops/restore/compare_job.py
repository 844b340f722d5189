"""`gossamer compare`: opens both sides, and gives the output and the exit status. It takes a restore's options."""

from __future__ import annotations

from contextlib import ExitStack, closing
from dataclasses import replace
from typing import Final

from gossamer.base.quoting import quote
from gossamer.ops.backup.origins import NEWEST_SNAPSHOT, Choice, may_be_store, parts_of
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.console import print_error, print_line
from gossamer.ops.common.outcome import Document
from gossamer.ops.common.progress import Progress, duration_text
from gossamer.ops.common.targets import Access, parse_target
from gossamer.ops.data.compare import SHORT_NAMES, Comparison
from gossamer.ops.data.dataset import (
    DataError,
    Name,
    PrintLine,
    Scope,
    loss_documents,
    loss_lines,
)
from gossamer.ops.data.destination import InfoSnapshot
from gossamer.ops.data.evictions import qualified
from gossamer.ops.data.locations import Kind, locate
from gossamer.ops.data.server_clock import CLOCK_TOLERANCE_MS, warn_of_clocks
from gossamer.ops.data.sides import Side, common_shard, live_side
from gossamer.ops.restore.busy_keys import settle_busy_keys
from gossamer.ops.restore.options import BackupRestoreOptions
from gossamer.ops.restore.report import warn_of_empty_selection
from gossamer.rdb.loss import Loss
from gossamer.rdb.transfer.conversion import Losses

DIFFERENT: Final = 3  # the exit status


def run_compare(
    words: tuple[str, str],
    access: Access,
    options: BackupRestoreOptions,
    rounds: int,
    document: Document | None,
    progress: Progress,
    lists_keys: bool = False,
) -> int:
    stores = [word for word in words if may_be_store(word)]
    if not stores and (options.key or options.system):
        raise DataError("neither side is a backup store, which --system and --key-file need")
    # --to applies to one side: the first store, or else the first append-only file.
    histories = stores or [word for word in words if locate(word).kind is Kind.AOF]
    if not histories and options.to_ms != NEWEST_SNAPSHOT:
        raise DataError("neither side is a backup store or has an append-only file, which --to needs")
    scope = options.scope()
    options = replace(options, allows_shrink=True, allows_loss=True)  # a comparison replaces nothing
    shard = None
    servers = {
        word: parse_target(location.text, access)
        for word in words
        if word not in stores and (location := locate(word)).kind is Kind.SERVER
    }
    if all(word in servers for word in words):
        shard = common_shard(servers[words[0]], servers[words[1]])
    with ExitStack() as resources:

        def side(word: str, keys: Scope, choice: Choice) -> Side:
            if word in servers:
                return resources.enter_context(live_side(servers[word], keys, print_error, shard=shard))
            choice = choice if word in histories else Choice(replay_server=choice.replay_server)
            return Side(parts_of(word, access, choice, print_error))

        source = side(words[0], scope, options)
        choice = replace(options, to_ms=NEWEST_SNAPSHOT) if words[0] in histories else options
        target = side(words[1], scope.in_target(), choice)
        if source.router and target.router and scope.db == scope.in_target().db:
            if InfoSnapshot(source.router).processes() & InfoSnapshot(target.router).processes():
                print_error("warning: both sides are the same system, so it is compared with itself")
        if source.router:
            scope = scope.for_one_database({index for part in source.parts for index in part.databases or ()})
        comparison = resources.enter_context(
            closing(Comparison(source, target, scope, options.ttl, progress))
        )
        warn_of_clocks(comparison.clocks, print_error)
        comparison.scan()
        comparison.recheck(rounds, lambda: settle_busy_keys(comparison, print_error))
        differences = comparison.differences(on_key=print_key if lists_keys else None)
        evictions = comparison.evictions()
    for eviction in evictions:
        print_error(f"warning: {eviction} during the comparison")
    evicted_keys = sum(each.keys for each in evictions)
    if not (comparison.source_keys or comparison.target_keys):
        warn_of_empty_selection(options)
    if document is not None:
        document.update(comparison_document(comparison, differences), evicted_keys=evicted_keys)
    else:
        print_comparison(comparison, differences, evicted_keys, print_error if lists_keys else print_line)
    return DIFFERENT if differences.counts else 0


def print_key(name: Name, what: Loss) -> None:
    print_line(f"{SHORT_NAMES[what]} {name[0]} {quote(name[1]).decode('ascii')}")


def print_comparison(
    comparison: Comparison, differences: Losses, evicted_keys: int, print_line: PrintLine
) -> None:
    print_line(
        f"source {number_of(comparison.source_keys, 'key')}, target {number_of(comparison.target_keys, 'key')}"
    )
    if comparison.expired:
        print_line(
            f"{number_of(comparison.expired, 'key is', 'keys are')} on one side only because "
            f"{'it has' if comparison.expired == 1 else 'they have'} expired"
        )
    if comparison.settled:
        print_line(
            f"{number_of(comparison.settled, 'key')} changed meanwhile and "
            f"{'was' if comparison.settled == 1 else 'were'} equal when rechecked"
        )
    if (shift_ms := abs(comparison.shift_ms)) > CLOCK_TOLERANCE_MS:
        side = "target" if comparison.shift_ms > 0 else "source"
        print_line(f"keys expire {duration_text(shift_ms / 1000)} later in the {side}, as after a restore")
    for line in loss_lines(differences):
        print_line(line)
    if comparison.maybe_expired:
        print_line(
            f"{comparison.maybe_expired} of these keys may have expired, but a restore would have renewed their "
            "TTLs; --ttl keep judges them by their original times"
        )
    print_line("NOT EQUAL" if differences.counts else qualified("equal", evicted_keys))


def comparison_document(comparison: Comparison, differences: Losses) -> Document:
    return {
        "equal": not differences.counts,
        "source_keys": comparison.source_keys,
        "target_keys": comparison.target_keys,
        "expired": comparison.expired,
        "equal_when_rechecked": comparison.settled,
        "expiry_shift_ms": comparison.shift_ms,
        "differences": loss_documents(differences),
    }
