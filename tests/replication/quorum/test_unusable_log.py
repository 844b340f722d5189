"""A member never runs on a log that it cannot trust, and never deletes one."""

import errno

import pytest

from gossamer.persistence.persistence import LoadingFailed
from sim.quorum.stack_scenarios import Scenario, file_of, server


def stopped_member():
    s = Scenario(0)
    a, b, _ = s.group()
    s.written(a)
    b.stop(False)
    return s, a, b


def content_of(node, name):
    return node.disk.volatile().files[name]


def fail_to_open(node, name, code):
    open_file = node.disk.open

    def failing(wanted):
        if wanted == name:
            node.disk.open = open_file
            raise OSError(code, "the disk's reason")
        return open_file(wanted)

    node.disk.open = failing


@pytest.mark.parametrize("reason", ["a file cannot be read", "an fsync failed before the restart"])
def test_a_log_on_a_failing_disk_is_kept_and_replaced(reason):
    s, a, b = stopped_member()
    log = file_of(b, "incr.aof")
    content = content_of(b, log)
    b.damaged_id = b.acknowledged[0]  # so the simulator accepts an empty log, under a new ID only
    if "fsync" in reason:
        b.disk.create("appendonlydir/appendonly.aof.sync-failed").close()
    else:
        fail_to_open(b, log, errno.EIO)
    s.separate(b)
    b.start()
    s.wait(100)
    assert not s.data_of(b)
    assert content_of(b, "appendonlydir/appendonly.aof.damaged").startswith(reason.encode())
    s.heal()
    s.wait(5000)
    assert s.data_of(b) == s.data_of(a) != ()
    assert content_of(b, log.replace("/", "/damaged-1/")) == content
    assert not [name for name in b.disk.names() if name.endswith((".sync-failed", ".damaged"))]
    assert not s.history.violations


def test_a_log_without_read_permission_stops_the_start_and_stays():
    s, _, b = stopped_member()
    before = b.disk.volatile().files
    fail_to_open(b, file_of(b, "incr.aof"), errno.EACCES)
    with pytest.raises(LoadingFailed, match="cannot check or repair"):
        b.start()
    assert b.disk.volatile().files == before


def test_an_unfinished_write_is_not_cut_off_with_aof_load_truncated_no():
    s, _, b = stopped_member()
    b.disk.append(file_of(b, "incr.aof")).write(b"*2\r\n$3\r\nDEL\r\n$1\r\n" + bytes(8192))
    before = b.disk.volatile().files
    b.settings["aof-load-truncated"] = False
    with pytest.raises(LoadingFailed, match="has an unfinished write"):
        b.start()
    assert b.disk.volatile().files == before


@pytest.mark.parametrize("is_damaged", [False, True])
def test_a_failed_full_sync_returns_to_the_log_only_if_that_is_intact(is_damaged):
    s = Scenario(0)
    a, b, _ = s.group({"repl-backlog-size": 1})
    a.call("SET", "k", "acknowledged")
    s.written(a)
    data, log = s.data_of(b), file_of(b, "incr.aof")
    s.force_full_sync(a, b)
    after = []

    def lose_link():
        if is_damaged:
            inode = b.disk.lookup(log)
            b.disk.contents[inode] = b.disk.contents[inode].replace(b"acknowledged", b"ACKNOWLEDGED")
        s.separate(b)
        server(b).run(server(b).replication.link.abort_link, "a test")
        after.append(s.data_of(b))

    s.when("loading", b, lose_link)
    if is_damaged:
        with pytest.raises(LoadingFailed, match="log is damaged"):
            s.wait(3000)
        assert b"ACKNOWLEDGED" in content_of(b, log)
    else:
        s.wait(3000)
        assert after == [data] and not s.history.violations
        s.heal()
        s.wait(5000)
        assert s.data_of(b) == s.data_of(a) != data
