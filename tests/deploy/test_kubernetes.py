"""The chart and the kustomize directories are valid by Kubernetes' own schemas, and have one source."""

from __future__ import annotations

import base64
import re
import shutil
import subprocess

import pytest

import gossamer
from gossamer.cli import pod
from gossamer.cli.tools import all_subcommands
from support.tools.helm_chart import CHART, LOADER, PROJECT, RENDERER, documents_of, helm, validate, yaml

kubernetes_validate = pytest.importorskip(
    "kubernetes_validate", reason="kubernetes-validate is not installed"
)

pytestmark = pytest.mark.sources

MANIFESTS = PROJECT / "deploy" / "kubernetes"
KUSTOMIZATIONS = ("cluster", "sentinel")
SUBCOMMANDS = all_subcommands() | {each.name: each for each in pod.SUBCOMMANDS}
EVERYTHING = {
    "tls": {"enabled": True},
    "auth": {"users": {"shop": {"rules": "~shop:* +@read"}}},
    "metrics": {"enabled": True, "serviceMonitor": {"enabled": True}, "prometheusRule": {"enabled": True}},
    "networkPolicy": {"enabled": True},
    "backup": {
        "mode": "continuous",
        "store": "s3://a/new",
        "existingSecret": "aws",
        "encryptionSecret": "key",
    },
    "restore": {"from": "s3://a/old", "to": "latest", "system": "old.redis"},
    "image": {"pullSecrets": ["registry"]},
    "tolerations": [{"operator": "Exists"}],
    "priorityClassName": "high",
    "podLabels": {"team": "shop"},
}
STANDBY = {"remote": {"seeds": ["a:1"], "existingSecret": "a"}, "extraArgs": ["--allow-loss"]}
VARIANTS = [
    {"topology": "standalone", "persistence": {"enabled": False}, "standby": STANDBY},
    {"topology": "standalone"} | EVERYTHING,
    {"topology": "group", "group": {"listenAsSentinel": True}} | EVERYTHING,
    {"topology": "sentinel", "durability": "quorum"} | EVERYTHING,
    {"topology": "cluster"} | EVERYTHING | {"backup": {"mode": "scheduled", "store": "gs://b"}},
]


def releases():
    """The last three."""
    major, minor = map(int, kubernetes_validate.latest_version().split(".")[:2])
    return [f"{major}.{minor - back}" for back in range(3)]


def pod_specs(node):
    if isinstance(node, dict):
        yield from [node] if "containers" in node else pod_specs(list(node.values()))
    elif isinstance(node, list):
        for item in node:
            yield from pod_specs(item)


def check_pods(documents):
    """Every pod is `restricted`, and its command line is one that `gossamer` accepts."""
    specs = list(pod_specs(documents))
    assert specs
    for spec in specs:
        assert spec["securityContext"]["runAsNonRoot"] and spec["securityContext"]["seccompProfile"]
        for container in spec["containers"] + spec.get("initContainers", []):
            security = container["securityContext"]
            assert (security["allowPrivilegeEscalation"], security["capabilities"]) == (
                False,
                {"drop": ["ALL"]},
            )
            assert {each["name"] for each in container["volumeMounts"]} - {"data"} <= {
                each["name"] for each in spec["volumes"]
            }
            variables = {each["name"]: "1" for each in container["env"]}
            words = container["command"][1:] + container["args"]
            words = [re.sub(r"\$\((\w+)\)", lambda found, known=variables: known[found[1]], w) for w in words]
            subcommand = SUBCOMMANDS.get(" ".join(words[:2])) or SUBCOMMANDS[words[0]]
            subcommand.parse(words[len(subcommand.name.split()) :])


@pytest.mark.peers
@pytest.mark.parametrize("values", VARIANTS, ids=lambda values: values["topology"])
def test_the_chart_lints_and_renders_valid_objects(values):
    done = helm(values, "lint", "--strict")
    assert done.returncode == 0, done.stdout
    documents = documents_of(helm(values))
    check_pods(documents)
    for document in documents:
        if not document["apiVersion"].startswith("monitoring.coreos.com/"):
            validate(document)
        elif document["kind"] == "PrometheusRule":
            assert document["spec"] == yaml.safe_load((CHART / "files/alerts.yml").read_text())


@pytest.mark.peers
@pytest.mark.parametrize(
    ("values", "reason"),
    [
        ({"topolgy": "cluster"}, "topolgy"),
        ({"cluster": {"shards": 2}}, "shards"),
        ({"sentinel": {"sentinels": 2}}, "sentinels"),
        ({"resources": {"limits": None}}, "limits"),
        ({"auth": {"password": 1234}}, "password"),
        ({"auth": {"existingSecret": "mine", "password": "x"}}, "belong into that Secret"),
        ({"durability": "quorum", "topology": "cluster"}, "at least 2"),
        ({"durability": "quorum", "topology": "standalone"}, "at least 2"),
        ({"config": "hz 20\nRequirePass x"}, "RequirePass"),
        ({"config": "durability quorum"}, "`durability` is set by the chart"),
        ({"podLabels": {"app": "shop"}}, "`app` is set by the chart"),
        ({"backup": {"store": "s3://a"}}, "backup.mode"),
        ({"backup": {"mode": "continuous", "store": "s3://a/"}, "restore": {"from": "s3://a"}}, "afterwards"),
        ({"fullnameOverride": "no"}, "as text"),
    ],
)
def test_values_that_cannot_work_are_refused_with_the_reason(values, reason):
    done = helm(values)
    assert done.returncode and reason in done.stderr, done.stderr


