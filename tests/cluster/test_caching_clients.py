"""A client that keeps what it read, and forgets what it is told to forget, never believes something old while slots
move between nodes: also not that a key does not exist."""

from __future__ import annotations

import os

from bench.cluster_routes import read_cached

READS = int(os.environ.get("GOSSAMER_EXAMPLES", "0")) * 100 or 600


def test_a_cache_is_never_old_while_slots_move() -> None:
    stale, moves = read_cached("gossamer", READS)
    assert stale == 0 and moves > 3
