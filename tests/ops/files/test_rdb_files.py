"""Converted, merged and split snapshots keep all that the target can hold, and report the rest."""

import gzip
import json
import re
import shutil
from pathlib import Path

import pytest

from gossamer.base.crc16 import key_slot
from gossamer.cli.main import main
from gossamer.ops.data.snapshot_file import SnapshotFile
from gossamer.ops.files.rdb_files import TARGETS
from rdb.content import DATA, DUMPS, collect
from support.servers import ServerAbsent, ServerProcess
from support.systems.clusters import ClusterOfProcesses

PEERS = {
    "redis-6.2": "redis-server-6.2", "redis-7.0": "redis-server", "valkey-8": "valkey-server",
    "valkey-9": "valkey-server-9",
}  # fmt: skip


def run(capfd: pytest.CaptureFixture[str], *words: object) -> tuple[int, str]:
    status = main(["rdb", *map(str, words)])
    return status, capfd.readouterr().err


def plain(path: Path, with_times: bool = True) -> dict:
    content = collect(path.read_bytes()).content()
    if not with_times:
        for keys in content.values():
            for entry in keys.values():
                for name in ("field_expire_at_ms", "groups", "entries-added", "max-deleted-entry-id"):
                    entry.pop(name, None)
    return content


@pytest.mark.sample(8)
@pytest.mark.slow
@pytest.mark.parametrize("name", DUMPS)
@pytest.mark.parametrize("target", TARGETS)
def test_a_converted_snapshot_has_the_content_or_reports_its_losses(name, target, tmp_path, capfd):
    source, made = DATA / f"{name}.rdb", tmp_path / "made.rdb"
    status, account = run(capfd, "convert", "--to", target, source, made)
    assert status == 0
    is_whole = "nothing is lost" in account
    assert plain(made, is_whole) == plain(source, is_whole)
    if "field_expire_at_ms" in json.dumps(plain(source)) and target in ("redis-7.0", "redis-7.2", "valkey-8"):
        assert "no longer expire" in account


@pytest.mark.peers
@pytest.mark.parametrize("name", ["redis-8.0", "valkey-9.1"])
@pytest.mark.parametrize("target", PEERS)
def test_the_real_server_loads_what_was_made_for_it(name, target, tmp_path, capfd):
    assert run(capfd, "convert", "--to", target, DATA / f"{name}.rdb", tmp_path / "dump.rdb")[0] == 0
    try:
        with ServerProcess(PEERS[target], directory=tmp_path) as server, server.client() as client:
            sizes = client.call("INFO", "keyspace").plain().decode()
            assert client.call("DBSIZE").plain() == len(plain(tmp_path / "dump.rdb")["0"]), sizes
    except ServerAbsent as absent:
        pytest.skip(str(absent))


