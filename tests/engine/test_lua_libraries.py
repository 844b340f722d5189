"""`cjson` and `cmsgpack` where their answers are easily got wrong; the differential tests have the rest."""

import pytest

from support.in_process.engines import new_client


@pytest.mark.parametrize(
    ("text", "answer"),
    [
        (b'[1, -2.5, 1e3, "a\\nb", true, null]', b'[1,-2.5,1000,"a\\nb",true,null]'),
        (b' { "a" : [ ] , "b" : { "c" : "\\u00e9\\"" } } ', b'{"a":{},"b":{"c":"\xc3\xa9\\""}}'),
        (b"[0x10, 01, +5]", b"[16,1,5]"),
        (b'"plain"', b'"plain"'),
    ],
)
def test_json_round_trips(text: bytes, answer: bytes) -> None:
    assert new_client().answer("EVAL", "return cjson.encode(cjson.decode(ARGV[1]))", "0", text) == answer


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        (b"[1, +]", b"Expected value but found invalid number at character 5"),
        (b'["a\0b"]', b"Expected value but found unexpected end of string at character 4"),
        (b"[1\0, 2]", b"Expected comma or array end but found T_END at character 3"),
        (b'{"a" 1}', b"Expected colon but found T_NUMBER at character 6"),
        (b"[-.5]", b"Expected value but found invalid number at character 2"),
    ],
)
def test_invalid_json_is_rejected_with_its_position(text: bytes, problem: bytes) -> None:
    answer = new_client().answer("EVAL", "return cjson.decode(ARGV[1])", "0", text)
    assert isinstance(answer, bytes) and problem in answer


@pytest.mark.parametrize(
    ("value", "packed"),
    [
        ("-2^63", b"\xd3\x80" + bytes(7)),
        ("-2^54 - 4", b"\xd3\xff\xbf\xff\xff\xff\xff\xff\xfc"),
        ("-129", b"\xd1\xff\x7f"),
        ("{-1, 2^32}", b"\x92\xff\xcf\0\0\0\x01\0\0\0\0"),
    ],
)
def test_numbers_are_packed_exactly(value: str, packed: bytes) -> None:
    client = new_client()
    assert client.answer("EVAL", f"return cmsgpack.pack({value})", "0") == packed
    assert client.answer("EVAL", "return cmsgpack.pack(cmsgpack.unpack(ARGV[1]))", "0", packed) == packed


def test_raw_bytes_of_messagepack_are_unknown_as_in_the_real_servers() -> None:
    answer = new_client().answer("EVAL", "return cmsgpack.unpack(ARGV[1])", "0", b"\xc4\x01a")
    assert isinstance(answer, bytes) and b"Bad data format in input." in answer
