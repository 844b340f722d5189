"""CLUSTER and MODULE on a plain server: nothing of either is there, but clients, access rules and files name them."""

from __future__ import annotations

import pytest

from conformance.releases import PROGRAMS, RELEASES
from support.servers import NO_MODULES, ServerAbsent, ServerProcess

pytestmark = pytest.mark.peers

LINES = [
    "MODULE LIST a", "MODULE LOAD x", "MODULE LOAD", "MODULE LOADEX x y", "MODULE UNLOAD x",
    "MODULE NOSUCH", "MODULE", "CLUSTER INFO", "CLUSTER INFO a", "CLUSTER SLOTS", "CLUSTER HELP", "CLUSTER NOSUCH",
    "CLUSTER", "CLUSTER ADDSLOTS", "CLUSTER ADDSLOTS 1", "CLUSTER KEYSLOT a", "CLUSTER MYSHARDID",
    "CLUSTER COUNTKEYSINSLOT 1", "CLUSTER GETKEYSINSLOT 1 1", "CLUSTER RESET HARD",
    "ASKING", "COMMAND GETKEYS CLUSTER INFO",
    "ACL SETUSER a +module|list -cluster|info +cluster +@all -module", "ACL GETUSER a",
    "ACL SETUSER a +cluster|nosuch", "ACL DRYRUN a MODULE LIST", "ACL DRYRUN a CLUSTER INFO",
]  # fmt: skip
# The rule that manuals give for the user of an exporter, and common ways to shut commands off.
FILE = (
    "user exporter on >secret ~* -@all +@connection +memory -readonly +strlen +config|get +xinfo +pfcount -quit +zcard"
    " +type +xlen -readwrite -command +client -wait +scard +llen +hlen +get +eval +slowlog +cluster|info"
    " +cluster|slots +cluster|nodes -hello -echo +info +latency +scan -reset -auth -asking +module|list\n"
    'rename-command MODULE ""\n'
    "rename-command CLUSTER hidden-cluster\n"
)


@pytest.fixture(params=RELEASES)
def compat(request: pytest.FixtureRequest) -> str:
    return str(request.param)


def started(compat: str, *arguments: str) -> tuple[ServerProcess, ServerProcess]:
    try:
        theirs = ServerProcess(PROGRAMS[compat], arguments)
    except ServerAbsent as absent:
        pytest.skip(f"{absent} is absent")
    return ServerProcess("gossamer", [*arguments, "--compat", compat, *NO_MODULES]), theirs


@pytest.mark.parametrize("allowed", ["no", "yes"])
def test_a_plain_server_answers_as_the_real_one(compat: str, allowed: str) -> None:
    ours, theirs = started(compat, "--enable-module-command", allowed)
    with ours, theirs, ours.client() as client, theirs.client() as peer:
        assert client.call("MODULE", "LIST").plain() == []
        assert {module[1] for module in peer.call("MODULE", "LIST").plain()} <= {b"lua", b"vectorset"}
        for line in LINES:
            assert client.call(*line.split(" ")).raw == peer.call(*line.split(" ")).raw, line


def test_disabled_commands_are_also_disabled_before_login_and_in_a_transaction(compat: str) -> None:
    ours, theirs = started(compat, "--requirepass", "secret")
    with ours, theirs, ours.client() as client, theirs.client() as peer:
        for line in (
            "MODULE LOAD x",
            "DEBUG SLEEP 0",
            "MODULE LIST",
            "AUTH secret",
            "MULTI",
            "MODULE LOAD x",
            "EXEC",
        ):
            assert client.call(*line.split(" ")).raw == peer.call(*line.split(" ")).raw, line


def test_a_config_file_that_names_them_is_accepted(compat: str, tmp_path) -> None:
    path = tmp_path / "server.conf"
    path.write_text(FILE)
    ours, theirs = started(compat, "--include", str(path))
    with ours, theirs, ours.client() as client, theirs.client() as peer:
        for words in (["MODULE", "LIST"], ["CLUSTER", "INFO"], ["HIDDEN-CLUSTER", "INFO"]):
            assert client.call(*words).raw == peer.call(*words).raw, words
        rules = [sorted(each.call("ACL", "LIST").plain()[1].split()) for each in (client, peer)]
        assert rules[0] == rules[1]
