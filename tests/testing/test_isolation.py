"""No client of the kit reaches a real server, whatever it is given. Every address here is a decoy's."""

import asyncio
import importlib
import inspect
import socket
import tempfile
from functools import partial

import pytest
import redis
import redis.asyncio

import gossamer
import gossamer.fakeredis as fakeredis

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")
FAKES = {
    "FakeRedis": "redis",
    "FakeStrictRedis": "redis",
    "FakeAsyncRedis": "redis.asyncio",
    "FakeValkey": "valkey",
    "FakeStrictValkey": "valkey",
    "FakeAsyncValkey": "valkey.asyncio",
}
LIBRARIES = sorted(set(FAKES.values()))


@pytest.fixture
def decoy():
    """A server at a port and a unix socket. After the test it has seen `expected` connections, and has its key."""
    with tempfile.TemporaryDirectory() as place, gossamer.Server(unixsocket=f"{place}/s") as server:
        server.path, server.expected = f"{place}/s", 0
        server.address = {"host": "127.0.0.1", "port": server.port}
        server.execute("SET", "precious", 1)
        yield server
        with redis.Redis(**server.address) as witness:
            assert witness.info("stats")["total_connections_received"] == server.expected + 1
            assert witness.keys() == [b"precious"]


async def result(value):
    return await value if inspect.isawaitable(value) else value


async def use(client):
    assert await result(client.flushall())
    assert await result(client.pipeline().set("a", 1).exists("a").execute()) == [True, 1]


def client_class(library):
    return getattr(library, "Valkey", None) or library.Redis


def arguments(kind, library, decoy):
    """For each parameter of the installed client, a value: where possible not its default."""
    package = library.__name__.partition(".")[0]
    special = {
        **decoy.address,
        "unix_socket_path": decoy.path,
        "connection_pool": library.ConnectionPool(**decoy.address),
        "db": 1,
        "protocol": 3,
        "client_name": "app",
        "health_check_interval": 1,
        "max_connections": 5,
        "socket_timeout": 30,
        "retry": None,
        "username": "default",
        "password": "secret",
        "credential_provider": importlib.import_module(package).UsernamePasswordCredentialProvider(
            "default", "x"
        ),
    }
    for name, parameter in list(inspect.signature(kind.__init__).parameters.items())[1:]:
        default = parameter.default
        if default is not parameter.empty:
            yield {name: special.get(name, not default if isinstance(default, bool) else default)}


def use_with_every_argument(make, library, decoy, without=()):
    async def scenario():
        for argument in arguments(client_class(library), library, decoy):
            for single in (False, True):
                if argument.keys().isdisjoint(without):
                    print(argument, single)
                    await use(make(**{**decoy.address, "single_connection_client": single, **argument}))

    asyncio.run(scenario())


@pytest.mark.slow
@pytest.mark.parametrize("name", FAKES)
def test_every_argument_of_a_fake_client(name, decoy):
    library = pytest.importorskip(FAKES[name])
    use_with_every_argument(getattr(fakeredis, name), library, decoy, ["cache_enabled"])


@pytest.mark.parametrize("library", [redis, redis.asyncio])
def test_every_argument_of_a_servers_client(library, decoy):
    with gossamer.Server() as server:
        make = server.client if library is redis else server.async_client
        use_with_every_argument(make, library, decoy, ["password"])
    with gossamer.Server(requirepass="secret") as server:
        make = server.client if library is redis else server.async_client
        asyncio.run(use(make(password="secret", **decoy.address)))


@pytest.mark.slow
@pytest.mark.parametrize("name", LIBRARIES)
def test_every_argument_of_a_mocked_client(name, decoy):
    library = pytest.importorskip(name)
    with gossamer.Server() as server, server.mocked():
        use_with_every_argument(client_class(library), library, decoy, ["cache_enabled"])


@pytest.mark.parametrize("name", FAKES)
def test_every_factory_of_a_fake_client(name, decoy):
    library = pytest.importorskip(FAKES[name])
    fake = getattr(fakeredis, name)
    own_class = type("Own", (library.Connection,), {"__module__": "application"})
    sentinel = library.Sentinel([("127.0.0.1", decoy.port)])

    def clients():
        for url in (decoy.url, f"rediss://u:p@127.0.0.1:{decoy.port}/2", f"unix://{decoy.path}"):
            yield fake.from_url(url)
            yield fake.from_url(url, single_connection_client=True)
            yield fake.from_url(url, connection_class=library.Connection)
            yield fake.from_url(url, connection_pool_class=library.BlockingConnectionPool).client()
            for kind in (library.ConnectionPool, library.BlockingConnectionPool):
                yield fake(connection_pool=kind.from_url(url))
                if hasattr(fake, "from_pool"):
                    yield fake.from_pool(kind.from_url(url))
        yield fake("127.0.0.1", decoy.port).client()
        yield fake(connection_class=own_class, **decoy.address)
        yield fake(connection_pool_class=library.BlockingConnectionPool, **decoy.address)
        yield fake(connection_pool=library.ConnectionPool(connection_class=own_class, **decoy.address))
        yield sentinel.master_for("service", fake, **decoy.address)
        assigned = fake(**decoy.address)
        assigned.connection_pool = library.ConnectionPool(**decoy.address)
        yield assigned

    async def scenario():
        for client in clients():
            await use(client)

    asyncio.run(scenario())


