"""Damaged JSON documents and paths, and random writes.

A document is accepted exactly if Python's json module accepts it, and keeps its value. No input raises anything but an
error reply. A refused command changes nothing. A document that was edited in place behaves like a fresh copy of its
text, and its memory is counted correctly.
"""

import argparse
import json
import random

from gossamer.modules.json.library import rewrite
from support.in_process.engines import new_client
from support.samples import random_json

PIECES = [
    *(bytes([code]) for code in b"\"'\\[]{}(),:.*?@$-+0159eE \n\t\0\x1f\x7f\xff\xc3"),
    *rb"\u0041 \ud83d \ud83d\ude00 \/ 1e400 -0 0.10 0.000001 .. && || =~ == true null".split(),
    b'"a":1,', b"9" * 19, b"9" * 25, b"0.1234567890123456789", b"[" * 130, b"[?(@" * 40,
]  # fmt: skip


def damaged(rng, text):
    data = bytearray(text.encode())
    for _ in range(rng.choice([0, 1, 1, 1, 2, 4])):
        at = rng.randint(0, len(data))
        data[at : at + rng.choice([0, 0, 0, 1, 1, 3, 1000])] = rng.choice(PIECES) * rng.choice([0, 1, 1, 1])
    return bytes(data)


def reference(data):
    """The value as Python's json module writes it, or None."""

    def integer(digits):
        return int(digits) if -(2**63) <= int(digits) < 2**64 and digits != "-0" else float(digits)

    def written(value):
        return json.dumps(value, allow_nan=False, ensure_ascii=False).encode()

    try:
        written(
            json.loads(data.decode(), object_pairs_hook=list)
        )  # a member that is overridden must be valid too
        return written(json.loads(data.decode(), parse_int=integer))
    except ValueError:
        return None


def check_document(client, data):
    expected = reference(data)
    assert client.call("JSON.SET", "document", "$", data).is_error == (expected is None), data
    if expected is not None:
        stored = client.answer("JSON.GET", "document")
        assert reference(stored) == expected, data
        assert stored == rewrite(data, True), data


def check_commands(rng, edited, fresh, count):
    large = rng.random() < 0.3
    edited.call("JSON.SET", "k", "$", random_json.text(rng, 3, large))
    for _ in range(count):
        before = edited.answer("JSON.GET", "k")
        if before is None or len(before) > 30_000:
            break
        fresh.call("JSON.SET", "k", "$", before)
        argv = random_json.command(rng, large)
        if rng.random() < 0.4:
            argv[2] = damaged(rng, argv[2])
        reply = edited.call(*argv)
        assert reply == fresh.call(*argv), argv
        after = edited.answer("JSON.GET", "k")
        assert after == fresh.answer("JSON.GET", "k"), argv
        assert after == before or not reply.is_error, argv
        if after is not None:
            assert after == rewrite(after, True), argv
            assert len(after) <= edited.answer("JSON.DEBUG", "MEMORY", "k") <= 8 * len(after) + 20_000, argv
    edited.call("DEL", "k", "missing", "document")
    fresh.call("DEL", "missing")
    assert edited.client.db.values_bytes == 0


def run(seed, inputs):
    edited, fresh = new_client(), new_client()
    for number in range(inputs // 40):
        rng = random.Random(f"{seed}:{number}")
        for _ in range(30):
            check_document(edited, damaged(rng, random_json.text(rng, rng.randrange(3))))
        check_commands(rng, edited, fresh, 10)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--inputs", type=int, default=100_000)
    parser.add_argument("--seed", type=int, default=0)
    options = parser.parse_args()
    run(options.seed, options.inputs)
    print(f"{options.inputs} inputs with seed {options.seed}: no failure")
