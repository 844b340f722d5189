"""Claims about the shortcuts of the parser: they save work and change nothing."""

import itertools
import random

import pytest

from fuzz.parser_fuzz import parse
from gossamer.base.limits import Limits
from gossamer.resp.parser import COLLECTED_ABOVE_BYTES, LARGE_ARGUMENT_BYTES, RequestParser
from support.wire import encode

NAMES = ["AB", "GET", "PING", "RPUSH", "EXPIRE", "HGETALL", "GEOHASHX", "GEOSEARCH", "SDIFFSTORE"]


@pytest.mark.parametrize("name", NAMES)
@pytest.mark.parametrize("arguments", [(), ("key",), ("a-longer-key", "value")])
def test_a_request_parses_the_same_whether_or_not_the_last_had_the_same_prefix(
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


@pytest.mark.parametrize(
    "size", [limit + step for limit in (10, 100, 1000, 10_000, 32_768, 100_000) for step in (-1, 0, 1, 2)]
)
def test_line_ends_within_an_argument_are_data(size: int) -> None:
    values = [(b"x" * at + b"\r\n").ljust(size, b"y")[:size] for at in range(max(0, size - 14), size)]
    for value in [*values, (b"\r\n" * size)[:size], (b"\n\r" * size)[:size]]:
        requests = [[b"SET", b"k", value], [b"SET", value, b"v"], [b"PING"]]
        data = b"".join(map(encode, requests))
        for pieces in ([data], [data[: size // 2], data[size // 2 :]]):
            outcome = parse(Limits(), True, pieces)
            assert (outcome.requests == requests, outcome.error) == (True, None)


@pytest.mark.parametrize("count", [9, 10, 99, 100, 9999, 10_000, 10_001, 99_999, 100_000])
def test_any_number_of_arguments_is_read(count: int) -> None:
    requests = [[b"%d" % number for number in range(count)], [b"PING"]]
    assert parse(Limits(), True, [b"".join(map(encode, requests))]).requests == requests


def test_a_repeated_key_is_the_same_object() -> None:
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


@pytest.mark.parametrize(
    "length", [COLLECTED_ABOVE_BYTES, COLLECTED_ABOVE_BYTES + 1, LARGE_ARGUMENT_BYTES + 1]
)
@pytest.mark.parametrize("before", [0, 70_000])
def test_a_long_argument_is_read_alike_wherever_it_is_cut(length: int, before: int) -> None:
    value = random.Random(length).randbytes(length)
    requests = [[b"ECHO", b"x" * before], [b"SET", b"k", value, b"NX"], [b"ECHO", value], [b"PING"]]
    data = b"".join(map(encode, requests))
    for start in (data.index(value), data.rindex(value)):
        end = start + length
        places = [start - 1, start, start + 1, end - 1, end, end + 1, end + 2, end + 3]
        for cuts in itertools.combinations_with_replacement(places, 3):
            pieces = [data[a:b] for a, b in itertools.pairwise([0, *cuts, len(data)])]
            parsed = parse(Limits(), True, pieces).requests
            assert parsed == requests, cuts
            assert all(type(word) is bytes for argv in parsed for word in argv)


def test_a_lone_request_can_be_peeked_without_consuming_it() -> None:
    parser = RequestParser(Limits())
    request = encode(["GET", "k"])
    parser.feed(request)
    assert parser.single_request() == parser.single_request() == [b"GET", b"k"]
    assert parser.buffered_bytes() == len(request)
    parser.feed(request)
    assert parser.single_request() is None
    assert [parser.next(), parser.next(), parser.next()] == [[b"GET", b"k"], [b"GET", b"k"], None]
    for data in (request * 2, request + b"*", request[:-1], b"GET k\r\n"):
        parser = RequestParser(Limits())
        parser.feed(data)
        assert parser.single_request() is None
