"""The console of `gossamer browse` asks before a command that deletes whole slots."""

from contextlib import closing

import pytest

import gossamer
from gossamer.ops.browse.console import run_command
from gossamer.ops.browse.source import DataSource
from gossamer.ops.browse.text import NeedsConfirmation
from gossamer.ops.common.targets import parse_target
from support.tools.data_path import at


@pytest.mark.parametrize("line", ["SFLUSH 0 16383", "trimslots RANGES 1 0 16383"])
def test_slots_are_not_emptied_without_a_confirmation(line):
    with (
        gossamer.Cluster(2, 0, real_time=False, compat="redis:8.8") as cluster,
        closing(DataSource("test", "live", 10**9)) as source,
    ):
        cluster.open_ports()
        for key in ("{b}", "foo"):
            cluster.get_node_from_key(key).execute("SET", key, 1)
        source.attach(parse_target(at(cluster.nodes[0])))
        with pytest.raises(NeedsConfirmation, match="deletes the keys of these slots, among 2 keys"):
            run_command(source, 0, line, confirmed=False)
        assert [node.execute("DBSIZE") for node in cluster.nodes] == [1, 1]
