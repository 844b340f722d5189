"""A live copy takes the search definitions that a cluster shares from one of its shards."""

import pytest

from gossamer.ops.common import runtime
from gossamer.ops.copy.copy_shards import ShardCopy
from gossamer.ops.data.replica_feed import Gap
from ops.copy.simulated import shards, single
from ops.data.search_definitions import CHANGES, DEFINITIONS, DOCUMENTS, NOTHING, fill, seen, write
from support.tools.data_path import do, succeeds
from support.tools.live_copies import copying, eventually

pytestmark = pytest.mark.slow


class Delays:
    """Holds back the replication streams of single shards, or breaks them."""

    def __init__(self, monkeypatch):
        self.held, self.broken, self.waiting = set(), set(), runtime.new_event()
        read_units = ShardCopy.read_units

        def delayed(copy, stream):
            port = copy.address.port
            if port in self.broken:
                self.broken.remove(port)
                raise Gap("the source", "the test broke it")
            if port not in self.held:
                return read_units(copy, stream)
            self.waiting.set()
            copy.stopping.wait(0.01)
            return []

        monkeypatch.setattr(ShardCopy, "read_units", delayed)

    def hold(self, node):
        self.held.add(node.port)
        assert self.waiting.wait(60)


def defining_first(copy, nodes):
    port = next(each.address.port for each in copy.copy.mirror.shards.shards if each.is_defining)
    return sorted(nodes, key=lambda node: node.port != port)


def test_a_late_copy_of_a_change_is_not_applied_again(world, monkeypatch):
    source, target, delays = (
        fill(shards(world, 8192, 8192)),
        shards(world, 5461, 5462, 5461),
        Delays(monkeypatch),
    )
    with copying(source[0].port, target[0].port) as copy:
        first, late = defining_first(copy, source)
        delays.hold(late)
        do(late, *CHANGES)
        wanted = seen(source)
        eventually(lambda: b"three" in do(target[0], "FT.DICTDUMP words"), 60)
        for node in target:
            do(node, "CONFIG RESETSTAT")
        delays.held.clear()
        copy.switch_over()
    for node in target:
        counted = do(node, "INFO commandstats")
        assert not any(word in counted for word in (b"create", b"drop", b"alter", b"alias", b"dict"))
    assert seen(target) == wanted


def test_a_late_creation_covers_the_documents_of_other_shards(world, monkeypatch):
    source, target, delays = shards(world, 8192, 8192), [single(world)], Delays(monkeypatch)
    with copying(source[0].port, target[0].port) as copy:
        first, other = defining_first(copy, source)
        delays.hold(first)
        do(first, "FT.CREATE j SKIPINITIALSCAN SCHEMA t TEXT")
        for key in "ab":  # one in each shard
            write(source, "HSET", key, "t", "word")
        eventually(lambda: do(target[0], "EXISTS a b"), 60)
        delays.held.clear()
        copy.switch_over()
    assert seen(target)[0] == {b"j": ([b"t"], [b"a", b"b"])}


def test_changes_during_a_gap_in_the_stream_are_copied(world, monkeypatch):
    source, target, delays = (
        fill(shards(world, 8192, 8192)),
        shards(world, 5461, 5462, 5461),
        Delays(monkeypatch),
    )
    do(source[0], "FT.CREATE kept SCHEMA t TEXT", "FT.ALIASADD old kept", "FT.CREATE gone SCHEMA t TEXT")
    with copying(source[0].port, target[0].port) as copy:
        first, _ = defining_first(copy, source)
        delays.hold(first)
        do(
            first,
            "FT.DROPINDEX i",
            *DEFINITIONS[:3],
            "FT.DROPINDEX gone",
            "FT.ALIASDEL old",
            "FT.DICTDEL words one",
        )
        wanted = seen(source)
        delays.broken.add(first.port)
        eventually(lambda: not delays.broken, 60)
        delays.held.clear()
        copy.switch_over()
    assert seen(target) == wanted and wanted[1:] == ([0], [b"two"])
    succeeds("compare", source[0], target[0])


@pytest.mark.parametrize("which", [0, 1])
def test_flushing_one_shard_drops_the_definitions_but_not_the_other_keys(world, which):
    source, target = fill(shards(world, 8192, 8192)), shards(world, 5461, 5462, 5461)
    with copying(source[0].port, target[0].port) as copy:
        do(defining_first(copy, source)[which], "FLUSHALL")
        eventually(lambda: not any(do(node, "FT._LIST") for node in [*source, *target]), 60)
        do(source[0], "FT.CREATE after SCHEMA t TEXT")
        wanted = seen(source)
        copy.switch_over()
    assert seen(target) == wanted and wanted[1:] == NOTHING[1:]
    assert 0 < len(wanted[0][b"after"][1]) < DOCUMENTS


def test_flushing_a_server_drops_the_definitions_of_a_selective_copy(world):
    source, target = fill([single(world)]), shards(world, 8192, 8192)
    with copying(source[0].port, target[0].port, db=0) as copy:
        do(source[0], "FLUSHDB")
        copy.switch_over()
    assert seen(target) == NOTHING


def test_another_shard_gives_the_definitions_after_the_first_has_left(world):
    target = [single(world)]
    *source, leaving = shards(world, 8192, 8192, 0)
    fill(source)
    eventually(lambda: do(leaving, "FT._LIST"), 60)  # a node without slots gets the definitions
    with copying(source[0].port, target[0].port) as copy:
        followed = copy.copy.mirror.shards
        with copy.copy.applier.lock:  # the order of the shards is random
            for each in sorted(followed.shards, key=lambda each: each.address.port != leaving.port):
                each.is_defining = each.address.port == leaving.port
        succeeds("cluster", "del-node", source[0], leaving.server.id)
        do(source[0], *CHANGES)
        wanted = seen(source)
        copy.switch_over()
    assert seen(target) == wanted
