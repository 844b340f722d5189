"""Stores written by earlier releases still list, verify and restore. Most are backups of Redis 7.2."""

import json
import os
import shutil
from datetime import UTC, datetime

import pytest

from gossamer.cli.main import main
from ops.backup.released import STORES
from support.servers import ServerProcess

pytestmark = pytest.mark.processes

pytest.importorskip("zstandard", reason="zstandard is not installed")

KEY = ["--key-file", str(STORES / "key.hex")]


@pytest.fixture(scope="module")
def server():
    with ServerProcess("gossamer") as server:
        yield server


@pytest.mark.parametrize(
    ("name", "options", "moment_ms"),
    [
        ("plain", [], 0),
        ("encrypted", KEY, 0),
        ("cluster", [], 0),
        ("archive", KEY, 1798188605196),  # between RPUSH list c and RPUSH list d
        ("cluster-archive", [], 1798188614621),
    ],
)
def test_a_released_store_lists_verifies_and_restores(server, capfd, name, options, moment_ms):
    store = str(STORES / name)
    assert main(["backup", "list", store, "--json", *options]) == 0
    listed = json.loads(capfd.readouterr().out)
    assert len({backup["system"] for backup in listed}) == 1
    assert bool(listed[-1]["windows_ms"]) == bool(moment_ms)
    assert main(["backup", "verify", store, *options]) == 0
    if moment_ms:
        options = [*options, "--to", datetime.fromtimestamp(moment_ms / 1000, UTC).isoformat()]
    with server.client() as client:
        for word in {store, *(f"{store}/{backup['name']}" for backup in listed[:-1])}:
            client.call("FLUSHALL")
            assert main(["restore", word, f"127.0.0.1:{server.port}", "--ttl", "keep", *options]) == 0
            assert client.call("DBSIZE").plain() == 23
            assert [int(client.call("GET", f"key:{n}").plain()) for n in range(20)] == list(range(20))
            assert b"".join(client.call("LRANGE", "list", 0, -1).plain()) == (b"abc" if moment_ms else b"ab")
            assert client.call("HGETALL", "hash").plain() == [b"f", b"v"]
            assert abs(client.call("PEXPIRETIME", "expiring").plain() - 4_000_000_000_000) < 100


@pytest.mark.parametrize("end", ["", os.sep])
def test_a_backup_is_named_with_the_systems_own_separator(server, tmp_path, capfd, end):
    store = shutil.copytree(STORES / "plain", tmp_path / "store")
    backup = min(store.iterdir())
    assert main(["backup", "verify", f"{backup}{end}"]) == 0
    assert f"backup   {backup.name}" in capfd.readouterr().out
    server.call("FLUSHALL")
    assert main(["restore", f"{backup}{end}", f"127.0.0.1:{server.port}"]) == 0
    assert f"backup {backup.name} of " in capfd.readouterr().out
    assert server.value("GET", "key:7") == b"7"
    assert main(["backup", "prune", f"{backup}{end}", "--keep", "last=1"]) != 0
    assert f"is one backup, not a store; name {store}" in capfd.readouterr().err


def test_a_pin_of_release_0_4_0_keeps_the_backup_before_a_flush(server, tmp_path, capfd):
    store = shutil.copytree(STORES / "pinned-cluster", tmp_path / "store")
    _, full, flushed = sorted(store.iterdir())
    target = f"127.0.0.1:{server.port}"
    server.call("FLUSHALL")
    assert main(["backup", "prune", str(store), "--keep", "last=1"]) == 0
    assert sorted(store.iterdir()) == [full, flushed]
    capfd.readouterr()
    assert main(["restore", str(store), target]) != 0
    refusal = capfd.readouterr().err
    assert "fell from 30 to 0 after a flush" in refusal and full.name in refusal
    assert main(["backup", "verify", str(full)]) == main(["restore", str(full), target]) == 0
    assert server.value("DBSIZE") == 30
