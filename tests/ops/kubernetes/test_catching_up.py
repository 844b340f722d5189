"""Pods with more data than a moment's work: replicas that are linked but behind, and snapshots cut short."""

from unittest.mock import Mock

from gossamer.base.copies import Copy
from gossamer.ops.kubernetes import server_pod
from gossamer.ops.kubernetes.decisions import Peer


def test_a_replica_becomes_ready_when_it_has_caught_up_and_stays_ready_in_a_burst():
    pod = server_pod.ClusterPod.__new__(server_pod.ClusterPod)
    pod.has_joined, pod.primary, pod.observer = True, Mock(), Mock()

    def is_ready(lag_bytes, is_linked=True):
        pod.me = lambda: Peer("me", role="slave", copy=Copy(0).at(1, "a", 100), is_in_sync=is_linked)
        pod.observer.server.return_value = Peer("it", role="master", copy=Copy(0).at(1, "a", 100 + lag_bytes))
        return pod.check() == ""

    assert [is_ready(each) for each in (1 << 30, 1 << 28, 1 << 20, 1 << 28)] == [False, False, True, True]
    assert not is_ready(0, is_linked=False)
    assert not is_ready(1 << 28)


def test_only_unfinished_snapshots_are_removed(tmp_path):
    kept = {"dump.rdb", "temp-mine.rdb"}
    for name in (
        *kept,
        "temp-7.rdb",
        "temp-99.7.rdb",
        "temp-rewriteaof-bg-8.aof",
        "temp-replication-7-ab.rdb",
    ):
        (tmp_path / name).touch()
    server_pod.remove_unfinished_snapshots(tmp_path)
    assert {path.name for path in tmp_path.iterdir()} == kept
