"""The backlog on disk, on real processes with the default buffer limits."""

import contextlib
import os
import random
import resource
import sys
import time
from pathlib import Path

import pytest

from gossamer.cli.main import main
from replication.peers import start
from support.sanitizer import SANITIZED
from support.servers import free_port, wait_until
from support.systems.groups import GroupOfProcesses
from support.wire import connect, encode

pytestmark = [pytest.mark.processes, pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")]

MB = 1 << 20
PERSISTENT = ("--save", "3600 1")
NOISE = random.Random(0).randbytes(MB)


@pytest.fixture
def stack():
    with contextlib.ExitStack() as stack:
        yield stack


def request(number):
    return ("SET", "value", b"%08d" % number + NOISE[8:])


def write(server, megabytes, pause_s=0.0):
    with server.client() as client:
        for number in range(megabytes):
            replies = client.pipeline([request(number), ("RPUSH", "order", number)])
            assert not any(each.is_error for each in replies)
            time.sleep(pause_s)
            # On a busy machine, the writes must not outrun the disk.
            wait_until(lambda: not is_disk_behind(client.info("memory", "replication")))


def is_disk_behind(info):
    return (
        int(info.get("repl_backlog_disk_bytes", 0)) and int(info["mem_total_replication_buffers"]) > 128 * MB
    )


def disk_bytes(server):
    return int(server.info("replication")["repl_backlog_disk_bytes"])


def backlog_files(server):
    return [each for each in Path(f"/proc/{server.pid}/fd").iterdir() if "temp-backlog" in target_of(each)]


def target_of(link):
    try:
        return os.readlink(link)
    except FileNotFoundError:
        return ""


def silent_replica(stack, primary, port=None):
    """A connection that has asked for the stream from its present end."""
    with connect("127.0.0.1", primary.port, 60) as first:
        first.sendall(encode(["PSYNC", "?", "-1"]))
        primary.wait_for_info(repl_backlog_active=1)
    primary.wait_for_info(connected_slaves=0)
    info = primary.info("replication")
    link = stack.enter_context(connect("127.0.0.1", primary.port, 60))
    link.settimeout(60)
    if port:
        link.sendall(encode(["REPLCONF", "listening-port", port, "capa", "stops-at-errors"]))
        assert link.recv(5) == b"+OK\r\n"
    link.sendall(encode(["PSYNC", info["master_replid"], int(info["master_repl_offset"]) + 1]))
    assert link.recv(11) == b"+CONTINUE\r\n"
    return link


def quiet_primary(stack, *options):
    return start(stack, "gossamer", "--repl-ping-replica-period", "3600", "--repl-timeout", "600", *options)


def stream_of(megabytes):
    writes = (encode(request(n)) + encode(["RPUSH", "order", n]) for n in range(megabytes))
    return b"".join([encode(["SELECT", 0]), *writes])


def assert_same_data(replica_value, primary):
    order = primary.value("LRANGE", "order", 0, -1)
    wait_until(lambda: replica_value("LRANGE", "order", 0, -1) == order, 120)
    assert replica_value("DBSIZE") == primary.value("DBSIZE")
    assert replica_value("GET", "value") == primary.value("GET", "value")


@pytest.mark.long
@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("kind", "diskless"),
    [
        ("gossamer", "yes"),
        pytest.param("redis-server-8.8", "no", marks=pytest.mark.peers),
        pytest.param("valkey-server-9", "yes", marks=pytest.mark.peers),
    ],
)
def test_one_full_sync_is_enough_for_a_snapshot_of_half_a_minute(stack, kind, diskless):
    primary = start(stack, "gossamer", *PERSISTENT, "--repl-diskless-sync", diskless)
    primary.value("MSET", *[each for n in range(2000) for each in (n, n)])
    replica = start(stack, kind)
    primary.value("CONFIG", "SET", "rdb-key-save-delay", 12_000)
    resident = primary.resident_bytes()
    replica.value("REPLICAOF", "127.0.0.1", primary.port)
    primary.wait_for_log("Starting BGSAVE for SYNC")
    write(primary, 400, 0.03)
    assert SANITIZED or primary.resident_bytes() - resident < 250 * MB  # the sanitizer keeps freed memory
    assert_same_data(replica.value, primary)
    assert primary.info()["sync_full"] == "1"
    wait_until(lambda: not backlog_files(primary))


