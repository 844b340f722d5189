"""The text of scripts and functions counts as memory, but not as data."""

import pytest

TEXT_BYTES = 1_000_000
COMMENT = "\n--" + "x" * (TEXT_BYTES // 10)


def load(client, kind):
    for number in range(10):
        if kind == "SCRIPT":
            client.script_load(f"return {number}{COMMENT}")
        else:
            code = f"#!lua name=l{number}\nredis.register_function('f{number}', function() end){COMMENT}"
            client.function_load(code, replace=True)


@pytest.mark.parametrize(("kind", "row"), [("SCRIPT", "lua.caches"), ("FUNCTION", "functions.caches")])
def test_the_text_is_overhead_until_it_is_flushed(redis_client, kind, row):
    def beside_runtimes():
        memory = redis_client.info("memory")
        return memory["used_memory"] - memory["used_memory_vm_total"] - memory["mem_clients_normal"]

    before = beside_runtimes()
    for _ in range(2):
        load(redis_client, kind)
        stats = redis_client.memory_stats()
        assert beside_runtimes() - before == stats[row] == pytest.approx(TEXT_BYTES, rel=0.01)
        assert stats["overhead.total"] == stats["total.allocated"] and stats["dataset.bytes"] == 0
    redis_client.execute_command(kind, "FLUSH")
    assert beside_runtimes() == before


@pytest.mark.parametrize("kind", ["SCRIPT", "FUNCTION"])
def test_keys_are_evicted_to_make_room_for_the_text(redis_client, kind):
    load(redis_client, kind)
    limit = redis_client.info("memory")["used_memory_vm_total"] + 2 * TEXT_BYTES
    redis_client.config_set("maxmemory-policy", "allkeys-lru", "maxmemory", limit)
    for number in range(200):
        redis_client.set(number, bytes(TEXT_BYTES // 100))
    assert 50 < redis_client.dbsize() <= 101
