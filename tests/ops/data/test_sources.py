"""One grammar for where snapshots come from, and the same bytes whatever the way."""

import functools
import gzip
import http.server
import io
import sys
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from gossamer.ops.data.dataset import MARKER, Scope
from gossamer.ops.data.sources import SourceError, SourceStream, sources_of
from gossamer.rdb.transfer.entries import EntryReader
from support.samples.data_set import fill
from support.servers import ServerProcess, wait_until
from support.systems.clusters import ClusterOfProcesses

CONTENT = b"REDIS0010" + bytes(range(256)) * 3000


def whole(stream: SourceStream) -> bytes:
    with stream:
        return b"".join(iter(lambda: stream.read(70_000), b""))


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    import zstandard

    (tmp_path / "a.rdb").write_bytes(CONTENT)
    (tmp_path / "b.rdb.gz").write_bytes(gzip.compress(CONTENT[:99]) + gzip.compress(CONTENT[99:]))
    (tmp_path / "c.rdb.zst").write_bytes(zstandard.compress(CONTENT[:99]) + zstandard.compress(CONTENT[99:]))
    (tmp_path / "notes.txt").write_bytes(b"")
    return tmp_path


def test_compressed_or_not_by_name_pattern_or_folder_the_bytes_are_the_same(folder: Path) -> None:
    for words in ([str(folder)], [str(folder / "*.rdb*")], [str(folder / f) for f in ("a.rdb", "b.rdb.gz")]):
        found = sources_of(words)
        assert len(found) >= 2
        assert all(whole(source.open()) == CONTENT for source in found)


def test_a_source_ends_at_its_stated_size(folder: Path) -> None:
    for source in sources_of([str(folder)]):
        stream = source.open()
        whole(stream)
        assert stream.taken_bytes == source.size_bytes


def test_a_dash_means_standard_input(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(gzip.compress(CONTENT))))
    assert whole(sources_of(["-"])[0].open()) == CONTENT


@pytest.mark.parametrize(
    ("word", "part"),
    [
        ("absent.rdb", "no such file"),
        ("absent*.rdb", "nothing matches"),
        ("ftp://x/y", "ftp"),
        ("@nobody", "nobody"),
        ("127.0.0.1:1", "127.0.0.1:1"),
    ],
)
def test_a_missing_source_is_named(word: str, part: str) -> None:
    with pytest.raises(SourceError, match=part.replace("*", ".")):
        sources_of([word])


def test_a_truncated_file_is_an_error_with_its_name(folder: Path) -> None:
    path = folder / "b.rdb.gz"
    path.write_bytes(path.read_bytes()[:-30])
    with pytest.raises(SourceError, match=r"b\.rdb\.gz"):
        whole(sources_of([str(path)])[0].open())


@pytest.fixture
def web(folder: Path) -> Iterator[str]:
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=str(folder))
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()
        thread.join()


def test_an_object_over_the_network_is_read_like_a_file(web: str) -> None:
    (source,) = sources_of([f"{web}/c.rdb.zst"])
    assert whole(source.open()) == CONTENT
    with pytest.raises(SourceError, match=r"none\.rdb"):
        sources_of([f"{web}/none.rdb"])


def test_a_star_in_the_last_part_finds_all_objects_that_match(monkeypatch: pytest.MonkeyPatch) -> None:
    from obstore.store import MemoryStore

    from gossamer.ops.data import sources

    store = MemoryStore()
    for name in ("nights/a.rdb", "nights/b.rdb.gz", "nights/notes", "other/c.rdb"):
        store.put(name, gzip.compress(CONTENT) if name.endswith("gz") else CONTENT)
    monkeypatch.setattr(sources, "open_store", lambda url: (store, url.partition("//bucket/")[2]))
    for word in ("s3://bucket/nights/*.rdb*", "s3://bucket/nights/"):
        found = sources_of([word])
        assert [source.name for source in found] == [
            "s3://bucket/nights/a.rdb",
            "s3://bucket/nights/b.rdb.gz",
        ]
        assert all(whole(source.open()) == CONTENT for source in found)
    with pytest.raises(SourceError, match="nothing matches"):
        sources_of(["s3://bucket/x*"])


def names_of(stream: SourceStream) -> set[tuple[int, bytes]]:
    with stream:
        reader = EntryReader(stream.read)
        return {(e.db_index, e.key) for batch in iter(lambda: reader.batch(1 << 16), []) for e in batch}


@pytest.mark.peers
@pytest.mark.parametrize("kind", ["redis-server", "valkey-server", "gossamer"])
@pytest.mark.parametrize("diskless", ["yes", "no"])
def test_a_live_server_gives_all_its_keys_without_a_temporary_file(kind: str, diskless: str) -> None:
    options = ["--repl-diskless-sync", diskless, "--repl-diskless-sync-delay", "0"]
    with ServerProcess(kind, options) as server, server.client() as client:
        fill(client)
        wanted = set()
        for database in range(16):
            client.call("SELECT", database)
            wanted |= {(database, key) for key in client.call("KEYS", "*").plain()}
        (source,) = sources_of([f"127.0.0.1:{server.port}"])
        assert source.is_live
        assert names_of(source.open()) == wanted


@pytest.mark.peers
def test_a_cluster_gives_one_snapshot_for_each_shard_from_a_replica() -> None:
    options = ["--repl-diskless-sync-delay", "0"]
    with ClusterOfProcesses(["valkey-server"], 2, 1, options) as cluster:
        for shard, key in enumerate(("b", "a")):
            assert cluster.call(shard, "SET", key, "x") == b"+OK\r\n"
        for node in (2, 3):
            cluster.call(node, "READONLY")
            wait_until(lambda node=node: cluster.call(node, "DBSIZE") == b":1\r\n", what="the replica")  # type: ignore[misc]
        found = sources_of([f"redis://127.0.0.1:{cluster.nodes[1].port}"])
        assert {source.name for source in found} == {f"127.0.0.1:{cluster.nodes[n].port}" for n in (2, 3)}
        assert [names_of(source.open()) for source in found] == [{(0, b"b")}, {(0, b"a")}]


def test_a_star_selects_the_empty_name_as_it_does_for_keys():
    scope = Scope((b"a*", b"*"))
    assert scope.covers(0, b"") and not scope.covers(0, MARKER) and not Scope((b"a*",)).covers(0, b"")
