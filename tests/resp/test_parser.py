"""Claims about what the parser remembers of the last request: it saves work and changes nothing."""

import pytest

from fuzz.parser_fuzz import parse
from gossamer.base.limits import Limits
from gossamer.resp.parser import RequestParser
from support.wire import encode

NAMES = ["AB", "GET", "PING", "RPUSH", "EXPIRE", "HGETALL", "GEOHASHX", "GEOSEARCH", "SDIFFSTORE"]


@pytest.mark.parametrize("name", NAMES)
@pytest.mark.parametrize("arguments", [(), ("key",), ("a-longer-key", "value")])
def test_a_request_is_read_alike_whether_the_last_one_began_so_or_not(
    name: str, arguments: tuple[str, ...]
) -> None:
    first = encode([name, *arguments])
    for at in range(len(first)):
        for byte in (first[at], first[at] ^ 1, first[at] ^ 0x20, 0):
            second = first[:at] + bytes([byte]) + first[at + 1 :]
            alone = parse(Limits(), True, [second])
            behind = parse(Limits(), True, [first + second])
            assert behind.requests == [
                [name.encode(), *[word.encode() for word in arguments]],
                *alone.requests,
            ]
            assert behind.error == alone.error


def test_a_key_that_comes_again_is_the_same_object() -> None:
    requests = parse(
        Limits(), True, [encode(["LPUSH", "jobs", "1"]) + encode(["LPUSH", "jobs", "2"])]
    ).requests
    assert requests[0][1] is requests[1][1]
    other = parse(Limits(), True, [encode(["GET", "a-key"]) + encode(["GET", "b-key"]) * 2]).requests
    assert [request[1] for request in other] == [b"a-key", b"b-key", b"b-key"]


def test_an_unfinished_line_is_not_read_again_for_each_byte_that_comes() -> None:
    parser = RequestParser(Limits())
    parser.feed(b"x" * 60_000)
    assert parser.next() is None
    parser.buffer = b"x\n" + parser.buffer[2:]  # an end that only a second reading would find
    for _ in range(3):
        parser.feed(b"x")
        assert parser.next() is None