def test_a_split_by_slot_merges_back_into_the_original(tmp_path, capfd):
    source = DATA / "redis-7.0.rdb"
    status, account = run(capfd, "split", "--into", 3, source, tmp_path / "shard-{}.rdb")
    assert status == 0 and account.count("keys") == 3
    shards = [collect((tmp_path / f"shard-{n}.rdb").read_bytes()) for n in range(3)]
    for number, shard in enumerate(shards):
        slots = {key_slot(key) for keys in shard.databases.values() for key in keys}
        assert slots and all(slot * 3 // 16384 == number for slot in slots)
    assert run(capfd, "merge", tmp_path / "shard-*.rdb", tmp_path / "whole.rdb")[0] == 0
    assert plain(tmp_path / "whole.rdb") == plain(source)
    assert collect((tmp_path / "whole.rdb").read_bytes()).functions == collect(source.read_bytes()).functions


def test_keys_of_no_range_are_left_out_and_counted(tmp_path, capfd):
    _, account = run(capfd, "split", "--slots", "0-99,200", DATA / "redis-7.0.rdb", tmp_path / "some.rdb")
    kept = sum(map(len, plain(tmp_path / "some.rdb").values()))
    assert re.search(rf"{330 - kept} keys belong to none", account)


def test_a_duplicate_key_is_rejected_or_resolved(tmp_path, capfd):
    first, second, made = DATA / "redis-6.2.rdb", DATA / "redis-7.0.rdb", tmp_path / "made.rdb"
    assert run(capfd, "merge", first, second, made)[0] == 1
    assert not made.exists()
    assert run(capfd, "merge", "--duplicates", "last", first, second, made)[0] == 0
    assert plain(made) == plain(first) | plain(second)
    assert run(capfd, "merge", "--duplicates", "first", "--force", second, first, made)[0] == 0
    assert plain(made) == plain(first) | plain(second)


@pytest.mark.parametrize(("choice", "winners"), [("first", "aabc"), ("last", "cbcc")])
def test_a_merge_takes_each_key_from_the_first_or_last_snapshot_that_has_it(choice, winners, tmp_path, capfd):
    holders = {b"everywhere": "abc", b"early": "ab", b"late": "bc", b"once": "c"}

    def snapshot(name, values):
        with SnapshotFile(str(tmp_path / name), TARGETS["redis-7.0"], False) as file:
            file.writer.select(0)
            for key, value in values.items():
                file.writer.key(key, value.encode(), -1, -1, -1)
            file.finish()
        return tmp_path / name

    sources = [snapshot(name, {key: name for key in holders if name in holders[key]}) for name in "abc"]
    assert run(capfd, "merge", "--duplicates", choice, *sources, tmp_path / "made.rdb")[0] == 0
    assert plain(tmp_path / "made.rdb") == plain(snapshot("wanted", dict(zip(holders, winners, strict=True))))


def test_no_file_is_overwritten_unless_requested_or_left_incomplete(tmp_path, capfd):
    made = tmp_path / "made.rdb"
    made.write_bytes(b"mine")
    status, error = run(capfd, "convert", "--to", "redis-7.0", DATA / "redis-7.0.rdb", made)
    assert status == 1 and "--force" in error and made.read_bytes() == b"mine"
    (tmp_path / "cut.rdb").write_bytes((DATA / "redis-7.0.rdb").read_bytes()[:9000])
    assert run(capfd, "convert", "--force", "--to", "redis-7.0", tmp_path / "cut.rdb", made)[0] == 1
    assert made.read_bytes() == b"mine" and len(list(tmp_path.iterdir())) == 2


def test_a_diff_lists_every_changed_key(tmp_path, capfd):
    old, new = DATA / "redis-7.0.rdb", tmp_path / "new.rdb.gz"
    new.write_bytes(gzip.compress((DATA / "redis-8.0.rdb").read_bytes()))
    assert main(["rdb", "diff", "--json", str(old), str(new)]) == 0
    found = json.loads(capfd.readouterr().out)
    before, after = plain(old), plain(Path(shutil.copy(DATA / "redis-8.0.rdb", tmp_path / "x")))
    names = [{(d, k) for d, keys in side.items() for k in keys} for side in (before, after)]
    assert (found["added"], found["removed"]) == (len(names[1] - names[0]), len(names[0] - names[1]))
    assert main(["rdb", "diff", str(old), str(old)]) == 0
    assert "0 added, 0 removed, 0 changed, 0 with another expiry" in capfd.readouterr().out


@pytest.mark.peers
def test_a_split_like_a_live_cluster_gives_each_shard_the_keys_that_it_serves(tmp_path, capfd):
    with ClusterOfProcesses(["redis-server"], 2) as cluster:
        address = f"127.0.0.1:{cluster.nodes[1].port}"
        words = ("split", "--like", address, DATA / "redis-7.0.rdb", tmp_path / "shard-{}.rdb")
        assert run(capfd, *words)[0] == 0
        for shard in range(2):
            content = collect((tmp_path / f"shard-{shard}.rdb").read_bytes()).databases
            key = next(iter(content[0]))
            assert cluster.call(shard, "EXISTS", key) == b":0\r\n", "no MOVED: the slot is its own"


@pytest.mark.parametrize("subcommand", ["convert", "merge"])
def test_a_downgrade_lists_its_losses_and_fails_only_if_strict(subcommand, tmp_path, capfd):
    words = ["--to", "redis-6.2", DATA / "redis-8.0.rdb", tmp_path / "made.rdb"]
    for strict in ([subcommand, "--strict"], ["split", "--into", 1]):
        status, error = run(capfd, *strict, *words)
        assert status == 1 and "no longer expire" in error and not list(tmp_path.iterdir())
    status, report = run(capfd, subcommand, *words)
    assert status == 0 and re.search(r"lost: (\d+ )?hashes whose fields no longer expire: \S", report)
    assert plain(tmp_path / "made.rdb", False) == plain(DATA / "redis-8.0.rdb", False)


@pytest.mark.parametrize("options", [["-c", "json", "-f"], ["--html"]])
def test_a_report_does_not_overwrite_its_snapshot(options, tmp_path, capfd):
    path = Path(shutil.copy(DATA / "redis-7.0.rdb", tmp_path))
    assert run(capfd, path, *options, path)[0] == 2
    assert path.read_bytes() == (DATA / "redis-7.0.rdb").read_bytes()
