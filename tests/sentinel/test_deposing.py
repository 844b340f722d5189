"""An old primary that returns after a failover: which Sentinel demotes it, when, and which must not."""

from __future__ import annotations

import pytest

from gossamer.sentinel.instances import REQUEST_INFO, REQUEST_IS_DOWN, Instance
from support.systems.sentinel_bench import Bench

PRIMARY_INFO = b"role:master\r\n"


def switched(voted: tuple[int, ...] = (4, 4)) -> tuple[Bench, Instance]:
    """A Sentinel that knows of the failover of epoch 4 from 10.0.0.1 to 10.0.0.2; and the old primary."""
    bench = Bench()
    bench.pass_ms(1200)
    bench.report_info(bench.primary, PRIMARY_INFO)
    for number in range(len(voted)):
        bench.meet(number + 2)
    bench.pass_ms(1200)
    bench.hello(b"10.0.1.2,26379,%s,4,main,10.0.0.2,6379,4" % (b"2" * 40))
    bench.pass_ms(1200)
    bench.report_info(bench.primary, PRIMARY_INFO)
    return bench, bench.primary.replicas[b"10.0.0.1:6379"]


def report_last_votes(bench: Bench, *epochs: int) -> list[list[bytes]]:
    """Answer the questions with the epochs of last votes; what was asked."""
    asked = bench.pop_sent(REQUEST_IS_DOWN)
    for (connection, _, request), epoch in zip(asked, epochs, strict=False):
        bench.machine.on_reply(connection, request, [0, b"*", epoch], bench.now)
    return [argv for _, argv, _ in asked]


def orders(bench: Bench) -> list[bytes]:
    return [b" ".join(argv) for _, argv, _ in bench.backend.sent if argv[0] == b"SLAVEOF"]


def test_it_is_demoted_as_soon_as_a_majority_has_voted_for_no_later_leader() -> None:
    bench, old = switched()
    bench.report_info(old, PRIMARY_INFO)
    bench.pass_ms(100)
    question = [b"SENTINEL", b"is-master-down-by-addr", b"10.0.0.2", b"6379", b"0", bench.state.my_id]
    assert report_last_votes(bench, 4) == [question] * 2
    bench.pass_ms(100)
    assert orders(bench) == [b"SLAVEOF 10.0.0.2 6379"]
    assert bench.events(b"+convert-to-slave")
    assert bench.pop_sent(REQUEST_INFO)  # whether it obeyed is asked at once


@pytest.mark.parametrize("epochs", [(), (0, 0), (4, 5), (5, 5)])
def test_it_is_not_demoted_at_once_where_a_later_leader_may_have_chosen_it(epochs: tuple[int, ...]) -> None:
    bench, old = switched()
    bench.report_info(old, PRIMARY_INFO)
    for _ in range(50):
        bench.pass_ms(100)
        report_last_votes(bench, *epochs)
    assert orders(bench) == []


def test_a_replica_promoted_by_someone_else_gets_the_usual_delay() -> None:
    bench, old = switched()
    bench.report_info(old, bench.replica_info(b"10.0.0.2"))
    bench.report_info(old, PRIMARY_INFO)  # it has followed, and was promoted by hand
    for _ in range(50):
        bench.pass_ms(100)
        report_last_votes(bench, 4, 4)
    assert orders(bench) == []


def test_a_deposed_primary_is_the_last_choice() -> None:
    bench, old = switched()
    bench.report_info(
        bench.primary, PRIMARY_INFO + b"slave0:ip=10.0.0.3,port=6379,state=online,offset=0,lag=0"
    )
    other = bench.primary.replicas[b"10.0.0.3:6379"]
    bench.pass_ms(300)
    bench.report_info(other, bench.replica_info(b"10.0.0.2", offset=5))
    bench.report_info(old, PRIMARY_INFO + b"master_repl_offset:900\r\n")
    old.replica_offset = 900
    assert bench.ask(b"failover", b"main") == b"+OK\r\n"
    bench.pass_ms(500)
    assert bench.primary.promoted_replica is other


def test_the_old_primary_of_a_manual_failover_is_demoted_with_the_promotion() -> None:
    bench = Bench()
    bench.pass_ms(1200)
    replica = bench.add_replicas(2)[0]
    assert bench.ask(b"failover", b"main") == b"+OK\r\n"
    bench.pass_ms(500)
    assert orders(bench) == [b"SLAVEOF NO ONE"]
    bench.report_info(replica, PRIMARY_INFO)
    assert orders(bench) == [b"SLAVEOF NO ONE", b"SLAVEOF 10.0.0.2 6379"]
