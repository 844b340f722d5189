"""Snapshots written by hand."""

from gossamer.rdb.crc64 import crc64


def frame(body: bytes, version: bytes = b"REDIS0010") -> bytes:
    """A file of that body, with its end and a right checksum."""
    data = version + body + b"\xff"
    return data + crc64(data).to_bytes(8, "little")


def text(data: bytes) -> bytes:
    return bytes([len(data)]) + data
