"""The replication stream of a batch, as edits of its commands."""

import random

import pytest

from gossamer.persistence.aof_batches import Batch, batch_header
from gossamer.persistence.aof_format import DAMAGED_MAX_BYTES, has_checksum_shape
from gossamer.persistence.stream_edits import apply_edits, edits_between
from gossamer.resp.requests import request_bytes


def commands(*lines):
    return b"".join(request_bytes(line.encode().split()) for line in lines)


WRITES = commands(*(f"SET key{number} {'v' * 100}" for number in range(200)))


@pytest.mark.parametrize(
    ("aof", "stream"),
    [
        (WRITES, WRITES),
        (b"#TS:1700000000\r\n" + WRITES + b"#OFFSET:5\r\n", WRITES),
        (commands("SELECT 0") + WRITES, commands("PING") + WRITES + commands("REPLCONF GETACK *")),
        (WRITES, commands("SELECT 0", "MULTI") + WRITES + commands("EXEC")),
        (commands("DEL a") * 3 + WRITES, commands("UNLINK a") * 3 + WRITES),
        (b"", commands("PING")),
        (WRITES, b""),
    ],
    ids=["equal", "annotations", "pings", "transaction", "other forms", "no write", "no stream"],
)
def test_edits_give_the_stream_and_do_not_repeat_the_writes(aof, stream):
    edits = edits_between(aof, stream)
    assert apply_edits(aof, edits) == stream
    assert len(edits) < 150


def test_any_two_texts_can_be_described():
    rng = random.Random(0)
    pool = [
        request_bytes([b"SET", rng.randbytes(3), rng.randbytes(rng.choice([0, 9, 2000]))]) for _ in range(9)
    ]
    pool += [
        commands("PING"),
        b"PING\r\n",
        b"\n",
        b"*0\r\n",
        b"*2\r\n$99999999999999999999999\r\n",
        b"*1\r\n$",
    ]
    for _ in range(500):
        aof, stream = (b"".join(rng.choices(pool, k=rng.randrange(12))) for _ in range(2))
        header = batch_header(
            len(aof), 1, 0, b"-", rng.choice([None, b"m" * 2000]), edits_between(aof, stream)
        )
        line, _, rest = header.partition(b"\n")
        batch = Batch(line + b"\n", rest + aof)
        assert apply_edits(batch.commands, batch.edits) == stream


@pytest.mark.parametrize("name", [b"PUBLISH", b"spublish"])
def test_a_message_stays_out_of_the_aof_and_keeps_its_length(name):
    stored = []
    for size in range(1200):
        message = request_bytes([name, b"", b"m" * size])
        edits = edits_between(WRITES, message + WRITES)
        stream = apply_edits(WRITES, edits)
        padding = stream.removesuffix(WRITES)
        assert len(padding) == len(message)
        if padding == message:
            stored.append(size)
        else:
            assert padding == request_bytes([b"PING", padding.split(b"\r\n")[4]])
    assert len(stored) <= 3  # no PING has their length


def test_no_line_of_edits_passes_for_a_damaged_checksum_line():
    line = batch_header(0, 1, 0, b"-", None, b"0" * 9 + b":" + b"0" * 16).split(b"\n", 1)[1]
    assert len(line) == 42 and not has_checksum_shape(line, DAMAGED_MAX_BYTES)
