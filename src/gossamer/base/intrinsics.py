"""Operations on memory and sockets that compiled Python cannot express.

The body of each function here is its definition, and is what runs in interpreted mode. In compiled modules the build
replaces each call by the function of the same name in intrinsics.h. None contains format or policy logic.

Rules for callers: pass arguments by position, and never let the evaluation of an argument modify a container that an
earlier argument was read from (compiled code borrows arguments, so that reading `items[i]` writes no reference count).
Every range must be in bounds: compiled code raises IndexError otherwise. Numbers are unsigned, little-endian and 1 to 8
bytes wide.
"""

import math
import struct
from typing import Any

from librt.strings import BytesWriter
from mypy_extensions import i64


def is_interpreted() -> bool:
    """A constant False in compiled code, so the C compiler removes a check that depends on it."""
    return True


# -- reading without writing ------------------------------------------------------------------------------
# A page in which a reference count changes is no longer shared between the server and its forked child.


def lent(data: bytes) -> bytes:
    """Borrow a list item or attribute without a new reference.

    Use this only as a direct argument of a call that does not replace that item or attribute.
    """
    return data


def detached(data: bytes) -> bytes:
    """An equal value that may be kept: compiled code copies up to 64 KiB instead of taking a reference."""
    return data


def load(data: bytes | bytearray, at: i64, width: i64) -> i64:
    """The number at an offset."""
    return int.from_bytes(data[at : at + width], "little")


def cut(data: bytes | bytearray, start: i64, end: i64) -> bytes:
    """A copy of a range."""
    return bytes(data[start:end])


def same_bytes(data: bytes, at: i64, other: bytes, other_at: i64, length: i64) -> bool:
    """Whether two ranges are equal."""
    return data[at : at + length] == other[other_at : other_at + length]


def compare_spans(data: bytes, at: i64, other: bytes, other_at: i64, length: i64) -> i64:
    """-1, 0 or 1 as the first range sorts before, equal to or after the second."""
    first, second = data[at : at + length], other[other_at : other_at + length]
    return (first > second) - (first < second)


def common_length(data: bytes, at: i64, other_at: i64, most: i64) -> i64:
    """How many bytes, up to `most`, are equal from two offsets on."""
    length = 0
    while length < most and data[at + length] == data[other_at + length]:
        length += 1
    return length


def find_byte(data: bytes, byte: i64) -> i64:
    """The first position of a byte, or -1."""
    return data.find(byte)


def hash_of(data: bytes) -> i64:
    """hash(), without allocation: half of all results exceed mypyc's 63-bit integers, and would be boxed."""
    return hash(data)


def upper(word: bytes) -> bytes:
    """bytes.upper(); compiled code avoids the call and the copy if the word is already upper case."""
    return word.upper()


# -- writing ----------------------------------------------------------------------------------------------


def write_span(out: BytesWriter, data: bytes | bytearray, start: i64, end: i64) -> None:
    """Append a range."""
    out.write(data[start:end])


def repeat_span(out: BytesWriter, distance: i64, length: i64) -> None:
    """Append `length` bytes, each equal to the one `distance` before it."""
    start = len(out) - distance
    for at in range(start, start + length):
        out.append(out[at])


def big_endian_pair(first: i64, second: i64) -> bytes:
    """Two signed numbers of eight bytes each, the highest byte first."""
    return struct.pack(">qq", first, second)


def write_number(out: BytesWriter, width: i64, value: i64) -> None:
    """Append a number."""
    out.write(int.to_bytes(value, width, "little"))


def store(target: bytearray, at: i64, width: i64, value: i64) -> None:
    """Overwrite the number at an offset."""
    target[at : at + width] = int.to_bytes(value, width, "little")


def copy_span(target: bytearray, at: i64, data: bytes | bytearray, start: i64, end: i64) -> None:
    """Overwrite the bytes at an offset with a range."""
    target[at : at + end - start] = data[start:end]


def resize(target: bytearray, size: i64) -> None:
    """Change the length. The caller must overwrite or remove the added bytes, which compiled code does not clear."""
    target[size:] = bytes(max(size - len(target), 0))


