"""The campaign that counts instructions: its rows, its reading of Callgrind's files, and its verdict."""

from collections import Counter

import pytest

from bench.callgrind import Counts, parse_counts
from bench.commands.cases import CASES
from bench.generator import AGAIN, SERIAL, UNIFORM
from bench.instruction_rows import Row, all_rows, each_encoded, one_case_of_each
from bench.instruction_runs import Sender
from bench.instructions import Comparison, report
from bench.loads import LOADS

DUMP = """\
events: Ir sysCount sysTime
summary: 137 2

fn=handle
10 100
cfn=send
calls=2 91
11 30 2
12 4
fn=send
91 30 2 1
fn=handle'2
10 3
"""


def test_a_call_is_counted_in_the_function_that_is_called():
    assert parse_counts(DUMP) == Counts(Counter(handle=107, send=30), 2)


def test_every_load_and_every_line_of_the_command_benchmark_has_a_row():
    names = [row.name for row in all_rows()]
    assert len(set(names)) == len(names)
    assert {f"{load.name}, pipeline {depth}" for load in LOADS for depth in (1, 16)} <= set(names)
    assert {case.title for case in one_case_of_each()} == {case.title for case in CASES}
    assert "GET through a follower, pipeline 1" in names


def test_both_installs_get_the_same_requests():
    requests = each_encoded(f"GET {UNIFORM}", f"DEL {AGAIN}")
    batch = Sender(requests, 1000).batch(20)
    assert batch == Sender(requests, 1000).batch(20)
    keys = batch.split(b"\r\n")[4::5]
    assert keys[::2] == keys[1::2] and len(set(keys)) > 5


def test_a_filling_reaches_every_key():
    keys = Sender(each_encoded(f"GET {SERIAL}"), 7).batch(7).split(b"\r\n")[4::5]
    assert sorted(map(int, keys)) == list(range(7))


def comparisons(*new_counts):
    """A hundred rows, of which the first have these instructions and system calls instead of 1,000 and 100."""
    old = Counts(Counter(work=1000), 100)
    changed = [Counts(Counter(work=instructions), calls) for instructions, calls in new_counts]
    counts = changed + [old] * (100 - len(changed))
    return [Comparison(Row(f"row {number}", ()), old, new) for number, new in enumerate(counts)]


@pytest.mark.parametrize(
    ("new_counts", "exceeded"),
    [
        ([(1049, 104)], []),
        ([(1050, 100)], ["row 0"]),
        ([(1000, 105)], ["row 0"]),
        ([(500, 100), (1100, 100)], ["row 1"]),
        ([(1009, 100)] * 100, []),
        ([(1011, 100)] * 100, ["instructions, geometric mean of 100 rows"]),
        ([(1000, 102)] * 100, ["system calls, geometric mean of 100 rows"]),
    ],
)
def test_it_fails_at_five_percent_in_a_row_and_at_one_percent_in_the_mean(new_counts, exceeded):
    assert [line.partition(":")[0] for line in report(comparisons(*new_counts))] == exceeded
