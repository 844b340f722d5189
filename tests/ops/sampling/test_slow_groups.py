"""The slow log of all servers counts each entry once."""

import pytest

from gossamer.ops.common.key_encoding import key_encoding
from gossamer.ops.sampling import slow_groups
from gossamer.ops.sampling.setting_changes import ALL_SETTINGS
from gossamer.ops.sampling.slow_groups import SlowGroups, SlowLogReader, prefix_of
from gossamer.ops.sampling.slow_log import SLOW_LOG
from gossamer.ops.screens.readings import Readings
from support.tools.made_samples import START, down, node, sample


def logged(*numbers, key=b"cart:%d"):
    entries = [
        [each, int(START), 1000 + each, [b"hgetall", key % each], b"10.0.0.9:5", b"shop"] for each in numbers
    ]
    return SLOW_LOG.fields([entries[::-1]])


def summed(*steps):
    reader, groups = SlowLogReader(), SlowGroups()
    for i, nodes in enumerate(steps):
        groups.add(reader.add(sample(i, *nodes)).values(), START + i)
    return groups


def test_an_entry_counts_once_across_outages_resets_restarts_and_second_addresses():
    groups = summed(
        [node(**logged(0, 1)), node("b:1", **logged(0))],
        [node(**logged(0, 1, 2)), node("alias:1", run_id="a:1", **logged(0, 1, 2))],
        [down()],
        [node()],  # it refuses the request
        [node(**logged(1, 2)), node("b:1", **logged(0))],
        [node(**logged())],
        [node(**logged(7))],
        [node(run_id="restarted", **logged(0))],
    )
    [group] = groups.sorted()
    assert (group.command, group.prefix, group.count, group.total_us) == ("HGETALL", "cart:*", 6, 6010)
    assert (group.key, group.client, group.servers) == ("cart:7", "shop (10.0.0.9:5)", {"a:1", "b:1"})
    assert groups.missed == 4


def test_a_row_has_the_slowest_command_of_the_last_ten_seconds():
    readings = Readings()
    steps = ((0, [9]), (2, [9]), (4, [9, 10, 11]), (6, [9, 10, 11]), (14, [9, 10, 11]))
    rows = [readings.add_sample(sample(second, node(**logged(*log)))).rows[0] for second, log in steps]
    assert [row.slowest_us for row in rows] == [None, 0, 1011, 1011, 0]


def test_a_slow_log_that_is_off_is_unknown_and_the_all_clear_says_so():
    readings, off = Readings(), ALL_SETTINGS.fields([[b"slowlog-log-slower-than", b"-1"]])
    _, reading = (readings.add_sample(sample(second, node(**logged(), **off))) for second in (0, 2))
    assert reading.rows[0].slowest_us is None and "slow commands on 1 server" in reading.unchecked


def test_the_number_of_groups_is_bounded():
    steps = [[node(**logged(i, key=b"x" * (i % 90) + b"%c:%%d" % (97 + i // 90)))] for i in range(300)]
    assert len(summed(*steps).groups) == slow_groups.GROUPS_KEPT


def test_names_are_shown_in_the_named_encoding():
    steps = [node(**logged(1, key="订单:%d".encode("gbk") + b"\xff\x1b"))]
    assert summed(steps).sorted()[0].key == r"\xb6\xa9\xb5\xa5:1\xff\x1b"
    with key_encoding("gbk"):
        [group] = summed(steps).sorted()
    assert (group.prefix, group.key) == ("订单:*", r"订单:1\xff\x1b")


@pytest.mark.parametrize(
    ("key", "prefix"),
    [
        ("user:17:cart", "user:*:cart"),
        ("page:home", "page:*"),
        ("job-17", "job-*"),
        ("a:b:c:d:e", "a:b:c:*"),
        ("a:1:2", "a:*"),
        ("queue", "queue"),
        (":1:user:17:cart", ":1:user:*:cart"),
        (":1:product_17", ":1:product_*"),
        (":1:django.contrib.sessions.cachezk3x9q", ":1:django.contrib.sessions.cache*"),
        (f"shop:1:template.cache.menu.{'d41d' * 8}", "shop:1:template.cache.menu.*"),
        ("", ""),
    ],
)
def test_prefixes(key, prefix):
    assert prefix_of(key) == prefix
