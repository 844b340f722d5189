"""Servers that are overloaded or full, in simulated time and on made-up samples."""

import json

import pytest

from gossamer.ops.common.client import Connection
from gossamer.ops.common.targets import parse_address
from gossamer.ops.diagnosis.evidence import Overload
from gossamer.ops.diagnosis.silences import overload_explanation
from gossamer.ops.doctor.overload import SlowServer
from gossamer.ops.sampling import local_host
from gossamer.ops.sampling.client_list import digest
from gossamer.ops.sampling.key_survey import ANY_TYPE, Surveyor
from gossamer.ops.screens.readings import Readings
from sim.tools.kit import KitWorld
from sim.tools.systems import Replicated
from support.tools.made_samples import node, sample

MB = 1 << 20


@pytest.mark.parametrize(("seed", "stalled_s"), [(0, 40), (1, 40), (0, 500)])
def test_a_server_that_computes_is_waited_for_and_not_stopped(monkeypatch, seed, stalled_s):
    monkeypatch.setattr(SlowServer, "is_computing", lambda _: True)
    with KitWorld() as world:
        servers = Replicated(world, user="ops on >secret ~* +@all").servers
        servers[0].freeze()
        world.later(stalled_s, lambda: servers[0].freeze(False))
        began = world.now()
        run = world.run(["doctor", "--json", servers[seed], "--user", "ops", "--pass", "secret"])
        assert 40 <= world.now() - began < 75 and "error" not in run.json()
        assert "down" not in {each["kind"] for each in run.json()["findings"]}
        steps = run.json()["plans"][0]["steps"]
        assert not any(step["loses"] for step in steps)
        if seed == 0:
            assert run.status == 3 and steps[0]["action"]["task"] == "stop-busiest-clients"


def test_one_answer_names_the_costly_command():
    def explained(**fields):
        return overload_explanation(node(), Overload(answer=node(**fields)))

    totals = {"cmdstat_publish": "calls=9,usec=9000000", "cmdstat_lrem": "calls=5,usec=5000000"}
    found = explained(**totals, pubsub_patterns=30_000)
    assert found.who == "probably PUBLISH" and "30000" in found.why and "patterns" in found.steps[-1].text
    log = json.dumps([[1, node().at, 20_000, "LREM", "jobs", "c:9", ""]])
    assert explained(**totals, probe_slow_log=log).who == "LREM on jobs from c:9"
    assert explained(cmdstat_get="calls=5,usec=50") == overload_explanation(node(), Overload())


@pytest.mark.parametrize(
    ("state", "files", "cpu_s", "limit"), [("R", 64, 3, (7, 64)), ("T", 1024, None, None)]
)
def test_the_process_tells_its_cpu_time_and_its_limit(tmp_path, monkeypatch, state, files, cpu_s, limit):
    monkeypatch.setattr(local_host, "PROC", tmp_path)
    monkeypatch.setattr(local_host, "open_files", lambda _: {f"socket:[{each}]" for each in range(40)})
    (tmp_path / "7/task/7").mkdir(parents=True)
    (tmp_path / "7/task/7/stat").write_text(f"7 (a) b) {state} {'0 ' * 10}200 100 0")
    (tmp_path / "7/limits").write_text(f"Max open files    64    {files}    files\n")
    listener = local_host.Socket(("127.0.0.1", 1), ("0.0.0.0", 0), local_host.LISTENING, "socket:[3]")
    assert local_host.cpu_time_s(tmp_path / "7") == cpu_s
    assert local_host.reached_file_limit(node("127.0.0.1:1"), [listener]) == limit


def test_the_survey_goes_on_only_while_memory_is_unexplained():
    with KitWorld() as world, Connection(parse_address(str(Replicated(world, 0).servers[0]))) as connection:
        connection.call("MSET", *(word for each in range(700) for word in (f"user:{each}", "x")))
        last = Surveyor(connection).search([ANY_TYPE], 700)[-1]
        connection.call("SETBIT", last, 8 * 2 * MB, 1)
        assert Surveyor(connection).run({0: 700}, 2 * MB).keys[0].name == last.decode()
        assert Surveyor(connection).run({0: 700}, 50_000).keys[0].size < MB


def test_large_strings_are_counted_without_a_survey():
    fields = {"db0": "keys=9,expires=0", "db0_distrib_strings_sizes": "32=8,16M=1"}
    full = node(used_memory=32 * MB, maxmemory=20 * MB, maxmemory_policy="noeviction", **fields)
    [alert] = Readings().add_sample(sample(0, full)).alerts
    assert "16.0 MiB to 32.0 MiB" in alert.why and "--memkeys" in alert.remedy()


def test_the_buffers_of_several_clients_are_added_up():
    listed = "".join(f"id={each} addr=c:{each} idle=5 qbuf={2 * MB} cmd=NULL\n" for each in range(10))
    server = node(probe_clients=json.dumps(digest([listed.encode()])))
    [alert] = Readings().add_sample(sample(0, server)).alerts
    assert "10 such clients hold 20.0 MiB" in alert.why and alert.remedy().count("CLIENT KILL") == 10
