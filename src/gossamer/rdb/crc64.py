"""The CRC64 of RDB files and DUMP payloads: Jones's polynomial, reflected, from zero, no final xor."""

from typing import Any, Final

from librt.strings import read_i64_le
from librt.vecs import vec
from mypy_extensions import i64

from gossamer.base.intrinsics import is_interpreted

_POLYNOMIAL: Final = 0x95AC9329AC4BC9B5
_TWO_TO_63: Final = 1 << 63
_TWO_TO_64: Final = 1 << 64
_SHORT_BYTES: Final = 640  # up to this size, table look-ups take less time than a call of the library
_TABLE_ENTRIES: Final = 256

# The method `calc(data, start)` of an anycrc model, which continues a checksum; created at first use.
_CALCULATE: Final[list[Any]] = []
# The result of _tables(); created at first use.
_TABLES: Final[list[vec[i64]]] = []


def crc64(data: bytes, start: int = 0) -> int:
    """The checksum of `data` as a continuation of `start`: crc64(b, crc64(a)) == crc64(a + b)."""
    if not _CALCULATE:
        import anycrc

        _CALCULATE.append(anycrc.Model("CRC64-REDIS").calc)
    checksum: int = _CALCULATE[0](data, start)
    return checksum


def signed_crc64(data: bytes) -> i64:
    """crc64() as the signed number of the same bits. It is 0 exactly if `data` ends in the checksum of the rest."""
    if len(data) <= _SHORT_BYTES and not is_interpreted():
        return signed_crc64_by_tables(data)
    return _signed(crc64(data))


def _signed(checksum: int) -> i64:
    return i64(checksum - _TWO_TO_64 if checksum >= _TWO_TO_63 else checksum)


def signed_crc64_by_tables(data: bytes) -> i64:
    """signed_crc64() by the method known as slicing-by-8."""
    if not _TABLES:
        _TABLES.append(_tables())
    tables = _TABLES[0]
    assert len(tables) == 8 * _TABLE_ENTRIES  # lets the C compiler drop the check of each index
    size: i64 = len(data)
    checksum: i64 = 0
    at: i64 = 0
    while at + 8 <= size:
        word: i64 = checksum ^ read_i64_le(data, at)
        checksum = 0
        table: i64 = 7 * _TABLE_ENTRIES
        while table >= 0:
            checksum ^= tables[table + (word & 0xFF)]
            word >>= 8
            table -= _TABLE_ENTRIES
        at += 8
    while at < size:
        low: i64 = (checksum ^ i64(data[at])) & 0xFF
        checksum = tables[low] ^ (checksum >> 8 & 0x00FFFFFFFFFFFFFF)
        at += 1
    return checksum


def _tables() -> vec[i64]:
    """Eight tables of 256 numbers: table n has the checksum of each byte followed by n zero bytes."""
    entries: list[int] = []
    for byte in range(256):
        value: int = byte
        for _ in range(8):
            value = value >> 1 ^ _POLYNOMIAL if value & 1 else value >> 1
        entries.append(value)
    for index in range(7 * 256):
        entries.append(entries[index] >> 8 ^ entries[entries[index] & 0xFF])
    return vec[i64]([_signed(entry) for entry in entries])


def with_footer(data: bytes, version: int) -> bytes:
    """A DUMP payload: `data`, the RDB version and the checksum."""
    body = data + version.to_bytes(2, "little")
    return body + crc64(body).to_bytes(8, "little")
