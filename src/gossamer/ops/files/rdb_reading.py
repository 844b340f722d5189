"""Reads a snapshot from any source in one pass, for all tools that examine keys.

Owns the records before the keys (`Head`), the progress, and the error text for damage. Must not know what is
done with the keys.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Protocol

from gossamer.base.errors import CorruptError, UnsupportedError
from gossamer.base.limits import Limits
from gossamer.ops.common.console import print_error
from gossamer.ops.common.progress import Progress
from gossamer.ops.data.dataset import AUX_OMITTED
from gossamer.ops.data.extras import Extras, describe_trailing_data
from gossamer.ops.data.sources import Source
from gossamer.rdb.analysis.measure import KeyFilter, KeyStatsVisitor, Measurer
from gossamer.rdb.input import Input
from gossamer.rdb.reader import KeyAttributes, RawValueHandler, Reader, Visitor
from gossamer.rdb.transfer.entries import skip_value


class RdbToolError(Exception):
    """The request cannot be done; the text says why."""


@dataclass(frozen=True)
class Selection:
    """Which keys the user selected; by default, all. Patterns match from the beginning of a key."""

    databases: tuple[int, ...] = ()
    kinds: tuple[int, ...] = ()  # the KIND_ constants of measure.py
    patterns: tuple[bytes, ...] = ()
    not_patterns: tuple[bytes, ...] = ()
    filters: list[KeyFilter] = field(default_factory=list, compare=False)  # those that `key_filter` has made

    def key_filter(self, share: int = 0, shares: int = 1) -> KeyFilter | None:
        if self == Selection() and shares == 1:
            return None
        made = KeyFilter(
            list(self.databases),
            list(self.kinds),
            any_of(self.patterns) if self.patterns else None,
            any_of(self.not_patterns) if self.not_patterns else None,
            share,
            shares,
        )
        self.filters.append(made)
        return made

    def warn_if_empty(self, has_keys: bool = False) -> None:
        """Call this after reading. `has_keys`: another process has selected some."""
        if self != Selection() and not has_keys and not any(each.has_accepted for each in self.filters):
            print_error("warning: no key is selected by the filters")


def any_of(patterns: tuple[bytes, ...]) -> Callable[[bytes], re.Match[bytes] | None]:
    """Each pattern is compiled alone, so that its flags and group numbers stay its own."""
    matchers = [re.compile(pattern, re.DOTALL).match for pattern in patterns]
    if len(matchers) == 1:
        return matchers[0]
    return lambda key: next((found for match in matchers if (found := match(key))), None)


class FormatAwareHandler(Protocol):
    """A RawValueHandler that must know whether Valkey wrote the file."""

    is_valkey_file: bool


class Head(Visitor):
    """Tells a handler the format of a snapshot, and collects its function libraries and module data in `extras`."""

    def __init__(self, forms: FormatAwareHandler, extras: Extras | None = None) -> None:
        self.forms = forms
        self.extras = extras or Extras()

    def on_header(self, version: int, is_valkey: bool) -> None:
        self.forms.is_valkey_file = is_valkey

    def on_aux(self, name: bytes, value: bytes) -> None:
        if name == AUX_OMITTED:
            self.extras.omitted.add(value)

    def on_function(self, code: bytes) -> None:
        self.extras.add_library(code)

    def on_module_aux_data(self, module_type: bytes, data: bytes) -> None:
        self.extras.add_module_record(data)


class WriterHead(Head):
    """Makes a Measurer estimate the memory use of the server that wrote the snapshot."""

    forms: Measurer

    def on_header(self, version: int, is_valkey: bool) -> None:
        super().on_header(version, is_valkey)
        self.forms.is_valkey = is_valkey

    def on_aux(self, name: bytes, value: bytes) -> None:
        super().on_aux(name, value)
        self.forms.is_valkey |= name == b"valkey-ver"


class OneDatabase(RawValueHandler):
    """Passes on only the keys of the database that a server's address names."""

    def __init__(self, raw_handler: RawValueHandler, head: Head, db_index: int) -> None:
        self.raw_handler = raw_handler
        self.head = head
        self.db_index = db_index

    def handle_value(self, source: Input, key: bytes, attributes: KeyAttributes) -> None:
        if attributes.db_index == self.db_index:
            self.raw_handler.handle_value(source, key, attributes)
        else:
            skip_value(source, attributes.value_type, self.head.forms.is_valkey_file)


def read_source(source: Source, raw_handler: RawValueHandler, head: Head, progress: Progress) -> None:
    """Pass a whole snapshot through a RawValueHandler.

    Raises RdbToolError for damage, SourceError if reading fails.
    """
    if source.database >= 0:
        raw_handler = OneDatabase(raw_handler, head, source.database)
    with progress.showing(os.path.basename(source.name), source.size_bytes), source.open() as stream:
        reported_bytes = 0

        def read(size: int) -> bytes:
            nonlocal reported_bytes
            data = stream.read(size)
            progress.advance(stream.taken_bytes - reported_bytes)
            reported_bytes = stream.taken_bytes
            return data

        reader = Reader(Input(b"", read), head, Limits(), True, raw_handler)
        try:
            reader.read_all()
            if not source.is_live and (
                unread_data := source.unread_data or describe_trailing_data(reader.source)
            ):
                print_error(f"warning: {source.name}: {unread_data}")
                head.extras.continued.add(os.fsencode(source.name))
            read(1)  # reach the end, where live and compressed sources make their own checks
        except UnsupportedError as error:
            raise RdbToolError(f"{source.name}: {error.describe()}") from None
        except CorruptError as error:
            raise RdbToolError(
                f"{source.name}: damaged at offset {error.offset}: {error.reason} (see gossamer check-rdb)"
            ) from None


def measure_source(
    source: Source,
    visitor: KeyStatsVisitor,
    progress: Progress,
    keys: KeyFilter | None = None,
    in_detail: bool = False,
    server: str = "auto",
) -> None:
    """Call a visitor for every key. Sizes are those of `server`: "redis", "valkey", or "auto" for the file's writer."""
    measurer = Measurer(visitor, server == "valkey", in_detail, keys)
    read_source(source, measurer, WriterHead(measurer) if server == "auto" else Head(measurer), progress)