@pytest.mark.peers
def test_only_a_group_has_no_save_points():
    for topology in ("group", "cluster"):
        found = {each["kind"]: each for each in documents_of(helm({"topology": topology}))}
        assert ('save ""' in found["ConfigMap"]["data"]["server.conf"]) == (topology == "group")


@pytest.mark.peers
def test_passwords_and_directives_arrive_unchanged():
    password, config = 'a "b\\ #: {{ é', 'notify-keyspace-events "Ex"\n  # a: b\nsave ""'
    found = {
        each["kind"]: each for each in documents_of(helm({"auth": {"password": password}, "config": config}))
    }
    assert base64.b64decode(found["Secret"]["data"]["REDISCLI_AUTH"]).decode() == password
    assert found["ConfigMap"]["data"]["server.conf"].endswith(f"\n{config}\n")


@pytest.mark.peers
@pytest.mark.parametrize(("topology", "change"), [("sentinel", {"replicas": 4}), ("cluster", {"shards": 5})])
def test_scaling_and_a_new_password_restart_no_server(topology, change):
    def servers(values):
        documents = documents_of(helm({"topology": topology} | values))
        return next(
            each["spec"]
            for each in documents
            if each["kind"] == "StatefulSet" and each["metadata"]["name"] == "orders"
        )

    before, after = servers({}), servers({topology: change, "auth": {"password": "new"}})
    assert before["template"] == after["template"] != servers({"config": "hz 20"})["template"]
    quorum = servers({"durability": "quorum", topology: {"replicas": 2}})
    assert quorum["template"] == before["template"], "running pods switch it"
    assert after.get("replicas") == {"sentinel": 5, "cluster": None}[topology], "the agent scales a cluster"


@pytest.mark.peers
@pytest.mark.parametrize("name", KUSTOMIZATIONS)
def test_the_kustomize_directories_are_rendered_from_the_chart(name):
    if RENDERER["find_helm"]() is None:
        pytest.skip("helm is not installed")
    files = {
        path.name: path.read_text() for path in (MANIFESTS / name).iterdir() if path.name != "secret.env"
    }
    assert files == RENDERER["render"](RENDERER["find_helm"](), name), "run tools/render_manifests.py"


def test_the_chart_has_this_version_and_the_current_alert_rules():
    rules = (PROJECT / "deploy/monitoring/alerts.yml").read_text()
    assert (CHART / "files/alerts.yml").read_text() == rules, "run tools/render_manifests.py"
    assert yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"] == gossamer.__version__


@pytest.mark.slow
@pytest.mark.parametrize("name", KUSTOMIZATIONS)
def test_the_manifests_are_valid(name):
    resources = yaml.safe_load((MANIFESTS / name / "kustomization.yaml").read_text())["resources"]
    files = [MANIFESTS / name / each for each in resources if each != "pod-names.yaml"]
    documents = [document for path in files for document in yaml.load_all(path.read_text(), LOADER)]
    check_pods(documents)
    for release in releases():
        for document in documents:
            validate(document, release)


@pytest.mark.processes
@pytest.mark.parametrize("name", KUSTOMIZATIONS)
def test_a_name_prefix_reaches_every_name(name, tmp_path):
    if shutil.which("kubectl") is None:
        pytest.skip("kubectl is not installed")
    (shutil.copytree(MANIFESTS / name, tmp_path / name) / "secret.env").write_text("REDISCLI_AUTH=secret\n")
    (tmp_path / "kustomization.yaml").write_text(f"resources: [{name}]\nnamePrefix: shop-\n")
    built = documents_of(subprocess.run(["kubectl", "kustomize", tmp_path], capture_output=True, text=True))
    names = {each["metadata"]["name"] for each in built}
    assert [each["kind"] for each in built].count("ConfigMap") == 1
    for spec in pod_specs(built):
        container = spec["containers"][0]
        assert container["image"] == f"gossamer:{gossamer.__version__}"
        assert {each["value"] for each in container["env"] if "redis" in each.get("value", "")} <= names
        assert "redis-" not in " ".join(container["args"])
        assert {each["configMap"]["name"] for each in spec["volumes"] if "configMap" in each} <= names
    for role in [each for each in built if each["kind"] == "Role"]:
        assert all(each.startswith("shop-redis-") for each in role["rules"][0]["resourceNames"])
