"""The dashboard and the alert rules in deploy/ use only metrics that the monitor exports; Prometheus
evaluates them.
"""

import contextlib
import json
import re
import shutil
import subprocess
import urllib.parse
import urllib.request
from pathlib import Path
from typing import Any

import pytest

from gossamer.ops.sampling.samples import REPLICA, NodeSample, Sample, SystemSample
from gossamer.ops.screens.metrics import COUNTERS, GAUGES, exposition
from gossamer.ops.screens.readings import Readings
from support.servers import ServerAbsent, free_port, wait_until
from support.systems.clusters import ClusterOfProcesses
from support.web.pages import PASSWORD, served

MONITORING = Path(__file__).resolve().parents[2] / "deploy" / "monitoring"
NAME = re.compile(r"\bredis_\w+")


def exported() -> set[str]:
    """The names in an exposition of a primary with everything, its replica, and an alert."""
    fields = dict.fromkeys([*GAUGES, *COUNTERS], "1")
    fields |= {"db0": "keys=1,expires=0,avg_ttl=0", "cmdstat_get": "calls=1,usec=1", "role": "master"}
    fields |= {"quorum_state": "serving", "quorum_group": "g", "quorum_commit_lag_ms": "0"}
    fields |= {
        "group_state": "leading",
        "group_survives_failure": "1",
        "group_node0": "address=b:1,connects=yes",
    }
    fields |= {"errorstat_ERR": "count=1", "certificate_expires": "1"}
    fields["slave0"] = "ip=1.1.1.1,port=1,state=online,offset=0,lag=0"
    fields["probe_standby"] = '{"role": "active", "state": "following", "problems": []}'
    primary = NodeSample("a:1", "s", 1, fields=fields)
    replica = NodeSample(
        "b:1", "s", 1, REPLICA, fields={"role": "slave", "slave_repl_offset": "0", "master_link_status": "up"}
    )
    text = exposition(
        Readings().add_sample(Sample(1.0, [SystemSample("s", "cluster", 9)], [primary, replica]))
    )
    return set(NAME.findall(text))


@pytest.mark.parametrize("name", ["grafana-dashboard.json", "alerts.yml"])
def test_every_metric_that_is_asked_for_is_exported(name: str) -> None:
    text = (MONITORING / name).read_text(encoding="utf-8")
    if name.endswith(".json"):
        json.loads(text)
    wanted = set(NAME.findall(text)) - {"redis_exporter"}
    assert len(wanted) > 5 and wanted <= exported()


CONFIGURATION = """
global: {{scrape_interval: 250ms, evaluation_interval: 250ms}}
rule_files: ["{rules}"]
scrape_configs:
  - job_name: gossamer
    basic_auth: {{username: anybody, password: "{password}"}}
    static_configs: [{{targets: ["127.0.0.1:{port}"]}}]
"""


class Prometheus:
    """A Prometheus that asks the monitor."""

    def __init__(self, port: int) -> None:
        self.port = port

    def ask(self, path: str, **words: str) -> Any:
        address = f"http://127.0.0.1:{self.port}/api/v1/{path}?{urllib.parse.urlencode(words)}"
        with urllib.request.urlopen(address, timeout=60) as reply:
            return json.load(reply)["data"]

    def answers(self) -> bool:
        try:
            return bool(self.ask("targets")["activeTargets"])
        except OSError:
            return False

    def finds(self, expression: str) -> bool:
        """Whether the query has a result; an error is an exception."""
        return bool(self.ask("query", query=expression)["result"])


@contextlib.contextmanager
def prometheus(page_port: int, directory: Path):
    program = shutil.which("prometheus")
    if program is None:
        pytest.skip("prometheus is not installed")
    words = {"rules": MONITORING / "alerts.yml", "password": PASSWORD, "port": page_port}
    (directory / "prometheus.yml").write_text(CONFIGURATION.format(**words))
    server = Prometheus(free_port())
    options = {"config.file": "prometheus.yml", "storage.tsdb.path": "data"}
    options["web.listen-address"] = f"127.0.0.1:{server.port}"
    command = [program, *(f"--{name}={value}" for name, value in options.items())]
    with (directory / "log").open("wb") as log:
        process = subprocess.Popen(command, cwd=directory, stdout=log, stderr=log)
    try:
        wait_until(server.answers, 60, "Prometheus")
        yield server
    finally:
        process.terminate()
        process.wait()


