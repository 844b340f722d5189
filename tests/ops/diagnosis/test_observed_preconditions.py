"""A finding for a lost or failing server claims, and its steps change, no more than the evidence shows."""

import pytest

from gossamer.ops.common.discovery import System, parse_nodes, shards_of
from gossamer.ops.common.targets import Address, parse_target
from gossamer.ops.diagnosis.logged_runs import runs_in
from gossamer.ops.sampling.followed import Answer, FollowedSystem
from gossamer.ops.sampling.local_host import TAIL_BYTES, LogLine, read_log
from sim.tools.histories import check
from support.tools.made_fields import alerts, calls, failing, settings

UNSAVED = {"rdb_last_bgsave_status": "err", "total_forks": 0}


def test_a_failed_save_without_evidence_leads_to_the_log():
    found = alerts(UNSAVED | calls("save", 1))["persistence"]
    assert "fork" not in found.why and "its log" in found.steps[0].text and "overcommit" not in found.remedy()


def test_no_step_writes_a_snapshot_into_the_directory_of_an_attacker():
    assert "BGSAVE" not in alerts(UNSAVED | settings({"dir": "/var/spool/cron"}))["persistence"].remedy()


def test_a_limit_is_raised_only_if_the_clients_errors_name_it():
    limited = settings({"proto-max-bulk-len": 1 << 20})
    step = alerts(limited, limited | failing("append"))["errors"].steps[0]
    assert "proto-max-bulk-len" in step.text and step.condition is not None


def test_the_last_warnings_of_a_run_replace_the_guess_of_a_kill():
    def ending(*texts):
        lines = [
            LogLine(at, text, "7", text != "Ready to accept connections") for at, text in enumerate(texts)
        ]
        return runs_in(lines[::-1])[0].ending()

    assert "SIGKILL" in ending("Ready to accept connections", "WARNING Memory overcommit is off")
    assert "SIGKILL" in ending("Write error saving DB", "Ready to accept connections")
    said = ending("Ready to accept connections", "Write error saving DB: Input/output error")
    assert "Input/output error" in said and "SIGKILL" not in said and "exited" not in said
    assert "Write error" not in ending(
        "Write error", "AOF write error looks solved. The server can write again."
    )


def test_a_line_that_the_tail_cuts_is_not_that_of_another_process(tmp_path):
    line = "26170:M 05 Jan 2027 03:47:45.054 * Saved".ljust(63) + "\n"
    (tmp_path / "log").write_text(line * (TAIL_BYTES // len(line)) + "\n\n")
    assert {each.process_id for each in read_log(tmp_path / "log")} == {"26170"}


def test_a_cluster_replica_that_loads_its_files_is_no_primary():
    primary, replica = Address("a", 1), Address("b", 1)
    view = "aa a:1@2 myself,master - 0 0 1 connected 0-16383\nbb b:1@2 slave aa 0 5 1 connected\n"
    followed = FollowedSystem(parse_target("a:1"))
    followed.accept_discovered(System("cluster", shards_of(parse_nodes(view, primary))))
    answers = {primary: Answer({"role": "master"}, view), replica: Answer({"role": "master", "loading": "1"})}
    assert [each.role for each in followed.node_samples(answers)] == ["primary", "replica"]


@pytest.mark.slow
def test_a_replaced_primary_is_not_started_as_one_when_all_servers_are_down():
    check("doctor-dead-primary", "kill:s2@s2 after REPLICAOF#1", "kill:s1@iteration#34", seed=349)
