"""Every value of the chart is described, and is used or refused; and it arrives where it should."""

from __future__ import annotations

import json
import re
from functools import cache, reduce

import pytest

from support.tools.helm_chart import (
    CHART,
    assert_refused,
    helm,
    merged,
    objects_of,
    parent_chart,
    validate,
    yaml,
)

pytestmark = [pytest.mark.sources, pytest.mark.peers]

SCHEMA = json.loads((CHART / "values.schema.json").read_text())
EXAMPLES = re.findall(r"```yaml\n(.*?)```", (CHART / "README.md").read_text(), re.DOTALL)
# Every feature is on, and nothing is random except one password.
BASE = {
    "auth": {"password": "a", "users": {"shop": {"rules": "+get", "password": "b"}}},
    "tls": {"enabled": True, "issuerRef": {"name": "ca"}},
    "metrics": {"enabled": True, "serviceMonitor": {"enabled": True}, "prometheusRule": {"enabled": True}},
    "networkPolicy": {"enabled": True},
    "backup": {"mode": "scheduled", "store": "s3://a/new"},
    "restore": {"from": "s3://a/old"},
    "service": {"type": "LoadBalancer"},
    "services": {"metrics": {"type": "LoadBalancer"}},
}
PAIRED = {  # a new release cannot have both this and a restore
    "standby": {"remote": {"seeds": ["a:1"], "existingSecret": "a", "tls": True, "tlsSecret": "b"}},
    "restore": {},
}
CONFIGURED = merged(yaml.safe_load((CHART / "values.yaml").read_text()), PAIRED | BASE)
# By the last part of the name, where the type alone does not give a valid value.
SAMPLES = {
    "affinity": {"nodeAffinity": {}},
    "agentResources": {"limits": {"cpu": 1}},
    "digest": "sha256:" + "0" * 64,
    "extraArgs": ["--allow-loss"],
    "from": "s3://sample",
    "imagePullSecrets": ["sample"],
    "ipFamilies": ["IPv6"],
    "keep": "last=1",
    "limits": {"memory": "2Gi"},
    "loadBalancerSourceRanges": ["10.0.0.0/8"],
    "pullSecrets": ["sample"],
    "seeds": ["sample:1"],
    "size": "1Gi",
    "storageSize": "1Gi",
    "store": "s3://sample",
}
# They need a cluster or another value to have an effect: see test_subchart.py.
CONDITIONAL = {"global.defaultStorageClass", "persistence.ignoreGlobalClass"}
REFUSED = {
    "enabled",
    "templateOnly",
    "auth.existingSecret",
    "auth.existingSecretKey",
    "tls.enabled",
    "tls.existingSecret",
    "metrics.enabled",
    "standby.remote.tls",
    "roles.metrics.livenessProbe",
    "roles.standby.readinessProbe",
    "roles.standby.livenessProbe",
    *(
        f"roles.{job}.{key}"
        for job in ("backup", "task")
        for key in ("sidecars", "readinessProbe", "livenessProbe")
    ),
}


def schema_nodes(node=SCHEMA, path=()):
    """Each value's path, its own entry, and the definition that the entry stands for."""
    children = node.get("properties", {})
    if path == ("auth", "users"):
        yield from schema_nodes(node["additionalProperties"], (*path, "shop"))
    for key, entry in children.items():
        definition = SCHEMA["definitions"][entry["$ref"].rpartition("/")[2]] if "$ref" in entry else entry
        yield (*path, key), entry, definition
        yield from schema_nodes(definition, (*path, key))


LEAVES = {
    ".".join(path): definition
    for path, _, definition in schema_nodes()
    if "properties" not in definition and path != ("auth", "users")
}


