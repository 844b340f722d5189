"""Key counts and refused syncs in a Sentinel's decisions."""

import pytest

from gossamer.sentinel.failover import select_replica
from gossamer.sentinel.instances import SUBJECTIVELY_DOWN
from support.systems.sentinel_bench import Bench

REFUSED = b"master_sync_refused:why\r\n"


def bench_with(*replicas):
    """Each replica is (offset, priority, keys, further lines)."""
    bench = Bench(quorum=2)
    bench.pass_ms(1200)
    instances = bench.add_replicas(2, 3)
    for instance, (offset, priority, keys, more) in zip(instances, replicas, strict=True):
        info = bench.replica_info(b"10.0.0.1", offset, priority)
        bench.report_info(instance, info + more + b"db0:keys=%d,expires=0\r\n" % keys)
    return bench, instances


@pytest.mark.parametrize(
    ("passed_over", "chosen"),
    [
        ((0, 1, 0, b""), (0, 100, 500, b"")),
        ((0, 100, 400, b""), (0, 100, 500, b"")),
        ((9000, 1, 3, b""), (100, 100, 500, REFUSED)),
        ((0, 100, 500, b""), (9000, 100, 0, b"")),
        ((9000, 100, 500, b""), (100, 1, 400, b"")),
        ((100, 1, 500, b"master_replid:a\r\n"), (1 << 30, 100, 500, b"master_replid:a\r\n")),
        ((1 << 30, 100, 500, b"master_replid:a\r\n"), (100, 1, 500, b"master_replid:b\r\n")),
    ],
)
def test_the_choice_of_a_replica(passed_over, chosen):
    bench, instances = bench_with(passed_over, chosen)
    assert select_replica(bench.machine, bench.primary) is instances[1]


@pytest.mark.parametrize(
    ("lines", "is_down"),
    [
        (b"uptime_in_seconds:5", True),
        (b"uptime_in_seconds:86400", False),
        (b"uptime_in_seconds:5\r\nsafe_start_state:conflict", False),
    ],
)
def test_only_an_unguarded_primary_that_just_started_is_down_for_a_refusal(lines, is_down):
    bench, _ = bench_with((100, 100, 0, b""), (100, 100, 500, REFUSED))
    bench.report_info(bench.primary, b"role:master\r\n" + lines)
    bench.pass_ms(200)
    assert bool(bench.primary.flags & SUBJECTIVELY_DOWN) == is_down


@pytest.mark.parametrize(("lag", "is_eligible"), [(200 << 20, True), (300 << 20, False)])
def test_a_replica_that_stays_far_behind_ages_like_one_without_a_link(lag, is_eligible):
    bench = Bench(quorum=2)
    bench.pass_ms(1200)
    (replica,) = bench.add_replicas(2)
    bench.primary.down_after_ms = 3000

    def report(lag):
        history = b"master_replid:a\r\nmaster_repl_offset:%d\r\n"
        bench.report_info(bench.primary, b"role:master\r\n" + history % (100 + lag))
        bench.report_info(replica, bench.replica_info(b"10.0.0.1") + history % 100)
        return select_replica(bench.machine, bench.primary) is replica

    assert report(lag)
    for _ in range(31):
        bench.pass_ms(1000)
        is_chosen = report(lag)
    assert is_chosen == is_eligible
    assert report(0)
