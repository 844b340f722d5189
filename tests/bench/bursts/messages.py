"""PUBLISH in a cluster: large messages to nodes that do not read, and small ones among real nodes."""

from __future__ import annotations

import time
from functools import partial

from bench.bursts import cluster_peers
from bench.bursts.cluster_peers import NodeAmongPeers
from bench.bursts.trial import Bound, Burst, Trial, at_most, no_more_than, start_all
from bench.machine import REFERENCE, SUBJECT, VALKEY
from gossamer.cluster.wire import PUBLISH
from support.servers import wait_until

LARGE_MESSAGES = 8
PIPELINES, DEPTH = 5, 100
RESIDENT = "growth of RSS, MiB"
COUNTED = "growth of `used_memory`, MiB"
TOTAL_CPU = "CPU of all nodes for each message, ms"
PUBLISHER_CPU = "of the publishing node, ms"
IS_COUNTED = Bound("≥ half of Valkey", lambda figures: figures[SUBJECT] >= figures[VALKEY] / 2, VALKEY)


def slow_receivers(trial: Trial) -> None:
    node = NodeAmongPeers(trial, trial.scaled(100))

    def sizes() -> tuple[int, int]:
        return node.server.resident_bytes(), int(node.client.info("memory")["used_memory"])

    before = sizes()
    with node.imitation.lock:
        for number in range(LARGE_MESSAGES):
            assert not node.client.call("PUBLISH", "channel", b"%d" % number * 1_000_000).is_error
        time.sleep(0.5)
        for name, old, new in zip((RESIDENT, COUNTED), before, sizes(), strict=True):
            trial.figures[name] = (new - old) / 2**20
    wait_until(
        lambda: all(peer.packets[PUBLISH] == LARGE_MESSAGES for peer in node.peers),
        what="every message at every node",
        pause_s=0.1,
    )


def small_messages(mode: list[str], trial: Trial) -> None:
    members = cluster_peers.plan_members(trial.scaled(48))
    options = [*cluster_peers.NODE_OPTIONS, *(mode if trial.name == SUBJECT else [])]
    servers = [trial.server(options) for _ in members]
    for member, server in zip(members, servers, strict=True):
        cluster_peers.place(member, server)
    for server in servers:
        cluster_peers.write_nodes_file(server, members)
    start_all(servers)
    subscribers = [trial.client(server) for server in servers]
    for subscriber in subscribers:
        cluster_peers.wait_until_joined(subscriber, len(members))
        subscriber.call("SUBSCRIBE", "channel")
    publisher = trial.client(servers[0])

    def publish(turn: int) -> None:
        texts = [b"%020d" % (turn * DEPTH + number) for number in range(DEPTH)]
        publisher.pipeline(("PUBLISH", "channel", text) for text in texts)
        for subscriber in subscribers:
            assert [subscriber.read().plain()[2] for _ in texts] == texts, "a subscriber got other messages"

    publish(0)
    before = [server.cpu_ns() for server in servers]
    for turn in range(PIPELINES):
        publish(1 + turn)
    used = [server.cpu_ns() - old for server, old in zip(servers, before, strict=True)]
    trial.figures[TOTAL_CPU] = sum(used) / (PIPELINES * DEPTH) / 1e6
    trial.figures[PUBLISHER_CPU] = used[0] / (PIPELINES * DEPTH) / 1e6


BURSTS = (
    Burst("8 MB published to 100 slow nodes", slow_receivers, {RESIDENT: at_most(16), COUNTED: IS_COUNTED}),
    Burst(
        "Small messages among 48 nodes, default mode",
        partial(small_messages, []),
        {TOTAL_CPU: no_more_than(REFERENCE), PUBLISHER_CPU: None},
        left_out=[VALKEY],
    ),
    Burst(
        "Small messages among 48 nodes, `valkey:9.1`",
        partial(small_messages, ["--compat", "valkey:9.1"]),
        {TOTAL_CPU: no_more_than(VALKEY), PUBLISHER_CPU: None},
        left_out=[REFERENCE],
    ),
)
