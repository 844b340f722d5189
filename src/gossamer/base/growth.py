"""Lets long lists and buffers grow without being copied.

`realloc` remaps a block that has a memory mapping of its own, but copies one that lies in the heap, into new pages,
which can cost 5 ms per megabyte. So a growing block is moved to a mapping once it has COPIED_MAX_BYTES.
"""

from typing import Any, Final, final

from mypy_extensions import i64

from gossamer.base.intrinsics import is_interpreted, resize

# glibc gives a block of MAPPED_BYTES a mapping of its own, unless the heap has room for it. The block keeps that when
# it shrinks again.
MAPPED_BYTES: Final = 33 << 20
COPIED_MAX_BYTES: Final = 256 << 10
COPIED_MAX_ITEMS: Final = COPIED_MAX_BYTES // 8


@final
class AnnouncedItems:
    """An empty iterator. list.extend() makes room for the items that it announces, and gives that back untouched."""

    def __iter__(self) -> AnnouncedItems:
        return self

    def __next__(self) -> Any:
        raise StopIteration

    def __length_hint__(self) -> int:
        return MAPPED_BYTES // 8


def move_list_to_mapping(items: list[Any]) -> None:
    untyped: Any = items  # on a known list, compiled code replaces extend() by an assignment to a slice
    try:
        untyped.extend(AnnouncedItems())
    except MemoryError:
        return  # the list is unchanged


def move_buffer_to_mapping(data: bytearray) -> None:
    if is_interpreted():
        return  # resize() would fill all of the mapping
    size: i64 = len(data)
    try:
        resize(data, MAPPED_BYTES)
    except MemoryError:
        return
    resize(data, size)
