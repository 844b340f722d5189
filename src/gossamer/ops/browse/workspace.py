"""What one `gossamer browse` has open: its data sets (source.py), and the background jobs on them (jobs.py)."""

from __future__ import annotations

from typing import Final

from gossamer.ops.browse.channels import Subscription
from gossamer.ops.browse.jobs import Job, Jobs
from gossamer.ops.browse.scans.key_filter import ScanFilter
from gossamer.ops.browse.scans.key_scan import KeyScan
from gossamer.ops.browse.source import DataSource
from gossamer.ops.browse.text import BrowseError
from gossamer.ops.browse.transfer.recovery import Comparison
from gossamer.ops.common import runtime

SCANS_MAX: Final = 4
SUBSCRIPTIONS_MAX: Final = 32


class Workspace:
    def __init__(self, main: DataSource, backup: DataSource | None = None, separator: bytes = b":") -> None:
        self.id = runtime.token_hex(8)  # tells a page that another process now answers at its address
        self.main = main
        self.backup = backup
        self.separator = separator
        self.scans = Jobs[KeyScan](SCANS_MAX)
        # Deletion previews are separate from `scans`, so that edits add no keys to them.
        self.previews = Jobs[KeyScan](2)
        self.comparisons = Jobs[Comparison](2)
        self.changes = Jobs[Job](4)
        self.transfers = Jobs[Job](8)  # exports, uploads and the previews of imports
        self.subscriptions = Jobs[Subscription](SUBSCRIPTIONS_MAX)

    def source(self, name: str) -> DataSource:
        """The source that the page calls `backup`, or else the main one."""
        source = self.backup if name == "backup" else self.main
        if source is None:
            raise BrowseError("No backup is open: start `gossamer browse` with --backup.")
        source.check_ready()
        return source

    def scan(self, source: DataSource, wanted: ScanFilter, is_fresh: bool, renews: bool) -> KeyScan:
        """The scan for a filter. An existing one is reused, unless `is_fresh`, or `renews` and it is outdated."""
        with self.scans.lock:
            scan = self.scans.find(lambda each: each.source is source and each.filter == wanted)
            if scan is not None and not is_fresh and not (renews and scan.is_outdated()):
                return scan
            if scan is not None:
                self.scans.drop(scan)
            scan = self.scans.start(KeyScan(source, wanted, self.separator))
        scan.wait_for_rows()
        return scan

    def subscription(self, source: DataSource, pattern: bytes, known_id: str) -> Subscription:
        """The subscription that a page knows, or a new one if that was abandoned."""
        with self.subscriptions.lock:
            for each in self.subscriptions.all():
                if each.state == "stopped":
                    self.subscriptions.drop(each)
            if known := self.subscriptions.find(lambda each: each.id == known_id):
                return known
            if sum(not each.ended.is_set() for each in self.subscriptions.all()) >= SUBSCRIPTIONS_MAX:
                raise BrowseError(f"{SUBSCRIPTIONS_MAX} pages are subscribed already; close one of them.")
            return self.subscriptions.start(Subscription(source, pattern))

    def key_changed(self, db_index: int, key: bytes) -> None:
        for scan in self.scans.all():
            if scan.source is self.main:
                scan.update(db_index, key)

    def keys_changed(self) -> None:
        for scan in self.scans.all():
            if scan.source is self.main:
                self.scans.drop(scan)

    def close(self) -> None:
        for jobs in (
            self.scans,
            self.previews,
            self.comparisons,
            self.changes,
            self.transfers,
            self.subscriptions,
        ):
            jobs.close()
        for source in filter(None, (self.main, self.backup)):
            source.close()
