"""Clusters of the test kit with a search index."""

import pytest
import redis

import gossamer
from gossamer.base.crc16 import key_slot
from gossamer.testing.cluster import DEFAULTS, ClusterNode

CREATE = "FT.CREATE i PREFIX 1 d: SCHEMA t TEXT n NUMERIC"
DOCUMENTS = 60


def cluster_of(shards=3, replicas=0, **options):
    return gossamer.Cluster(shards, replicas, seed=1, real_time=False, **options)


def raw_client(node, **options):
    client = node.client(**{"protocol": 2, "retry": None, **options})
    client.response_callbacks.clear()
    return client


def call(node, line, *more, **options):
    """The plain reply to a command whose words are separated by blanks."""
    with raw_client(node, **options) as client:
        return client.execute_command(*line.split(), *more)


def error_of(node, line, *more, **options):
    with pytest.raises(redis.RedisError) as caught:
        call(node, line, *more, **options)
    return str(caught.value)


def fill(cluster, **options):
    for number in range(DOCUMENTS):
        key = f"d:{number}"
        call(
            cluster.get_node_from_key(key),
            "HSET",
            key,
            "t",
            "red" + " cat" * (number % 4),
            "n",
            number,
            **options,
        )


def count(node, index="i", query="*", **options):
    return call(node, "FT.SEARCH", index, query, "LIMIT", 0, 0, **options)[0]


def indexes(node):
    return sorted(call(node, "FT._LIST"))


def fields(node, index="i", scope=("LOCAL",), **options):
    info = call(node, "FT.INFO", index, *scope, **options)
    return [each[1] for each in info[info.index(b"attributes") + 1]]


def add_node(cluster, prepare=lambda node: None, **options):
    """A new primary without slots."""
    bus_port = len(cluster.nodes) + 1
    options = {**DEFAULTS, "cluster_port": bus_port, **cluster.options, **options}
    node = ClusterNode(cluster.runtime, cluster.runtime.ports.reserve_port(), **options)
    node.bus_port = bus_port
    cluster.nodes.append(node)
    node.start()
    node.node_id = node.execute("CLUSTER", "MYID").decode()
    prepare(node)
    cluster.nodes[0].execute("CLUSTER", "MEET", "127.0.0.1", node.port, bus_port)
    cluster.clock.shift(3)
    return node


def open_slot(source, target, key):
    slot = key_slot(key.encode())
    target.execute("CLUSTER", "SETSLOT", slot, "IMPORTING", source.node_id)
    source.execute("CLUSTER", "SETSLOT", slot, "MIGRATING", target.node_id)
    return slot


def migrate(source, target, key, *options):
    return source.execute("MIGRATE", "127.0.0.1", target.port, key, 0, 1000, *options)
