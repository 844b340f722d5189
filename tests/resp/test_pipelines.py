"""The loops over many requests and replies agree with the parsers of single ones."""

import pytest

from gossamer.resp.pipelines import key_requests, read_replies, requests_bytes, skip_requests
from gossamer.resp.reply_reader import ErrorReply, ReplyReader
from gossamer.resp.requests import request_bytes

GET = request_bytes([b"GET", b"*1\r\n$3\r\nSET\r\n"])


def test_arguments_of_any_type_are_encoded_as_their_text():
    assert requests_bytes([("SET", b"k", 12, 1.5, "\udcffé"), [b""]]) == request_bytes(
        [b"SET", b"k", b"12", b"1.5", b"\xff\xc3\xa9"]
    ) + request_bytes([b""])
    assert key_requests([b"A", b"B"], [b"k", b""]) == requests_bytes(
        [[c, k] for k in ("k", "") for c in "AB"]
    )
    assert key_requests([b"MEMORY USAGE"], [b"a b"]) == request_bytes([b"MEMORY", b"USAGE", b"a b"])


@pytest.mark.parametrize("step", [1, 3, 7, 1000])
def test_replies_may_be_split_anywhere(step):
    data = (
        b"+OK\r\n$5\r\n+OK\r\n\r\n*2\r\n+OK\r\n:1\r\n>1\r\n+OK\r\n-ERR no\r\n+OKAY\r\n$-1\r\n+OK\r\n+OK\r\n"
    )
    reader, replies, pushes = ReplyReader(), [], []
    while not read_replies(reader, replies, 7, pushes):
        reader.feed(data[:step])
        data = data[step:]
    assert replies == [b"OK", b"+OK\r\n", [b"OK", 1], ErrorReply(b"ERR no"), b"OKAY", None, b"OK"]
    assert pushes == [[b"OK"]] and reader.buffered_bytes() + len(data) == 5


@pytest.mark.parametrize(
    "rest",
    [
        *(
            b"",
            request_bytes([b"SET", b"k"]),
            request_bytes([b"GETDEL", b"k"]),
            request_bytes([b""]),
            b"GET k\r\n",
        ),
        *(
            GET[:-1],
            GET[:9],
            b"*0\r\n",
            b"*-1\r\n",
            b"*2\r\n$3\r\nGET\r\n$-1\r\n",
            b"*1\r\n$" + b"9" * 30 + b"\r\n",
        ),
    ],
)
def test_only_complete_requests_of_the_listed_commands_are_skipped(rest):
    for count in (0, 2):
        assert skip_requests(GET * count + rest, 0, frozenset([b"GET"])) == count * len(GET)
