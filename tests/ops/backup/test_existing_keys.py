"""A restore of selected keys overwrites none without --replace, however it writes them, and also when it resumes."""

import random

import pytest

from ops.backup.interruptions import interrupted
from support.servers import ServerProcess
from support.tools.data_path import AT_ONCE, data, do, succeeds, tool

pytestmark = pytest.mark.usefixtures("simulated")
SETUPS = {
    "whole values": "PING",
    "without SET": "ACL SETUSER default -set",
    "without RESTORE": "ACL SETUSER default -restore",
    "in pieces": "CONFIG SET proto-max-bulk-len 1mb",
}


def write_each_type(server, prefix, value):
    commands = ("SET {}:string", "RPUSH {}:list", "SADD {}:set", "HSET {}:hash f", "XADD {}:stream 1 f")
    do(server, *(f"{command.format(prefix)} {value}" for command in commands))


@pytest.fixture
def pair(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    with ServerProcess("gossamer", AT_ONCE) as source, ServerProcess("gossamer") as target:
        write_each_type(source, "missing", "old")
        write_each_type(source, "both", "old")
        write_each_type(target, "both", "new")
        yield source, target


@pytest.mark.parametrize("way", SETUPS)
def test_no_way_of_writing_overwrites_a_key(pair, way):
    source, target = pair
    do(source, ["RPUSH", "both:list", *(random.Random(n).randbytes(100_000) for n in range(12))])
    do(target, SETUPS[way])
    wanted = data(source) | data(target)
    status, output = tool("restore", source, target, "--keys", "*")
    assert data(target) == wanted
    assert status == 1 and "5 in conflict" in output


@pytest.mark.parametrize("selection", [("--keys", "*"), ("--db", 0)])
def test_a_resumed_restore_overwrites_no_key(pair, tmp_path, monkeypatch, selection):
    source, target = pair
    succeeds("backup", source, store := tmp_path / "store")
    wanted = data(source) | data(target)
    interrupted(monkeypatch, "restore", store, target, *selection)
    status, output = tool("restore", store, target, *selection)
    assert data(target) == wanted
    assert status == 1 and "resuming" in output and "5 in conflict" in output
