"""A live copy reports the keys that its target evicts, and drops only the indexes that it has created."""

from contextlib import closing

import pytest

import gossamer
from gossamer.ops.common.targets import parse_target
from gossamer.ops.copy.copied_definitions import CopiedDefinitions
from gossamer.ops.data.dataset import Scope
from gossamer.ops.data.extras import Extras
from gossamer.ops.data.router import SystemRouter
from gossamer.rdb.transfer.conversion import Losses
from support.servers import wait_until
from support.tools.data_path import at
from support.tools.live_copies import copying


@pytest.fixture
def target():
    with gossamer.Server(compat="redis:8.8", maxmemory_policy="volatile-lru") as server:
        yield server


def test_an_eviction_in_the_target_ends_the_copy(target):
    with gossamer.Server(compat="redis:8.8", repl_diskless_sync_delay=0) as source:
        source.execute("SET", "cached", 1, "EX", 9000)
        with copying(source.port, target.port) as running:
            target.execute("CONFIG", "SET", "maxmemory-eviction-tenacity", 100)
            with closing(
                target.connect()
            ) as link:  # in one read, so that no write of the copy meets the limit
                link.sendall(b"CONFIG SET maxmemory 1\r\nPING\r\nCONFIG SET maxmemory 0\r\n")
                wait_until(lambda: target.execute("EXISTS", "cached") == 0, 60)
            running.switch.set()
            running.end()
        assert "evicted 1 key" in str(running.problem)
        assert not any("safe to switch" in line for line in running.lines)
        assert source.execute("GET", "cached") == b"1"


def test_an_index_that_a_shards_snapshot_lacks_is_dropped_without_its_keys(target):
    target.execute("FT.CREATE", "own", "SCHEMA", "t", "TEXT")
    target.execute("HSET", "document", "t", "word")
    with SystemRouter(parse_target(at(target))) as router:
        definitions = CopiedDefinitions(router, Scope())
        definitions.apply(0, b"FT.CREATE copied TEMPORARY 9000 SCHEMA t TEXT".split())
        definitions.apply(0, b"FT.DICTADD words a".split())  # another shard may have it
        definitions.load(Extras(), False, Losses())
    assert list(target.execute("FT._LIST")) == [b"own"] and not definitions.indexes
    assert target.execute("HGET", "document", "t") == b"word"
    assert list(target.execute("FT.DICTDUMP", "words")) == [b"a"]
