"""After a failed fsync, a later one succeeds without writing the data, as on Linux."""

import contextlib

import pytest

from sim.disk.crash_machine import Died, Machine
from sim.disk.disk_model import EIO, ENOSPC, Fault, Image, ModelDisk
from sim.disk.fault_campaign import FaultyRun


def run_until_a_sync_fails(policy, error):
    run = FaultyRun(Image(), {"appendonly": "yes", "appendfsync": policy}, None)
    run.machine.start()
    for step in [("write", "SET before 1"), ("flush",), ("seconds",), ("write", "SET during 1")]:
        run.step(step)
    sync = len(run.model.operations) + 2
    run.model.fault = Fault(sync, sync, error)
    with contextlib.suppress(Died):
        run.machine.flush()
        run.machine.background.drain()
        run.machine.flush()
    assert run.model.fault.failed_operations[0].startswith("sync")
    return run


def keys_after_a_write_and_a_power_failure(run):
    for step in [("seconds",), ("write", "SET after 1"), ("flush",), ("seconds",)]:
        run.step(step)
    assert not [name for name in run.model.names() if "failed" in name or "temp" in name]
    machine = Machine(ModelDisk(run.durable()), run.directives)
    machine.start()
    return [key for key in (b"before", b"during", b"after") if machine.run(b"INCR", key) == b":2\r\n"]


def test_writes_are_refused_until_the_aof_is_rewritten():
    run = run_until_a_sync_fails("everysec", EIO)
    assert run.machine.run(b"SET", b"k", b"1").startswith(b"-MISCONF")
    assert keys_after_a_write_and_a_power_failure(run) == [b"before", b"during", b"after"]


@pytest.mark.parametrize("error", [EIO, ENOSPC])
@pytest.mark.parametrize(("policy", "acknowledged"), [("everysec", [b"during"]), ("always", [])])
def test_a_restart_does_not_trust_the_page_cache(policy, acknowledged, error):
    run = run_until_a_sync_fails(policy, error)
    run.machine = Machine(run.model, run.directives, children_at_once=True)
    run.machine.start()
    run.check = lambda when: None  # the history belongs to the first process
    assert keys_after_a_write_and_a_power_failure(run) == [b"before", *acknowledged, b"after"]
