"""A registered type works in payloads, files, the AOF, digests and the tools."""

import contextlib
import random

import pytest

from conformance.templates import ARRAYS, NACKS, STREAMS, TRIMMING, run_of
from gossamer.base.compat import REDIS_88
from gossamer.base.errors import CorruptError
from gossamer.base.limits import Limits
from gossamer.cli import rdb as rdb_cli
from gossamer.rdb.analysis.measure import KINDS
from gossamer.rdb.payload import dump, restore
from gossamer.rdb.registry import type_of
from support.in_process.engines import new_client
from support.systems.replicas import value_of


def test_the_command_line_offers_every_kind():
    assert [name.encode() for name in rdb_cli.TYPES] == KINDS


@pytest.mark.parametrize("templates", [ARRAYS, STREAMS + TRIMMING + NACKS], ids=["array", "stream"])
def test_commands_rebuild_a_value_and_damage_to_its_payload_is_only_ever_refused(templates):
    client, rng = new_client(REDIS_88), random.Random(1)
    for seed in range(30):
        for words in run_of(templates, seed):
            client.call(*words)
        if (value := client.client.db.peek(b"k")) is None:
            continue
        assert not any(client.call(*words).is_error for words in type_of(value).commands(b"copy", value))
        assert value_of(client, "copy") == value_of(client, "k"), seed
        for _ in range(40):
            damaged = bytearray(dump(value, 14, False))
            damaged[rng.randrange(len(damaged) - 10)] = rng.choice([0, 1, 2, 0x81, 0xFF])
            with contextlib.suppress(CorruptError):
                dump(restore(bytes(damaged), Limits()), 10)
