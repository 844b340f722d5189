"""Small arrays are stored as bytes; commands must not notice."""

import random

import pytest

from gossamer.base.clock import ManualClock
from gossamer.base.compat import REDIS_88
from gossamer.config.config import Config
from gossamer.keyspace import entries
from gossamer.server.assembly import assemble_engine

ARRAYS = "ARINSERT K a b c d e f; ARSET K #### x; ARSET K # y; ARDEL K #; ARRING K 1# r; ARSEEK K #; ARDELRANGE K # ##"
KEYS = "DEL K; RENAME K K; COPY K K REPLACE; MOVE K 1; SWAPDB 0 1; SET K v PX 9; PEXPIRE K 9; FLUSHDB"
CHOICES = {"K": "ab"}


def run(writes, reads, check=lambda engine: None):
    rng, clock = random.Random(1), ManualClock()
    engine = assemble_engine(clock, Config(REDIS_88))
    client = engine.new_client()
    replies = []
    for _ in range(2500):
        clock.advance_ms(3)
        engine.begin_iteration()
        for line in [rng.choice((KEYS if rng.random() < 0.06 else writes).split(";")), *reads]:
            line = "".join(rng.choice("123") if letter == "#" else letter for letter in line)
            engine.execute(client, [rng.choice(CHOICES.get(word, [word])).encode() for word in line.split()])
            replies.append((line, client.reply.out.getvalue()))
            client.reply.out.truncate(0)
        check(engine)
    assert sum(reply.startswith(b"-") for _, reply in replies) < 0.6 * len(replies)
    return replies


@pytest.mark.interpreted
def test_replies_are_those_of_values_that_are_never_packed(monkeypatch):
    reads = ["ARINFO K FULL", "ARSCAN K 0 9999"]
    packed = run(ARRAYS, reads)
    monkeypatch.setattr(entries, "pack_array", lambda value: None)
    assert packed == run(ARRAYS, reads)


def test_packed_arrays_are_counted():
    def check(engine):
        for database in engine.keyspace.databases[:2]:
            values = [database.found_value(key) for key in database.keys() if database.locate(key)]
            assert database.packed_arrays == sum(getattr(value, "ref", 0) < 0 for value in values)

    run(ARRAYS, [], check)
