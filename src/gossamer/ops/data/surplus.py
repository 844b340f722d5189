"""Finds and deletes what a target holds beyond a data set: keys, function libraries, indexes and dictionaries."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from functools import partial
from itertools import groupby, islice
from typing import Final, NamedTuple

from gossamer.ops.common.client import Word
from gossamer.ops.common.inquiries import databases_of
from gossamer.ops.common.progress import Progress
from gossamer.ops.common.scanning import SlotsKeepMoving, passes, scan
from gossamer.ops.data.dataset import KeyTally, Name, PrintLine, Scope, library_name
from gossamer.ops.data.extras import Commands, Extras
from gossamer.ops.data.indexes import drop_indexes, for_all_shards
from gossamer.ops.data.live_source import LiveSource
from gossamer.ops.data.partitions import KeyLog, seen_keys
from gossamer.ops.data.reader import DataReader
from gossamer.ops.data.router import Request, Router, RouterLink, SystemRouter, scan_page
from gossamer.ops.data.server_info import libraries_of, search_data_of, search_indexes_of
from gossamer.ops.data.shards import Layout, SlotsMoved
from gossamer.ops.topology.tracking import tracker_of

SCAN_KEYS: Final = 1000

Keys = tuple[int, list[bytes]]  # a database, and keys in it


class NodeDatabase(NamedTuple):
    """A database of one node. Unlike a plain connection, it can be scanned through lost connections."""

    node: Router
    db_index: int

    def scan(self, cursor: bytes, *options: Word) -> tuple[bytes, list[bytes]]:
        return scan_page(self.node.call(self.db_index, b"", "SCAN", cursor, *options), self.node.owners[0])


def held_keys(router: SystemRouter, scope: Scope) -> Iterator[Keys]:
    """Every key in the scope, at least once. If slots move meanwhile, the scan is repeated."""
    layout = Layout(router.target, router.connect)

    def read_layout() -> Layout:
        nonlocal layout
        layout = layout.current()
        return layout

    try:
        for _ in passes(read_layout, Layout.is_unchanged_in):
            for address in [shard.primary.address for shard in layout.shards]:
                with Router(address, router.access, router.connect) as node:
                    for db_index in filter(scope.covers_db, {0, *databases_of(node.link(address))}):
                        for keys in scan(NodeDatabase(node, db_index), count=SCAN_KEYS):
                            yield db_index, scope.selection.covered_keys(db_index, keys)
    except SlotsKeepMoving:
        raise SlotsMoved(layout.target) from None


def beyond(wanted: KeyLog, candidates: Iterable[Keys]) -> Iterator[Keys]:
    """The candidates that are not wanted, each once."""
    with seen_keys() as seen:
        for db_index, keys, _ in wanted.records():
            seen.unseen_keys(db_index, keys)
        for db_index, keys in candidates:
            if unseen := seen.unseen_keys(db_index, keys):
                yield db_index, unseen


def joined(batches: Iterable[Keys], size: int) -> Iterator[Keys]:
    """The same keys in batches of `size`, as far as their databases allow."""
    for db_index, group in groupby(batches, lambda batch: batch[0]):
        keys = (key for _, batch in group for key in batch)
        while batch := list(islice(keys, size)):
            yield db_index, batch


def delete_keys(router: Router, names: Iterable[Name]) -> None:
    router.run_checked([Request(db_index, key, [("DEL", key)]) for db_index, key in names])


def prune_libraries(
    router: Router, is_unwanted: Callable[[bytes], bool], is_dry_run: bool = False
) -> set[bytes]:
    """Delete the function libraries whose names are unwanted. Returns those names."""
    found: set[bytes] = set()

    def prune(link: RouterLink) -> None:
        for name in filter(is_unwanted, map(library_name, libraries_of(link))):
            found.add(name)
            if not is_dry_run:
                link.call("FUNCTION", "DELETE", name)

    router.on_primaries(prune)
    return found


def held_definitions(
    router: SystemRouter, progress: Progress, print_line: PrintLine
) -> dict[bytes, Commands]:
    """A system's indexes and dictionaries. No command lists aliases or dictionaries, so its snapshot is read."""
    if not any(router.on_primaries(search_data_of).values()):
        return {}
    whole = replace(router.target, seeds=tracker_of(router.target).seeds())  # not only a named replica
    parts = LiveSource(whole, print_line).parts()
    reader = DataReader(parts, Scope(), KeyTally(), progress)
    for _ in reader.batches():
        pass
    listed = {name for names in router.on_primaries(search_indexes_of).values() for name in names}
    return {b"index " + name: [[b"FT.CREATE", name]] for name in listed} | reader.extras.definitions()


def prune_definitions(
    router: SystemRouter, wanted: Extras, is_dry_run: bool, progress: Progress, print_line: PrintLine
) -> set[bytes]:
    """Drop the indexes and dictionaries that differ from the wanted ones. Returns those that are not wanted at all."""
    held = held_definitions(router, progress, print_line)
    definitions = wanted.definitions()
    for name, commands in held.items():
        if commands != definitions.get(name) and not is_dry_run:
            for_all_shards(router, partial(undefine, commands))
    return held.keys() - definitions.keys()


def undefine(commands: list[list[bytes]], link: RouterLink) -> None:
    for command, name, *terms in commands:
        if command == b"FT.CREATE":
            drop_indexes({name}, link)
        elif command == b"FT.DICTADD":
            link.select(0).call("FT.DICTDEL", name, *terms)
