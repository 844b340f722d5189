"""`gossamer rdb`: runs the report and the exports from beginning to end.

Owns the steps from the sources to the output. Must not know how arguments are parsed.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from dataclasses import dataclass
from tempfile import SpooledTemporaryFile
from typing import Final

from gossamer.ops.common.console import print_error, print_line, printable
from gossamer.ops.common.outcome import Document
from gossamer.ops.common.progress import Progress
from gossamer.ops.common.whole_file import WholeFile
from gossamer.ops.data.dataset import loss_lines
from gossamer.ops.data.extras import Extras
from gossamer.ops.data.snapshot_file import LOST_FUNCTIONS, writing
from gossamer.ops.data.sources import Source
from gossamer.ops.files.rdb_reading import Head, RdbToolError, Selection, measure_source, read_source
from gossamer.ops.files.rdb_report import KEYS, report_lines, report_object, spelled_cell
from gossamer.ops.files.rdb_summary import ReportRequest, summarize
from gossamer.rdb.analysis.elements import ElementReader
from gossamer.rdb.analysis.memory_table import MemoryTable
from gossamer.rdb.analysis.text import (
    DiffText,
    JsonText,
    KeysText,
    KeyValsText,
    ProtocolText,
    TextVisitor,
    Write,
)
from gossamer.rdb.input import Input
from gossamer.rdb.reader import KeyAttributes, RawValueHandler
from gossamer.rdb.transfer.conversion import Losses
from gossamer.rdb.transfer.entries import skip_value

BUFFER_BYTES: Final = 1 << 18


@dataclass(frozen=True)
class TextRequest:
    """Which of rdbtools' commands to run, and how."""

    command: str
    selection: Selection = Selection()
    escape: str = ""
    least_bytes: int = 0
    largest: int = 0
    expires: bool = True
    later_s: int = 0
    server: str = "auto"
    allows_loss: bool = False


class Output:
    """Standard output or a file. For a terminal, bytes are made printable first: they are untrusted."""

    def __init__(self, path: str = "") -> None:
        self.path = path
        self.file = WholeFile(path) if path else None
        self.is_terminal = not path and sys.stdout.isatty()
        self.pieces: list[bytes] = []
        self.size = 0

    def write(self, data: bytes) -> None:
        self.pieces.append(data)
        self.size += len(data)
        if self.size >= BUFFER_BYTES:
            self.flush()

    def flush(self) -> None:
        data = b"".join(self.pieces)
        if self.is_terminal:
            text = data.decode("utf-8", "backslashreplace")
            data = "\n".join([printable(line.rstrip("\r")) for line in text.split("\n")]).encode()
        with writing(self.path or "standard output"):
            (self.file or sys.stdout.buffer).write(data)
            sys.stdout.buffer.flush()
        self.pieces = []
        self.size = 0

    def __enter__(self) -> Output:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        """Flush and finish the output. After an error, an existing file of that name is left unchanged."""
        if self.file is None:
            self.flush()
        elif kind is not None:
            self.file.abandon()
        else:
            with writing(self.path), self.file:
                self.flush()


class KeysOnlyHandler(RawValueHandler):
    """Passes only the keys to a text visitor, and skips the values."""

    def __init__(self, text: TextVisitor, selection: Selection) -> None:
        self.text = text
        self.keys = selection.key_filter()
        self.is_valkey_file = False

    def handle_value(self, source: Input, key: bytes, attributes: KeyAttributes) -> None:
        if self.keys is None or self.keys.accepts(key, attributes):
            self.text.begin(key, 0, attributes)
        skip_value(source, attributes.value_type, self.is_valkey_file)


def text_format(request: TextRequest, write: Write) -> TextVisitor:
    if request.command == "protocol":
        return ProtocolText(write, request.escape, request.expires, request.later_s)
    if request.command == "json":
        first_database = min(request.selection.databases, default=0)
        return JsonText(write, request.escape, lambda: SpooledTemporaryFile(1 << 20), first_database)
    formats = {"diff": DiffText, "justkeys": KeysText, "justkeyvals": KeyValsText}
    return formats[request.command](write, request.escape)


def write_text(sources: Sequence[Source], request: TextRequest, output: Output, progress: Progress) -> None:
    """Write the keys of all snapshots in one of rdbtools' formats."""
    if request.command == "memory":
        table = MemoryTable(
            output.write, lambda key: spelled_cell(key, request.escape), request.least_bytes, request.largest
        )
        for source in sources:
            measure_source(source, table, progress, request.selection.key_filter(), True, request.server)
        table.end()
        return
    text = text_format(request, output.write)
    try:
        write_keys(sources, request, text, progress)
    finally:
        text.flush()


def write_keys(
    sources: Sequence[Source], request: TextRequest, text: TextVisitor, progress: Progress
) -> None:
    extras = Extras()
    for source in sources:
        raw_handler: KeysOnlyHandler | ElementReader
        if request.command == "justkeys":
            raw_handler = KeysOnlyHandler(text, request.selection)
        else:
            raw_handler = ElementReader(text, request.selection.key_filter())
        try:
            read_source(source, raw_handler, Head(raw_handler, extras), progress)
        finally:
            text.end_snapshot()
    text.finish()
    if isinstance(text, ProtocolText):
        write_extras(text, extras, request)


def write_extras(text: ProtocolText, extras: Extras, request: TextRequest) -> None:
    """Write function libraries and search indexes as commands, unless only some keys are exported."""
    is_whole = request.selection == Selection()
    for line in loss_lines(text.notes):
        print_error(f"note: {line}")
    losses = Losses()
    extras.report(losses, carries_modules=False, carries_definitions=is_whole)
    for commands in extras.definitions().values() if is_whole else ():
        for argv in [[b"SELECT", b"0"], *commands]:
            text.emit(argv)
    for name, code in extras.libraries.items():
        if is_whole:
            text.emit([b"FUNCTION", b"LOAD", b"REPLACE", code])
        else:
            losses.add(LOST_FUNCTIONS, name)
    for line in loss_lines(losses):
        if is_whole and not request.allows_loss:
            raise RdbToolError(f"commands cannot carry {line} (--allow-loss accepts it)")
        print_error(f"left out: {line}")


def report(
    sources: Sequence[Source],
    request: ReportRequest,
    sections: Sequence[str],
    document: Document | None,
    page: str,
    progress: Progress,
    jobs: int,
) -> None:
    """Print the report, or put it into `document`. With `page`, write it as a web page."""
    found = summarize(sources, request, progress, jobs)
    request.selection.warn_if_empty(found.total[KEYS] > 0)
    if page:
        from gossamer.ops.files.rdb_page import page_of

        try:
            with WholeFile(page) as file:
                file.write(page_of(found).encode())
        except OSError as error:
            raise RdbToolError(f"{page}: {error.strerror}") from None
    if document is not None:
        document.update(report_object(found))
    else:
        for line in report_lines(found, sections, request.largest):
            print_line(line)
        if page:
            print_line("")
            print_line(f"the page is {page}")
