"""What a tool prints is accepted as input, with the same meaning. URLs mean what their standards say."""

import json
import re
import shlex
import time
from unicodedata import east_asian_width

import pytest

import gossamer
from gossamer.cli import values
from gossamer.ops.backup.archive import moment_text
from gossamer.ops.cluster.view import format_address
from gossamer.ops.common import console, runtime
from gossamer.ops.common.amounts import size_text
from gossamer.ops.common.progress import duration_text
from gossamer.ops.common.targets import Address, TargetError, parse_target, without_passwords
from gossamer.ops.files import check_rdb, rdb_report
from gossamer.ops.shell.modes import human
from support.tools.data_path import fails, succeeds, tool

NAMES = [
    "订单:0".encode("gbk"),
    "订单:0".encode(),
    b"a\nb",
    b"cart[1]",
    b"a*",
    b"a\\x41",
    "a\u200b".encode(),
    b"\0",
]
DECOYS = [b"cart1", b"ab", b"aA", b"ax41", b"anb", b"x00"]


@pytest.fixture
def server():
    with gossamer.Server() as started:
        started.listen()
        yield started


@pytest.fixture
def other():
    with gossamer.Server() as started:
        started.listen()
        yield started


@pytest.mark.parametrize("name", NAMES)
def test_a_printed_name_selects_that_key_alone(server, other, name, tmp_path):
    server.execute("SET", name, 1)
    [printed] = shlex.split(
        re.search(r"For example: (.*)", succeeds("keys", "delete", server, "*", "--dry-run"))[1]
    )
    assert printed in fails("compare", server, other, status=3)
    for decoy in DECOYS:
        server.execute("SET", decoy, 1)
    succeeds("restore", server, other, "--keys", printed, "--scan")
    assert other.execute("KEYS", "*") == [name]
    succeeds("restore", server, tmp_path / "all.rdb", "--scan")
    assert succeeds("rdb", tmp_path / "all.rdb", "-k", printed + "$").startswith("1 key")
    assert f"\n{printed} " in succeeds("rdb", tmp_path / "all.rdb", "--by", "largest")
    succeeds("keys", "delete", server, printed, "--yes")
    assert sorted(server.execute("KEYS", "*")) == sorted(DECOYS)


@pytest.mark.parametrize(
    ("pattern", "name"), [("a\\nb\\t", b"a\nb\t"), ("\\u8ba2", "订".encode()), ("\\o\\n\\e", b"one")]
)
def test_the_escapes_of_quoted_names_are_accepted(server, pattern, name):
    server.execute("SET", name, 1)
    assert "1 key matches" in succeeds("keys", "count", server, pattern)


@pytest.mark.parametrize(
    "line",
    [
        "restore {dump} {other} --keys {key}",
        "restore {dump} {other} --db {db}",
        "compare {dump} {server} --keys {key}",
        "compare {dump} {server} --db {db}",
        "rdb {dump} -k {key}",
        "rdb {dump} -c justkeys -n {db}",
        "rdb diff {dump} {dump} -k {key}",
    ],
)
def test_a_filter_that_selects_nothing_warns(server, other, tmp_path, line):
    server.execute("SET", "key", 1)
    succeeds("restore", server, tmp_path / "dump.rdb", "--scan")
    places = {"dump": tmp_path / "dump.rdb", "server": f":{server.port}", "other": f":{other.port}"}
    assert "warning: no key" in succeeds(*line.format(key="absent", db=7, **places).split())
    assert "warning: no key" not in succeeds(*line.format(key="key", db=0, **places).split())


def test_wide_characters_keep_a_table_aligned():
    lines = console.table(["key", "size"], [["订单", "1"], ["order", "2"], ["ｘ", "3"]])
    assert len({sum(2 if east_asian_width(c) in "WF" else 1 for c in line) for line in lines}) == 1


def test_names_are_text_in_the_named_encoding(server, tmp_path):
    for name in ("订单:1".encode("gbk"), "订单:2".encode("gbk"), "乗:乕".encode("gbk"), b"bad:\xff"):
        server.execute("SET", name, 1)
    succeeds("restore", server, dump := tmp_path / "dump.rdb", "--scan")
    assert "订单" not in succeeds("rdb", dump)
    for options in ([], ["--json"], ["-c", "memory"]):
        printed = succeeds("rdb", dump, "--key-encoding", "GBK", *options)
        assert "订单:1" in printed or json.dumps("订单:1") in printed
        assert "\\xff" in printed
    # The second bytes of these characters are a backslash and a bracket.
    printed = succeeds("rdb", dump, "--key-encoding", "gbk", "-k", "^乗:乕$")
    assert "乗:乕" in printed and "订单" not in printed
    assert "not an encoding" in fails("rdb", dump, "--key-encoding", "gkb", status=2)
    assert "not an encoding" in fails("doctor", "--key-encoding", "hex", status=2)
    assert "not a superset of ASCII" in fails("stat", "--key-encoding", "utf-16", status=1)


@pytest.fixture
def in_china(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "CST-8")
        time.tzset()
        yield
    time.tzset()


