"""Requests as clients send them, replicas get them and the AOF keeps them: arrays of bulk strings.

    SET k v    *3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n

parser.py reads them.
"""

from typing import Final

from librt.strings import BytesWriter
from mypy_extensions import i64

from gossamer.base.numbers import format_int

_SMALL: Final = 1024
_COUNT_HEADS: Final = [b"*%d" % n for n in range(_SMALL)]
_ARGUMENT_HEADS: Final = [b"\r\n$%d\r\n" % n for n in range(_SMALL)]


def write_request(out: BytesWriter, argv: list[bytes]) -> None:
    """Append a request."""
    count: i64 = len(argv)
    if count < _SMALL:
        out.write(_COUNT_HEADS[count])
    else:
        out.append(42)
        out.write(format_int(count))
    i: i64 = 0
    while i < count:
        argument = argv[i]
        size: i64 = len(argument)
        if size < _SMALL:
            out.write(_ARGUMENT_HEADS[size])
        else:
            out.write(b"\r\n$")
            out.write(format_int(size))
            out.write(b"\r\n")
        out.write(argument)
        i += 1
    out.write(b"\r\n")


def request_bytes(argv: list[bytes]) -> bytes:
    """Encode one request."""
    out = BytesWriter()
    write_request(out, argv)
    return out.getvalue()
