"""A source that has lost its data does not delete the copy of it."""

import pytest

from gossamer.ops.copy.copy_job import CopyJob
from gossamer.ops.data.dataset import MARKER
from ops.backup.pairs import fill, size
from ops.copy.simulated import shards
from support.tools.data_path import data, do
from support.tools.live_copies import converges, copying, eventually

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("options", [{}, {"keys": (b"key:*",)}])
def test_a_live_copy_keeps_its_target_when_the_source_restarts_empty(source, target, options):
    with copying(source.port, target.port, **options) as running:
        fill(source)
        eventually(lambda: size(target) == 500)
        source.restart()
        fill(source, 900 if options else 1, "other")
        running.switch.set()
        running.end()
        assert "has lost data" in str(running.problem) and size(target) == 500
    with copying(source.port, target.port, replaces=True, **options) as running:
        assert "--allow-shrink" in str(running.problem) and size(target) == 500
    with copying(source.port, target.port, replaces=True, allows_shrink=True, **options) as running:
        running.switch_over()
    assert size(target) == (0 if options else 1)


@pytest.mark.parametrize("is_running", [True, False])
def test_a_live_copy_still_refuses_a_loss_when_its_proof_is_gone(source, target, is_running):
    with copying(source.port, target.port) as running:
        fill(source)
        eventually(lambda: size(target) == 500)
        marker = do(target, ["GET", MARKER])
        if is_running:
            source.restart()
            eventually(lambda: running.problem)
    if not is_running:
        do(target, ["SET", MARKER, marker])  # as after a kill
        source.restart()
        with copying(source.port, target.port, replaces=True) as running:
            assert "has lost data" in str(running.problem)
    fill(source, 900, "other")
    do(source, "DEL absent")
    with copying(source.port, target.port, replaces=True) as running:
        assert size(target) == 500 and "--allow-shrink" in str(running.problem)


def test_a_repair_deletes_nothing_if_the_source_restarts_during_it(source, target, monkeypatch):
    fill(source)
    compare = CopyJob.compare

    def restart_and_compare(job, *exempt):
        monkeypatch.setattr(CopyJob, "compare", compare)
        source.restart()
        return compare(job, *exempt)

    with copying(source.port, target.port) as running:
        monkeypatch.setattr(CopyJob, "compare", restart_and_compare)
        do(source, "SWAPDB 1 2")
        running.end()
    assert "has lost data" in str(running.problem) and size(target) == 500


def test_a_live_copy_keeps_the_keys_of_one_shard_that_restarts_empty(world, target):
    nodes = shards(world, 5461, 5462, 5461)
    for node, tag in zip(nodes, "bca", strict=True):
        fill(node, 30, f"{{{tag}}}")
    with copying(nodes[0].port, target.port) as running:
        converges(nodes, [target])
        before = data(*nodes)
        nodes[1].restart()
        running.end()
    assert "has lost data in a restart: 30 copied keys" in str(running.problem)
    assert {name: value for name, value in data(target).items() if name[1] != MARKER} == before
