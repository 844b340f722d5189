"""Requests and replies as Python values: whatever is not declined equals what redis-py makes of it."""

import enum
import math
import socket
from types import SimpleNamespace

import pytest
import redis
from redis._parsers import Encoder, _RESP2Parser, _RESP3Parser

from gossamer.resp.client_values import (
    RESP2,
    RESP3,
    RESP3_WITHOUT_SETS,
    dialect_of,
    packed_request,
    whole_reply,
)

OF_BOTH = [
    *(
        b"+OK\r\n",
        b"+\r\n",
        b"+12\r\n",
        b"+caf\xc3\xa9\r\n",
        b"$0\r\n\r\n",
        b"$4\r\n\r\n\r\n\r\n",
        b"$2\r\n\xc3\xa9\r\n",
    ),
    *(b":%d\r\n" % n for n in (0, 7, -7, 10**17, 10**18, 2**63 - 1, -(2**63))),
    *(b"*0\r\n", b"*3\r\n:1\r\n*1\r\n$1\r\na\r\n+b\r\n"),
]
OF_RESP2 = [b"$-1\r\n", b"*-1\r\n", b"*2\r\n$-1\r\n*-1\r\n"]
OF_RESP3 = [
    *(b"_\r\n", b"#t\r\n", b"#f\r\n", b",3\r\n", b",-1.5e300\r\n", b",inf\r\n", b",-inf\r\n"),
    *(b"%0\r\n", b"%3\r\n+b\r\n,1\r\n:1\r\n%1\r\n+c\r\n_\r\n+b\r\n:2\r\n", b"~2\r\n+b\r\n+a\r\n"),
]
CASES = [(_RESP2Parser, data) for data in OF_BOTH + OF_RESP2]
CASES += [(_RESP3Parser, data) for data in OF_BOTH + OF_RESP3]


def read_by_library(parser_class, data, encoding):
    ours, theirs = socket.socketpair()
    with ours, theirs:
        theirs.sendall(data)
        parser, encoder = parser_class(65536), Encoder(encoding or "utf-8", "strict", bool(encoding))
        parser.on_connect(SimpleNamespace(_sock=ours, socket_timeout=None, encoder=encoder))
        return parser.read_response()


@pytest.mark.parametrize("encoding", ["", "utf-8", "latin-1"])
@pytest.mark.parametrize(("parser_class", "data"), CASES)
def test_a_reply_is_the_librarys_and_no_part_of_it_is_taken(parser_class, data, encoding):
    dialect = dialect_of(parser_class, redis.__version__)
    value, end = whole_reply(b"junk" + data + b":1\r\n", 4, dialect, encoding, "strict")
    assert (repr(value), end) == (repr(read_by_library(parser_class, data, encoding)), 4 + len(data))
    for size in range(len(data)):
        assert whole_reply(data[:size], 0, dialect, encoding, "strict") == (None, -1)


@pytest.mark.parametrize(
    "data",
    [
        *(
            b"-ERR no\r\n",
            b"*2\r\n:1\r\n-ERR no\r\n",
            b"!2\r\nno\r\n",
            b">1\r\n+a\r\n",
            b"|1\r\n+a\r\n+b\r\n:1\r\n",
        ),
        *(
            b"=5\r\ntxt:a\r\n",
            b"(1\r\n",
            b"$1\r\n\xff\r\n",
            b"%1\r\n*0\r\n:1\r\n",
            b":x\r\n",
            b",x\r\n",
            b"?\r\n",
        ),
        *(b"$-2\r\n", b"$" + b"9" * 18 + b"\r\n", b"%" + b"9" * 18 + b"\r\n", b"*" + b"9" * 30 + b"\r\n"),
        b"*1\r\n" * 100 + b":1\r\n",
    ],
)
def test_an_unusual_reply_is_declined(data):
    assert whole_reply(data, 0, RESP3, "utf-8", "strict") == (None, -1)


def test_a_dialect_declines_what_its_parser_reads_otherwise():
    assert all(whole_reply(data, 0, RESP2, "", "strict")[1] == -1 for data in OF_RESP3)
    assert dialect_of(_RESP3Parser, "5.0.8") == RESP3_WITHOUT_SETS
    assert whole_reply(b"~0\r\n", 0, RESP3_WITHOUT_SETS, "", "strict")[1] == -1
    assert dialect_of(type("OwnRESP3Parser", (_RESP3Parser,), {"__module__": "application"}), "8.0.0") is None
    assert math.isnan(whole_reply(b",nan\r\n", 0, RESP3, "", "strict")[0])


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16", "ascii"])
def test_a_request_is_the_librarys(encoding):
    words = ("CONFIG SET", "a b", "é", "", b"\xff\r\n", 0, -(10**30), 1.5, 1e100, math.inf, "x" * 10000)
    connection = redis.Connection(encoding=encoding, encoding_errors="replace")
    library = redis.connection.PythonRespSerializer(6000, connection.encoder.encode)
    assert packed_request(words, encoding, "replace") == b"".join(library.pack(*words))


def test_an_unusual_request_is_declined():
    number = enum.IntEnum("Number", "ONE").ONE
    for word in (None, True, number, [], bytearray(b"a"), memoryview(b"a"), b"x" * 200_000):
        assert packed_request(("SET", "key", word), "utf-8", "strict") is None
    assert packed_request((b"PING",), "utf-8", "strict") is packed_request((" ",), "utf-8", "strict") is None
