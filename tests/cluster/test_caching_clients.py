"""A client-side cache that obeys invalidations is never stale while slots move, not even about a missing key."""

from __future__ import annotations

import os

import pytest

from bench.cluster_routes import read_cached

pytestmark = pytest.mark.processes

READS = int(os.environ.get("GOSSAMER_EXAMPLES", "0")) * 100 or 600


def test_a_cache_is_never_stale_while_slots_move() -> None:
    stale, moves = read_cached("gossamer", READS)
    assert stale == 0 and moves > 3
