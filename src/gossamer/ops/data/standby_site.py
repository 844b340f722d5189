"""What a job that writes keys must know of a target that is a site of `gossamer standby`.

`standby/records.py` owns the format of the records. This module reads only the role and the number of records.
"""

from __future__ import annotations

import json
from contextlib import suppress
from dataclasses import dataclass

from gossamer.ops.common.advice import recommended, target_text
from gossamer.ops.common.client import pairs, text_of, unless_denied
from gossamer.ops.common.commands import tool_command
from gossamer.ops.data.dataset import ANCHOR_KEY, DataError, Scope
from gossamer.ops.data.destination import InfoSnapshot
from gossamer.ops.data.router import Request, SystemRouter
from gossamer.ops.data.surplus import held_keys


@dataclass
class TargetSite:
    router: SystemRouter
    records: int = 0
    active: str | None = None  # the other site, if this one is read-only

    @staticmethod
    def read(router: SystemRouter) -> TargetSite:
        """A target whose record the user may not read counts as no site."""
        site, request = TargetSite(router), Request(0, ANCHOR_KEY, [("HGETALL", ANCHOR_KEY)])
        with unless_denied():
            router.run_checked([request])
            fields = {name: text_of(value) for name, value in pairs(request.replies[0]).items()}
            with suppress(ValueError, KeyError, TypeError):  # `gossamer standby status` reports the damage
                site.records = len(json.loads(fields["slots"]))
                states = [json.loads(text) for name, text in fields.items() if name.startswith("state:")]
                state = max(states, key=lambda each: each["version"])
                site.active = None if state["role"] == "active" else state["peer"]
        return site

    def check_writable(self) -> None:
        if self.active is not None:
            promote = tool_command("standby promote", target_text(self.router.target))
            raise DataError(
                f"{self.router.target} is a read-only site of `gossamer standby`; write to the active site, "
                f"{self.active}, or first run {recommended(self.router.target.access, promote)}"
            )

    def key_count(self, infos: InfoSnapshot, db_index: int = -1) -> int:
        """Without the records."""
        count, in_first = infos.key_count(db_index), infos.key_count(0)
        if db_index > 0 or not self.records:
            return count
        if in_first > self.records:
            return count - self.records
        # A shard may lack its record, and must not count as empty because of that.
        others = {key for _, keys in held_keys(self.router, Scope((), 0)) for key in keys}
        return count - in_first + len(others)
