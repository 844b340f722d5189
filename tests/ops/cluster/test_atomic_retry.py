"""An atomic migration to a node whose view of the cluster is not complete yet."""

from types import SimpleNamespace

from gossamer.ops.cluster import atomic_mover
from gossamer.ops.cluster.plan import MigrationOptions


def test_a_migration_is_repeated_once_the_target_knows_the_owner(monkeypatch):
    def read():
        reads.append(None)
        target.known = [SimpleNamespace(node_id="source", slots=[(0, 9)] if len(reads) > 5 else [])]

    def migrate(*words):
        if len(reads) > 5:
            moved.update(range(words[2], words[3] + 1))

    reads, moved, printed = [], set(), []
    source = SimpleNamespace(node_id="source", cluster=migrate)
    target = SimpleNamespace(node_id="target", read=read, slots=lambda: moved)
    monkeypatch.setattr(atomic_mover, "wait_until_idle", lambda *_: None)
    monkeypatch.setattr(atomic_mover, "jobs_of", lambda _: [{"message": b"-ERR Slot 0 has no node served."}])
    session = SimpleNamespace(print_error=printed.append)
    atomic_mover.move_atomically(session, MigrationOptions(), [0, 1, 2], source, target)
    assert moved == {0, 1, 2} and printed == ["*** Retrying: -ERR Slot 0 has no node served."]
