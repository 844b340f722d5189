"""The server that is named is the one that is read, or the tool says why not."""

import pytest

from support.servers import ServerProcess, wait_until
from support.tools.data_path import AT_ONCE, at, data, do, fails, succeeds

pytestmark = pytest.mark.peers


@pytest.fixture
def group(redis_pair):
    primary, target = redis_pair
    do(primary, "MSET a 1 b 2")
    with ServerProcess(primary.kind, [*AT_ONCE, "--replicaof", "127.0.0.1", str(primary.port)]) as replica:
        wait_until(lambda: b"link_status:up" in do(replica, "INFO replication"), 60)
        wait_until(lambda: b"state=online" in do(primary, "INFO replication"), 60)
        yield primary, replica, target


def test_the_data_of_a_replica_is_rescued_from_its_emptied_primary(group, tmp_path):
    primary, replica, target = group
    wanted = data(replica)
    do(replica, "CONFIG SET masterauth wrong")
    primary.crash()
    (primary.directory / "dump.rdb").unlink(missing_ok=True)
    primary.start()
    for tool, name, *options in (["restore", "a.rdb"], ["restore", "b.rdb", "--scan"], ["backup", "store"]):
        output = succeeds(tool, replica, tmp_path / name, *options)
        succeeds("restore", tmp_path / name, target)
        assert data(target) == wanted and "not in sync" in output
        do(target, "FLUSHALL")
    assert "reads the replica itself" in fails("restore", replica, target, "--follow", "--dry-run")
    assert "reads the replica itself" in fails("backup", "follow", replica, tmp_path / "archive")
    succeeds("restore", replica, primary, "--keys", "*")
    assert data(primary) == wanted


@pytest.mark.parametrize("form", ["{0},{0}", "{0},{0}/0", "secret@{0},{0}", "{0}/secret"])
def test_every_form_of_an_address_is_a_source(redis_pair, form):
    target = redis_pair[1]
    with ServerProcess(target.kind, AT_ONCE) as server:
        do(server, "SET a 1", "CONFIG SET requirepass secret" if "secret" in form else "PING")
        source = form.format(at(server))
        succeeds("restore", source, target, "--if-empty", "--if-backup-exists")
        assert do(target, "GET a") == b"1"
        succeeds("compare", target, source)


def test_a_pattern_in_a_folder_named_after_a_server_is_no_address(redis_pair, tmp_path, monkeypatch):
    source, target = redis_pair
    do(source, "SET a 1")
    (tmp_path / at(target)).mkdir()
    succeeds("restore", source, tmp_path / at(target) / "dump.rdb")
    monkeypatch.chdir(tmp_path)
    succeeds("restore", f"{at(target)}/*.rdb", f"redis://{at(target)}")
    assert data(target) == data(source)


def test_several_addresses_name_the_replica_that_has_what_the_primary_lost(group, tmp_path):
    primary, replica, _ = group
    orders = [f"redis://{at(primary)},{at(replica)}", f"redis://{at(replica)},{at(primary)}"]
    assert "warning" not in succeeds("backup", orders[0], tmp_path / "store")
    do(replica, "CONFIG SET masterauth wrong")
    primary.crash()
    (primary.directory / "dump.rdb").unlink(missing_ok=True)
    primary.start()
    for number, both in enumerate(orders):
        for tool, name in (("restore", f"{number}.rdb"), ("backup", f"store{number}")):
            assert f"less than its replica {at(replica)}" in succeeds(tool, both, tmp_path / name)


def test_a_replica_is_rescued_although_its_primary_has_lost_the_user(group, tmp_path):
    primary, replica, target = group
    do(replica, "ACL SETUSER operator on >secret ~* +@all")
    named = f"operator:secret@{at(replica)}"
    assert "login refused" in fails("backup", named, tmp_path)
    do(replica, "CONFIG SET masterauth wrong", "CLIENT KILL TYPE master")
    do(primary, "FLUSHALL")
    assert "not in sync" in succeeds("backup", named, tmp_path)
    succeeds("restore", named, target)
    for source in (named, tmp_path):
        succeeds("compare", source, target)
    assert do(target, "MGET a b") == [b"1", b"2"]


def test_only_an_identical_replica_stands_in_for_its_primary(group):
    primary, replica, target = group
    do(replica, "CONFIG SET replica-read-only no", "SET a own")
    for server in (primary, replica):
        succeeds("restore", server, target, "--replace")
        assert data(target) == data(server)
    do(replica, "SET a 1", "CONFIG SET replica-read-only yes")
    assert f"reading the up-to-date replica {at(replica)}" in succeeds(
        "restore", primary, target, "--replace"
    )
    assert "warning" not in succeeds("restore", replica, target, "--replace")


def test_a_replica_that_never_had_the_data_is_refused(redis_pair, tmp_path):
    options = ["--replicaof", "127.0.0.1", str(redis_pair[0].port), "--masterauth", "wrong"]
    with ServerProcess(redis_pair[0].kind, options) as replica:
        assert "name the primary" in fails("backup", replica, tmp_path)


def test_a_store_or_an_unquoted_pattern_gets_a_hint(redis_pair, tmp_path):
    source, target = redis_pair
    do(source, "SET a 1")
    succeeds("backup", source, tmp_path)
    assert succeeds("rdb", "-c", "justkeys", tmp_path).splitlines()[1:] == ["a"]
    assert "in quotes" in fails("restore", *tmp_path.glob("2*/*"), target, status=2)
