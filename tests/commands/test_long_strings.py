"""A command that a long string cannot satisfy does not read all of it."""

import tracemalloc

import pytest

from gossamer.base.compat import REDIS_88
from support.in_process.engines import new_client

LENGTH = 1 << 20


@pytest.fixture(scope="module")
def client():
    client = new_client(REDIS_88)
    client.call("SET", "k", "1")
    client.call("APPEND", "k", "1" * LENGTH)
    return client


@pytest.mark.parametrize(
    ("line", "reply"),
    [
        ("SET k v IFEQ 1", b"$-1"),
        ("DELIFEQ k 11", b":0"),
        ("DELEX k IFEQ 11", b":0"),
        ("INCR k", b"-ERR value is not an integer"),
        ("INCREX k", b"-ERR value is not an integer"),
        ("INCRBYFLOAT k 1", b"-ERR value is not a valid float"),
        ("LLEN k", b"-WRONGTYPE"),
        ("HGET k f", b"-WRONGTYPE"),
        ("SCARD k", b"-WRONGTYPE"),
        ("ZSCORE k m", b"-WRONGTYPE"),
        ("SORT k", b"-WRONGTYPE"),
    ],
)
def test_the_string_is_not_copied(client, line, reply):
    tracemalloc.start()
    try:
        assert client.call(*line.split()).raw.startswith(reply)
        assert tracemalloc.get_traced_memory()[1] < LENGTH // 2
    finally:
        tracemalloc.stop()
    assert client.call("STRLEN", "k").value == LENGTH + 1