def sample(path, definition):
    present = reduce(lambda node, key: (node or {}).get(key), path, CONFIGURED)
    kind = definition.get("type")
    if path[-1] in SAMPLES:
        return SAMPLES[path[-1]]
    if "enum" in definition:
        return [each for each in definition["enum"] if each not in (present, "LoadBalancer")][-1]
    if kind == "boolean":
        return present is not None and not present
    if kind == "integer":
        return (present or 40) + 2
    if kind == "array":
        return [dict.fromkeys(definition.get("items", {}).get("required", ["name"]), "sample")]
    return {"sample": "sample"} if kind == "object" else "sample"


def without_random_password(done):
    assert done.returncode == 0, done.stderr
    return re.sub(r'GOSSAMER_STAT_PASSWORD: ".*"', "", done.stdout)


def base_values(topology, is_paired):
    return BASE | (PAIRED if is_paired else {}) | {"topology": topology}


@cache
def baseline(topology, is_paired):
    first, second = (without_random_password(helm(base_values(topology, is_paired))) for _ in range(2))
    assert first == second
    return first


def pod_of(objects, key):
    return objects[key]["spec"]["template"]["spec"]


def test_every_value_is_described():
    assert [path for path, entry, _ in schema_nodes() if not entry.get("description")] == []


@pytest.mark.sample(15)
@pytest.mark.parametrize("name", [name for name in LEAVES if name not in CONDITIONAL])
def test_every_value_is_used_or_refused(name):
    path = name.split(".")
    topology = "cluster" if "agent" in path else path[0] if path[0] in ("group", "cluster") else "sentinel"
    change = reduce(lambda value, key: {key: value}, reversed(path), sample(path, LEAVES[name]))
    done = helm(merged(base_values(topology, "standby" in path), change))
    if REFUSED & {name, name.rpartition(".")[0]}:
        assert_refused(done, "execution error at")
    else:
        assert without_random_password(done) != baseline(topology, "standby" in path)


@pytest.mark.parametrize("topology", ["standalone", "group", "sentinel", "cluster"])
def test_io_threads_reach_the_servers_file(topology):
    [example] = [yaml.safe_load(text) for text in EXAMPLES if "io-threads" in text]
    objects = objects_of(helm(example | {"topology": topology})).values()
    files = {
        name: text for each in objects if each["kind"] == "ConfigMap" for name, text in each["data"].items()
    }
    assert [name for name, text in files.items() if "io-threads 4" in text.splitlines()] == ["server.conf"]


@pytest.mark.parametrize("example", EXAMPLES, ids=lambda text: text.partition(":")[0])
def test_the_examples_of_the_readme_render_valid_objects(example, tmp_path):
    values = yaml.safe_load(example)
    chart = parent_chart(tmp_path, "cache", "queue") if "cache" in values else CHART
    for each in objects_of(helm(values, chart=chart)).values():
        if each["kind"] != "Certificate":
            validate(each)


@pytest.mark.parametrize(
    ("values", "reason"),
    [
        ({"config": 'hz 20\nRename-Command CONFIG ""'}, "the pods need this command"),
        ({"config": 'rename-command "slaveof" x'}, "the pods need this command"),
        ({"config": "rename-command cluster x", "topology": "cluster"}, "the pods need this command"),
        ({"commonLabels": {"app": "shop"}}, "`app` is set by the chart"),
        ({"roles": {"server": {"podLabels": {"gossamer/role": "x"}}}}, "`gossamer/role` is set by the chart"),
        ({"extraEnv": [{"name": "POD_IP"}]}, "`POD_IP` is set by the chart"),
        ({"extraVolumes": [{"name": "data"}]}, "`data` is set by the chart"),
        ({"extraVolumeMounts": [{"name": "x", "mountPath": "/data"}]}, "`/data` is set by the chart"),
        ({"roles": {"server": {"sidecars": [{"name": "redis"}]}}}, "`redis` is set by the chart"),
        ({"roles": {"servers": {}}}, "servers"),
        (PAIRED | {"restore": {"from": "s3://a"}}, "belongs to no pair"),
        ({"standby": {"remote": {"seeds": ["a:1"]}}}, "needs standby.remote.existingSecret"),
        ({"standby": {"remote": {"seeds": ["secret@a:1"], "existingSecret": "a"}}}, "seeds"),
        ({"service": {"nodePort": 30379}}, "nodePort needs the type"),
        ({"nameOverride": "a", "fullnameOverride": "b"}, "either"),
        ({"templateOnly": True, "auth": {"existingSecret": "a"}, "tls": {"enabled": True}}, "a new CA"),
    ],
)
def test_values_that_conflict_with_the_chart_are_refused(values, reason):
    assert_refused(helm(values), reason)


