"""A write reaches exactly the indexes that cover its key, and costs the same however many others there are."""

import random
import subprocess
import sys
from pathlib import Path

import pytest

from gossamer.modules.search.catalog import Catalog
from support.in_process.engines import new_client

COUNT_WORK = """
from scaling import work
work.install()
from support.in_process.engines import new_client

client = new_client()
modules = client.engine.keyspace.modules
for count in (20, 200):
    for number in range(count):
        client.call(*f"FT.CREATE i{number} PREFIX 1 t{number:03}: SCHEMA t TAG".split())
    for value in range(3):
        before = work.done[0]
        client.call("SET", "other", value)
        client.call("HSET", "t000:a", "t", value)
        modules.deliver()
        modules.used_bytes()  # as with maxmemory
    print(work.done[0] - before)
"""


@pytest.mark.processes
def test_a_write_does_no_work_for_other_indexes():
    output = subprocess.check_output([sys.executable, "-c", COUNT_WORK], cwd=Path(__file__).parents[2])
    few, many = map(int, output.split())
    assert many < 1.2 * few


def test_overlapping_prefixes_and_dropped_indexes():
    rng = random.Random(1)
    client = new_client()
    prefixes, keys = {}, set()

    def word():
        return bytes(rng.choices(b"ab", k=rng.randrange(5)))

    for _ in range(200):
        name, key = rng.randrange(5), word()
        if prefixes.pop(name, None):
            client.call("FT.DROPINDEX", name)
        else:
            prefixes[name] = word(), word(), word()
            client.call("FT.CREATE", name, "PREFIX", 3, *prefixes[name], "SCHEMA", "t", "TAG")
        client.call(*(["DEL", key] if key in keys else ["HSET", key, "t", word()]))
        keys ^= {key}
        for name, starts in prefixes.items():
            found = client.answer("FT.SEARCH", name, "*", "NOCONTENT", "LIMIT", 0, 99)[1:]
            assert set(found) == {key for key in keys if key.startswith(starts)}
        catalog = client.engine.keyspace.modules.get(Catalog)
        assert catalog.memory_bytes() == sum(index.memory_bytes() for index in catalog.indexes.values())
