"""Turns the serialized forms of Java's common classes into plain values. Any other object shows its fields."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from datetime import date, datetime, timedelta
from decimal import Decimal
from typing import Any, Final, NamedTuple
from uuid import UUID

from gossamer.ops.browse.decoders.structures import (
    Annotated,
    Cursor,
    Number,
    Pairs,
    Sequenced,
    Symbol,
    pairs_of,
)

EPOCH: Final = datetime(1970, 1, 1)
MAGNITUDE_MAX_BYTES: Final = 64  # many numbers can refer to one magnitude
BOXED: Final = "Boolean Byte Character Double Float Integer Long Short"
MAPS: Final = "HashMap Hashtable TreeMap EnumMap IdentityHashMap"
LISTS: Final = "ArrayList LinkedList ArrayDeque HashSet PriorityQueue concurrent.CopyOnWriteArrayList"


class ClassData(NamedTuple):
    """What one class in an object's hierarchy wrote. `data` and `objects` come from its own method."""

    name: str
    fields: list[tuple[str, Any]]
    data: bytes
    objects: list[Any]

    def field(self, name: str, kind: type) -> Any:
        if not isinstance(value := dict(self.fields).get(name), kind):
            raise ValueError(name)
        return value


def object_of(members: Pairs, parts: list[ClassData]) -> object:
    """The value of an object whose class is the label of `members`. If it is no plain value, it is `members`."""
    uses = Counter(name for part in parts for name, _ in part.fields)  # a subclass may hide a field
    for index, part in enumerate(parts):
        if (value := plain_value(part, members.label)) is None:
            members += [
                (f"{name} ({part.name})" if uses[name] > 1 else name, each) for name, each in part.fields
            ]
            members += [
                (name, each) for name, each in (("(data)", part.data), ("(objects)", part.objects)) if each
            ]
        elif not (members or any(map(has_content, parts[index + 1 :]))) and members.label.startswith("java."):
            members.replacement = value
            return value
        else:  # a subclass may have fields of its own
            members.append((f"({part.name})", value))
    return members


def has_content(part: ClassData) -> bool:
    """Whether a subclass adds to a value, as the defaults of Properties do. A map's `accessOrder` does not."""
    fields = [name for name, value in part.fields if value is not None and name != "accessOrder"]
    return bool(fields or part.data or part.objects)


def plain_value(part: ClassData, label: str) -> object:
    """None if the class is unknown, or its data is not in the expected form."""
    if part.name in CONVERTERS:
        with suppress(ValueError, OverflowError):
            return CONVERTERS[part.name](part, label)
    return None


def big_integer(part: ClassData, _: str) -> int:
    if len(magnitude := part.field("magnitude", bytes)) > MAGNITUDE_MAX_BYTES:
        raise OverflowError
    return int(part.field("signum", int)) * int.from_bytes(magnitude)


def big_decimal(part: ClassData, _: str) -> Number:
    if abs(scale := part.field("scale", int)) > 1 << 31:
        raise OverflowError
    return Number(Decimal(f"{part.field('intVal', int)}E{-scale}"))


def uuid(part: ClassData, _: str) -> Symbol:
    high, low = (part.field(name, int) % (1 << 64) for name in ("mostSigBits", "leastSigBits"))
    return Symbol(UUID(int=high << 64 | low))


def legacy_date(part: ClassData, _: str) -> Annotated:
    at_ms = Cursor(part.data).signed(8)
    return Annotated(at_ms, f"{(EPOCH + timedelta(milliseconds=at_ms)).isoformat(' ', 'milliseconds')} UTC")


def immutable_collection(part: ClassData, _: str) -> object:
    """The result of List.of, Set.of or Map.of."""
    tag = part.field("tag", int) & 0xFF
    if tag == 3:
        return pairs_of(part.objects, "java.util.Map")
    return Sequenced("java.util.Set" if tag == 2 else "java.util.List", part.objects)


def local_date(cursor: Cursor) -> str:
    return date(cursor.signed(4), cursor.unsigned(1), cursor.unsigned(1)).isoformat()


def local_time(cursor: Cursor) -> str:
    """Hour, minute, second and nanosecond. If the rest is zero, the last one written is inverted."""
    parts = [0, 0, 0]
    for index in range(3):
        parts[index] = cursor.signed(1)
        if parts[index] < 0:
            parts[index] = ~parts[index]
            return "{:02}:{:02}:{:02}".format(*parts)
    return "{:02}:{:02}:{:02}.{:09}".format(*parts, cursor.unsigned(4))


def time_value(part: ClassData, _: str) -> object:
    """A class of java.time, which the first byte names."""
    cursor = Cursor(part.data)
    kind = cursor.unsigned(1)
    if kind in (1, 2):
        seconds, nanoseconds = cursor.signed(8), cursor.unsigned(4)
        exact = Number(f"{Decimal(f'{seconds * 10**9 + nanoseconds}E-9'):f}".rstrip("0").rstrip("."))
        return Annotated(exact, "seconds" if kind == 1 else f"{EPOCH + timedelta(seconds=seconds)} UTC")
    if kind in (3, 4):
        return Symbol(local_date(cursor) if kind == 3 else local_time(cursor))
    if kind not in (5, 6, 10):
        raise ValueError(kind)
    text = f"{local_date(cursor)}T{local_time(cursor)}"
    if kind == 5:
        return Symbol(text)
    quarters = cursor.signed(1)
    offset_s = cursor.signed(4) if quarters == 127 else quarters * 900
    hours, seconds = divmod(abs(offset_s), 3600)
    text += f"{'-' if offset_s < 0 else '+'}{hours:02}:{seconds // 60:02}" + f":{seconds % 60:02}" * bool(
        seconds % 60
    )
    return Symbol(f"{text}[{cursor.take(cursor.unsigned(2)).decode()}]" if cursor.skip(b"\x07") else text)


CONVERTERS: Final[dict[str, Callable[[ClassData, str], object]]] = {
    **{f"java.lang.{name}": lambda part, _: part.field("value", object) for name in BOXED.split()},
    **{f"java.util.{name}": lambda part, label: pairs_of(part.objects, label) for name in MAPS.split()},
    **{f"java.util.{name}": lambda part, label: Sequenced(label, part.objects) for name in LISTS.split()},
    # The first object is the comparator.
    "java.util.TreeSet": lambda part, label: Sequenced(label, part.objects[1:]),
    # Two nulls mark the end.
    "java.util.concurrent.ConcurrentHashMap": lambda part, label: pairs_of(part.objects[:-2], label),
    "java.util.CollSer": immutable_collection,
    "java.util.Date": legacy_date,
    "java.util.UUID": uuid,
    "java.math.BigInteger": big_integer,
    "java.math.BigDecimal": big_decimal,
    "java.time.Ser": time_value,
}
