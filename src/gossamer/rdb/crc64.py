"""The CRC64 of RDB files and DUMP payloads: Jones's polynomial, reflected, from zero, no final xor."""

from typing import Any, Final

# The method `calc(data, start)` of an anycrc model, which continues a checksum; created at first use.
_CALCULATE: Final[list[Any]] = []


def crc64(data: bytes, start: int = 0) -> int:
    """The checksum of `data` as a continuation of `start`: crc64(b, crc64(a)) == crc64(a + b)."""
    if not _CALCULATE:
        import anycrc

        _CALCULATE.append(anycrc.Model("CRC64-REDIS").calc)
    checksum: int = _CALCULATE[0](data, start)
    return checksum


def with_footer(data: bytes, version: int) -> bytes:
    """A DUMP payload: `data`, the RDB version and the checksum."""
    body = data + version.to_bytes(2, "little")
    return body + crc64(body).to_bytes(8, "little")
