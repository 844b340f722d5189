"""CSV cells keep ordinary text, lose no byte, and hold no formula with either separator."""

import csv
import io
import random
import re

import pytest

from gossamer.ops.browse.transfer.csv_rows import HEAD, cell
from gossamer.ops.files.rdb_report import spelled_cell
from gossamer.rdb.analysis.memory_table import is_plain

PIECES = [*(bytes([code]) for code in b"=+-@;,\"'\t\r\n\\ n1\0\xff"), b"xff", "é".encode(), "\x85".encode()]
CHANCE = random.Random(1)
VALUES = [b"".join(CHANCE.choices(PIECES, k=CHANCE.randrange(7))) for _ in range(5000)]


def cells(values, separator=","):
    text = b"".join(b"0,%b,%b\r\n" % (cell(each), cell(each)) for each in values).decode()
    return list(csv.reader(io.StringIO(text, newline=""), delimiter=separator))


def test_the_file_declares_its_encoding():
    assert HEAD.decode().startswith("\ufeffdatabase,")


@pytest.mark.parametrize(
    "text", ["Zoë", "山田\u3000太郎", "a\xa0b", "a\u200cb", "a\r\nb\tc", "C:\\new", 'a; "b", c']
)
def test_ordinary_text_is_unchanged(text):
    assert cells([text.encode()]) == [["0", text, text]]


@pytest.mark.parametrize("separator", ",;")
def test_no_cell_is_a_formula(separator):
    assert [each for row in cells(VALUES, separator) for each in row if each.startswith(tuple("=+-@"))] == []


def test_the_manuals_rule_restores_every_value():
    for value, row in zip(VALUES, cells(VALUES), strict=True):
        text = re.sub(r"(^|[;\r\n])'", r"\1", row[1]).encode()
        assert re.sub(rb"\\x([0-9a-fA-F]{2})", lambda found: bytes([int(found[1], 16)]), text) == value


def test_the_tables_of_the_rdb_tool_have_no_formula_after_a_semicolon_either():
    assert not is_plain(b"a;=1+1;b") and spelled_cell(b"a;=1+1;b", "") == b"a;'=1+1;b"
