"""Arrays against a dictionary, and what the comparison with Redis leaves out."""

import random
import sys

import pytest

from gossamer.base.compat import REDIS_88
from gossamer.base.limits import Limits
from gossamer.commands.array_queries import short_number
from gossamer.datatypes.arrays import Array, ArrayWalk
from gossamer.engine.debug.digest import value_digest
from gossamer.fakeredis import FakeRedis, FakeServer
from support.in_process.engines import new_client
from support.servers import start_gossamer
from support.systems.replicas import pairs


@pytest.mark.parametrize("sparse_max", [0, 10, 256])
def test_an_array_holds_what_a_dictionary_holds(sparse_max):
    limits = Limits()
    limits.array_slice_size, limits.array_sparse_kmax = 256, sparse_max
    array, model, rng = Array(limits), {}, random.Random(1)
    for step in range(1500):
        first, last = (rng.choice([0, 240, 2**63]) + rng.randrange(40) for _ in range(2))
        if rng.random() < (0.8 if step // 300 % 2 == 0 else 0.1):
            assert array.put(first, b"%d" % step) == (first not in model)
            model[first] = b"%d" % step
        else:
            assert array.remove(first) == (model.pop(first, None) is not None)
        walk, found = ArrayWalk(array, first, last), []
        while walk.next():
            found.append((walk.index, walk.value))
        within = [item for item in model.items() if min(first, last) <= item[0] <= max(first, last)]
        assert found == sorted(within, reverse=first > last)
        assert array.end() == max(model, default=-1) + 1
    assert array.remove_range(0, 2**64) == len(model)
    assert array.memory_bytes() == Array(limits).memory_bytes()


def test_short_numbers_are_the_canonical_ones_of_up_to_eight_digits():
    for digits in (b"918273645", b"999999999", b"100000000"):
        for size in range(10):
            for at in range(size + 1):
                for byte in range(256):
                    text = (digits[:at] + bytes([byte]) + digits[at + 1 :])[:size]
                    is_short = text.isdigit() and size <= 8 and b"%d" % int(text) == text
                    assert short_number(text) == (int(text) if is_short else -1), text


@pytest.mark.slow
@pytest.mark.parametrize("share", [1, 0.9, 0.02])
def test_sums_and_scans_cover_exactly_their_range(share):
    client, rng = new_client(REDIS_88), random.Random(1)
    client.call("CONFIG", "SET", "array-slice-size", 256)
    model = {i: rng.randrange(-1, 10 ** rng.randrange(11)) for i in range(5, 700) if rng.random() < share}
    client.call("ARMSET", "a", *[word for pair in model.items() for word in pair])
    for first, last in [(0, 800), *[(rng.randrange(720), rng.randrange(720)) for _ in range(30)]]:
        ends = ("a", first, last)
        within = [value for index, value in model.items() if min(first, last) <= index <= max(first, last)]
        assert client.answer("AROP", *ends, "SUM") == (b"%d" % sum(within) if within else None)
        assert client.call("ARSCAN", *ends) == client.call("ARSCAN", *ends, "LIMIT", 1000)


def test_a_sum_skips_the_elements_that_are_no_numbers():
    client = new_client(REDIS_88)
    client.call("ARSET", "a", 0, "1", "text", "", "+.5", "1e", "0x10", "1e99999", "-2e1", "info", "3 ")
    assert client.answer("AROP", "a", 0, 99, "SUM") == b"-2.5"


@pytest.mark.processes
def test_the_directives_shape_the_slices():
    with start_gossamer("redis:8.8") as server, server.client() as client:
        assert client.call("CONFIG", "SET", "array-sparse-kmax", 3).is_error
        client.call("CONFIG", "SET", "array-slice-size", 256, "array-sparse-kmin", 1, "array-sparse-kmax", 2)
        client.call("ARSET", "k", 255, *"abcd")
        info = pairs(client.call("ARINFO", "k", "FULL").plain())
        assert (info[b"slice-size"], info[b"dense-slices"], info[b"sparse-slices"]) == (256, 1, 1)
        client.call("ARDEL", "k", 256, 257)
        assert pairs(client.call("ARINFO", "k", "FULL").plain())[b"dense-slices"] == 0


def test_digest_and_payload_are_those_of_redis():
    client = new_client(REDIS_88)
    client.call("ARSET", "k", 1, "a", "b")
    assert value_digest(client.client.db.peek(b"k"), 0) == b"f041add212556bed01149bd4a77768cd2de3a2b1"
    assert client.answer("DUMP", "k")[:-8].hex(" ") == "1c 02 00 01 03 01 61 02 03 01 62 0e 00"
    assert client.answer("SCAN", 0, "TYPE", "array")[1] == [b"k"]


@pytest.mark.processes
def test_an_older_mode_takes_newer_data_only_if_allowed():
    source = new_client(REDIS_88)
    source.call("ARSET", "k", 1, "a")
    with start_gossamer("redis:7.2", "--appendonly", "yes") as server, server.client() as client:
        client.call("SET", "k", "kept")
        for words in (("ARSET", "new", 0, "a"), ("RESTORE", "k", 0, source.answer("DUMP", "k"), "REPLACE")):
            assert b"needs 'compat redis:8.8'" in client.call(*words).raw
        assert client.call("GET", "k").value == b"kept" and client.call("DBSIZE").value == 1
        client.call("CONFIG", "SET", "allow-newer-data", "yes")
        assert client.call("ARSET", "new", 0, "a").value == 1


@pytest.mark.parametrize("config", [None, {"databases": 4}])
def test_a_fake_server_of_any_version_has_arrays(config):
    client = FakeRedis(server=FakeServer(version=7, config=config))
    assert client.execute_command("ARSET", "k", 0, "a") == 1


def test_regular_expressions_do_not_backtrack_and_name_their_library(monkeypatch):
    client = new_client(REDIS_88)
    client.call("ARSET", "k", 0, "a" * 5000 + "!", "aa")
    assert client.answer("ARGREP", "k", "-", "+", "RE", "^(a+)+$") == [1]
    for pattern, error in (("(", b"Missing ')'"), ("[a", b"Missing ']'"), (r"(a)\1", b"backreferences")):
        assert error in client.call("ARGREP", "k", "-", "+", "RE", pattern).raw
    monkeypatch.setitem(sys.modules, "re2", None)
    assert b"google-re2" in client.call("ARGREP", "k", "-", "+", "RE", "a").raw
