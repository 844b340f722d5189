"""Reads the CLUSTER SYNCSLOTS commands with which a primary notifies its replicas of an atomic slot migration."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from gossamer.ops.common.discovery import covered_slots


@dataclass
class MigrationEvent:
    name: bytes
    is_over: bool
    imported: set[int] = field(default_factory=set)  # the slots, if the event names those of an import
    drops_keys: bool = False  # replicas must delete what was imported
    is_valkey_protocol: bool = True


def slots_in(bounds: Sequence[bytes]) -> set[int]:
    """The slots of ranges given as first, last, first, last ..."""
    numbers = [int(bound) for bound in bounds if bound.isdigit()]
    return covered_slots(zip(numbers[::2], numbers[1::2], strict=False))


def migration_event(argv: Sequence[bytes]) -> MigrationEvent | None:
    match [word.upper() for word in argv[1:]]:
        case [b"SYNCSLOTS", b"ESTABLISH", b"SOURCE", _, b"NAME", name, b"SLOTSRANGE", *bounds]:
            return MigrationEvent(name, False, slots_in(bounds))
        case [b"SYNCSLOTS", b"FINISH", b"STATE", state, b"NAME", name, *_]:
            return MigrationEvent(name, True, drops_keys=state != b"SUCCESS")
        case [b"SYNCSLOTS", b"CONF", b"ASM-TASK", task]:  # Redis: id:source:target:operation:state:slots
            name, *rest = task.split(b":")
            is_over = not rest or not {b"COMPLETED", b"FAILED", b"CANCELED"}.isdisjoint(rest)
            bounds = rest[-1].replace(b"-", b" ").split() if b"IMPORT" in rest else []
            return MigrationEvent(name, is_over, slots_in(bounds), is_valkey_protocol=False)
    return None
