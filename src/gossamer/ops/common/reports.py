"""What a server reported in reply to INFO or CONFIG GET. The tools read these replies only through this module.

Invariant: what a server does not report is unknown, never zero or off. Managed services and proxies leave out
fields and whole sections, so no read has a default: it returns None, or raises Unreported.
"""

from __future__ import annotations

import re
from collections.abc import ItemsView, Iterator, KeysView, Mapping
from functools import cached_property
from typing import Final, Self

from gossamer.base.copies import Copy
from gossamer.base.info import KEYS_MAX, NUMBER_MAX, databases_in, info_fields, is_number, subfields
from gossamer.ops.common.client import Refused, Reply, pairs, text_of
from gossamer.ops.common.targets import Address
from gossamer.resp.reply_reader import ErrorReply

NO_ADDRESS: Final = Address("", 0, "the server")
KEYSPACE_HEADING: Final = re.compile(r"\n# (?i:keyspace)\r*\n")


class Unreported(Refused):
    """A tool needs something that the server does not report. It counts as a denied command."""

    def __init__(self, address: Address, source: str, name: str) -> None:
        super().__init__(address, ErrorReply(f"its {source} has no {name}, which this tool needs".encode()))

    def is_denial(self) -> bool:
        return True


class Report:
    """Texts by name. It is false if it has none, as when the server did not answer."""

    source = "CONFIG GET"

    def __init__(self, fields: Mapping[str, str], address: Address = NO_ADDRESS) -> None:
        self._fields = fields
        self.address = address

    def get(self, name: str) -> str | None:
        return self._fields.get(name)

    def __getitem__(self, name: str) -> str:
        """Raises Unreported."""
        if name not in self._fields:
            raise self.lacks(name)
        return self._fields[name]

    def number(self, name: str) -> int | None:
        """None also if the text is negative or not a number."""
        text = self.get(name)
        return min(int(text), NUMBER_MAX) if text is not None and is_number(text) else None

    def required_number(self, name: str) -> int:
        """Raises Unreported."""
        if (number := self.number(name)) is None:
            raise self.lacks(name)
        return number

    def lacks(self, name: str) -> Unreported:
        return Unreported(self.address, self.source, name)

    def __contains__(self, name: object) -> bool:
        return name in self._fields

    def __iter__(self) -> Iterator[str]:
        return iter(self._fields)

    def __len__(self) -> int:
        return len(self._fields)

    def keys(self) -> KeysView[str]:
        return self._fields.keys()

    def items(self) -> ItemsView[str, str]:
        return self._fields.items()


def settings_in(reply: Reply, address: Address) -> Report:
    """Parse the reply to CONFIG GET."""
    return Report({name: text_of(value) for name, value in pairs(reply).items()}, address)


class Info(Report):
    """The fields of INFO or CLUSTER INFO."""

    source = "INFO"

    def __init__(
        self, fields: Mapping[str, str], address: Address = NO_ADDRESS, has_keyspace: bool = False
    ) -> None:
        """With `has_keyspace`, a database that is not listed is empty even if none is listed."""
        super().__init__(fields, address)
        self._has_keyspace_section = has_keyspace

    @cached_property
    def _databases(self) -> list[int]:
        return databases_in({name: "" for name in self._fields if "db" in name})

    @property
    def has_keyspace(self) -> bool:
        return self._has_keyspace_section or bool(self._databases)

    @classmethod
    def parse(cls, reply: Reply, address: Address) -> Self:
        text = text_of(reply)
        return cls(info_fields(text), address, has_keyspace_section(text))

    def completed(self, fields: Mapping[str, str], has_keyspace: bool = False) -> Info:
        """A copy with fields that other commands have given. Those of INFO count more."""
        return Info({**fields, **self._fields}, self.address, self.has_keyspace or has_keyspace)

    def parts(self, name: str) -> Info:
        """The parts of a field such as `db0:keys=3,expires=0`; none if there is no such field."""
        parts = Info(subfields(self.get(name) or ""), self.address)
        parts.source = f"INFO field {name}"
        return parts

    def growth_since(self, before: Info, name: str) -> int | None:
        now, earlier = self.number(name), before.number(name)
        return None if now is None or earlier is None else now - earlier

    def identifier(self, name: str) -> str | None:
        """A run ID or a replication ID. One of only zeros identifies nothing."""
        text = self.get(name)
        return text if text and text.strip("0") else None

    @property
    def run_id(self) -> str | None:
        return self.identifier("run_id")

    def has_restarted_since(self, before: Info) -> bool:
        """Whether there is evidence of a restart: another run ID or, without one, a count that has begun again."""
        if self.run_id or before.run_id:
            return self.run_id != before.run_id
        uptime_s, clients = (self.growth_since(before, name) for name in ("uptime_in_seconds", "client_id"))
        return (uptime_s is not None and uptime_s < 0) or (clients is not None and clients <= 0)

    def calls(self) -> dict[str, int] | None:
        """How often each command has run; None without command statistics."""
        names = [name for name in self if name.startswith("cmdstat_")]
        counts = {name.removeprefix("cmdstat_"): self.parts(name).number("calls") for name in names}
        known = {name: count for name, count in counts.items() if count is not None}
        return known if known and len(known) == len(counts) else None

    def database_counts(self, what: str = "keys") -> dict[int, int] | None:
        """One count of the keyspace section, for each database that has keys."""
        counts = {index: self.parts(f"db{index}").number(what) for index in self._databases}
        known = {index: count for index, count in counts.items() if count is not None}
        return known if self.has_keyspace and len(known) == len(counts) else None

    def databases(self) -> dict[int, int]:
        """The number of keys in each database that has any. Raises Unreported."""
        if (counts := self.database_counts()) is None:
            raise self.lacks("key counts (and DBSIZE and SCAN gave none)")
        return counts

    def key_count(self) -> int:
        """Raises Unreported."""
        return min(sum(self.databases().values()), KEYS_MAX)

    def known_key_count(self) -> int | None:
        return None if self.database_counts() is None else self.key_count()

    def history(self, keys: int = 0) -> Copy:
        """The replication history of the stream that the server sends. It is unknown without an offset."""
        replication_id, offset = self.identifier("master_replid"), self.number("master_repl_offset")
        if replication_id is None or offset is None:
            return Copy(keys)
        previous_id, following = self.identifier("master_replid2"), self.number("second_repl_offset")
        if previous_id is None or not following:
            return Copy(keys, replication_id, offset)
        return Copy(keys, replication_id, offset, previous_id, following - 1)

    def copy(self) -> Copy:
        """The history with the key count. Raises Unreported."""
        return self.history(self.key_count())


def has_keyspace_section(text: str) -> bool:
    return KEYSPACE_HEADING.search(f"\n{text}\n") is not None


NO_INFO: Final = Info({})
NO_SETTINGS: Final = Report({})


def release_of(fields: Info) -> list[int]:
    """The parts of a server's version; none if it does not report one."""
    version = fields.get("valkey_version") or fields.get("redis_version")
    return [int(part) for part in version.split(".") if part.isdecimal()] if version else []
