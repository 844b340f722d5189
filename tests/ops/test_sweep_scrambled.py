"""With the messages of their errors scrambled, the tools send the same requests at the same times, and end alike."""

import re

import pytest

from sim.tools.histories import check
from support.tools.scrambling import scrambled_errors


def exit_statuses(result):
    return re.findall(r"\[[^\]\n]*: status \d+\]", result.transcript)


@pytest.mark.parametrize(
    ("name", "fault"),
    [
        ("config-set", "lose-reply@s1 CONFIG SET appendonly#1"),
        ("config-set", "crash:s1@s0 CONFIG SET appendonly#1"),
        ("restore-replace", "lose-reply@t0 SET#2"),
        ("follow", "crash:s1@s1 PSYNC#1"),
        ("follow", "lose-reply@s1 CLIENT PAUSE#1"),
        ("failover", "crash:s0@s1 CONFIG REWRITE#1"),
        ("failover-sentinel", "crash:s1@s0 CLIENT PAUSE#2"),
        ("failover-sentinel", "lose-reply@s0 CLIENT PAUSE#1"),
        ("add-replica", "crash:n0@n0 after CLUSTER REPLICATE#1"),
        ("reshard-keys", "crash:a1@a0 CLUSTER SETSLOT MIGRATING#1"),
        ("standby-run", "lose-reply@a0 stream#1"),
    ],
)
def test_a_history_is_the_same_with_scrambled_errors(name, fault):
    plain = check(name, fault)
    with scrambled_errors():
        scrambled = check(name, fault)
    assert exit_statuses(plain) and exit_statuses(scrambled) == exit_statuses(plain)
    assert (scrambled.commands, scrambled.digest) == (plain.commands, plain.digest)
