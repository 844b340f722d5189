"""A cluster under load is restored to random times. Each shard must equal its history up to the last write of
that time, within the promised second.

Hundreds of states are rebuilt from the archive by a few lines that know the three commands of the load, and
some by the real restore.
"""

from __future__ import annotations

import random
import sys
from pathlib import Path

import pytest

from gossamer.base.crc16 import SLOT_COUNT, key_slot
from gossamer.base.limits import Limits
from gossamer.datatypes.lists import List
from gossamer.ops.backup.archive import Window, frames_of, window_of
from gossamer.ops.backup.origins import Choice, parts_of
from gossamer.ops.common.progress import Progress
from gossamer.ops.common.targets import Access
from gossamer.ops.data.dataset import KeyTally, Scope
from gossamer.ops.data.reader import DataReader
from gossamer.ops.stores.backup_records import backups_in, open_shard
from gossamer.ops.stores.stores import open_location
from gossamer.rdb.payload import restore
from gossamer.rdb.transfer.entries import Entry, EntryReader
from gossamer.resp.parser import RequestParser
from support.systems.clusters import ClusterOfProcesses
from support.tools.archiving import AT_ONCE, archived_until, following, now_ms
from support.variables import SEED
from support.wire import WireClient

SHARDS = 3
PLAYED = 200
WRITES = 1200
SECOND_MS = 1000  # a write counts when it reaches the archive, which takes its time on a busy machine

Content = bytes | tuple[bytes, ...] | None


def shard_of(key: bytes) -> int:
    return next(n for n in range(SHARDS) if key_slot(key) < SLOT_COUNT * (n + 1) // SHARDS)


class History:
    """Writes with the time before and after each, and what each key was then."""

    def __init__(self, seed: int) -> None:
        self.chance = random.Random(seed)
        self.state: dict[bytes, Content] = {}
        self.writes: list[tuple[int, int, bytes, Content]] = []

    def write(self, cluster: ClusterOfProcesses, clients: list[WireClient]) -> None:
        key = b"key:%d" % self.chance.randrange(200)
        word = b"%d" % len(self.writes)
        client = clients[shard_of(key)]
        before = self.state.get(key)
        begun_ms = now_ms()
        after: Content = word
        if self.chance.random() < 0.25:
            reply, after = client.call("DEL", key), None
        elif not isinstance(before, bytes):
            reply, after = client.call("RPUSH", key, word), (*(before or ()), word)
        else:
            reply = client.call("SET", key, word)
        assert not reply.is_error
        self.state[key] = after
        self.writes.append((begun_ms, now_ms() + 1, key, after))

    def lag_ms(self, shard: int, found: dict[bytes, Content], at_ms: int) -> int:
        """How far a shard is from the moment. AssertionError where it is at no point of its history."""
        writes = [write for write in self.writes if shard_of(write[2]) == shard]
        state: dict[bytes, Content] = {}
        wrong = {key for key in found if shard_of(key) == shard}
        lags = []
        for index, (begun_ms, _, key, content) in enumerate(writes):
            state[key] = content
            (wrong.discard if found.get(key) == content else wrong.add)(key)
            if not wrong:
                next_ms = writes[index + 1][1] if index + 1 < len(writes) else at_ms
                lags.append(max(begun_ms - at_ms, at_ms - next_ms, 0))
        assert lags, "no point of the history has this content"
        return min(lags)


class Collected:
    """Takes restored keys."""

    def __init__(self) -> None:
        self.content: dict[bytes, Content] = {}

    def add_entry(self, entry: Entry) -> None:
        value = restore(entry.payload(), Limits())
        assert isinstance(value, bytes | List)
        self.content[entry.key] = value if isinstance(value, bytes) else tuple(value.elements())


def archive_of(place: Path, history: History, kind: str) -> Window:
    """Archive a cluster under load; the moments that one can go back to."""
    with ClusterOfProcesses([kind], SHARDS, 0, AT_ONCE) as cluster:
        clients = [node.client() for node in cluster.nodes]
        for _ in range(200):
            history.write(cluster, clients)
        with following(cluster.nodes[0].port, place):
            for _ in range(WRITES):
                history.write(cluster, clients)
            archived_until(place, now_ms())
        for client in clients:
            client.close()
    store = open_location(str(place))
    window = window_of(store, backups_in(store)[0])
    assert window is not None
    return window


def played(place: Path, window: Window, at_ms: int) -> dict[bytes, Content]:
    """What the archive holds as of a moment: the snapshots, and the commands behind them up to then."""
    store = open_location(str(place))
    manifest = backups_in(store)[0]
    found = Collected()
    for shard, segments in zip(manifest.shards, window.segments, strict=True):
        reader = EntryReader(open_shard(store, manifest, shard, None).read)
        while batch := reader.batch(1 << 20):
            for entry in batch:
                found.add_entry(entry)
        parser = RequestParser(Limits())
        for _, data in frames_of(store, segments, shard.offset, at_ms, None):
            parser.feed(data)
            while (argv := parser.next()) is not None:
                play(found.content, argv)
    return found.content


def play(content: dict[bytes, Content], argv: list[bytes]) -> None:
    name = argv[0].upper()
    if name == b"SET":
        content[argv[1]] = argv[2]
    elif name == b"DEL":
        del content[argv[1]]
    elif name == b"RPUSH":
        before = content.get(argv[1], ())
        assert isinstance(before, tuple)
        content[argv[1]] = (*before, *argv[2:])
    else:
        assert name in (b"PING", b"SELECT")


@pytest.mark.peers
@pytest.mark.long
def test_a_restore_to_any_time_matches_the_history(tmp_path: Path, all_cases: bool) -> None:
    pytest.importorskip("zstandard", reason="zstandard is not installed")
    seed = SEED + 1
    history = History(seed)
    window = archive_of(tmp_path, history, ("redis-server", "valkey-server")[seed % 2])
    first_ms, last_ms = window.periods()[-1]
    last_ms = min(last_ms, history.writes[-1][1])

    def check(at_ms: int, content: dict[bytes, Content]) -> int:
        return max(history.lag_ms(shard, content, at_ms) for shard in range(SHARDS))

    count = PLAYED if all_cases else 25
    moments = [history.chance.randrange(first_ms, last_ms) for _ in range(count)]
    lags = sorted(check(at_ms, played(tmp_path, window, at_ms)) for at_ms in moments)
    print(f"{count} moments: off by {lags[count // 2]} ms in the middle, by {lags[-1]} ms at most")
    assert lags[-1] < SECOND_MS
    for at_ms in moments[: 10 if all_cases else 2]:
        found = Collected()
        parts = parts_of(str(tmp_path), Access(), Choice(to_ms=at_ms), lambda line: None)
        reader = DataReader(parts, Scope(), KeyTally(), Progress(sys.stderr, False))
        for entry in (each for batch in reader.batches() for each in batch):
            found.add_entry(entry)
        assert check(at_ms, found.content) < SECOND_MS
        assert found.content == played(tmp_path, window, at_ms)
