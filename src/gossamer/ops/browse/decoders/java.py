"""Reads the structure of a stream of Java's ObjectOutputStream. No class is loaded.

The grammar is in chapter 6 of the Java Object Serialization Specification:

    stream:  ac ed 00 05 | contents: objects, blocks of primitive data, and resets of the numbering
    object:  73 | class | for each class from the topmost: its fields' values, then what its writeObject added
    class:   72 | name | serialVersionUID | flags | fields | annotation | superclass

Strings, classes and objects are numbered as they appear, and `71 | number` refers to one.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import Any, Final

from gossamer.ops.browse.decoders.java_classes import ClassData, object_of
from gossamer.ops.browse.decoders.structures import (
    NAME_MAX_CHARACTERS,
    Annotated,
    Cursor,
    Noted,
    Pairs,
    Sequenced,
    Symbol,
    single_precision,
)

JAVA: Final = re.compile(rb"\xac\xed\x00\x05")
NULL, REFERENCE, CLASS_DESCRIPTION, OBJECT, STRING, ARRAY, CLASS, BLOCK = range(0x70, 0x78)
END_BLOCK, LONG_BLOCK, LONG_STRING, PROXY_DESCRIPTION, ENUM = b"\x78", 0x7A, 0x7C, 0x7D, 0x7E
RESET: Final = b"\x79"
FIRST_HANDLE: Final = 0x7E0000
HAS_WRITE_METHOD, IS_EXTERNALIZABLE, HAS_BLOCKS = 0x01, 0x04, 0x08
CLASSES_NAMED_MAX: Final = 5
INTEGER_BYTES: Final = {"B": 1, "S": 2, "I": 4, "J": 8}
TYPE_NAMES: Final = dict(
    zip("BCDFIJSZ", "byte char double float int long short boolean".split(), strict=True)
)


@dataclass(eq=False)
class Description:
    name: str
    flags: int = 0
    fields: list[tuple[str, str]] = field(default_factory=list)  # name and type code
    lineage: list[Description] = field(default_factory=list)  # from the topmost class; empty while it is read


def array_name(name: str) -> str:
    """`int[][]` for `[[I`."""
    element = name.lstrip("[")
    return TYPE_NAMES.get(element, element[1:-1]) + "[]" * (len(name) - len(element))


class StreamReader(Cursor):
    def __init__(self, data: bytes) -> None:
        super().__init__(data, 4)
        self.handles: list[Any] = []
        self.self_written: set[str] = set()  # applications' classes with both fields and a writeObject method

    def contents(self) -> object:
        """The stream's only object, or else all that it holds, in order."""
        found = Sequenced("stream", [])
        while not (found and self.is_at_end()):
            if self.skip(RESET):
                self.count_values(0)
                self.handles = []
            elif (data := self.block(0)) is None:
                found.append(self.value("L", 0))
            elif found and isinstance(found[-1], bytearray):  # the writer splits data anywhere
                found[-1] += data
            else:
                found.append(bytearray(data))
        found[:] = [
            Annotated(each, "primitive data") if isinstance(each, bytearray) else each for each in found
        ]
        return found[0] if len(found) == 1 else found

    def block(self, depth: int) -> bytes | None:
        """A block of primitive data, if one comes next."""
        if length_bytes := 1 if self.skip(bytes([BLOCK])) else 4 * self.skip(bytes([LONG_BLOCK])):
            self.count_values(depth)
            return self.take(self.unsigned(length_bytes))
        return None

    def text(self, length_bytes: int = 2) -> str:
        """Modified UTF-8: a zero has two bytes, and a supplementary character is two encoded surrogates."""
        data = self.take(self.unsigned(length_bytes)).replace(b"\xc0\x80", b"\0")
        units = data.decode("utf-8", "surrogatepass").encode("utf-16-le", "surrogatepass")
        return units.decode("utf-16-le", "surrogatepass")

    def numbered(self, value: Any) -> Any:
        self.handles.append(value)
        return value

    def content(self, depth: int) -> Any:
        self.count_values(depth)
        tag = self.unsigned(1)
        if tag == NULL:
            return None
        if tag == REFERENCE:
            return self.referenced(self.handles, self.unsigned(4) - FIRST_HANDLE)
        if tag in (STRING, LONG_STRING):
            return self.numbered(self.text(2 if tag == STRING else 8))
        if tag in (CLASS_DESCRIPTION, PROXY_DESCRIPTION):
            return self.new_description(tag == PROXY_DESCRIPTION, depth + 1)
        if tag not in (OBJECT, ARRAY, ENUM, CLASS):
            raise self.unexpected()
        description = self.description(depth)
        if tag == CLASS:
            return self.numbered(Symbol(f"class {description.name}"))
        handle = len(self.handles)
        read = {OBJECT: self.new_object, ARRAY: self.new_array, ENUM: self.new_enum}[tag]
        value = self.handles[handle] = read(description, depth + 1)
        return value

    def value(self, code: str, depth: int) -> object:
        if code in "L[":
            found = self.content(depth)
            return Symbol(f"class {found.name}") if isinstance(found, Description) else found
        self.count_values(depth)
        if code in INTEGER_BYTES:
            return self.signed(INTEGER_BYTES[code])
        if code in "DF":
            return self.double() if code == "D" else single_precision(self.take(4))
        if code in "CZ":
            return chr(self.unsigned(2)) if code == "C" else bool(self.unsigned(1))
        raise self.unexpected()

    def description(self, depth: int) -> Description:
        found = self.content(depth + 1)
        if not isinstance(found, Description) or not found.lineage:
            raise self.unexpected()
        return found

    def new_description(self, is_proxy: bool, depth: int) -> Description:
        found: Description = self.numbered(Description(""))
        if is_proxy:
            self.count_values(depth, count := self.unsigned(4))
            found.name = f"proxy of {', '.join(self.text() for _ in range(count))}"[:NAME_MAX_CHARACTERS]
        else:
            found.name = self.text()[:NAME_MAX_CHARACTERS]
            self.take(8)
            found.flags = self.unsigned(1)
            self.count_values(depth, count := self.unsigned(2))
            for _ in range(count):
                code = chr(self.unsigned(1))
                found.fields.append((self.text(), code))
                if code in "L[":
                    self.content(depth)  # the name of the field's class
        self.additions(depth)
        found.lineage = [*([] if self.skip(bytes([NULL])) else self.description(depth).lineage), found]
        self.count_values(depth, len(found.lineage))
        return found

    def additions(self, depth: int) -> tuple[bytes, list[object]]:
        """What a class wrote by itself: its primitive data, and its objects."""
        data, objects = bytearray(), []
        while not self.skip(END_BLOCK):
            if (block := self.block(depth)) is not None:
                data += block
            else:
                objects.append(self.value("L", depth))
        return bytes(data), objects

    def new_object(self, description: Description, depth: int) -> object:
        members: Pairs = self.numbered(Pairs(label=description.name))
        if description.flags & IS_EXTERNALIZABLE:
            if not description.flags & HAS_BLOCKS:
                raise ValueError(f"only the class {description.name} knows where its data ends")
            return object_of(members, [ClassData(description.name, [], *self.additions(depth))])
        self.count_values(depth, len(description.lineage))
        parts = []
        for each in description.lineage:
            if each.flags & HAS_WRITE_METHOD and each.fields and not each.name.startswith("java."):
                self.self_written.add(each.name)
            fields = [(name, self.value(code, depth)) for name, code in each.fields]
            data, objects = self.additions(depth) if each.flags & HAS_WRITE_METHOD else (b"", [])
            parts.append(ClassData(each.name, fields, data, objects))
        return object_of(members, parts)

    def new_array(self, description: Description, depth: int) -> object:
        items: Sequenced = self.numbered(Sequenced(array_name(description.name), []))
        length = self.unsigned(4)
        if description.name == "[B":
            return self.take(length)
        items.extend(self.value(description.name[1:2], depth) for _ in range(length))
        return items

    def new_enum(self, description: Description, depth: int) -> object:
        self.numbered(None)
        if not isinstance(constant := self.content(depth), str):
            raise self.unexpected()
        return Symbol(f"{description.name}.{constant[:NAME_MAX_CHARACTERS]}")


def java_structure(data: bytes) -> object:
    reader = StreamReader(data)
    value = reader.contents()
    if not reader.self_written:
        return value
    names = sorted(reader.self_written)
    listed = ", ".join(names[:CLASSES_NAMED_MAX]) + " and others" * (len(names) > CLASSES_NAMED_MAX)
    return Noted(
        value,
        [
            f"The fields of {listed} are right only if the class's writeObject method "
            "begins with defaultWriteObject, as is usual."
        ],
    )
