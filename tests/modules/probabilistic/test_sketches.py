"""The probabilistic types, without a peer."""

import random
import struct

import pytest

from support.in_process.engines import new_client
from support.twins import check_damage, check_extreme_arguments, check_recording, run

TYPES = [
    ("BF.RESERVE k 0.1 2", "BF.MADD k {} 2 3", "BF.INFO k;BF.SCANDUMP k 0"),
    ("CF.RESERVE k 4 EXPANSION 2", "CF.INSERTNX k ITEMS {} 2 3 4 5;CF.DEL k 2", "CF.SCANDUMP k 0"),
    ("CMS.INITBYDIM k 3 2", "CMS.INCRBY k {} 2;CMS.MERGE k 1 k", "CMS.INFO k"),
    ("TOPK.RESERVE k 2 2 2 0.9", "TOPK.INCRBY k {} 3 b 1", "TOPK.LIST k WITHCOUNT"),
    ("TDIGEST.CREATE k COMPRESSION 5", "TDIGEST.ADD k {} 2 3", "TDIGEST.RANK k 2.5;TDIGEST.QUANTILE k .5"),
]


@pytest.fixture
def client():
    return new_client()


@pytest.mark.parametrize("protocol", [2, 3])
def test_recorded_replies_and_dumps(protocol):
    check_recording("probabilistic", protocol)


def test_extreme_arguments():
    check_extreme_arguments("probabilistic")


@pytest.mark.parametrize(("create", "write", "read"), TYPES)
def test_damaged_payloads(client, create, write, read):
    run(client, f"{create};{write.format(1)}")
    check_damage(client, "k", f"{read};{write.format(9)}")


@pytest.mark.parametrize(("create", "write", "read"), TYPES)
def test_reads_and_copies_do_not_affect_later_writes(client, create, write, read):
    replica = new_client()
    assert run(client, create) == run(replica, create) == b"OK"
    for step in range(60):
        assert run(client, write.format(step % 17)) == run(replica, write.format(step % 17))
        run(replica, read if step % 5 else "COPY k other;RENAME other k")
    assert client.answer("DUMP", "k") == replica.answer("DUMP", "k")


@pytest.mark.parametrize(
    "command",
    [
        "BF.RESERVE k 0.001 1000000000000",
        "BF.INSERT k CAPACITY 1000000000000 ITEMS a",
        f"CF.RESERVE k {2**63 - 1}",
        f"CMS.INITBYDIM k {2**62} {2**62}",
        "CMS.INITBYPROB k 1e-200 0.1",
        f"TOPK.RESERVE k {2**62}",
    ],
)
def test_sizes_are_checked_before_allocation(client, command):
    assert b"exceeds proto-max-bulk-len" in run(client, command)
    assert run(client, "EXISTS k") == 0


def test_growth_and_chunk_headers_have_the_same_limit(client):
    added, refusal = run(client, "BF.RESERVE k 0.001 1 EXPANSION 4000000000;BF.MADD k a b c")
    assert added == 1 and b"exceeds" in refusal
    assert run(client, "BF.MEXISTS k a b") == [1, 0]
    assert b"exceeds" in client.answer("CF.LOADCHUNK", "c", 1, struct.pack("<4Q3H", 1, 2**40, 0, 1, 2, 20, 1))


@pytest.mark.parametrize("prefix", ["BF", "CF"])
def test_chunks_copy_a_filter(client, prefix):
    client.call(f"{prefix}.INSERT", "k", "CAPACITY", 16, "ITEMS", *range(100))
    cursor, chunk = client.answer(f"{prefix}.SCANDUMP", "k", 0)
    while cursor:
        assert client.answer(f"{prefix}.LOADCHUNK", "copy", cursor, chunk) == b"OK"
        cursor, chunk = client.answer(f"{prefix}.SCANDUMP", "k", cursor)
    assert run(client, "DUMP k") == run(client, "DUMP copy")
    assert client.answer(f"{prefix}.MEXISTS", "copy", *range(100)) == [1] * 100


def test_memory_usage_follows_the_size(client):
    assert 400_000 < run(client, "CMS.INITBYDIM k 10000 10;MEMORY USAGE k") < 401_000
    small = run(client, "BF.RESERVE b 0.01 1 EXPANSION 100000;MEMORY USAGE b")
    assert run(client, "BF.MADD b x y;MEMORY USAGE b") > small + 150_000


def test_top_k_finds_frequent_items_that_arrive_late(client):
    run(client, "TOPK.RESERVE k 3 30 4 0.9")
    frequent = [b"", b"a\0b", b"a\0c"]
    client.call("TOPK.ADD", "k", *range(500), *random.Random(1).choices([*frequent * 50, *range(300)], k=900))
    assert sorted(run(client, "COPY k copy;TOPK.LIST copy")) == frequent


def test_quantiles_are_accurate(client):
    run(client, "TDIGEST.CREATE k")
    client.call("TDIGEST.ADD", "k", *random.Random(1).sample(range(10_000), 10_000))
    found = run(client, "TDIGEST.QUANTILE k 0.01 0.5 0.999")
    assert list(map(float, found)) == pytest.approx([100, 5000, 9990], rel=0.03)


def test_a_digest_of_one_value_or_of_extremes(client):
    assert run(client, "TDIGEST.CREATE k COMPRESSION 1;TDIGEST.ADD k 5;COPY k c;TDIGEST.QUANTILE c .5") == [
        b"5"
    ]
    client.call("TDIGEST.ADD", "k", *["1.7e308", "-1.7e308"] * 40)
    assert abs(float(run(client, "COPY k d;TDIGEST.TRIMMED_MEAN d 0 1"))) < 1e300
