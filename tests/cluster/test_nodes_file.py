"""nodes.conf: what one version writes, the others that must read it understand."""

from __future__ import annotations

import random

import pytest

from gossamer.base.compat import REDIS_70, REDIS_72, VALKEY_80, Compat
from gossamer.base.errors import ConfigError
from gossamer.cluster.nodes import Node, State, new_myself, ranges_in, ranges_of
from gossamer.cluster.nodes_file import file_text, read_file
from gossamer.cluster.wire import PRIMARY, REPLICA

NOW_MS = 1000


def cluster(compat: Compat) -> State:
    state = State(new_myself(b"a" * 40, NOW_MS))
    state.settings.compat = compat
    me = state.myself
    me.ip, me.port, me.bus_port, me.hostname, me.shard_id = (
        b"10.0.0.1",
        7000,
        17000,
        b"one.example",
        b"5" * 40,
    )
    other = Node(b"b" * 40, PRIMARY, NOW_MS)
    other.ip, other.port, other.bus_port, other.config_epoch, other.shard_id = (
        b"::1",
        7001,
        17001,
        4,
        b"6" * 40,
    )
    replica = Node(b"c" * 40, REPLICA, NOW_MS)
    replica.ip, replica.port, replica.bus_port = b"10.0.0.3", 7002, 27002
    for node in (other, replica):
        state.add(node)
    state.attach(replica, other)
    state.assign_slots(me, [0, 1, 2, 9, 16383], b"")
    state.assign_slots(other, list(range(100, 200)), b"")
    state.migrating[2] = other
    state.importing[150] = other
    state.current_epoch, state.last_vote_epoch, me.config_epoch = 8, 6, 3
    return state


@pytest.mark.parametrize("compat", [REDIS_70, REDIS_72, VALKEY_80], ids=str)
def test_the_file_round_trips(compat: Compat) -> None:
    text = file_text(cluster(compat))
    state = read_file(text, NOW_MS)
    assert state is not None
    state.settings.compat = compat
    assert file_text(state) == text
    assert state.myself.slots == cluster(compat).myself.slots
    assert (state.current_epoch, state.last_vote_epoch) == (8, 6)


def test_a_name_without_a_hostname_leaves_two_commas() -> None:
    assert b"[::1]" not in file_text(cluster(REDIS_72))
    assert b" ::1:7001@17001,,shard-id=" in file_text(cluster(REDIS_72))
    assert b" ::1:7001@17001 " in file_text(cluster(REDIS_70)), "7.0 would take a field for the hostname"


def test_a_truncated_file_is_rejected_so_that_no_vote_is_cast_twice() -> None:
    text = file_text(cluster(REDIS_72))
    assert read_file(b"", NOW_MS) is None
    for size in range(1, text.rindex(b"lastVoteEpoch")):
        with pytest.raises(ConfigError):
            read_file(text[:size], NOW_MS)


@pytest.mark.parametrize(
    "line",
    [
        "zz 10.0.0.1:1@2 master - 0 0 0 connected",
        f"{'d' * 40} 10.0.0.1 master - 0 0 0 connected",
        f"{'d' * 40} 10.0.0.1:1@2 chief - 0 0 0 connected",
        f"{'d' * 40} 10.0.0.1:1@2 master - 0 0 -1 connected",
        f"{'d' * 40} 10.0.0.1:1@2 master - 0 0 0 connected 0-99999",
        f"{'d' * 40} 10.0.0.1:1@2 master - 0 0 0 connected 0",
        f"{'a' * 40} 10.0.0.1:1@2 master - 0 0 0 connected",
        f"{'d' * 40} 10.0.0.1:1@2 myself,master - 0 0 0 connected",
    ],
)
def test_an_invalid_line_is_named(line: str) -> None:
    with pytest.raises(ConfigError, match="corrupted cluster config file"):
        read_file(file_text(cluster(REDIS_72)) + line.encode() + b"\n", NOW_MS)


@pytest.mark.parametrize("share", [0.0, 0.001, 0.5, 1.0])
def test_ranges_are_those_of_the_single_slots(share: float) -> None:
    rng = random.Random(3)
    slots = [slot for slot in range(16384) if rng.random() < share]
    bitmap = bytearray(2048)
    for slot in slots:
        bitmap[slot >> 3] |= 1 << (slot & 7)
    assert ranges_in(bytes(bitmap)) == ranges_of(slots)


def test_slots_that_were_given_up_are_saved_as_numbers_which_every_release_skips() -> None:
    state = cluster(REDIS_72)
    state.not_claimed = {100, 101, 102, 199}
    text = file_text(state)
    assert text.endswith(b" unclaimed-100 102 unclaimed-199 199\n")
    assert read_file(text, NOW_MS).not_claimed == state.not_claimed
    with pytest.raises(ConfigError, match="unclaimed slot"):
        read_file(text.replace(b"199 199", b"199 16384"), NOW_MS)
