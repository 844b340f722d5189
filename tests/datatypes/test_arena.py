"""The arena against a dict. Values move when others leave, and are overwritten in place."""

import random

import pytest
from librt.strings import BytesWriter

from gossamer.base.build import compiled
from gossamer.datatypes.arena import HANDLE_BYTES, VALUE_MAX_BYTES, Arena, cell_bytes


def page_bytes(arena: Arena) -> int:
    return sum(map(len, arena.pages)) + sum(len(row.spare or b"") for row in arena.classes if row)


@pytest.mark.slow
@pytest.mark.parametrize(
    "sizes", [range(97, 110), range(97, 3000), range(VALUE_MAX_BYTES - 5, VALUE_MAX_BYTES + 1)]
)
def test_every_handle_keeps_its_value_while_the_arena_grows_and_drains(sizes: range) -> None:
    rng = random.Random(1)
    arena, model, handed_out = Arena(), {}, []
    for adding in (0.7, 0.3, 0.05, 0.6, 0.0):
        for _ in range(1000):
            value = rng.randbytes(rng.choice(sizes))
            if not model or rng.random() < adding:
                handle = arena.add(value)
                assert handle not in model
                model[handle] = value
                continue
            handle = rng.choice(list(model))
            handed_out = [*handed_out[-20:], (arena.get(handle), model[handle])]
            if rng.random() < 0.3:
                assert arena.replace(handle, value) == cell_bytes(len(value)) - cell_bytes(len(model[handle]))
                model[handle] = value
            else:
                arena.remove(handle)
                del model[handle]
            assert all(got == wanted for got, wanted in handed_out)
        for handle, value in model.items():
            out = BytesWriter()
            arena.write(handle, out)
            assert (out.getvalue(), arena.length(handle), arena.part(handle, 3, 50)) == (
                value,
                len(value),
                value[3:50],
            )


def test_values_that_grow_in_turn_keep_their_content_and_report_their_cells() -> None:
    rng = random.Random(2)
    arena = Arena()
    model = {arena.add(value): value for value in (rng.randbytes(100) for _ in range(60))}
    for _ in range(3000):
        handle = rng.choice(list(model))
        old, tail = model[handle], rng.randbytes(rng.choice([0, 1, 3, 8, 40]))
        model[handle] = old + tail
        assert arena.append(handle, tail) == cell_bytes(len(old + tail)) - cell_bytes(len(old))
    assert {handle: arena.get(handle) for handle in model} == model


def test_pages_are_freed_whichever_values_are_removed() -> None:
    arena = Arena()
    handles = [arena.add(bytes(500)) for _ in range(5000)]
    for handle in handles:
        if handle % 10:
            arena.remove(handle)
    assert page_bytes(arena) < 500 * 500 * 1.1
    for handle in handles[::10]:
        arena.remove(handle)
    assert page_bytes(arena) == len(arena.locations) == 0


def test_a_cell_wastes_little() -> None:
    for length in range(VALUE_MAX_BYTES + 1):
        assert 0 <= cell_bytes(length) - length - HANDLE_BYTES <= max(7, length // 64)


@pytest.mark.both_modes
def test_no_read_leaves_its_page() -> None:
    arena = Arena()
    handle = arena.add(b"x" * 100)
    if not compiled():
        assert arena.part(handle, 0, 101) == b"x" * 100
        return
    for start, end in ((0, 101), (-5, 1), (9, 8), (1 << 40, 1 << 41)):
        with pytest.raises(IndexError):
            arena.part(handle, start, end)
    for wrong in (-1, 16, 1 << 40):
        with pytest.raises(IndexError):
            arena.get(wrong)
