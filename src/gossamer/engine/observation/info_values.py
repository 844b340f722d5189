"""The values of INFO's fields: subsystems set them by name, and a section is written in the order of info_fields.py.

A set of sections is a mask of INFO_* bits. Each source of values declares the sections that it contributes to, and
runs only if one of them is requested.

Invariant: a value is visible only until the next begin(), so no reply shows a value left from an earlier request.
"""

from collections.abc import Callable
from typing import Final, final

from librt.strings import BytesWriter
from mypy_extensions import i64, mypyc_attr

from gossamer.base.compat import Compat
from gossamer.base.decimals import write_padded
from gossamer.base.intrinsics import is_interpreted, truncated, write_number, write_span
from gossamer.base.numbers import format_int, write_decimal
from gossamer.base.quoting import one_line
from gossamer.engine.observation.info_fields import SECTIONS, fields_of, section_of_field

SECTION_BITS: Final = {name: 2**place for place, name in enumerate(SECTIONS)}
INFO_ALL: Final = -1
INFO_SERVER: Final[i64] = SECTION_BITS[b"server"]
INFO_TLS: Final[i64] = SECTION_BITS[b"tls"]
INFO_CLIENTS: Final[i64] = SECTION_BITS[b"clients"]
INFO_MEMORY: Final[i64] = SECTION_BITS[b"memory"]
INFO_PERSISTENCE: Final[i64] = SECTION_BITS[b"persistence"]
INFO_THREADS: Final[i64] = SECTION_BITS[b"threads"]
INFO_STATS: Final[i64] = SECTION_BITS[b"stats"]
INFO_REPLICATION: Final[i64] = SECTION_BITS[b"replication"]
INFO_CPU: Final[i64] = SECTION_BITS[b"cpu"]
INFO_HOTKEYS: Final[i64] = SECTION_BITS[b"hotkeys"]
INFO_CLUSTER: Final[i64] = SECTION_BITS[b"cluster"]
INFO_ENGINES: Final[i64] = SECTION_BITS[b"scriptingengines"]
INFO_DEBUG: Final[i64] = SECTION_BITS[b"debug"]

LINE_END: Final = 0x0A0D