def spliced(data: bytes, start: i64, end: i64, piece: bytes | BytesWriter, width: i64, head: i64) -> bytes:
    """A copy of `data` with a range replaced by `piece`, and its first `width` bytes by the number `head`.

    Requires width <= start.
    """
    middle = piece if isinstance(piece, bytes) else piece.getvalue()
    return b"".join((int.to_bytes(head, width, "little"), data[width:start], middle, data[end:]))


def heap_copy(data: bytes) -> bytes:
    """A new copy for long-term storage. Compiled code always allocates it with `malloc`, however short.

    CPython's allocator keeps a 1 MiB arena while any object in it lives, and would mix the data with objects whose
    reference counts change.
    """
    return bytes(memoryview(data))


def address_of(data: bytes | bytearray | BytesWriter) -> i64:
    """The content's memory address; interpreted, the object's address."""
    return id(data)


def splice_item(items: list[bytes], index: i64, start: i64, end: i64, piece: bytes | BytesWriter) -> None:
    """Replace a range of a list item with `piece`.

    Compiled code overwrites the item in place if its size is unchanged and the list has the only reference, so
    nobody can observe the mutation. Otherwise the new item is allocated as by heap_copy().
    """
    data = items[index]
    items[index] = data[:start] + (piece if isinstance(piece, bytes) else piece.getvalue()) + data[end:]


def store_in_item(items: list[bytes], index: i64, at: i64, width: i64, value: i64) -> None:
    """splice_item() of a number, which may be negative."""
    data = items[index]
    items[index] = data[:at] + int.to_bytes(value, width, "little", signed=value < 0) + data[at + width :]


def list_with_room(count: i64) -> list[bytes]:
    """An empty list with capacity for `count` items."""
    return []


def push(items: list[bytes], item: bytes) -> None:
    """list.append(), without a call while the list has room."""
    items.append(item)


def truncated(value: float) -> i64:
    """The integer part of a number that is within 64 bits."""
    return int(value)


def arcsine(value: float) -> float:
    """math.asin() of a number from -1 to 1, which compiled code would call as a Python function."""
    return math.asin(value)


def double_bits(value: float) -> i64:
    """The 64 bits of a double, as a signed number."""
    bits: i64 = struct.unpack("<q", struct.pack("<d", value))[0]
    return bits


def double_of_bits(bits: i64) -> float:
    """The reverse of double_bits()."""
    value: float = struct.unpack("<d", struct.pack("<q", bits))[0]
    return value


# -- CPU cache prefetch hints; invalid targets are ignored ------------------------------------------------


def prefetch_object(held: object, size: i64) -> None:
    """Fetch the first bytes of an object."""


def prefetch_slot(items: list[Any], index: i64) -> None:
    """Fetch the reference to an item."""


def prefetch_item(items: list[Any], index: i64, size: i64) -> None:
    """Fetch the first bytes of an item's object."""


def prefetch_end(data: bytearray, size: i64) -> None:
    """Prefetch the memory that `size` appended bytes would take."""


def prefetch_span(data: bytes | bytearray, start: i64, end: i64) -> None:
    """Fetch a range."""


# -- non-blocking sockets; all raise OSError --------------------------------------------------------------
# The descriptor is -1 for an object that only behaves like a socket.


def receive(sock: Any, descriptor: i64, size: i64) -> bytes:
    """Up to `size` bytes from a socket with that descriptor."""
    data: bytes = sock.recv(size)
    return data


def transmit(sock: Any, descriptor: i64, data: bytes | BytesWriter) -> i64:
    """Send to a socket with that descriptor; returns how many bytes were sent."""
    sent: i64 = sock.send(data if isinstance(data, bytes) else data.getvalue())
    return sent


def transmit_pieces(sock: Any, descriptor: i64, pieces: list[bytes]) -> i64:
    """transmit() of the first 1,024 pieces in one call; the socket is a real one."""
    sent: i64 = sock.sendmsg(pieces[:1024])
    return sent


# -- blocking sockets -------------------------------------------------------------------------------------


def echo(sock: Any, descriptor: i64) -> None:
    """Send back what a real socket receives, until it ends or fails. Compiled, this does not need the GIL."""
    try:
        while data := sock.recv(64):
            sock.sendall(data)
    except OSError:
        return
