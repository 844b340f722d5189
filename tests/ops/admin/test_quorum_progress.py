"""`quorum status` and `doctor` while members load or sync."""

import json

import pytest

from support.servers import wait_until
from support.systems.groups import GroupOfProcesses
from support.systems.quorum import lose_disk
from support.tools.data_path import at
from support.tools.manager import run_tool

pytestmark = pytest.mark.processes

SLOW_LOAD = ["--key-load-delay", "20000", "--loading-process-events-interval-bytes", "1024"]


def is_listening(server):
    try:
        return bool(server.info())
    except OSError:
        return False


def shard_at(server):
    status, output = run_tool(["quorum", "status", at(server), "--json"])[:2]
    assert status == 3, output
    return json.loads(output)["shards"][0]


def check_doctor(seed):
    """A member that loads reports the role `master`, but is no second primary, and needs no repair."""
    output = run_tool(["doctor", at(seed)])[1]
    assert "[loading]" in output and output.count("  primary  ") == 1, output
    for words in ("two-primaries", "quorum-off", "unreported", "is absent", "REPLICAOF", "quorum force"):
        assert words not in output, output


def test_members_that_load_are_shown_with_their_progress():
    with GroupOfProcesses(arguments=["--rdbcompression", "no"]) as group:
        primary, (restarted, replaced) = group.primary(), group.followers()
        with primary.client() as client:
            client.pipeline([("SET", number, "x" * 1024) for number in range(4000)])
        wait_until(lambda: group.own_value(restarted, "DBSIZE") == 4000)
        restarted.value("BGREWRITEAOF")
        restarted.wait_for_info(aof_rewrite_in_progress="0")
        restarted.crash()
        lose_disk(replaced)
        for member in (restarted, replaced):
            member.arguments += SLOW_LOAD
            member.answers = lambda each=member: is_listening(each)
            member.start()
            wait_until(lambda each=member: int(each.info().get("loading_loaded_bytes", 0)) > 0)
        for seed in group.members:
            members = {each["address"]: each for each in shard_at(seed)["members"]}
            for member in (members[at(restarted)], members[at(replaced)]):
                assert (member["state"], member["progress"]["phase"]) == ("syncing", "loading")
                assert 0 < member["progress"]["done_bytes"] < member["progress"]["total_bytes"]
        output = run_tool(["quorum", "status", at(primary)])[1]
        assert output.count("syncing: loading, ") == 2
        assert not any(words in output for words in ("absent", "no answer", "no member", "quorum force"))
        check_doctor(primary)
        primary.crash()
        replaced.crash()
        assert shard_at(restarted)["progress"][at(restarted)]["phase"] == "loading"
