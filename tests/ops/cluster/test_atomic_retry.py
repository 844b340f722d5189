"""An atomic migration to a node whose view of the cluster is out of date."""

from types import SimpleNamespace

from gossamer.ops.cluster import atomic_mover
from gossamer.ops.cluster.plan import MigrationOptions

REFUSAL = "-ERR Target node does not agree about current slot ownership"


def test_a_migration_is_repeated_once_the_target_knows_the_owner(monkeypatch):
    def read():
        reads.append(None)
        target.known = [SimpleNamespace(node_id="source", slots=[(0, 9)] if len(reads) > 5 else [])]

    def migrate(requests, but):
        (words,) = requests
        if len(reads) > 5:
            moved.update(range(words[2], words[3] + 1))

    reads, moved, printed = [], set(), []
    target = SimpleNamespace(node_id="target", role="primary", read=read, slots=lambda: moved)
    target.report = lambda: {"cluster_state": "ok"}
    source = SimpleNamespace(node_id="source", cluster_each=migrate, known=[target], read=lambda: None)
    source.slots = lambda: set(range(10))
    monkeypatch.setattr(atomic_mover, "wait_until_idle", lambda *_: None)
    monkeypatch.setattr(atomic_mover, "jobs_of", lambda _: [{"message": REFUSAL.encode()}])
    session = SimpleNamespace(print_error=printed.append)
    atomic_mover.move_atomically(session, MigrationOptions(), [0, 1, 2], source, target)
    assert moved == {0, 1, 2} and printed == [f"*** Retrying: {REFUSAL}"]
