"""Reads the structure of a Python pickle from its opcodes. Nothing is imported, called or instantiated."""

from __future__ import annotations

import pickletools
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from typing import Any, Final

from gossamer.ops.browse.decoders.structures import NAME_MAX_CHARACTERS, Pairs, Sequenced, Symbol, pairs_of

OPCODES_MAX: Final = 500_000
CONSTANTS: Final = {"NONE": None, "NEWTRUE": True, "NEWFALSE": False}
TUPLE_SIZES: Final = {"EMPTY_TUPLE": 0, "TUPLE1": 1, "TUPLE2": 2, "TUPLE3": 3}
COLLECTIONS: Final = {"LIST": "", "TUPLE": "tuple", "FROZENSET": "frozenset"}
CALL_OPERANDS: Final = {"REDUCE": 2, "NEWOBJ": 2, "NEWOBJ_EX": 3}
IGNORED: Final = ("PROTO", "FRAME", "READONLY_BUFFER")


class Call:
    """An object that loading would create by calling `name`."""

    def __init__(self, function: object, *arguments: object) -> None:
        self.name = function[:NAME_MAX_CHARACTERS] if isinstance(function, str) else "call"
        self.fields: dict[str, Any] = {} if isinstance(function, str) else {"function": function}
        self.fields.update(zip(("arguments", "keywords"), arguments, strict=False))

    def parts(self) -> Iterator[tuple[str, object]]:
        return ((name, value) for name, value in self.fields.items() if not isinstance(value, list) or value)


def pickle_structure(data: bytes) -> tuple[object] | None:
    """What a pickle describes; None if the data is not exactly one pickle."""
    if not data.endswith(b".") or data[0] not in b"\x80(]}c":
        return None
    machine = StackMachine()
    with suppress(ValueError, LookupError, TypeError, OverflowError, DeprecationWarning):
        for opcode, argument, position in islice(pickletools.genops(data), OPCODES_MAX):
            if opcode.name == "STOP":
                return (machine.stack[0],) if position == len(data) - 1 and len(machine.stack) == 1 else None
            machine.step(opcode.name, argument)
    return None


class StackMachine:
    def __init__(self) -> None:
        self.stack: list[Any] = []
        self.marks: list[int] = []
        self.memo: dict[int, Any] = {}

    def pop(self, count: int) -> list[Any]:
        if not 0 <= count <= len(self.stack):
            raise IndexError
        start = len(self.stack) - count
        items = self.stack[start:]
        del self.stack[start:]
        return items

    def pop_to_mark(self) -> list[Any]:
        return self.pop(len(self.stack) - self.marks.pop())

    def extend(self, items: list[Any]) -> None:
        """Add items or pairs to the container on top of the stack."""
        target = self.stack[-1]
        if isinstance(target, Call):
            target = target.fields.setdefault("items", type(items)())
        if not isinstance(target, list) or isinstance(target, Pairs) != isinstance(items, Pairs):
            raise TypeError
        target.extend(items)

    def step(self, name: str, argument: Any) -> None:
        if name == "MARK":
            self.marks.append(len(self.stack))
        elif name == "MEMOIZE" or name.endswith("PUT"):
            self.memo[len(self.memo) if name == "MEMOIZE" else argument] = self.stack[-1]
        elif name in ("APPEND", "APPENDS", "ADDITEMS"):
            self.extend(self.pop(1) if name == "APPEND" else self.pop_to_mark())
        elif name in ("SETITEM", "SETITEMS"):
            self.extend(pairs_of(self.pop(2) if name == "SETITEM" else self.pop_to_mark()))
        elif name == "BUILD":
            state = self.stack.pop()
            if not isinstance(self.stack[-1], Call):
                self.stack[-1] = Call(self.stack[-1])
            self.stack[-1].fields["state"] = state
        elif name == "POP_MARK" or (name == "POP" and self.marks[-1:] == [len(self.stack)]):
            self.pop_to_mark()
        elif name == "POP":
            self.stack.pop()
        elif name not in IGNORED:
            self.stack.append(self.value(name, argument))

    def value(self, name: str, argument: Any) -> object:
        """What an opcode pushes."""
        if name in CONSTANTS:
            return CONSTANTS[name]
        if name.endswith("GET") or name == "DUP":
            return self.stack[-1] if name == "DUP" else self.memo[argument]
        if name in TUPLE_SIZES:
            return Sequenced("tuple", self.pop(TUPLE_SIZES[name]))
        if name in COLLECTIONS:
            return Sequenced(COLLECTIONS[name], self.pop_to_mark())
        if name in ("EMPTY_LIST", "EMPTY_SET"):
            return Sequenced("set" if name == "EMPTY_SET" else "", [])
        if name in ("EMPTY_DICT", "DICT"):
            return pairs_of(self.pop_to_mark() if name == "DICT" else [])
        if name in ("GLOBAL", "STACK_GLOBAL"):
            parts = argument.split(" ") if name == "GLOBAL" else self.pop(2)
            return Symbol(".".join(part[:NAME_MAX_CHARACTERS] for part in parts))
        if name in CALL_OPERANDS:
            return Call(*self.pop(CALL_OPERANDS[name]))
        if name in ("INST", "OBJ"):
            items = self.pop_to_mark()
            return Call(argument.replace(" ", ".") if name == "INST" else items.pop(0), items)
        if name in ("PERSID", "BINPERSID"):
            return Call("persistent id", [argument] if name == "PERSID" else self.pop(1))
        if name.startswith("EXT") or name == "NEXT_BUFFER":
            return Symbol("out-of-band buffer" if name == "NEXT_BUFFER" else f"extension {argument}")
        return argument  # a number, a string or bytes