@pytest.mark.parametrize(
    "values",
    [
        {"config": 'rename-command FLUSHALL ""\n# rename-command CONFIG ""'},
        {"config": 'rename-command SLAVEOF ""', "topology": "standalone"},
        {"config": 'rename-command CONFIG ""\nrename-command CLIENT ""', "topology": "standalone"},
        {"config": 'rename-command CONFIG ""', "topology": "cluster"},
        {"config": 'rename-command ACL ""'},
        {
            "config": "rename-command SLAVEOF x",
            "sentinel": {"config": "sentinel rename-command mymaster SLAVEOF x"},
        },
    ],
)
def test_other_commands_can_be_renamed(values):
    objects_of(helm(values))


@pytest.mark.parametrize(
    ("limits", "requests"),
    [
        ({"memory": "512Mi"}, {"cpu": "250m", "memory": "512Mi"}),
        ({"memory": 536870912, "cpu": 0.1}, {"cpu": 0.1, "memory": 536870912}),
        ({"memory": "2G", "cpu": 1}, {"cpu": "250m", "memory": "1Gi"}),
    ],
)
def test_no_request_exceeds_its_limit(limits, requests):
    pod = pod_of(objects_of(helm({"resources": {"limits": limits}})), "StatefulSet/orders")
    assert pod["containers"][0]["resources"] == {"limits": limits, "requests": requests}


def test_each_role_is_spread_by_its_own_rules():
    required, preferred = (
        f"{each}DuringSchedulingIgnoredDuringExecution" for each in ("required", "preferred")
    )
    mine = {"topologyKey": "rack", "labelSelector": {"matchLabels": {"app": "orders"}}}
    affinity = {"podAntiAffinity": {required: [mine]}, "nodeAffinity": {preferred: []}}
    objects = objects_of(helm({"affinity": affinity, "onePodPerNode": True}))
    for name, given in (("orders", [mine]), ("orders-sentinel", [])):
        found = pod_of(objects, f"StatefulSet/{name}")["affinity"]
        peers = {"labelSelector": {"matchLabels": {"app": name}}}
        node, zone = (
            peers | {"topologyKey": key} for key in ("kubernetes.io/hostname", "topology.kubernetes.io/zone")
        )
        assert found["podAntiAffinity"][required] == [*given, node]
        assert [each["podAffinityTerm"] for each in found["podAntiAffinity"][preferred]] == [node, zone]
        assert "nodeAffinity" in found


def test_a_role_merges_maps_and_replaces_lists_for_its_own_pods():
    common = {"nodeSelector": {"a": "1", "b": "1"}, "tolerations": [{"key": "a"}]}
    role = {"nodeSelector": {"b": "2"}, "tolerations": [], "podSecurityContext": {"runAsUser": 1000680000}}
    objects = objects_of(helm(common | {"roles": {"sentinel": role}}))
    server, sentinel = pod_of(objects, "StatefulSet/orders"), pod_of(objects, "StatefulSet/orders-sentinel")
    assert server | common == server and server["securityContext"]["runAsUser"] == 999
    assert sentinel["nodeSelector"] == {"a": "1", "b": "2"} and "tolerations" not in sentinel
    assert sentinel["securityContext"] == server["securityContext"] | {"runAsUser": 1000680000}


