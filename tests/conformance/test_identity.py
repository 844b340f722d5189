"""How a server identifies itself: HELLO on a primary and a replica, and Valkey that poses as Redis."""

from __future__ import annotations

import re
import shutil

import pytest

from conformance.releases import RELEASES
from support.servers import ServerAbsent, ServerProcess, start_gossamer, start_peer, wait_until

pytestmark = pytest.mark.peers

ENDLESS = "while true do end"


def greeting(server: ServerProcess) -> list[object]:
    """HELLO without the client's id."""
    with server.client() as client:
        words: list[object] = client.call("HELLO").plain()
        words[3] = words[3].rpartition(b".")[0]
        return words[:7] + words[8:-1]  # nor the patch release and the built-in modules


def refusals(server: ServerProcess) -> list[bytes]:
    """The errors that name the server: while a script runs, and when a snapshot failed."""
    found = []
    with server.client() as client, server.client() as other:
        client.call("CONFIG", "SET", "busy-reply-threshold", "10")
        client.send("EVAL", ENDLESS, "0")
        wait_until(lambda: other.call("PING").is_error, what="a slow script")
        found.append(other.call("GET", "k").raw)
        other.call("SCRIPT", "KILL")
        client.read()
        lost = server.directory / "lost"
        lost.mkdir()
        client.call("CONFIG", "SET", "dir", str(lost), "save", "3600 1000")
        shutil.rmtree(lost)
        client.call("BGSAVE")
        wait_until(
            lambda: b"rdb_last_bgsave_status:err" in client.call("INFO", "persistence").plain(),
            what="a failed snapshot",
        )
        found.append(client.call("SET", "k", "1").raw)
        client.call("CONFIG", "SET", "dir", str(server.directory), "save", "")
    return found


def said(server: ServerProcess, *settings: str) -> list[object]:
    """Everything in which a server names itself, with each value of the setting."""
    told: list[object] = []
    with server, server.client() as client:
        for setting in settings:
            client.call("CONFIG", "SET", "extended-redis-compatibility", setting)
            text = client.call("INFO", "server").plain().decode()
            about = re.findall(r"^(?:redis|server|valkey)_(?:mode|name|version):.*$", text, re.MULTILINE)
            told += [greeting(server), about, refusals(server)]
    return told


@pytest.mark.parametrize(("compat", "settings"), [("redis:7.0", ["no"]), ("valkey:8.0", ["no", "yes", "no"])])
def test_a_server_names_itself_as_the_real_one(compat: str, settings: list[str]) -> None:
    try:
        expected = said(start_peer(compat, "--enable-protected-configs", "yes"), *settings)
    except ServerAbsent as absent:
        pytest.skip(f"{absent} is absent")
    assert said(start_gossamer(compat, "--enable-protected-configs", "yes"), *settings) == expected


@pytest.mark.parametrize("compat", RELEASES)
def test_hello_reports_the_role(compat: str) -> None:
    told = []
    for start in (start_gossamer, start_peer):
        try:
            with start(compat) as server, server.client() as client:
                roles = [greeting(server)]
                client.call("REPLICAOF", "127.0.0.1", "1")
                roles.append(greeting(server))
                client.call("REPLICAOF", "NO", "ONE")
                told.append([*roles, greeting(server)])
        except ServerAbsent as absent:
            pytest.skip(f"{absent} is absent")
    assert told[0] == told[1]
    assert b"replica" in told[0][1]