def write_fixed(out: BytesWriter, value: float, places: i64) -> None:
    """Append a number with 2, 3 or 6 decimal places, exactly as printf rounds it."""
    unit: i64 = i64(100) if places == 2 else i64(1000) if places == 3 else i64(1_000_000)
    scaled = value * float(unit)
    if 0.0 <= scaled < 1e13:
        units: i64 = truncated(scaled + 0.5)
        if (
            -0.49 < scaled - float(units) < 0.49
        ):  # near a tie, rounding errors in `scaled` could change the last digit
            write_decimal(out, units // unit)
            out.append(46)
            write_padded(out, units % unit, places)
            return
    out.write(format(value, f".{places}f").encode())


def fixed(value: float, places: i64, suffix: bytes = b"") -> bytes:
    """The text of write_fixed(), followed by a unit."""
    out = BytesWriter()
    write_fixed(out, value, places)
    write_span(out, suffix, 0, len(suffix))
    return out.getvalue()


def ratio(part: float, whole: float) -> bytes:
    return fixed(part / whole, 2) if part != 0.0 and whole != 0.0 else b"0.00"


def human_bytes(amount: int) -> bytes:
    """A size in INFO's human-readable format: 1.50M."""
    if amount < 1024:
        return b"0B" if amount == 0 else format_int(amount) + b"B"
    value = float(amount) / 1024.0
    power: i64 = 0
    while value >= 1024.0 and power < 4:
        value /= 1024.0
        power += 1
    return fixed(value, 2, b"KMGTP"[power : power + 1])


def is_same(one: bytes | int, other: bytes | int) -> bool:
    if isinstance(one, bytes):
        return isinstance(other, bytes) and one == other
    return isinstance(other, int) and one == other


@final
@mypyc_attr(acyclic=True)
class Slot:
    """Holds the value of one INFO field. Unrelated to cluster slots."""

    def __init__(self, name: bytes) -> None:
        self.name: bytes = name
        self.value: bytes | int = 0
        self.generation: i64 = -1  # the InfoFields.generation in which it was set
        self.line: bytes = b""  # kept until the value changes, which most never do
        self.default: bytes = b""  # the line if no value is set
        self.is_numbered: bool = False  # it begins a run of lines: slave0, slave1 and so on

    def format_line(self) -> bytes:
        out = BytesWriter()
        write_span(out, self.name, 0, len(self.name))
        out.append(58)
        value = self.value
        if isinstance(value, bytes):
            out.write(one_line(value, b"_"))
        elif -(1 << 61) < value < 1 << 61:
            write_decimal(out, i64(value))
        else:
            out.write(b"%d" % value)
        write_number(out, 2, LINE_END)
        self.line = out.getvalue()
        return self.line


@final
class InfoFields:
    """Field name -> value, for the sections that were last requested."""

    def __init__(self) -> None:
        self.sections: i64 = INFO_ALL
        self.generation: i64 = 0
        self.slots: dict[bytes, Slot] = {}
        # The slots in the order in which they were set. A request mostly repeats it, which saves the look-ups.
        self.order: list[Slot] = []
        self.position: i64 = 0  # in `order`
        self.layouts: dict[bytes, list[Slot]] = {}  # by section, for `compat`
        self.compat: Compat | None = None
        self.declared: i64 = INFO_ALL  # the sections that the InfoSource now running has declared

    def begin(self, sections: i64) -> None:
        """Forget all values."""
        self.sections = sections
        self.generation += 1
        self.position = 0

    def wants(self, sections: i64) -> bool:
        """Whether any of these sections is requested."""
        return self.sections & sections != 0

    def __setitem__(self, name: bytes, value: bytes | int) -> None:
        if is_interpreted():
            section = section_of_field(name)
            assert not section or self.declared & SECTION_BITS[section], f"undeclared section of {name!r}"
        at: i64 = self.position
        self.position += 1
        if at == len(self.order):
            self.order.append(self.slot_of(name))
        slot = self.order[at]
        if slot.name is not name:
            slot = self.order[at] = self.slot_of(name)
            slot.name = name
        if value is not slot.value and not is_same(value, slot.value):
            slot.value = value
            slot.line = b""
        slot.generation = self.generation

    def __getitem__(self, name: bytes) -> bytes | int:
        value = self.get(name)
        if value is None:
            raise KeyError(name)
        return value

    def get(self, name: bytes) -> bytes | int | None:
        slot = self.slot_of(name)
        return slot.value if slot.generation == self.generation else None

    def slot_of(self, name: bytes) -> Slot:
        slot = self.slots.get(name)
        if slot is None:
            slot = Slot(name)
            self.slots[name] = slot
        return slot

    def layout_of(self, section: bytes, compat: Compat) -> list[Slot]:
        if compat is not self.compat:
            self.compat = compat
            self.layouts = {}
        slots = self.layouts.get(section)
        if slots is None:
            slots = []
            for field in fields_of(section, compat):
                slot = self.slot_of(field.name.replace(b"*", b"0"))
                slot.default = b"" if field.default is None else slot.name + b":" + field.default + b"\r\n"
                slot.is_numbered = field.name.endswith(b"*")
                slots.append(slot)
            self.layouts[section] = slots
        return slots

    def write_section(self, out: BytesWriter, section: bytes, compat: Compat) -> None:
        """Append the lines of a section's fields."""
        for slot in self.layout_of(section, compat):
            is_set = slot.generation == self.generation
            line = slot.line if is_set else slot.default
            if is_set and len(line) == 0:
                line = slot.format_line()
            write_span(out, line, 0, len(line))
            if is_set and slot.is_numbered:
                self.write_following(out, slot.name[:-1])

    def write_following(self, out: BytesWriter, stem: bytes) -> None:
        """Append the lines of a run after its first."""
        number: i64 = 1
        while (slot := self.slots.get(stem + format_int(number))) is not None:
            if slot.generation != self.generation:
                return
            out.write(slot.line or slot.format_line())
            number += 1


@final
class InfoSource:
    """A callback that sets fields of the given sections."""

    def __init__(self, sections: i64, add_info_fields: Callable[[InfoFields], None]) -> None:
        self.sections: i64 = sections
        self.add_info_fields: Callable[[InfoFields], None] = add_info_fields
