"""The private names that docs/design/internals.md lists still exist.

An override of a method that is gone, or a getattr() with a default, would otherwise stop working without an error.
"""

import _socket
import asyncio
import importlib
import inspect
import ssl

import pytest


def test_ssl_objects_wrap_an_object_that_reads_and_writes():
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    session = context.wrap_bio(ssl.MemoryBIO(), ssl.MemoryBIO(), server_hostname="localhost")._sslobj
    assert callable(session.read) and callable(session.write)


def test_a_stream_reader_waits_in_the_method_that_the_test_kit_overrides():
    class Reader(asyncio.StreamReader):
        async def _wait_for_data(self, func_name):
            assert self._loop is asyncio.get_running_loop()
            self.feed_data(b"waited\n")

    async def read_line():
        return await asyncio.wait_for(Reader().readline(), 10)

    assert asyncio.run(read_line()) == b"waited\n"


def test_the_c_socket_accepts_without_the_python_class():
    assert callable(_socket.socket._accept)


@pytest.mark.parametrize("library", ["redis", "valkey"])
def test_client_libraries_have_the_names_that_the_test_kit_uses(library):
    synchronous = pytest.importorskip(f"{library}.connection")
    asynchronous = importlib.import_module(f"{library}.asyncio.connection")
    assert {"_sock", "_parser"} <= set(dir(synchronous.Connection()))
    assert {"_reader", "_writer", "_parser"} <= set(dir(asynchronous.Connection()))
    for module in (synchronous, asynchronous):
        assert {"_available_connections", "_in_use_connections"} <= set(dir(module.ConnectionPool()))
        for connection in (module.Connection, module.UnixDomainSocketConnection):
            assert inspect.iscoroutinefunction(connection._connect) == (module is asynchronous)
