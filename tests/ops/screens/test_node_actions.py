"""The monitor's actions keep the restrictions of its target, and its rates leave out its own sampling."""

from contextlib import closing

import pytest

from gossamer.cli import shell
from gossamer.ops.common.guard import dry_run
from gossamer.ops.common.targets import Access, Tls, parse_target
from gossamer.ops.sampling.monitor import Monitor
from gossamer.ops.screens import node_actions
from gossamer.ops.screens.key_samples import KeySampler
from gossamer.ops.screens.metrics import exposition
from gossamer.ops.screens.readings import Readings, seconds_between
from sim.tools.kit import KitWorld
from sim.tools.systems import Replicated
from support.tools.tool_runs import Stage

pytestmark = pytest.mark.processes


@pytest.fixture
def stage(tmp_path):
    with Stage(tmp_path) as made:
        yield made


def monitor_of(server, **access):
    return closing(Monitor([parse_target(str(server), Access(**access))], 20))


def test_no_failover_on_a_read_only_target_or_in_a_dry_run(stage):
    primary, replica, before = stage.pair, str(stage.servers[1]), stage.state()
    with (
        monitor_of(primary, read_only=True) as monitor,
        pytest.raises(node_actions.ActionError, match="read-only"),
    ):
        node_actions.fail_over(monitor, monitor.poll(), replica)
    with monitor_of(primary) as monitor, dry_run():
        assert node_actions.fail_over(monitor, monitor.poll(), replica).startswith("Dry run")
    assert stage.state() == before


def test_the_shell_gets_the_whole_access(stage, monkeypatch):
    access = Access(
        "ada", "secret", Tls("ca", "cert", "key", server_name="name"), "ssh://jump", read_only=True
    )
    with monitor_of(stage.empty) as monitor:
        monitor.poll()
        next(iter(monitor.links.values())).access = access
        arguments, environment = node_actions.shell_arguments(monitor, str(stage.empty))
    monkeypatch.setenv("REDISCLI_AUTH", environment["REDISCLI_AUTH"])
    assert shell.Words(shell.split(arguments)).target().access == access and "secret" not in arguments


def test_key_sampling_does_not_count_as_traffic(stage):
    with monitor_of(stage.primary) as monitor:
        readings, sampler = Readings(), KeySampler(monitor, 200)
        readings.add_sample(first := monitor.poll())
        for _ in range(3):
            sampler.step(first.nodes)
        stage.primary.value("MGET", "k1", "missing")
        columns = readings.add_sample(second := monitor.poll()).columns
    assert sampler.findings.looked_at > 200 and columns["hit%/s"] == 50
    assert (
        round(columns["cmd/s"] * seconds_between(first.nodes[0], second.nodes[0])) == 2
    )  # MGET and one INFO


def test_the_costliest_command_comes_first_and_is_exported(stage):
    stage.primary.value("CONFIG", "SET", "slowlog-log-slower-than", 10_000)
    with monitor_of(stage.primary) as monitor:
        monitor.collects_slow_log = True
        readings = Readings()
        readings.add_sample(monitor.poll())
        stage.primary.value("DEBUG", "SLEEP", "0.5")
        reading = readings.add_sample(monitor.poll())
    top = reading.commands[0]
    assert top.name == "debug" and min(top.time_us / top.calls, top.p99_us) > 400_000
    assert "set" not in [cost.name for cost in reading.commands], "it ran before the first sample"
    lines = {line.partition("{")[0]: line for line in exposition(reading).splitlines()}
    assert 'role="master"' in lines["redis_instance_info"] and 'role="primary"' in lines["redis_db_keys"]
    assert 'quantile="99.9"' in lines["redis_latency_percentiles_usec"]
    assert int(lines["redis_slowlog_length"].split()[-1]) >= 1


def test_the_doctor_examines_the_replicas_that_the_monitor_knows():
    with KitWorld() as world:
        primary = Replicated(world, 2).primary()
        primary.value("SET", "key", 1)
        world.sleep(1)
        with monitor_of(primary) as monitor:
            monitor.poll()
            primary.kill()
            world.sleep(1)
            monitor.poll()
            findings = node_actions.doctor_findings(monitor)
        assert findings[0]["fix"].startswith(f"Keep {primary} from restarting"), findings


def test_the_known_servers_change_neither_the_name_nor_the_allowed_peers():
    with KitWorld() as world:
        primary, allowed, excluded = Replicated(world, 2).servers
        with monitor_of(primary, allowed_peers=str(allowed)) as monitor:
            monitor.poll()
            (system,) = monitor.systems
            target = node_actions.with_known_servers(system)
        assert str(target) == system.name
        assert {str(seed) for seed in target.seeds if target.access.allows(seed)} == {
            str(primary),
            str(allowed),
        }
        assert str(excluded) in map(str, target.seeds)