def test_a_replica_may_load_for_longer_than_repl_timeout(stack):
    primary = start(stack, "gossamer", "--repl-timeout", "5", "--rdbcompression", "no")
    primary.value("MSET", *[each for n in range(800) for each in (n, bytes(256))])
    slowly = ("--key-load-delay", "10000", "--loading-process-events-interval-bytes", "1024")
    replica = start(stack, "gossamer", *slowly)
    replica.value("REPLICAOF", "127.0.0.1", primary.port)
    primary.wait_for_log("succeeded")
    write(primary, 3)
    assert_same_data(replica.value, primary)
    assert primary.info()["sync_full"] == "1"


def test_a_member_that_has_missed_more_than_the_memory_needs_no_full_sync():
    patient = [
        "--quorum-timeout",
        "60",
        "--group-busy-timeout",
        "600000",
        "--group-election-timeout",
        "20000",
    ]
    with GroupOfProcesses(arguments=patient) as group:
        primary, member = group.primary(), group.followers()[0]
        before = primary.info()["sync_full"]
        member.crash()
        write(primary, 90)
        member.start()
        assert_same_data(lambda *words: group.own_value(member, *words), primary)
        assert primary.info()["sync_full"] == before
        wait_until(lambda: not any(map(backlog_files, group.members)))


def test_the_stream_from_the_disk_is_exact_and_stat_shows_the_space(stack, capsys):
    primary = quiet_primary(stack, "--repl-backlog-disk-size", str(2**63 - 1))
    link = silent_replica(stack, primary)
    write(primary, 100)
    # Less than one chunk of 4 MB still waits for the disk.
    wait_until(lambda: int(primary.info("memory")["mem_total_replication_buffers"]) < 69 * MB)
    assert disk_bytes(primary) >= 16 * MB
    assert main(["stat", f"127.0.0.1:{primary.port}", "1", "1"]) == 0
    header, values = capsys.readouterr().out.splitlines()[-2:]
    assert (header.split()[-1], values.split()[-1]) == ("repl-disk", f"{disk_bytes(primary) // MB}M")
    assert not list(primary.directory.glob("*backlog*"))
    expected = stream_of(100)
    is_exact = link.makefile("rb").read(len(expected)) == expected
    assert is_exact
    wait_until(lambda: not backlog_files(primary))


@pytest.mark.sample(2)
@pytest.mark.parametrize("fault", ["damaged", "full", "truncated", "switched off"])
def test_a_bad_disk_costs_the_link_and_no_wrong_byte_is_sent(stack, fault):
    primary = quiet_primary(stack, *PERSISTENT)
    link = silent_replica(stack, primary)
    if fault == "full":
        resource.prlimit(primary.pid, resource.RLIMIT_FSIZE, (10 * MB, 10 * MB))
    write(primary, 100)
    if fault == "switched off":
        primary.value("CONFIG", "SET", "repl-backlog-disk-size", 0)
    elif fault != "full":
        wait_until(lambda: [each.stat().st_size for each in backlog_files(primary)] == [disk_bytes(primary)])
        with backlog_files(primary)[0].open("r+b") as file:
            file.seek(-MB, os.SEEK_END)
            file.write(b"damage") if fault == "damaged" else file.truncate()
    received = link.makefile("rb").read()
    is_prefix = stream_of(40).startswith(received)
    assert is_prefix
    assert ("repl_backlog_disk_error" in primary.info()) == (fault != "switched off")
    wait_until(lambda: not backlog_files(primary))


