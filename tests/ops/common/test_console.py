"""What is shown is printable, whatever it is."""

import pytest

from gossamer.ops.common.console import printable
from gossamer.ops.common.key_names import name_text, pattern_in


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("plain", "plain"),
        ("größer", "größer"),
        ("\x1b[2Jgone\r\n", "\\x1b[2Jgone\\r\\n"),
        ("a\udcffb", "a\\xffb"),
        ("\u202e\x00", "\\u202e\\x00"),
    ],
)
def test_what_is_not_printable_is_escaped(text: str, shown: str):
    assert printable(text) == shown


def test_what_the_encoding_does_not_know_is_escaped():
    assert printable("größer", "ascii") == "gr\\u00f6\\u00dfer"


@pytest.mark.parametrize("encoding", ["ascii", "latin-1", "cp1251", "utf-8"])
def test_a_printed_name_is_the_pattern_of_its_key_in_every_encoding(encoding):
    for key in ("größe €".encode(), b"gr\xf6\xdfe", "\N{GRINNING FACE}".encode()):
        assert pattern_in(printable(name_text(key), encoding)) == key
