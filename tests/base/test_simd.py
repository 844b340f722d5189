"""Every C body in simd.h that this processor can run gives the result of the Python body in simd.py."""

import copy
import ctypes
import inspect
import itertools
import os
import random
import struct
from pathlib import Path

import pytest

from buildtools.toolchain import linker_command, python_flags, reason_not_to_compile, run
from gossamer.base import simd
from support.sanitizer import ROUNDS, SANITIZED, SEED

pytestmark = [pytest.mark.processes, pytest.mark.sources]

FUNCTIONS = {
    name: inspect.signature(function)
    for name, function in vars(simd).items()
    if inspect.isfunction(function) and function.__module__ == simd.__name__ and name != "__annotate__"
}
LEVELS = ("portable", "popcnt", "avx2", "avx512")


def c_type(annotation: object) -> tuple[str, type]:
    if annotation is None:
        return "char", ctypes.c_char
    return ("int64_t", ctypes.c_int64) if annotation is simd.i64 else ("PyObject *", ctypes.py_object)


@pytest.fixture(scope="module")
def library(tmp_path_factory: pytest.TempPathFactory) -> ctypes.PyDLL:
    """The header as a library of its own, whose highest level of instructions is a variable."""
    if reason := reason_not_to_compile():
        pytest.skip(reason)
    runtime = pytest.importorskip("mypyc.build").include_dir()
    directory = tmp_path_factory.mktemp("simd")
    lines = ["int level_max;", "#define SIMD_LEVEL_MAX level_max"]
    lines += [
        f'#include "{name}"' for name in ("CPy.h", "strings/librt_strings_api.c", "intrinsics.h", "simd.h")
    ]
    lines.append("int level(void) { return simd_level(); }")
    for name, signature in FUNCTIONS.items():
        parameters = ", ".join(
            f"{c_type(each.annotation)[0]} {each.name}" for each in signature.parameters.values()
        )
        call = f"intrinsic_{name}({', '.join(signature.parameters)})"
        lines.append(f"{c_type(signature.return_annotation)[0]} {name}({parameters}) {{ return {call}; }}")
    (directory / "kernels.c").write_text("\n".join(lines))
    includes = [
        f"-I{path}" for path in (runtime, os.path.join(runtime, "strings"), Path(simd.__file__).parent)
    ]
    files = [str(directory / "kernels.c"), "-o", str(directory / "kernels.so")]
    flags = ["-fsanitize=address", "-O1", "-g"] if SANITIZED else ["-O3", "-g0"]
    run([*linker_command(), *python_flags(), *flags, *includes, *files])
    loaded = ctypes.PyDLL(str(directory / "kernels.so"))
    for name, signature in FUNCTIONS.items():
        getattr(loaded, name).argtypes = [
            c_type(each.annotation)[1] for each in signature.parameters.values()
        ]
        getattr(loaded, name).restype = c_type(signature.return_annotation)[1]
    return loaded


@pytest.fixture(params=range(len(LEVELS)), ids=LEVELS)
def c(request: pytest.FixtureRequest, library: ctypes.PyDLL) -> ctypes.PyDLL:
    """A level that the processor lacks runs its best one again."""
    ctypes.c_int.in_dll(library, "level_max").value = request.param
    assert library.level() <= request.param
    return library


def test_bits_are_counted_at_every_length_and_alignment(c) -> None:
    for data in (random.Random(1).randbytes(9000), bytearray(b"\xff" * 9000)):
        for start, length in itertools.chain(
            itertools.product(range(65), (0, 1, 63, 255, 256, 257, 320, 8900)),
            itertools.product((0, 3), range(600)),
        ):
            end = start + length
            assert c.count_set_bits(data, start, end) == simd.count_set_bits(data, start, end)


@pytest.mark.parametrize("byte", [0, 255])
def test_the_first_other_byte_is_found_at_every_position_and_alignment(c, byte: int) -> None:
    for at in (*range(340), 1023, 1024, 1500):
        data = bytearray([byte]) * 1600
        data[at] ^= 1 << at % 8
        for start in range(at % 3, 34, 3):
            for end in (max(at, start), max(at + 1, start), 1600):
                assert c.skip_bytes(data, start, end, byte) == simd.skip_bytes(data, start, end, byte)


@pytest.mark.parametrize("operation", range(8))
def test_bitwise_operations_agree_for_sources_of_any_lengths(c, operation: int) -> None:
    rng = random.Random(operation)
    least = 2 if operation in (simd.BITS_DIFF1, simd.BITS_ANDOR) else 1
    for size in (*range(140), *range(4020, 4110), 8192, 20_000):
        count = 1 if operation == simd.BITS_NOT else rng.randint(least, 5)
        sizes = [size, *[rng.choice((size, size, 0, rng.randint(0, size))) for _ in range(count - 1)]]
        rng.shuffle(sizes)
        sources = [rng.choice((bytes, bytearray))(rng.randbytes(each)) for each in sizes]
        assert c.combine_bits(operation, sources) == simd.combine_bits(operation, sources)


