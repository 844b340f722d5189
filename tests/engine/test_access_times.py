"""What renews a key's idle time: reads of every client but those that sent CLIENT NO-TOUCH ON."""

from gossamer.base.clock import ManualClock
from support.in_process.engines import EngineClient, new_engine


def test_no_touch_does_not_outlast_its_clients_command() -> None:
    clock = ManualClock()
    engine = new_engine(clock)
    quiet, other = EngineClient(engine), EngineClient(engine)
    other.call("SET", "k", "1")

    def idle_after(reader: EngineClient) -> object:
        clock.advance_ms(5000)
        reader.call("GET", "k")
        return other.answer("OBJECT", "IDLETIME", "k")

    quiet.call("CLIENT", "NO-TOUCH", "ON")
    assert idle_after(quiet) == 5
    assert idle_after(other) == 0
    quiet.call("CLIENT", "NO-TOUCH", "OFF")
    assert idle_after(other) == 0
    assert idle_after(quiet) == 0


def test_touch_updates_access_times_for_a_no_touch_client_too() -> None:
    clock = ManualClock()
    quiet = EngineClient(new_engine(clock))
    quiet.call("SET", "k", "1")
    quiet.call("CLIENT", "NO-TOUCH", "ON")
    clock.advance_ms(5000)
    quiet.call("TOUCH", "k")
    assert quiet.answer("OBJECT", "IDLETIME", "k") == 0
