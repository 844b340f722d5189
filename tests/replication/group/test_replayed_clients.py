"""Lettuce, StackExchange.Redis, go-redis and rueidis follow a group's failovers; their requests are replayed."""

from contextlib import ExitStack

import pytest

from replication.group.replayed_clients import (
    PASSWORD,
    GoRedis,
    Lettuce,
    LettuceMasterReplica,
    Rueidis,
    RueidisCache,
    StackExchange,
)
from support.servers import free_port, wait_until
from support.systems.groups import GroupOfProcesses

pytestmark = pytest.mark.processes


@pytest.fixture
def group():
    with GroupOfProcesses(password=PASSWORD, start=False) as group:
        for member in group.members:
            member.sentinel_port = free_port()
            member.arguments += ["--group-sentinel-port", str(member.sentinel_port)]
        group.start()
        yield group


@pytest.mark.parametrize("fault", ["terminate", pytest.param("crash", marks=pytest.mark.timing)])
def test_sentinel_clients_find_the_next_primary_on_both_kinds_of_port(group, fault):
    former, followers = group.primary(), group.followers()
    clients = []
    for members in ([former, *followers], [*followers, former]):
        sentinel_ports, data_ports = [each.sentinel_port for each in members], [each.port for each in members]
        clients.append(StackExchange(sentinel_ports))
        for library in (Lettuce, LettuceMasterReplica, GoRedis, Rueidis):
            clients += [library(sentinel_ports), library(data_ports)]

    def write_to(primary):
        for number, client in enumerate(clients):
            name = f"{type(client).__name__} with {client.sentinels}"
            wait_until(lambda client=client: client.poll() == primary.port, what=name)
            client.connect(client.primary).ask(f"RPUSH writers {number}")

    with ExitStack() as cleanup:
        for client in clients:
            cleanup.enter_context(client).find_primary()
        write_to(former)
        getattr(former, fault)()
        write_to(group.primary())
    assert (
        group.value(followers[0], "LRANGE", "writers", 0, -1) == [b"%d" % n for n in range(len(clients))] * 2
    )


def writes_through_failover(group):
    """Yields numbers while a FAILOVER runs, and one after it."""
    former, successor = group.wait_until_whole(), group.followers()[0]
    yield 0
    assert group.value(former, "FAILOVER", "TO", "127.0.0.1", successor.port, "TIMEOUT", 60_000) == b"OK"
    yield from range(1, 5)
    group.primary([successor])
    yield 5


def test_stackexchange_keeps_the_connection_that_its_requests_and_its_subscription_share(group):
    with StackExchange([]) as library:
        connections = [library.connect(member.port) for member in group.members]
        for connection in connections:
            connection.ask("GET __Booksleeve_TieBreak", "SUBSCRIBE news", "PING")
        published = []
        for number in writes_through_failover(group):
            for connection in connections:
                published.append((b"news", [b"%d" % number]))
                assert connection.ask(f"RPUSH list {number}", f"PUBLISH news {number}")[0] == len(published)
        assert [each.take_messages() for each in connections] == [published] * 3


def test_rueidis_keeps_its_connection_and_reads_nothing_stale_from_its_cache(group):
    with Rueidis([]) as library:
        caches = [RueidisCache(library.connect(member.port)) for member in group.members]
        for cache in caches:
            assert b"cluster support disabled" in cache.connection.ask("CLUSTER SLOTS")[0]
        for number in writes_through_failover(group):
            assert caches[number % 3].connection.ask(f"RPUSH list {number}") == [number + 1]
            assert [cache.length("list") for cache in caches] == [number + 1] * 3
