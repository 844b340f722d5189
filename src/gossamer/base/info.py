"""Parses the reply to INFO or CLUSTER INFO, for the server, Sentinel and the tools.

Invariant: text that a client chose, such as an error name or a replica's announced address, never replaces a field.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from gossamer.base.copies import Copy

NUMBER_MAX: Final = (1 << 63) - 1
KEYS_MAX: Final = 1 << 60


def info_fields(text: str) -> dict[str, str]:
    """The fields by name. The first of two with the same name counts.

    Redis prints a replica's announced address unchecked, line breaks included. So nothing but replicas is read
    between the start of the first replica's entry and the end of the last one's.
    """
    lines = text.split("\n")  # splitlines() also splits at characters that error names may contain
    replicas_end = len(lines) - 1
    while replicas_end >= 0 and not ends_replica_entry(lines[replicas_end]):
        replicas_end -= 1
    fields: dict[str, str] = {}
    replicas = 0
    for number, line in enumerate(lines):
        name, colon, value = line.removesuffix("\r").partition(":")
        if is_numbered(name, "slave"):
            fields[f"slave{replicas}"] = value
            replicas += 1
        elif colon and not name.startswith("#") and (replicas == 0 or number > replicas_end):
            fields.setdefault(name, value)
    return fields


def ends_replica_entry(line: str) -> bool:
    _, found, rest = line.rpartition(",port=")
    return found != "" and ",state=" in rest and ":" not in rest


def is_numbered(name: str, prefix: str) -> bool:
    """Whether a field's name is the prefix and a number, like `db0`."""
    return name.startswith(prefix) and is_number(name[len(prefix) :])


def is_number(text: str) -> bool:
    return text.isascii() and text.isdigit() and len(text) <= 20


def number_in(fields: Mapping[str, str], name: str, default: int = 0) -> int:
    """A field as a number from 0 to NUMBER_MAX; `default` if it is missing, negative or not a number."""
    text = fields.get(name, "")
    return min(int(text), NUMBER_MAX) if is_number(text) else default


def subfields(text: str) -> dict[str, str]:
    """The parts of a value such as `keys=3,expires=0`. The last counts, since an announced address comes first."""
    parts: dict[str, str] = {}
    for part in text.split(","):
        name, equals, value = part.partition("=")
        if equals:
            parts[name] = value
    return parts


def databases_in(fields: dict[str, str]) -> list[int]:
    """The databases that hold keys."""
    return sorted([int(name[2:]) for name in fields if is_numbered(name, "db") and len(name) <= 11])


def key_count(fields: dict[str, str]) -> int:
    """The number of keys in all databases."""
    counts = [number_in(subfields(text), "keys") for name, text in fields.items() if is_numbered(name, "db")]
    return min(sum(counts), KEYS_MAX)


def copy_in(fields: dict[str, str]) -> Copy:
    """A server's key count and replication history."""
    shared = number_in(fields, "second_repl_offset") - 1
    return Copy(
        key_count(fields),
        fields.get("master_replid", ""),
        number_in(fields, "master_repl_offset"),
        fields.get("master_replid2", "") if shared >= 0 else "",
        max(shared, 0),
    )
