"""Reading by SCAN gives each key once, as replication does, however its pipelined requests fare."""

import itertools
import re

import pytest

from gossamer.ops.common.client import Connection
from gossamer.ops.common.discovery import DiscoveredNode
from gossamer.ops.common.targets import Access, Address
from gossamer.ops.data import key_reader, scan_snapshot
from gossamer.ops.data.router import Pipeline
from gossamer.ops.data.scan_snapshot import ScanSnapshot
from rdb.content import collect
from support.servers import ServerProcess
from support.tools.data_path import AT_ONCE, do, succeeds

pytestmark = pytest.mark.processes

TYPES = ("SET @s a", "RPUSH @l a b", "SADD @e 1", "ZADD @z 0.1 a", "HSET @h a 1", "XADD @x 1 a b")
PEERS = ("redis-server-6.2", "redis-server-8.8", "valkey-server-9")


@pytest.fixture(
    scope="module", params=["gossamer", *(pytest.param(p, marks=pytest.mark.peers) for p in PEERS)]
)
def filled(request, tmp_path_factory):
    with ServerProcess(request.param, AT_ONCE) as server:
        commands = [each.replace("@", str(index)) for index in range(60) for each in TYPES]
        commands += [f"PEXPIREAT {index}h 4102444800000" for index in range(30)]
        for index in range(900):
            value = (b"", b"%d" % index, b"007", b"z" * 300, bytes(range(256)))[index % 5]
            commands.append([b"SET", b"text%d" % index, value, *(b"PXAT", b"4102444800000") * (index % 2)])
        if request.param != PEERS[0]:
            commands += [f"HPEXPIREAT {index}h 4102444700000 FIELDS 1 a" for index in range(20, 40)]
        do(server, *commands, "SELECT 3", *commands[:40])
        path = tmp_path_factory.mktemp("scan") / "replicated.rdb"
        succeeds("restore", server, path)
        yield server, rounded(path.read_bytes())


def rounded(snapshot):
    found = collect(snapshot)  # refuses a key that occurs twice
    found.expires = {name: round(time, -5) for name, time in found.expires.items()}  # PTTL is not exact
    return found.content()


def scanned(server, may_use_mget):
    node = DiscoveredNode(Address("127.0.0.1", server.port))
    snapshot = ScanSnapshot(node, Access(), Connection, None, may_use_mget)
    try:
        return rounded(b"".join(iter(lambda: snapshot.read(1000), b"")))
    finally:
        snapshot.close()


def mget_calls(server):
    found = re.search(rb"cmdstat_mget:calls=(\d+).*rejected_calls=(\d+)", do(server, "INFO commandstats"))
    return (int(found[1]), int(found[2])) if found else (0, 0)


def test_a_denied_mget_is_tried_once(filled, monkeypatch):
    monkeypatch.setattr(scan_snapshot, "SAMPLE_KEYS", 60)
    do(filled[0], "CONFIG RESETSTAT", "ACL SETUSER default -mget")
    try:
        assert scanned(filled[0], True) == filled[1]
        assert mget_calls(filled[0]) == (0, 1)
    finally:
        do(filled[0], "ACL SETUSER default +mget")


@pytest.mark.parametrize("may_use_mget", [False, True])
@pytest.mark.parametrize("fault", ["none", "lost", "repeated"])
def test_a_scan_has_the_content_of_a_snapshot(filled, fault, may_use_mget, monkeypatch):
    do(filled[0], "CONFIG RESETSTAT")
    monkeypatch.setattr(scan_snapshot, "SAMPLE_KEYS", 16)
    wait, calls, earlier = Pipeline.wait, itertools.count(), []

    def faulty_wait(pipeline):
        is_hit = next(calls) % 3 == 2
        if fault == "lost" and is_hit and pipeline.link.connection:
            pipeline.link.connection.socket.close()
        replies = wait(pipeline)
        if fault == "repeated" and replies and isinstance(replies[-1], list):
            page = replies[-1][1]
            page += [*page[:2], *earlier]
            earlier[:] = page[:3] if replies[-1][0] != b"0" else []
        return replies

    monkeypatch.setattr(scan_snapshot, "SCAN_KEYS", 25)
    monkeypatch.setattr(Pipeline, "wait", faulty_wait)
    assert scanned(filled[0], may_use_mget) == filled[1]
    assert fault == "lost" or (mget_calls(filled[0])[0] > 0) == may_use_mget
    assert next(calls) > 6


@pytest.mark.parametrize(("batch_bytes", "overlaps"), [(4 << 20, True), (2000, False)])
def test_reads_overlap_only_while_the_values_are_small(filled, batch_bytes, overlaps, monkeypatch):
    receive, later = ScanSnapshot.receive, []

    def counting_receive(snapshot, db_index, batch):
        result = receive(snapshot, db_index, batch)
        later.append(len(snapshot.link.in_flight))
        return result

    monkeypatch.setattr(key_reader, "BATCH_BYTES", batch_bytes)
    monkeypatch.setattr(scan_snapshot, "SCAN_KEYS", 25)
    monkeypatch.setattr(ScanSnapshot, "receive", counting_receive)
    assert scanned(filled[0], False) == filled[1]
    assert max(later) == (2 if overlaps and filled[0].kind != PEERS[0] else 0)


def test_a_batch_in_flight_is_not_taken_for_replies_to_pttl(filled, monkeypatch):
    receive = ScanSnapshot.receive

    def receive_and_fall_back(snapshot, db_index, batch):
        result = receive(snapshot, db_index, batch)
        if snapshot.link.in_flight:
            snapshot.reader.expiry_command = "PTTL"
        return result

    monkeypatch.setattr(scan_snapshot, "SCAN_KEYS", 25)
    monkeypatch.setattr(ScanSnapshot, "receive", receive_and_fall_back)
    assert scanned(filled[0], False) == filled[1]
