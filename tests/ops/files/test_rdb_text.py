"""Output formats match rdbtools, and key names cannot inject anything."""

import base64
import csv
import io
import json
import random
import re

import pytest

from gossamer.cli.main import main
from gossamer.rdb.analysis.escapes import ESCAPES, pieces_of, spelled
from ops.files.rdb_runs import HOSTILE, run
from rdb import old_files
from rdb.content import DATA, DUMPS
from rdb.old_files import old_file

HEADER = "database,type,key,size_in_bytes,encoding,num_elements,len_largest_element,expiry\n"


def test_memory_is_csv_with_the_header_that_scripts_expect(capfd, tmp_path):
    out = run(capfd, "-c", "memory", old_file(tmp_path, "milliseconds"))
    assert out == HEADER + "0,string,session,72,string,1,1,2100-01-01T00:00:00.250000\n"


def test_the_largest_keys_come_first(capfd):
    sizes = [
        int(row["size_in_bytes"]) for row in rows(run(capfd, "-c", "memory", "-l", 7, DATA / "redis-7.0.rdb"))
    ]
    every = [int(row["size_in_bytes"]) for row in rows(run(capfd, "-c", "memory", DATA / "redis-7.0.rdb"))]
    assert sizes == sorted(every, reverse=True)[:7]


def rows(out: str) -> list[dict[str, str]]:
    return list(csv.DictReader(io.StringIO(out)))


def test_keys_are_chosen_by_database_type_size_and_pattern(capfd, tmp_path):
    path = old_file(tmp_path, "packed")
    names = {
        row["key"] for row in rows(run(capfd, "-c", "memory", "-t", "list", "-k", "list", "-o", ".*2", path))
    }
    assert names == {"list1"}
    assert run(capfd, "-c", "justkeys", "-n", "2", old_file(tmp_path, "databases")) == "third\n"
    assert [
        row["key"] for row in rows(run(capfd, "-c", "memory", "-b", 400, old_file(tmp_path, "packed")))
    ] == ["list2"]


@pytest.mark.slow
@pytest.mark.parametrize("name", DUMPS)
def test_json_has_every_key_of_every_database(name, capfd):
    databases = json.loads(run(capfd, "-c", "json", DATA / f"{name}.rdb"))
    keys = run(capfd, "-c", "justkeys", "-e", "print", DATA / f"{name}.rdb").splitlines()
    assert sum(map(len, databases)) == len(keys)


def test_diff_and_key_values_have_a_line_for_what_rdbtools_has_one(capfd, tmp_path):
    path = old_file(tmp_path, "databases")
    assert run(capfd, "-c", "diff", path) == ("db=0 first -> a\r\ndb=2 third -> b\r\n")
    assert run(capfd, "-c", "justkeyvals", path) == ("\r\nfirst a,\r\nthird b")


def test_protocol_output_is_accepted_by_a_server_with_the_requested_expiry(capfd, tmp_path):
    path = old_file(tmp_path, "milliseconds")
    plain = run(capfd, "-c", "protocol", "-x", path)
    assert (
        plain.startswith("*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n*3\r\n$3\r\nSET\r\n") and "EXPIREAT" not in plain
    )
    later = run(capfd, "-c", "protocol", "-a", "100", path)
    assert later.endswith("\nPEXPIREAT\r\n$7\r\nsession\r\n$13\r\n4102444900250\r\n")
    whole = run(capfd, "-c", "protocol", old_file(tmp_path, "seconds"))
    assert whole.endswith("\nEXPIREAT\r\n$7\r\nsession\r\n$10\r\n2000000000\r\n")


def test_no_name_of_a_key_leaves_its_cell_or_becomes_a_formula(hostile, capfd):
    out = run(capfd, "-c", "memory", hostile)
    found = rows(out)
    assert len(found) == len(HOSTILE)
    assert {row["num_elements"] for row in found} == {"2"}
    assert not any(re.match(r"[=+\-@]", row["key"]) for row in found)
    assert "\x1b" not in out and "\x07" not in out
    assert found[4]["key"] == 'say "x"'


def test_a_damaged_file_is_named_with_the_offset(tmp_path, capfd):
    path = tmp_path / "cut.rdb"
    path.write_bytes((DATA / "redis-7.0.rdb").read_bytes()[:5000])
    assert main(["rdb", "-c", "memory", str(path)]) == 1
    assert "cut.rdb: damaged at offset" in capfd.readouterr().err


def test_a_usage_error_exits_with_2(capfd):
    assert main(["rdb", "-c", "nothing", "x.rdb"]) == 2
    assert main(["rdb", "-k", "(", "x.rdb"]) == 2


@pytest.mark.parametrize("escape", ESCAPES)
def test_a_large_value_is_encoded_the_same_in_chunks(escape: str) -> None:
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


@pytest.mark.parametrize("escape", ESCAPES)
def test_json_strings_of_any_length_are_those_of_the_json_module(escape, capfd, tmp_path):
    rng = random.Random(1)
    letters = [b"a", b" ", b'"', b"\\", b"\x7f", b"\n", "ä€😀".encode(), b"\xff", b"\xed\xa0\x80"]
    values = [
        b"".join(rng.choices(letters[:kinds], k=size))
        for size in (0, 1, 64, 65, 300)
        for kinds in range(1, 10)
    ]

    def expected(value):
        if escape == "base64":
            return base64.b64encode(value).decode()
        text = value.decode("utf-8", "surrogateescape") if escape == "utf8" else value.decode("latin-1")
        pattern = {"utf8": "[\udc80-\udcff]", "print": "[^ -~]", "raw": "(?!)"}[escape]
        return re.sub(pattern, lambda found: f"\\x{ord(found[0]) & 0xFF:02X}", text)

    path = tmp_path / "strings.rdb"
    path.write_bytes(old_files.file(9, *(old_files.key(0, b"k", old_files.text(each)) for each in values)))
    lines = ",".join(f'\r\n"k":{json.dumps(expected(each))}' for each in values)
    assert run(capfd, "-c", "json", "-e", escape, path) == f"[{{{lines}}}]"
