"""CLUSTER is declared where every server reads it, and done where only nodes of a cluster load it."""

from __future__ import annotations

import subprocess
import sys

import pytest

from gossamer.cluster.commands import HANDLERS
from gossamer.server.cluster.commands import COMMANDS, SUBCOMMANDS


def test_every_declared_name_has_its_handler() -> None:
    names = {command.name for command in (*COMMANDS, *SUBCOMMANDS) if command.function is not None}
    assert names == set(HANDLERS)


@pytest.mark.processes
def test_a_server_without_a_cluster_loads_nothing_of_it() -> None:
    code = "import sys, gossamer.server.main; print([m for m in sys.modules if m.startswith('gossamer.cluster')])"
    assert subprocess.run([sys.executable, "-c", code], capture_output=True, check=True).stdout == b"[]\n"
