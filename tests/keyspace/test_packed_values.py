"""Small arrays and streams are stored as bytes; commands must not notice."""

import random

import pytest

from gossamer.base.build import compiled
from gossamer.base.clock import ManualClock
from gossamer.base.compat import REDIS_88
from gossamer.config.config import Config
from gossamer.keyspace import entries, storage
from gossamer.server.assembly import assemble_engine

STREAMS = """XADD K * f #; XADD K #-# f v; XADD K #-# f v; XADD K ACKED MAXLEN ~ 1 * f v; XGROUP CREATE K G 0 MKSTREAM
    ; XREADGROUP GROUP G C COUNT 1 STREAMS K K > >; XREADGROUP GROUP G C STREAMS K 0; XACK K G #-#; XDEL K #-#
    ; XREADGROUP GROUP G C CLAIM 5 STREAMS K >; XCLAIM K G C 0 #-# FORCE; XAUTOCLAIM K G C 9 0; XGROUP SETID K G #
    ; XGROUP DELCONSUMER K G C; XGROUP CREATECONSUMER K G C; XTRIM K MAXLEN 1 DELREF; XACKDEL K G IDS 1 #-#
    ; XDELEX K DELREF IDS 1 #-#; XNACK K G FAIL IDS 1 #-#; XTRIM K MINID # ACKED; XSETID K 3-#; XGROUP DESTROY K G"""
SMALL_NODES = (
    "CONFIG SET stream-node-max-entries 2; XADD K * f #; XTRIM K MAXLEN ~ #; XTRIM K MAXLEN #; " + STREAMS
)
ARRAYS = "ARINSERT K a b c d e f; ARSET K #### x; ARSET K # y; ARDEL K #; ARRING K 1# r; ARSEEK K #; ARDELRANGE K # ##"
KEYS = "DEL K; RENAME K K; COPY K K REPLACE; MOVE K 1; SWAPDB 0 1; SET K v PX 9; PEXPIRE K 9; FLUSHDB"
CHOICES = {"K": "ab", "G": "gh", "C": "cd"}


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


@pytest.mark.skipif(compiled(), reason="a compiled module takes no patch")
@pytest.mark.parametrize(
    ("packer", "writes", "reads"),
    [
        ("pack_stream", STREAMS, ["XINFO STREAM K FULL"]),
        ("pack_stream", SMALL_NODES, ["XINFO STREAM K FULL"]),
        ("pack_array", ARRAYS, ["ARINFO K FULL", "ARSCAN K 0 9999"]),
    ],
    ids=["streams", "streams of several nodes", "arrays"],
)
def test_replies_are_those_of_values_that_are_never_packed(monkeypatch, packer, writes, reads):
    monkeypatch.setattr(storage, "FEW_STREAMS", 0)
    packed = run(writes, reads)
    monkeypatch.setattr(entries, packer, lambda value: None)
    assert packed == run(writes, reads)


def test_held_streams_are_counted():
    def check(engine):
        for database in engine.keyspace.databases[:2]:
            values = [database.found_value() for key in database.keys() if database.locate(key)]
            assert database.held_streams == sum(getattr(value, "ref", -1) >= 0 for value in values)

    run(STREAMS, [], check)


def test_packed_arrays_are_counted():
    def check(engine):
        for database in engine.keyspace.databases[:2]:
            values = [database.found_value() for key in database.keys() if database.locate(key)]
            assert database.packed_arrays == sum(getattr(value, "ref", 0) < 0 for value in values)

    run(ARRAYS, [], check)
