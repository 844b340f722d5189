"""Starts servers of any kind and makes one a replica of another."""

from __future__ import annotations

from contextlib import ExitStack

from support.servers import ServerProcess, wait_until
from support.wire import WireClient


def start(stack: ExitStack, kind: str, *options: str) -> ServerProcess:
    return stack.enter_context(ServerProcess(kind, ["--repl-diskless-sync-delay", "0", *options]))


def follow(replica: ServerProcess, primary: ServerProcess) -> None:
    with replica.client() as client:
        assert client.call("REPLICAOF", "127.0.0.1", str(primary.port)).value == b"OK"
        wait_until(lambda: b"master_link_status:up" in info(client), 60, "the link")


def info(client: WireClient) -> bytes:
    text = client.call("INFO").value
    assert isinstance(text, bytes)
    return text
