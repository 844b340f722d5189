"""A pasted name is found whatever it contains, and the pattern for SCAN hides no name that is found."""

import random

import pytest

from gossamer.ops.browse.scans.name_search import NameSearch, matches
from gossamer.ops.browse.text import escape


@pytest.mark.parametrize(
    ("text", "found", "others"),
    [
        ("user", [b"user", b"a:user:1"], [b"use"]),
        ("cache:*", [b"cache:*", b"cache:1"], [b"lock:cache:*"]),
        ("a:[12]", [b"a:[12]", b"xa:[12]x", b"a:1"], [b"a:3", b"xa:1"]),
        ("App\\Models", [b"App\\Models\\User"], [b"AppModels"]),
        ("a\\*b", [b"a\\*b", b"xa*bx"], [b"axb"]),
        ('"a\\xff\\n"', [b"a\xff\n"], [b"xa\xff\n"]),
        (" a ", [b" a "], [b"a"]),
    ],
)
def test_each_reading_finds_its_names_and_no_others(text, found, others):
    search = NameSearch(text)
    assert [key for key in found + others if key in search] == found


def test_any_name_is_found_as_it_is_and_as_the_page_shows_it():
    chance = random.Random(1)
    names = [bytes(chance.choices(b'[]\\*?^-"xn41 \n\xff', k=chance.randrange(1, 7))) for _ in range(600)]
    for name in names:
        for text in {escape(name), *([name.decode()] if name.isascii() else [])}:
            search = NameSearch(text)
            assert name in search and name in search.names
            assert all(matches(search.pattern, key) for key in [name, *names[:40]] if key in search), text