@pytest.mark.parametrize("topology", ["sentinel", "cluster"])
def test_common_labels_and_annotations_reach_every_object(topology):
    marks = {"topology": topology, "commonLabels": {"team": "1"}, "commonAnnotations": {"note": "a: b"}}
    for each in objects_of(helm(BASE | marks)).values():
        assert (each["metadata"]["labels"]["team"], each["metadata"]["annotations"]["note"]) == ("1", "a: b")


@pytest.mark.parametrize(
    ("image", "registry", "wanted"),
    [
        ({"repository": "team/gossamer", "registry": "a.io"}, "", "a.io/team/gossamer:1"),
        ({"repository": "ghcr.io/team/gossamer"}, "b.io/mirror", "b.io/mirror/team/gossamer:1"),
        ({"repository": "b.io/mirror/gossamer"}, "b.io/mirror", "b.io/mirror/gossamer:1"),
        ({"registry": "a.io"}, "localhost:5000", "localhost:5000/gossamer:1"),
        ({"digest": SAMPLES["digest"]}, "", f"gossamer:1@{SAMPLES['digest']}"),
    ],
)
def test_the_name_of_the_image(image, registry, wanted):
    objects = objects_of(helm({"image": image | {"tag": "1"}, "global": {"imageRegistry": registry}}))
    assert pod_of(objects, "StatefulSet/orders")["containers"][0]["image"] == wanted


def test_the_key_of_an_existing_secret_appears_under_the_name_that_pods_read():
    objects = objects_of(helm({"auth": {"existingSecret": "mine", "existingSecretKey": "password"}}))
    pod = pod_of(objects, "StatefulSet/orders")
    (volume,) = [each for each in pod["volumes"] if each["name"] == "secret"]
    assert [each["secret"] for each in volume["projected"]["sources"]] == [
        {"name": "mine"},
        {"name": "mine", "items": [{"key": "password", "path": "REDISCLI_AUTH"}]},
        {
            "name": "mine",
            "items": [{"key": "password_PREVIOUS", "path": "REDISCLI_AUTH_PREVIOUS"}],
            "optional": True,
        },
    ]
    variables = {each["name"]: each for each in pod["containers"][0]["env"]}
    assert variables["REDISCLI_AUTH"]["valueFrom"]["secretKeyRef"] == {"name": "mine", "key": "password"}


def test_two_services_do_not_share_a_node_port():
    objects = objects_of(helm({"service": {"type": "NodePort", "nodePort": 30379}}))
    specs = [objects[f"Service/{name}"]["spec"] for name in ("orders", "orders-replicas")]
    assert [(each["type"], each["ports"][0].get("nodePort")) for each in specs] == [
        ("NodePort", 30379),
        ("NodePort", None),
    ]


def test_the_aliases_of_a_subchart_are_separate(tmp_path):
    values = {"cache": {"networkPolicy": {"enabled": True}}}
    objects = objects_of(helm(values, chart=parent_chart(tmp_path, "cache", "job_Queue")))
    assert {"StatefulSet/orders-cache", "StatefulSet/orders-job-queue"} <= set(objects)
    (selector,) = objects["NetworkPolicy/orders-cache"]["spec"]["podSelector"]["matchExpressions"]
    assert "orders-cache" in selector["values"] and "orders-job-queue" not in selector["values"]


def test_without_a_cluster_every_rendering_is_the_same_and_has_no_hook():
    values = BASE | {"templateOnly": True, "auth": {"existingSecret": "mine"}}
    first, second = (objects_of(helm(values, "template", "orders", "--skip-tests")) for _ in range(2))
    assert first == second and "Job/orders-restore" in first
    assert "helm.sh/hook" not in json.dumps(first)


@pytest.mark.parametrize("topology", ["standalone", "sentinel", "group", "cluster"])
def test_a_service_with_one_server_behind_it_ignores_readiness(topology):
    spec = objects_of(helm({"topology": topology}))["Service/orders"]["spec"]
    assert spec.get("publishNotReadyAddresses", False) == (topology in ("standalone", "sentinel"))