@pytest.mark.slow
@pytest.mark.parametrize(
    "kind", [partial(gossamer.Cluster, 1, 0), partial(gossamer.SentinelGroup, 1, 0), gossamer.Group]
)
def test_clients_of_a_topology(kind, decoy):
    async def scenario():
        options = [decoy.address, {"ssl": True}, {"decode_responses": True}]
        if isinstance(group, gossamer.Cluster):
            options += [{"url": decoy.url}, {"address_remap": lambda _: ("127.0.0.1", decoy.port)}]
        elif isinstance(group, gossamer.Group):
            options += [{"single_connection_client": True}, {"unix_socket_path": decoy.path}]
        else:
            options += [
                {"single_connection_client": True},
                {"sentinel_kwargs": {"unix_socket_path": decoy.path}},
            ]
        for option in options:
            await use(group.client(**option))
            async with group.async_client(**option) as client:
                await use(client)

    with kind() as group:
        asyncio.run(scenario())


@pytest.mark.parametrize("single", [False, True])
@pytest.mark.parametrize("name", LIBRARIES)
def test_a_mock_covers_open_connections_and_gives_them_back(name, single, decoy):
    async def scenario():
        client = client_class(pytest.importorskip(name))(single_connection_client=single, **decoy.address)
        decoy.expected = 2
        assert await result(client.exists("precious"))
        with gossamer.Server() as outer, gossamer.Server() as inner:
            with outer.mocked():
                await use(client)
                with inner.mocked():
                    assert await result(client.keys()) == []
                assert await result(client.keys()) == [b"a"]
            assert await result(client.keys()) == [b"precious"]
        await result(client.connection_pool.disconnect())

    asyncio.run(scenario())


def test_a_connected_pool_is_neither_used_nor_changed(decoy):
    decoy.expected = 1
    with redis.Redis(**decoy.address) as real, gossamer.Server() as server:
        assert real.ping()
        for make in (fakeredis.FakeRedis, server.client):
            with make(connection_pool=real.connection_pool) as client:
                assert client.flushall()
        assert real.exists("precious")


def test_a_fake_or_mocked_server_contacts_no_other(decoy):
    def try_to_leave(client):
        client.set("a", 1)
        with pytest.raises(redis.ResponseError, match="IOERR"):
            client.migrate("127.0.0.1", decoy.port, "a", 0, 1000)
        client.replicaof("127.0.0.1", decoy.port)

    try_to_leave(fakeredis.FakeRedis(server=fakeredis.FakeServer(), **decoy.address))
    with gossamer.Server() as server, server.mocked():
        try_to_leave(redis.Redis(**decoy.address))
        server.clock.shift(5)


def test_default_addresses_need_no_socket(monkeypatch):
    def refuse(*args, **options):
        pytest.fail("a socket or a DNS lookup was asked for")

    async def scenario():
        monkeypatch.setattr(socket.socket, "__init__", refuse)
        monkeypatch.setattr(socket, "getaddrinfo", refuse)
        fakes = [getattr(fakeredis, name) for name in FAKES if hasattr(fakeredis, name)]
        with gossamer.Server() as server:
            for make in (server.client, server.async_client, *fakes):
                await use(make(single_connection_client=True))
            with server.mocked():
                await use(redis.Redis())
                await use(redis.asyncio.Redis())

    asyncio.run(scenario())


def test_a_mock_covers_a_connection_that_a_mixin_opens() -> None:
    class Traced:
        def _connect(self):
            return super()._connect()

    class Connection(Traced, redis.Connection):
        pass

    with gossamer.Server() as real, gossamer.Server() as server:
        pool = redis.ConnectionPool(connection_class=Connection, host="127.0.0.1", port=real.port)
        client = redis.Redis(connection_pool=pool)
        client.set("a", "real")
        with server.mocked():
            client.set("a", "mocked")
        assert (client.get("a"), server.execute("GET", "a")) == (b"real", b"mocked")
        assert Connection._connect is Traced._connect
        pool.disconnect()
