"""The private names that docs/design/internals.md lists still exist.

An override of a method that is gone, or a getattr() with a default, would otherwise stop working without an error.
"""

import _socket
import ast
import asyncio
import re
import ssl
from pathlib import Path

import pytest

import gossamer
from gossamer import client_internals
from gossamer.client_internals import HOOKS, SHORTCUTS

PRIVATE = re.compile(r"_[A-Za-z]\w*")
# The private names in the clients and the kit that do not belong to a client library or to asyncio.
OF_PYTHON = "_accept _exit _signal _socket _thread"
OF_FAKEREDIS = "_server _servers_map"
OF_ASYNC_CLUSTER = "_initialize _topology_ready"  # only a mock sets them, and no fallback replaces them
OUR_OWN = """_a _b _c _d _add_routes _baseline _connect_for _connect_to_any _connected_to _data _dialect _entry
_has_failed_over _has_hooks _has_shortcuts _is_ok _pools _pop_reply _restore_baseline _server_socket
_gossamer_last_mock _serving _test_number _valkey"""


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


def private_names(path):
    """The attributes, methods and strings in a source file that have the form of a private name."""
    for node in ast.walk(ast.parse(path.read_text("utf-8"))):
        for field in ("attr", "name", "value", "id"):
            name = getattr(node, field, None)
            if isinstance(name, str) and PRIVATE.fullmatch(name):
                yield name


def test_the_tables_list_every_private_name_that_the_clients_and_the_kit_use():
    root = Path(gossamer.__file__).parent
    paths = [
        path for package in ("embedded", "testing", "fakeredis") for path in (root / package).rglob("*.py")
    ]
    used = {name for path in paths for name in private_names(path)}
    listed = {name for row in HOOKS + SHORTCUTS for name in row.names.split()}
    assert used == listed | set(f"{OF_PYTHON} {OF_FAKEREDIS} {OF_ASYNC_CLUSTER} {OUR_OWN}".split())


@pytest.mark.parametrize(("library", "name"), [("redis", "RedisCluster"), ("valkey", "ValkeyCluster")])
def test_an_asyncio_cluster_client_has_the_flag_that_makes_it_read_the_slots(library, name):
    client = getattr(pytest.importorskip(f"{library}.asyncio"), name)(host="cluster.invalid", port=1)
    assert client._initialize is True


@pytest.mark.parametrize("library", ["redis", "valkey"])
def test_the_installed_releases_use_the_hooks_and_the_shortcuts(library):
    pytest.importorskip(library)
    assert client_internals.missing(library, HOOKS + SHORTCUTS) == [], (
        "Users get the plain library, which is correct but slower. Adapt the code and client_internals.py."
    )
    assert client_internals.untested(library) == [], (
        "Users get the plain library, which is correct but slower. Extend TESTED in client_internals.py, "
        "and keep the change if `make campaign NAME=versions` passes."
    )
    assert client_internals.has_shortcuts(library)