def dashboard_queries() -> list[str]:
    """What the panels ask, for all systems and servers."""
    panels = json.loads((MONITORING / "grafana-dashboard.json").read_text(encoding="utf-8"))["panels"]
    found = [target["expr"] for panel in panels for target in panel.get("targets", [])]
    for variable, value in (("$system", ".*"), ("$node", ".*"), ("$__rate_interval", "3s")):
        found = [expression.replace(variable, value) for expression in found]
    return found


@pytest.mark.peers
def test_prometheus_finds_what_the_dashboard_and_the_rules_ask_for(tmp_path: Path) -> None:
    try:
        cluster = ClusterOfProcesses(["redis-server"], 1, 1, ["--maxmemory", "1gb"])
    except ServerAbsent as absent:
        pytest.skip(f"{absent} is not installed")
    with cluster, served(cluster.nodes[0]) as page, prometheus(page.port, tmp_path) as server:
        with cluster.nodes[0].client() as waiting, cluster.nodes[0].client() as client:
            waiting.send("BLPOP", "nothing", 0)

            def all_found() -> bool:
                client.call("GET", "nothing")  # so that there is a hit rate
                client.call("INCRBY", "nothing", "x")  # and an error
                healthy[:] = [expression for expression in healthy if not server.finds(expression)]
                return not healthy

            healthy = [
                expression
                for expression in dashboard_queries()
                if not re.search("redis_alert|redis_certificate", expression)
            ]
            assert len(healthy) >= 15
            with contextlib.suppress(AssertionError):
                wait_until(all_found, 60)
            assert healthy == [], "these found nothing"
        cluster.nodes[1].crash()
        wait_until(
            lambda: server.finds("redis_alert == 1") and server.finds("redis_up == 0"), 60, "the alert"
        )

        def evaluated_rules():
            found = [rule for group in server.ask("rules")["groups"] for rule in group["rules"]]
            return all(rule["health"] != "unknown" for rule in found) and found

        rules = wait_until(evaluated_rules, 60, "the evaluation of every rule")
        assert {rule["health"] for rule in rules} == {"ok"}, rules
        wait_until(lambda: server.finds('ALERTS{alertname="RedisDown"}'), 60, "the rule")