def test_registers_are_raised_packed_and_counted_at_every_length_and_alignment(c) -> None:
    rng = random.Random(2)
    for count in (*range(0, 300, 4), 4076, 4080, 4084, 8160, 8164, 16384):
        at = rng.randrange(33)
        data = rng.randbytes(at + count // 4 * 3)
        registers = bytearray(byte & 63 for byte in rng.randbytes(count))
        expected = registers.copy()
        c.raise_registers(registers, data, at)
        simd.raise_registers(expected, data, at)
        assert registers == expected
        assert c.pack_registers(data[:at], registers) == simd.pack_registers(data[:at], registers)
        for values in (registers, bytes([count % 64]) * count, bytes(registers[1:])):
            assert c.count_registers(values) == simd.count_registers(values)


@pytest.mark.parametrize(
    "codes",
    [range(256), range(64), range(0x40, 0x43), (0x40, 0x40, 0x41, 0, 5, 0x83), (0x40, *range(0x80, 0x9F))],
)
def test_a_run_is_found_among_any_bytes(c, codes) -> None:
    rng = random.Random(3)
    for size in range(200):
        data = bytes(rng.choices(codes, k=size))
        start = rng.randint(0, min(size, 17))
        total = simd.find_run(data, start, 65535) & 0xFFFFF
        for register in (0, max(total - 1, 0), total, 65535, *[rng.randint(0, total) for _ in range(6)]):
            assert c.find_run(data, start, register) == simd.find_run(data, start, register)


def intset_of(numbers: list[int], width: int) -> bytes:
    return struct.pack(f"<II{len(numbers)}{'hiq'[width // 4]}", width, len(numbers), *numbers)


@pytest.mark.parametrize("widths", list(itertools.product((2, 4, 8), repeat=2)), ids=str)
def test_integers_of_any_widths_are_merged(c, widths: tuple[int, int]) -> None:
    rng = random.Random(str(widths))
    ends = [sign * (1 << bits) + step for bits in (15, 31, 63) for sign in (1, -1) for step in (-1, 0)]
    for sizes in (
        *itertools.product(range(36), (0, 1, 16, 33)),
        *[(5, size) for size in range(70)],
        (3000, 2500),
    ):
        pool = [*range(-sum(sizes), sum(sizes)), *rng.sample(ends, rng.choice((0, 2, 12)))]
        left, right = (
            intset_of(sorted(n for n in rng.sample(pool, size) if max(n, ~n) < 1 << 8 * width - 1), width)
            for size, width in zip(sizes, widths, strict=True)
        )
        for operation, limit in ((0, 0), (1, 0), (2, 0), (0, 3), (2, 1)):
            assert c.merge_integers(operation, left, right, limit) == simd.merge_integers(
                operation, left, right, limit
            )


def random_calls(rng):
    """Arguments for each kernel. Positions may be outside their operands, and the bytes are arbitrary."""
    size = rng.choice((0, 16, 32, 64, 96, 256, 512)) + rng.randrange(35)
    data = rng.choice((bytes, bytearray))(rng.choice((rng.randbytes(size), bytes(size), b"\xff" * size)))
    start, end = rng.randint(-1, 33), rng.choice((size, size, size + 1, rng.randint(0, size)))
    count = max((size - start) // 3 * 4 + rng.choice((0, 0, 0, 1, 4)), 0)
    registers = bytearray(byte & 63 for byte in rng.randbytes(count))
    left, right = (
        intset_of(sorted(rng.sample(range(-60, 60), rng.randrange(70))), rng.choice((2, 4, 8))) for _ in "lr"
    )
    return {
        "count_set_bits": (data, start, end),
        "skip_bytes": (data, start, end, rng.choice((0, 255))),
        "combine_bits": (rng.choice([n for n in range(9) if n != simd.BITS_NOT]), [data, left, right[:end]]),
        "raise_registers": (registers, bytes(data), start),
        "pack_registers": (bytes(data[:start]), registers),
        "count_registers": (registers,),
        "find_run": (bytes(data), start, rng.randrange(16384)),
        "merge_integers": (rng.randrange(3), left, right, rng.choice((0, 0, 5))),
    }


def test_random_arguments_are_refused_or_give_the_result_of_the_definition(c) -> None:
    rng, compared = random.Random(SEED), set()
    for _ in range(ROUNDS):
        for name, arguments in random_calls(rng).items():
            copies = copy.deepcopy(arguments)
            try:
                result = getattr(c, name)(*arguments)
            except IndexError:
                assert arguments == copies
                continue
            assert getattr(simd, name)(*copies) in (None, result) and arguments == copies, (name, copies)
            compared.add(name)
    assert compared == set(FUNCTIONS)


@pytest.mark.parametrize(
    ("name", "arguments"),
    [
        ("count_set_bits", (b"abc", 1, 4)),
        ("count_set_bits", (b"abc", 2, 1)),
        ("skip_bytes", (b"abc", -1, 2, 0)),
        ("combine_bits", (simd.BITS_AND, [])),
        ("combine_bits", (simd.BITS_ANDOR, [b"a"])),
        ("combine_bits", (8, [b"a"])),
        ("raise_registers", (bytearray(8), b"123456", 1)),
        ("raise_registers", (bytearray(7), b"123456", 0)),
        ("pack_registers", (b"", b"abc")),
        ("find_run", (b"abc", 4, 0)),
        ("merge_integers", (0, intset_of([1], 2)[:-1], intset_of([], 2), 0)),
        ("merge_integers", (0, b"\3" + bytes(7), intset_of([], 2), 0)),
    ],
)
def test_a_range_outside_its_operand_is_refused(library, name: str, arguments: tuple) -> None:
    with pytest.raises(IndexError):
        getattr(library, name)(*arguments)
