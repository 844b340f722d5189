"""What rdbtools' users have scripts for comes out as rdbtools writes it, and names of keys command nothing."""

import csv
import io
import json
import random
import re
from pathlib import Path

import pytest

from gossamer.cli.main import main
from gossamer.ops.files.rdb_text import ESCAPES, pieces_of, spelled
from rdb.content import DATA, DUMPS
from rdb.test_reader import frame, text

HEADER = "database,type,key,size_in_bytes,encoding,num_elements,len_largest_element,expiry\n"
HOSTILE = [
    b"=cmd()",
    b"@SUM(1)",
    b"<script>alert(1)</script>",
    b"a,b",
    b'say "x"',
    b"two\nlines",
    b"\x1b]0;x\x07",
    b"",
]


def run(capfd: pytest.CaptureFixture[str], *words: object) -> str:
    status = main(["rdb", *map(str, words)])
    out, error = capfd.readouterr()
    assert (status, error) == (0, "")
    return out


def legacy(name: str) -> Path:
    return DATA / "legacy" / f"{name}.rdb"


@pytest.fixture
def hostile(tmp_path: Path) -> Path:
    path = tmp_path / "hostile.rdb"
    path.write_bytes(frame(b"".join(b"\x00" + text(name) + b"\x02xy" for name in HOSTILE)))
    return path


def test_memory_is_csv_with_the_header_that_scripts_expect(capfd):
    out = run(capfd, "-c", "memory", legacy("keys_with_expiry"))
    assert out == HEADER + "0,string,expires_ms_precision,104,string,27,27,2022-12-25T10:11:12.573000\n"


def test_the_largest_keys_come_first(capfd):
    sizes = [
        int(row["size_in_bytes"]) for row in rows(run(capfd, "-c", "memory", "-l", 7, DATA / "redis-7.0.rdb"))
    ]
    every = [int(row["size_in_bytes"]) for row in rows(run(capfd, "-c", "memory", DATA / "redis-7.0.rdb"))]
    assert sizes == sorted(every, reverse=True)[:7]


def rows(out: str) -> list[dict[str, str]]:
    return list(csv.DictReader(io.StringIO(out)))


def test_keys_are_chosen_by_database_type_size_and_pattern(capfd):
    path = legacy("parser_filters")
    names = {
        row["key"] for row in rows(run(capfd, "-c", "memory", "-t", "list", "-k", "l1", "-o", ".*2", path))
    }
    assert names == {"l1", "l10", "l11"}
    assert run(capfd, "-c", "justkeys", "-n", "2", legacy("multiple_databases")) == "key_in_second_database\n"
    assert all(int(row["size_in_bytes"]) >= 400 for row in rows(run(capfd, "-c", "memory", "-b", 400, path)))


@pytest.mark.parametrize("name", DUMPS)
def test_json_has_every_key_of_every_database(name, capfd):
    databases = json.loads(run(capfd, "-c", "json", DATA / f"{name}.rdb"))
    keys = run(capfd, "-c", "justkeys", "-e", "print", DATA / f"{name}.rdb").splitlines()
    assert sum(map(len, databases)) == len(keys)


def test_json_shows_each_type_in_its_own_form(capfd):
    (keys,) = json.loads(run(capfd, "-c", "json", legacy("redis_50_with_streams")))
    assert keys["string"] == "Hello World"
    assert keys["list_zipped"] == ["1", "2", "3", "a", "b", "c", "100000", "6000000000"]
    assert keys["zset_zipped"] == {"a": "1", "b": "2", "c": "3"}
    assert sorted(keys["set_zipped_1"]) == ["1", "2", "3", "4"]
    assert keys["hash"]["eee"] == "5000000000"


def test_diff_and_key_values_have_a_line_for_what_rdbtools_has_one(capfd):
    path = legacy("multiple_databases")
    assert run(capfd, "-c", "diff", path) == (
        "db=0 key_in_zeroth_database -> zero\r\ndb=2 key_in_second_database -> second\r\n"
    )
    assert run(capfd, "-c", "justkeyvals", path) == (
        "\r\nkey_in_zeroth_database zero,\r\nkey_in_second_database second"
    )


def test_protocol_is_what_a_server_takes_with_the_expiry_that_is_asked_for(capfd):
    path = legacy("keys_with_expiry")
    plain = run(capfd, "-c", "protocol", "-x", path)
    assert (
        plain.startswith("*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n*3\r\n$3\r\nSET\r\n") and "EXPIREAT" not in plain
    )
    later = run(capfd, "-c", "protocol", "-a", "100", path)
    assert later.endswith("EXPIREAT\r\n$20\r\nexpires_ms_precision\r\n$10\r\n1671963172\r\n")


def test_no_name_of_a_key_leaves_its_cell_or_becomes_a_formula(hostile, capfd):
    out = run(capfd, "-c", "memory", hostile)
    found = rows(out)
    assert len(found) == len(HOSTILE)
    assert {row["num_elements"] for row in found} == {"2"}
    assert not any(re.match(r"[=+\-@]", row["key"]) for row in found)
    assert "\x1b" not in out and "\x07" not in out
    assert found[4]["key"] == 'say "x"'


def test_a_damaged_file_is_named_with_the_place(tmp_path, capfd):
    path = tmp_path / "cut.rdb"
    path.write_bytes((DATA / "redis-7.0.rdb").read_bytes()[:5000])
    assert main(["rdb", "-c", "memory", str(path)]) == 1
    assert "cut.rdb: damaged at offset" in capfd.readouterr().err


def test_a_command_line_that_cannot_be_understood_is_a_two(capfd):
    assert main(["rdb", "-c", "nothing", "x.rdb"]) == 2
    assert main(["rdb", "-k", "(", "x.rdb"]) == 2


@pytest.mark.parametrize("escape", ESCAPES)
def test_a_large_value_is_spelled_in_pieces_as_in_one(escape: str) -> None:
    rng = random.Random(1)
    for _ in range(300):
        parts = [
            rng.choice(("ä", "€", "😀", "a", "\x00")).encode()[: rng.choice((1, 4, 4, 4))] for _ in range(30)
        ]
        data = b"".join(parts)
        for size in (6, 9, 12):
            assert b"".join(spelled(piece, escape) for piece in pieces_of(data, escape, size)) == spelled(
                data, escape
            )