def test_printed_times_durations_and_sizes_are_read_back(in_china):
    at_ms = 1_798_000_000_000
    for text in (moment_text(at_ms), rdb_report.time_text(at_ms), check_rdb.time_text(at_ms // 1000)):
        assert values.moment_ms(text) == at_ms
    assert [values.duration_s(duration_text(each)) for each in (5, 90, 5400)] == [5, 90, 5400]
    for size in (783, 1536, 3 << 29):
        assert {values.size_bytes(text(size)) for text in (size_text, human)} == {size}
    assert values.number(f"{1_234_567:,}") == 1_234_567


def test_config_set_takes_a_printed_size(server):
    tool("config", "set", server, "maxmemory", size_text(3 << 29), "--yes")
    assert server.execute("CONFIG", "GET", "maxmemory")[1] == b"%d" % (3 << 29)


def test_a_backups_name_is_not_taken_for_a_local_time(server, other, tmp_path, in_china):
    for value in ("first", "second"):
        server.execute("SET", "key", value)
        succeeds("backup", server, tmp_path, "--scan")
    listed = succeeds("backup", "list", tmp_path)
    assert re.search(r"taken \S+ \S+\+08:00", listed)
    succeeds("restore", tmp_path, other, "--to", listed.split()[0])
    assert other.execute("GET", "key") == b"first"


@pytest.mark.parametrize(
    "address", [Address("::1", 7000), Address("fe80::1", 30001), Address("10.0.0.1", 7000)]
)
def test_a_printed_address_is_that_address(address):
    for text in (str(address), format_address(address), f"{address}@17000"):
        target = parse_target(text)
        assert (target.seeds, target.access.password) == ((address,), "")


@pytest.mark.parametrize(
    "url", ["file://localhost{}/a%20b", "file://{}/a%20b", "file:{}/a%20b", "FILE://{}/a b"]
)
def test_a_file_url_means_what_its_standard_says(server, tmp_path, monkeypatch, url):
    monkeypatch.chdir(tmp_path)
    succeeds("backup", server, url.format(tmp_path), "--scan")
    assert [path.name for path in tmp_path.iterdir()] == ["a b"]
    assert "equal" in succeeds("compare", url.format(tmp_path), server)


def test_a_url_of_another_host_is_refused_unless_an_earlier_release_stored_there(
    server, tmp_path, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    assert "names the host nas" in fails("backup", server, "file://nas/backups", "--scan")
    assert "three slashes" in fails("keys", "count", "unix://run/redis.sock", "*")
    succeeds("backup", server, "nas/backups", "--scan")
    assert "warning" in succeeds("backup", "list", "file://nas/backups")


@pytest.mark.parametrize(
    ("text", "password"),
    [
        ("127.0.0.1:1/Zs@201810", "Zs@201810"),
        ("127.0.0.1:1/Zs@qq.com", "Zs@qq.com"),
        ("127.0.0.1:1/12@Zs:99", "12@Zs:99"),
        ("127.0.0.1/Zs@qq", "Zs@qq"),
        ("[::1]:1/Zs/qq@x", "Zs/qq@x"),
        ("cache:6379/Zs@201810", "Zs@201810"),
        ("ada:7/Zs@127.0.0.1:1", "7/Zs"),
        ("Zs/qq@127.0.0.1:1", "Zs/qq"),
        ("redis://127.0.0.1:1?password=Zs@qq", "Zs@qq"),
        ("redis://127.0.0.1:1?password=Zs&qq", "Zs"),
        ("cache:6379/Zs@qq", None),
        ("redis://127.0.0.1:1/Zs201810", None),
        ("redis://ada:Zs201810", None),
        ("REDIS://Zs@127.0.0.1:x", None),
    ],
)
def test_no_part_of_a_password_is_printed_or_dialled(text, password, monkeypatch):
    dialled = []

    def refuse(host, port, timeout_s):
        dialled.append(host)
        raise ConnectionRefusedError

    monkeypatch.setattr(runtime, "connect", refuse)
    if password is None:
        with pytest.raises(TargetError):
            parse_target(text)
    else:
        assert parse_target(text).access.password == password
    lines = ["stat {} 1 1", "doctor {}", "keys count {} *", "rdb {}", "compare {0} {0}", "cluster check {}"]
    output = without_passwords(text) + "".join(tool(*line.format(text).split())[1] for line in lines)
    assert not re.search("Zs|qq|201810", output + str(dialled)), output


def test_the_password_of_a_url_without_its_colon_is_not_printed():
    for word in ("redis//:Zs201810@127.0.0.1", "rediss//ada:Zs201810@127.0.0.1/2"):
        output = fails("restore", word, "127.0.0.1:1")
        assert "***@127.0.0.1" in output and "Zs" not in output


def test_a_jump_host_gets_no_password():
    output = fails("keys", "count", "127.0.0.1:1", "*", "--via", "ssh://ada:Zs@127.0.0.1:1")
    assert "cannot have a password" in output and "Zs" not in output