def test_a_replica_that_acknowledges_but_reads_nothing_is_dropped(stack):
    primary = quiet_primary(stack, *PERSISTENT)
    link = silent_replica(stack, primary)
    write(primary, 90)

    def is_dropped():
        with contextlib.suppress(ConnectionError):
            link.sendall(encode(["REPLCONF", "ACK", 0]))
        return primary.info()["connected_slaves"] == "0"

    assert not is_dropped()
    primary.value("CONFIG", "SET", "repl-timeout", 4)
    wait_until(is_dropped)
    assert primary.info()["client_output_buffer_limit_disconnections"] == "1"
    wait_until(lambda: not backlog_files(primary))


@pytest.mark.parametrize(
    ("options", "limit_mb", "disk_mb"),
    [
        ((), 256, 0),
        ((*PERSISTENT, "--client-output-buffer-limit", "replica 110mb 0 0"), 110, 0),
        (("--repl-backlog-disk-size", "230mb"), 294, 230),
    ],
    ids=["no persistence", "another buffer limit", "the bound"],
)
def test_a_replica_is_dropped_at_its_limit(stack, options, limit_mb, disk_mb):
    primary = quiet_primary(stack, *options)
    silent_replica(stack, primary)
    write(primary, limit_mb - 5)
    assert primary.info()["connected_slaves"] == "1"
    assert disk_mb * MB // 2 <= disk_bytes(primary) <= disk_mb * MB
    write(primary, 25)
    assert primary.info()["connected_slaves"] == "0"
    wait_until(lambda: not backlog_files(primary))


def test_the_directive_takes_a_size_or_auto(stack):
    server, name = start(stack, "gossamer"), "repl-backlog-disk-size"
    for value, shown in (("1kb", b"1024"), ("0", b"0"), ("AUTO", b"auto")):
        server.value("CONFIG", "SET", name, value)
        assert server.value("CONFIG", "GET", name)[1] == shown
    for value in ("", "gb", "-1", "50%", "yes"):
        assert server.call("CONFIG", "SET", name, value).is_error


def test_a_client_that_wants_only_a_snapshot_holds_no_writes(stack):
    primary = quiet_primary(stack, "--rdb-key-save-delay", "60000000", "--repl-diskless-sync", "no")
    primary.value("SET", "key", "value")
    client = stack.enter_context(primary.client())
    client.call("REPLCONF", "rdb-only", 1)
    client.send("SYNC")
    primary.wait_for_log("Starting BGSAVE for SYNC")
    write(primary, 10)
    assert int(primary.info()["repl_backlog_histlen"]) < 3 * MB
    replica = start(stack, "gossamer")
    primary.value("CONFIG", "SET", "rdb-key-save-delay", 0)
    replica.value("REPLICAOF", "127.0.0.1", primary.port)
    primary.wait_for_info(connected_slaves=2)
    client.close()
    assert_same_data(replica.value, primary)
    assert primary.info()["sync_full"] == "2"


def test_min_replicas_to_write_does_not_count_a_replica_that_is_far_behind(stack):
    primary = quiet_primary(stack, *PERSISTENT)
    port = free_port()
    link = silent_replica(stack, primary, port)
    primary.value("CONFIG", "SET", "min-replicas-to-write", 1, "min-replicas-max-lag", 3600)
    with primary.client() as client:
        for accepted in range(300):
            if (reply := client.call(*request(accepted))).is_error:
                break
            wait_until(lambda: not is_disk_behind(client.info("memory", "replication")))
    assert reply.raw.startswith(b"-NOREPLICAS")
    assert 256 <= accepted < 290  # the sockets hold some of it
    info = primary.info("replication")
    assert (info["connected_slaves"], info["min_slaves_good_slaves"]) == ("1", "0")
    assert b"far behind" in primary.call("FAILOVER", "TO", "127.0.0.1", port).raw
    received = 0
    while received < 64 * MB:
        received += len(link.recv(MB))
    assert primary.value("SET", "later", 1) == b"OK"
