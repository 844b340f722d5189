"""INFO computes only the requested sections, and what it remembers between two requests never shows."""

import random

import pytest

from gossamer import Cluster, Server
from gossamer.base.compat import COMPATS, REDIS_88
from gossamer.engine.observation.info_fields import SECTIONS, fields_of
from gossamer.engine.observation.info_values import fixed, human_bytes
from support.in_process.engines import EngineClient, new_client


def sections_of(text):
    blocks = [block.splitlines() for block in text.split("\r\n\r\n")]
    return {lines[0]: [line.partition(":")[0] for line in lines[1:]] for lines in blocks}


def info(client, *sections):
    client.set_response_callback("INFO", lambda reply, **_: reply.decode())
    return client.execute_command("INFO", *sections)


def check_each_section_alone(client):
    for _ in range(2):  # the first pass adds to commandstats
        whole = sections_of(info(client, "all", "debug"))
    assert len(whole) > 12
    for title, names in whole.items():
        name = title[2:].lower().replace("cluster ", "cluster_").replace(" ", "")
        assert next(iter(sections_of(info(client, name.upper())).items())) == (title, names)


@pytest.mark.parametrize("compat", ["redis:7.0", "redis:8.8", "valkey:9.1"])
def test_a_section_has_the_same_fields_alone_as_among_the_others(compat):
    with Server(compat=compat) as server:
        check_each_section_alone(server.client())


def test_the_sections_of_cluster_nodes():
    with Cluster(compat="valkey:9.1") as cluster:
        for node in cluster.nodes:
            check_each_section_alone(node.client())


def test_a_field_that_is_no_longer_set_disappears():
    with Server() as server:
        client = server.client()
        client.execute_command("REPLICAOF", "127.0.0.1", "1")
        assert "master_port:1\r\n" in info(client, "replication")
        client.execute_command("REPLICAOF", "NO", "ONE")
        assert "master_port" not in info(client, "replication")
        assert "role:master\r\n" in info(client)


def test_subscribed_and_watching_clients_are_counted():
    with Server(compat="redis:8.8") as server:
        client, other = server.client(), server.client()

        def counts():
            fields = client.info("clients")
            return fields["pubsub_clients"], fields["watching_clients"], fields["total_watched_keys"]

        subscriber, watcher = other.pubsub(), other.pipeline()
        subscriber.subscribe("a", "b")
        subscriber.psubscribe("c*")
        assert all(subscriber.get_message(timeout=60) for _ in range(3))
        watcher.watch("x", "y")
        assert counts() == (1, 1, 2)
        client.set("x", 1)
        client.client_kill_filter(_type="pubsub")
        assert counts() == (0, 0, 0)


def average_ttl(client: EngineClient) -> int:
    return int(client.answer("INFO", "keyspace").partition(b"avg_ttl=")[2].partition(b",")[0])


@pytest.mark.parametrize("others", [0, 50_000])
def test_the_average_ttl_follows_every_change(others):
    client = new_client(REDIS_88)
    client.call("MSET", "k", "v", *[word for number in range(others) for word in (number, "v")])
    for request, wanted_s in (
        ("SET a v EX 100", 100),
        ("EXPIRE a 200", 200),
        ("SET b v EX 400", 300),
        ("DEL a", 400),
        ("RENAME b c", 400),
        ("PERSIST c", 0),
    ):
        client.call(*request.split())
        assert average_ttl(client) == wanted_s * 1000


def test_the_average_ttl_of_many_keys_follows_large_changes():
    client = new_client(REDIS_88)
    for database, ttl_s in ((1, 300), (0, 100)):
        client.call("SELECT", database)
        for number in range(320):
            client.call("SET", number, "v", "EX", ttl_s)
    assert average_ttl(client) == 100_000
    client.call("SWAPDB", 0, 1)
    assert average_ttl(client) == 300_000
    for number in range(320):
        client.call("EXPIRE", number, 620)
        assert 0 <= 301_000 + 1000 * number - average_ttl(client) <= 10_000


def test_derived_figures_follow_a_change_after_a_save():
    client = new_client(REDIS_88)
    state = client.engine.state
    for value, ttl_s in (("four", 100), ("eight...", 200)):
        state.forget_changes(state.dirty)
        client.call("SET", "k", value, "EX", ttl_s)
        assert average_ttl(client) == ttl_s * 1000
        assert b"strings_sizes:%d=1\r\n" % len(value) in client.answer("INFO", "keysizes")


def test_fixed_point_numbers_are_rounded_as_by_printf():
    rng = random.Random(1)
    values = [0.0, 0.005, 0.125, 0.375, 2.675, 0.995, -1.5, 1e15, *[n / 200 for n in range(2000)]]
    for value in values + [rng.random() * 10 ** rng.randrange(14) for _ in range(5000)]:
        for places in (2, 6):
            assert fixed(value, places) == f"{value:.{places}f}".encode()
    sizes = [human_bytes(size) for size in (0, 1023, 1024, 1536 << 10, 1 << 60)]
    assert sizes == [b"0B", b"1023B", b"1.00K", b"1.50M", b"1024.00P"]


def test_a_field_has_one_default_in_a_release():
    for compat in COMPATS:
        fields = {(field.name, field.default) for section in SECTIONS for field in fields_of(section, compat)}
        assert len(dict(fields)) == len(fields), compat.name
