"""`check-aof` on the log of a quorum member, and other servers on that file."""

import io
import re
import shutil
import time

import pytest

from gossamer.cli.main import run_as_link
from support.servers import ServerProcess, wait_until
from support.systems.quorum import AOF, QUORUM, Servers, await_group, restart
from support.tools.data_path import data, do, fails, succeeds

pytestmark = pytest.mark.processes

INCR = "appendonlydir/appendonly.aof.1.incr.aof"
STATE = "appendonlydir-appendonly.aof.quorum"


@pytest.fixture(scope="module")
def written(tmp_path_factory):
    """The directory of a stopped primary whose last batch has two commands, and its data."""
    directory = tmp_path_factory.mktemp("member") / "data"
    with Servers() as servers:
        primary, *_ = servers.group()
        do(primary, "SET first 1", "SELECT 2", "RPUSH list a b", "MULTI", "INCR n", "INCR n", "EXEC")
        do(primary, "SET left value-left", "SET right value-right")
        content = data(primary)
        primary.crash()
        shutil.copytree(primary.directory, directory)
    return directory, content


@pytest.fixture
def member(written, tmp_path):
    return shutil.copytree(written[0], tmp_path / "data")


def keys_in(directory):
    with ServerProcess("gossamer", AOF, directory=directory) as server:
        return sorted(server.value("KEYS", "*"))


@pytest.mark.peers
@pytest.mark.parametrize("kind", ["redis-server", "redis-server-8.8", "valkey-server", "valkey-server-9"])
def test_other_servers_load_it(written, member, kind):
    assert "batches" in succeeds("check-aof", member)
    with ServerProcess(kind, AOF, directory=member) as server:
        assert data(server) == written[1]


def test_a_torn_batch_is_cut_whole_and_the_member_keeps_its_identity(member):
    content = (member / INCR).read_bytes()
    (member / INCR).write_bytes(content[: content.index(b"value-right")])
    output = fails("check-aof", member)
    assert "inside a quorum batch" in output and "damaged length" not in output
    succeeds("check-aof", member, "--fix", "--yes")
    assert (member / STATE).exists() and keys_in(member) == [b"first"]


@pytest.mark.parametrize("options", [[], ["--keep-unverified"]])
def test_damage_is_cut_at_a_batch_and_ends_the_identity(member, options):
    content = (member / INCR).read_bytes()
    (member / INCR).write_bytes(content.replace(b"$11\r\nvalue-right", b"?11\r\nvalue-right"))
    succeeds("check-aof", member, "--fix", "--yes", "--dry-run")
    assert (member / STATE).exists()
    assert "sound now" in succeeds("check-aof", member, "--fix", "--yes", *options)
    assert not (member / STATE).exists() and keys_in(member) == [b"first"]


def test_the_identity_also_ends_under_the_name_redis_check_aof(member, monkeypatch):
    content = (member / INCR).read_bytes()
    (member / INCR).write_bytes(content.replace(b"$11\r\nvalue-right", b"?11\r\nvalue-right"))
    monkeypatch.setattr("sys.stdin", io.StringIO("y\n"))
    assert (
        run_as_link("redis-check-aof", ["--fix", str(member / "appendonlydir/appendonly.aof.manifest")]) == 0
    )
    assert not (member / STATE).exists() and keys_in(member) == [b"first"]


def test_a_damaged_length_is_not_taken_for_a_torn_end(member):
    content = (member / INCR).read_bytes()
    (member / INCR).write_bytes(re.sub(rb"#QUORUM:(\d+)", rb"#QUORUM:9999\1", content, count=1))
    (member / STATE).unlink()  # as in a copy of the AOF alone
    assert f"delete {STATE}" in succeeds("check-aof", member, "--fix", "--yes")


def test_a_group_is_set_back_to_a_timestamp():
    with Servers() as servers:
        primary, *replicas = group = servers.group([*QUORUM, "--aof-timestamp-enabled", "yes"])
        do(primary, "SET kept 1", "WAIT 2 0")
        until_s = int(time.time()) + 1
        wait_until(lambda: time.time() > until_s + 1.2)
        do(primary, "SET mistake 1", "WAIT 2 0")
        old_id = replicas[0].info()["quorum_id"]
        replicas[0].crash()
        succeeds("check-aof", replicas[0].directory, "--truncate-to-timestamp", until_s, "--yes")
        restart(replicas[0], primary)
        wait_until(lambda: old_id not in str(primary.info()), 60, "the replacement of the old member")
        await_group(primary)
        assert data(replicas[0]) == data(primary)

        for server in group:
            server.crash()
        for server in group:
            succeeds("check-aof", server.directory, "--truncate-to-timestamp", until_s, "--yes")
            restart(server, None if server is primary else primary)
        succeeds("quorum", "force", primary, "--yes")
        assert primary.value("KEYS", "*") == [b"kept"]
