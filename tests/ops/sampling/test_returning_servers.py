"""The monitor does not hold an old refusal against a server that the others hear again."""

from contextlib import closing

from gossamer.ops.common.targets import parse_target
from gossamer.ops.sampling import monitor_link
from gossamer.ops.sampling.monitor import Monitor
from gossamer.ops.sampling.samples import ANSWERED, MISADDRESSED
from sim.tools.kit import KitWorld
from sim.tools.systems import Replicated


def test_a_restarted_server_is_not_misaddressed_until_the_next_retry(monkeypatch):
    monkeypatch.setattr(monitor_link, "RETRY_S", 60.0)
    with KitWorld() as world:
        primary = Replicated(world, 1).primary()
        with closing(Monitor([parse_target(str(primary))], 20)) as monitor:
            monitor.poll()
            primary.kill()
            for _ in range(3):
                world.sleep(1)
                monitor.poll()
            primary.start()
            states = []
            for _ in range(10):
                world.sleep(1)
                states += [each.state for each in monitor.poll().nodes if each.address == str(primary)]
    assert MISADDRESSED not in states and states[-1] == ANSWERED
