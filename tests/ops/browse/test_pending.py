"""Claims and acknowledgements on each server, while a consumer takes an entry again."""

from contextlib import closing

import pytest

from gossamer.ops.browse.editing import pending
from gossamer.ops.browse.source import DataSource
from gossamer.ops.common.targets import parse_target
from support.servers import ServerProcess

pytestmark = pytest.mark.peers


@pytest.mark.parametrize("program", ["redis-server-8.8", "redis-server", "gossamer"])
def test_a_claim_leaves_an_entry_that_is_delivered_after_its_check(program, monkeypatch):
    def transact_with_delivery(key, plan, insists):
        def plan_and_deliver():
            commands = plan()
            server.value("XCLAIM", "k", "g", "alive", 0, "2-0")
            return commands

        return transact(key, plan_and_deliver, insists)

    transact = pending.transact
    with ServerProcess(program) as server, closing(DataSource("test", "live", 10**9)) as source:
        source.attach(parse_target(f"127.0.0.1:{server.port}"))
        for entry_id in ("1-0", "2-0", "3-0"):
            server.value("XADD", "k", entry_id, "a", "b")
        server.value("XGROUP", "CREATE", "k", "g", 0)
        server.value("XREADGROUP", "GROUP", "g", "dead", "STREAMS", "k", ">")
        server.value("XCLAIM", "k", "g", "dead", 0, "1-0", "2-0", "3-0", "IDLE", 600_000)
        with source.key(0, b"k") as key:
            shown = list(map(pending.Delivery.of_version, pending.stream_group(key, b"g", "")["versions"]))
            monkeypatch.setattr(pending, "transact", transact_with_delivery)
            assert pending.claim(key, b"g", shown[:2], b"new") == {"changed": 1, "skipped": ["2-0"]}
            assert pending.acknowledge(key, b"g", shown) == {"changed": 1, "skipped": ["1-0", "2-0"]}
        left = server.value("XPENDING", "k", "g", "-", "+", 9)
        assert [entry[:2] for entry in left] == [[b"1-0", b"new"], [b"2-0", b"alive"]]
