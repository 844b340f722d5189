"""A group shares `value-compression`, also with members that cannot use it."""

import pytest

from gossamer.base.errors import ConfigError
from gossamer.testing.group import member_of
from support.extras import path_with_old_zstandard, search_path
from support.samples.compressible import LIMIT_BYTES, QUICK, assert_fits, records, write
from support.servers import ServerProcess
from support.systems.group_files import GroupWithFiles
from support.systems.groups import GroupOfProcesses
from support.tools.data_path import at, do
from support.tools.manager import run_json

NAME = "value-compression"
KEY = b"setting:value-compression"


@pytest.mark.processes
@pytest.mark.sample(1)
@pytest.mark.parametrize("library", ["too old", "missing"])
def test_a_member_has_the_setting_before_it_loads_and_one_without_the_library_says_so(tmp_path, library):
    values, directory = records(), tmp_path / "libraries"
    path = search_path(directory, ["testing"]) if library == "missing" else path_with_old_zstandard(directory)
    with GroupOfProcesses(arguments=[*QUICK, "--quorum-timeout", "60"], start=False) as group:
        first, second, lacking = group.members
        lacking.command_line = lambda: ["env", f"PYTHONPATH={path}", *ServerProcess.command_line(lacking)]
        group.start()
        if group.primary() is not first:
            group.hand_over(first)
        do(first, ["CONFIG", "SET", NAME, "yes", "maxmemory", LIMIT_BYTES, "repl-backlog-size", "16kb"])
        write(first, values)
        group.wait_until_whole()
        assert lacking.info("memory")["maxmemory"] == str(LIMIT_BYTES)
        assert lacking.log.read_text().count(f"cannot use the group's {NAME}") == 1
        assert "compressed_keys" not in lacking.info("memory")
        (finding,) = (
            each for each in run_json("doctor", [at(first)])[1]["findings"] if "compression" in each["kind"]
        )
        assert at(lacking) in finding["where"] and "extra `compression`" in str(finding)

        second.crash()
        second.start()
        group.wait_until_whole()
        assert int(second.info("memory")["used_memory_peak"]) < 1.5 * LIMIT_BYTES
        assert_fits(second, values)


def test_a_primary_without_the_library_passes_an_edited_file_on(tmp_path):
    def refuse():
        raise ConfigError("needs a library")

    with GroupWithFiles(tmp_path) as group:
        edited, other = group.followers()
        member_of(group.group.primary).config.listeners.setdefault(NAME, []).insert(0, refuse)
        group.write(settings=f"{NAME} yes", members=[edited])
        group.restart(edited)
        assert [group.nodes[each].execute("CONFIG", "GET", NAME)[1] for each in (edited, other)] == [
            b"yes"
        ] * 2


@pytest.mark.parametrize("is_proposal_lost", [False, True])
def test_a_file_that_gets_the_directive_with_the_upgrade_changes_the_group(tmp_path, is_proposal_lost):
    with GroupWithFiles(tmp_path) as group:
        edited, _ = group.followers()
        sharing = member_of(group.group.primary).sharing
        sharing.leader.put(
            KEY, b""
        )  # as release 0.7.0 leaves the state, and below the member's record of its files
        sharing.is_due = True
        group.wait(1)
        proposals = member_of(group.nodes[edited]).sharing.copy.proposals
        del proposals.configured[KEY]
        if is_proposal_lost:  # a primary of that release has dropped it
            proposals.configured[KEY] = b"=yes"
        proposals.store()
        proposals.file.save()
        group.write(settings=f"{NAME} yes", members=[edited])
        group.restart(edited)
        if is_proposal_lost:
            node = group.nodes[edited]
            group.group.primary.execute("FAILOVER", "TO", "127.0.0.1", node.port)
            group.group.wait_for(lambda: node.is_primary)
            group.wait(1)
        assert group.setting(NAME) == "yes"
