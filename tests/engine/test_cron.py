"""What an engine's periodic tasks report."""

from gossamer.engine.cron import Cron
from gossamer.engine.memory import MemoryAccount
from gossamer.server.assembly import assemble_engine
from support.in_process.engines import EngineClient, Ticking


def test_the_latency_monitor_records_a_slow_expire_cycle() -> None:
    engine = assemble_engine(Ticking())
    client = EngineClient(engine)
    client.call("CONFIG", "SET", "latency-monitor-threshold", 100)
    client.call("SET", "k", "v", "PX", 1)
    assert client.call("LATENCY", "HISTORY", "expire-cycle").plain() == []
    Cron(engine, engine.config, MemoryAccount(engine)).expire()
    assert len(client.call("LATENCY", "HISTORY", "expire-cycle").plain()) == 1
