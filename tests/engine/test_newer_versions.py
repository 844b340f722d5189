"""What the releases after Redis 7.2 report and accept, checked without a peer."""

import pytest

from gossamer.base.compat import COMPATS, REDIS_70, REDIS_72, REDIS_74, REDIS_80, VALKEY_80, Compat
from gossamer.engine.observation.info import EngineInfo
from support.in_process.engines import EngineClient, new_client


def client_as(compat: Compat) -> EngineClient:
    client = new_client(compat)
    client.engine.backends.info_sources.append(EngineInfo(client.engine).source())
    return client


def text(client: EngineClient, *words: str) -> bytes:
    answer = client.answer(*words)
    assert isinstance(answer, bytes)
    return answer


def info_names(client: EngineClient) -> set[bytes]:
    return {line.partition(b":")[0] for line in text(client, "INFO").splitlines()}


@pytest.mark.parametrize("compat", [REDIS_74, REDIS_80])
def test_hello_and_info_name_the_version(compat: Compat) -> None:
    client = client_as(compat)
    hello = client.answer("HELLO")
    assert isinstance(hello, list)
    assert hello[:4] == [b"server", b"redis", b"version", compat.version]
    assert b"redis_version:" + compat.version in text(client, "INFO", "server")


@pytest.mark.parametrize("compat", COMPATS)
def test_features_added_to_both_redis_and_valkey_after_7_2_exist_in_both_and_not_before(
    compat: Compat,
) -> None:
    client = client_as(compat)
    client.call("HSET", "h", "field", "value")
    client.call("XADD", "s", "1-1", "field", "value")
    there = compat not in (REDIS_70, REDIS_72)
    assert client.call("HSCAN", "h", 0, "NOVALUES").is_error != there
    assert client.call("XREAD", "STREAMS", "s", "+").is_error != there
    assert client.call("CLIENT", "KILL", "MAXAGE", 1000).is_error != there
    assert (b" watch=" in text(client, "CLIENT", "INFO")) == there
    new = {
        b"watching_clients",
        b"total_watched_keys",
        b"pubsub_clients",
        b"evicted_scripts",
        b"allocator_muzzy",
    }
    assert info_names(client) & new == (new if there else set())


@pytest.mark.parametrize("compat", [REDIS_70, REDIS_72, REDIS_74, VALKEY_80])
def test_a_version_with_expiring_fields_reports_them_even_while_there_are_none(compat: Compat) -> None:
    client = client_as(compat)
    client.call("SET", "a", "1")
    assert (b"subexpiry=0" in text(client, "INFO", "keyspace")) == (compat is REDIS_74)
    assert (b"expired_subkeys" in info_names(client)) == (compat is REDIS_74)


@pytest.mark.parametrize(
    ("compat", "version"), [(REDIS_70, 10), (REDIS_72, 11), (REDIS_74, 12), (REDIS_80, 12), (VALKEY_80, 11)]
)
def test_payloads_state_the_rdb_version_of_the_server(compat: Compat, version: int) -> None:
    client = new_client(compat)
    client.call("SET", "a", "1")
    payload = client.answer("DUMP", "a")
    assert isinstance(payload, bytes)
    assert payload[-10] == version
    assert client.answer("RESTORE", "b", 0, payload) == b"OK"