@pytest.mark.peers
def test_one_dead_monitor_of_two_raises_the_alert_with_honor_labels(tmp_path):
    sample = Sample(1.0, [SystemSample("s", "single")], [NodeSample("server:1", "s", 1, fields={"hz": "1"})])
    series = []
    for monitor, values in (("alive:1", "1x20"), ("dead:1", "1x5 stale")):
        series.append(
            {"series": f'up{{job="redis",instance="{monitor}"}}', "values": values.replace("stale", "0x14")}
        )
        for name, labels in re.findall(
            r"^(\w+_up)\{(.*)\}", exposition(Readings().add_sample(sample)), re.MULTILINE
        ):
            labels = (
                labels.replace("server:1", f"server-{monitor}")
                if "instance=" in labels
                else f'instance="{monitor}"'
            )
            series.append({"series": f'{name}{{job="redis",{labels}}}', "values": values})
    alert = {
        "exp_labels": {"severity": "critical", "job": "redis", "instance": "dead:1"},
        "exp_annotations": {"summary": "gossamer stat dead:1 delivers no metrics"},
    }
    expected = [
        {"eval_time": at, "alertname": "RedisMonitorDown", "exp_alerts": alerts}
        for at, alerts in (("4m", []), ("14m", [alert]))
    ]
    test = {"interval": "1m", "input_series": series, "alert_rule_test": expected}
    (tmp_path / "test.yml").write_text(
        json.dumps({"rule_files": [str(MONITORING / "alerts.yml")], "tests": [test]})
    )
    done = subprocess.run(
        ["promtool", "test", "rules", tmp_path / "test.yml"], capture_output=True, text=True
    )
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.peers
def test_a_lasting_or_returning_alert_of_the_monitor_fires_one_rule(tmp_path):
    lasting, returning, once = "1x60", " ".join(["1 stale _ _ _ _"] * 10), "_x40 1 stale"
    cases = {
        ("critical", lasting): "RedisMonitorCritical",
        ("critical", returning): "RedisMonitorCriticalAgain",
        ("warning", lasting): "RedisMonitorWarning",
        ("warning", returning): "RedisMonitorWarning",
        ("critical", once): None,
        ("warning", once): None,
        ("notice", lasting): None,
    }
    tests = [
        {
            "interval": "15s",
            "input_series": [
                {"series": f'redis_alert{{kind="k",severity="{severity}",where="a:1"}}', "values": values}
            ],
            "promql_expr_test": [
                {
                    "expr": 'count by (alertname) (ALERTS{kind="k", alertstate="firing"})',
                    "eval_time": "11m",
                    "exp_samples": [{"labels": f'{{alertname="{rule}"}}', "value": 1}] if rule else [],
                }
            ],
        }
        for (severity, values), rule in cases.items()
    ]
    rules = {"rule_files": [str(MONITORING / "alerts.yml")], "evaluation_interval": "15s", "tests": tests}
    (path := tmp_path / "test.yml").write_text(json.dumps(rules))
    done = subprocess.run(["promtool", "test", "rules", path], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_fork_time_has_the_name_and_unit_of_redis_exporter():
    node = NodeSample("a:1", "s", 1, fields={"latest_fork_usec": "250000"})
    text = exposition(Readings().add_sample(Sample(1.0, [SystemSample("s", "single")], [node])))
    assert re.search(r"^redis_latest_fork_seconds\{.*\} 0.25$", text, re.MULTILINE)


@pytest.mark.peers
@pytest.mark.parametrize(
    ("state", "members", "online", "lag_ms", "alert"),
    [
        ("serving", 3, 3, 2, None),
        ("serving", 3, 2, 2, "RedisQuorumAtRisk"),
        ("serving", 5, 4, 2, "RedisQuorumMemberAbsent"),
        ("serving", 3, 3, 2, "RedisQuorumCannotFailOver"),
        ("serving", 3, 3, 900, "RedisQuorumCommitsSlow"),
        ("stalled", 3, 1, 0, "RedisQuorumNotServing"),
    ],
)
def test_each_state_of_a_quorum_fires_one_rule(tmp_path, state, members, online, lag_ms, alert):
    values = {"state": state, "members": members, "members_online": online, "commit_lag_ms": lag_ms}
    values["failures_tolerated"] = max(online - members // 2 - 1, 0)
    values["group"] = "g"
    fields = {f"quorum_{name}": str(value) for name, value in values.items()}
    survives = values["failures_tolerated"] and alert != "RedisQuorumCannotFailOver"
    fields |= {"group_state": "leading", "group_survives_failure": "1" if survives else "0"}
    node = NodeSample("a:1", "s", 1, fields=fields)
    text = exposition(Readings().add_sample(Sample(1.0, [SystemSample("s", "single")], [node])))
    found = re.findall(r"^(redis_(?:quorum|group).*) (\S+)$", text, re.MULTILINE)
    firing = {
        "expr": 'count by (alertname) (ALERTS{alertname=~"RedisQuorum.*", alertstate="firing"})',
        "eval_time": "15m",
        "exp_samples": [{"labels": f'{{alertname="{alert}"}}', "value": 1}] if alert else [],
    }
    series = [{"series": name, "values": f"{value}x20"} for name, value in found]
    test = {"interval": "1m", "input_series": series, "promql_expr_test": [firing]}
    path = tmp_path / "test.yml"
    path.write_text(json.dumps({"rule_files": [str(MONITORING / "alerts.yml")], "tests": [test]}))
    done = subprocess.run(["promtool", "test", "rules", path], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
