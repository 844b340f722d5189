"""What the chart refuses, keeps and adds when it finds an installed release."""

from __future__ import annotations

import shutil
import tarfile
from pathlib import Path

import pytest

from support.tools.helm_chart import (
    CHART,
    PROJECT,
    MockCluster,
    assert_refused,
    helm,
    merged,
    objects_of,
    parent_chart,
    yaml,
)

pytestmark = [pytest.mark.sources, pytest.mark.peers]

OLD_VALUES = Path(__file__).with_name("values-0.3.0.yaml")
RESTART = {"config": "hz 20"}
GROUP = {"topology": "group"}
QUORUM = {"topology": "sentinel", "durability": "quorum"}


@pytest.fixture
def cluster(tmp_path):
    with MockCluster(tmp_path) as server:
        yield server


def names_of(objects, kind):
    return {each["metadata"]["name"] for each in objects.values() if each["kind"] == kind}


@pytest.mark.sample(2)
@pytest.mark.parametrize("topology", ["group", "sentinel", "cluster"])
@pytest.mark.parametrize("state", ["unready", "missing", "terminating"])
def test_no_pod_is_restarted_while_a_lower_one_is_down(cluster, topology, state):
    values = {"topology": topology}
    cluster.install(values)
    objects_of(cluster.upgrade(values | RESTART))
    if state == "missing":
        del cluster.objects["Pod/orders-1"]
    elif state == "unready":
        cluster.set_pod("orders-1", is_ready=False)
    else:
        cluster.set_pod("orders-1", is_ready=True, deletionTimestamp="2026-01-01T00:00:00Z")
    assert_refused(
        cluster.upgrade(values | RESTART),
        "not ready: orders-1. Wait for them, or set updateStrategy=OnDelete",
    )
    objects_of(cluster.upgrade(values | {"auth": {"password": "restarts nothing"}}))
    manual = objects_of(cluster.upgrade(values | RESTART | {"updateStrategy": "OnDelete"}))
    assert manual["StatefulSet/orders"]["spec"]["updateStrategy"] == {"type": "OnDelete"}


@pytest.mark.parametrize("broken", [[2], [1, 2], [0, 1, 2]])
def test_a_bad_rollout_can_be_repaired(cluster, broken):
    cluster.install({"config": "typo"})
    for ordinal in broken:
        cluster.set_pod(f"orders-{ordinal}", is_ready=False)
    objects_of(cluster.upgrade({}))


def test_each_stateful_set_is_checked_by_itself(cluster):
    cluster.install({})
    cluster.set_pod("orders-sentinel-0", is_ready=False)
    objects_of(cluster.upgrade(RESTART))
    assert_refused(cluster.upgrade({"sentinel": {"config": "loglevel debug"}}), "orders-sentinel-0")


def test_leaving_on_delete_counts_as_a_restart(cluster):
    cluster.install({"updateStrategy": "OnDelete"})
    objects_of(cluster.upgrade({}))
    cluster.set_pod("orders-0", is_ready=False)
    assert_refused(cluster.upgrade({}), "orders-0")


def test_a_release_without_a_checksum_counts_as_changed(cluster):
    cluster.install({})
    cluster.drop_new_annotations()
    cluster.set_pod("orders-0", is_ready=False)
    assert_refused(cluster.upgrade({}), "orders-0")
    manual = objects_of(cluster.upgrade({"updateStrategy": "OnDelete"}))
    assert manual["StatefulSet/orders"]["spec"]["updateStrategy"] == {
        "type": "OnDelete",
        "rollingUpdate": None,
    }


def test_the_only_ready_pods_are_not_removed(cluster):
    cluster.install({})
    fewer = {"sentinel": {"replicas": 1}}
    cluster.set_pod("orders-0", is_ready=False)
    objects_of(cluster.upgrade(fewer))
    cluster.set_pod("orders-1", is_ready=False)
    assert_refused(cluster.upgrade(fewer), "the only ready pods")


def test_a_shrinking_quorum_keeps_its_majority(cluster):
    cluster.install(GROUP | {"group": {"members": 5}})
    objects_of(cluster.upgrade(GROUP))
    assert_refused(cluster.upgrade(GROUP | RESTART), "2 of the quorum's 5 members")
    cluster.set_pod("orders-0", is_ready=False)
    assert_refused(cluster.upgrade(GROUP), "2 of the quorum's 5 members")
    for name in ("orders-3", "orders-4"):
        cluster.set_pod(name, is_ready=False)
    objects_of(cluster.upgrade(GROUP))  # it stops no pod that works


@pytest.mark.parametrize("installed", [True, False])
def test_who_scales_a_cluster_cannot_change(cluster, installed):
    def values(agent_scales):
        return {"topology": "cluster", "cluster": {"agentScales": agent_scales}}

    cluster.install(values(installed))
    objects_of(cluster.upgrade(values(installed)))
    assert_refused(cluster.upgrade(values(not installed)), "cluster.agentScales cannot change")
    objects_of(cluster.render(values(not installed)))  # an installation that takes over from kustomize


def test_only_the_agent_or_the_user_removes_the_pods_of_a_cluster(cluster):
    values = {"topology": "cluster", "cluster": {"agentScales": False}}
    cluster.install(merged(values, {"cluster": {"shards": 4}}))
    assert_refused(cluster.upgrade(values), "kubectl scale statefulset orders --replicas=6")
    cluster.objects["StatefulSet/orders"]["spec"]["replicas"] = 6
    objects_of(cluster.upgrade(values))


@pytest.mark.sample(2)
@pytest.mark.parametrize("is_old", [False, True])
@pytest.mark.parametrize(
    ("values", "reason"),
    [
        ({"nameOverride": "cache"}, "set fullnameOverride=orders"),
        ({"fullnameOverride": "cache"}, "set fullnameOverride=orders"),
        ({"topology": "standalone"}, "has the topology sentinel"),
        ({"persistence": {"size": "8Gi"}}, "cannot change persistence"),
        (GROUP | {"updateStrategy": "OnDelete"}, "must restart the servers"),
    ],
)
def test_what_would_replace_the_servers_is_refused(cluster, is_old, values, reason):
    cluster.install({})
    if is_old:
        cluster.drop_new_annotations()
    assert_refused(cluster.upgrade(values), reason)


@pytest.mark.parametrize(
    ("installed", "wanted", "is_same"),
    [
        ("64Mi", "64Mi", True),
        ("1536Mi", "1.5Gi", True),
        ("107374182400m", "0.1Gi", True),
        ("64Mi", "1Gi", False),
        ("64Mi", "64M", False),
    ],
)
def test_an_upgrade_cannot_resize_the_sentinels_volumes(cluster, installed, wanted, is_same):
    """The API server respells quantities."""
    cluster.install({})
    (claim,) = cluster.objects["StatefulSet/orders-sentinel"]["spec"]["volumeClaimTemplates"]
    claim["spec"]["resources"]["requests"]["storage"] = installed
    done = cluster.upgrade({"sentinel": {"storageSize": wanted}})
    if is_same:
        objects_of(done)
    else:
        assert_refused(done, "cannot change sentinel.storageSize")


@pytest.mark.parametrize(
    ("installed", "change", "hook"),
    [
        (GROUP, {"group": {"members": 5}}, ("scale", "post-upgrade", "test")),
        (GROUP | {"group": {"members": 5}}, {"group": {"members": 3}}, ("scale", "post-upgrade", "test")),
        (QUORUM, {"sentinel": {"replicas": 4}}, ("scale", "post-upgrade", "test")),
        ({}, GROUP, ("convert", "pre-upgrade", "convert")),
        (GROUP, RESTART, None),
        ({}, {"sentinel": {"replicas": 4}}, None),
    ],
)
def test_a_hook_runs_only_when_the_members_change(cluster, installed, change, hook):
    cluster.install(installed)
    assert not names_of(cluster.objects, "Job")
    objects = objects_of(cluster.upgrade(merged(installed, change)))
    if hook is None:
        assert not names_of(objects, "Job")
        return
    suffix, moment, subcommand = hook
    job = objects[f"Job/orders-{suffix}"]
    (container,) = job["spec"]["template"]["spec"]["containers"]
    assert job["metadata"]["annotations"]["helm.sh/hook"] == moment
    assert container["command"] == ["gossamer", "pod", subcommand]
    assert f"--topology={installed.get('topology', 'sentinel')}" in container["args"]


def test_a_group_can_take_over_the_service_of_its_sentinels(cluster):
    cluster.install({})
    before = cluster.objects["Service/orders-sentinels"]["spec"]
    objects = objects_of(cluster.upgrade(merged(GROUP, {"group": {"listenAsSentinel": True}})))
    after = objects["Service/orders-sentinels"]["spec"]
    assert (after["ports"], after["clusterIP"]) == (before["ports"], before["clusterIP"])
    assert after["selector"] == {"app": "orders"}
    assert "\ngroup-sentinel-port 26379" in objects["ConfigMap/orders"]["data"]["server.conf"]
    (container,) = objects["Job/orders-convert"]["spec"]["template"]["spec"]["containers"]
    assert "--listen-as-sentinel" in container["args"]


@pytest.mark.parametrize("installed", ["", "slow"])
def test_the_global_storage_class_is_only_for_new_volumes(cluster, installed):
    cluster.install({"global": {"storageClass": installed}})
    objects = objects_of(cluster.upgrade({"global": {"storageClass": "fast"}}))
    for key in ("StatefulSet/orders", "StatefulSet/orders-sentinel"):
        (claim,) = objects[key]["spec"]["volumeClaimTemplates"]
        assert claim["spec"].get("storageClassName", "") == installed


def test_an_installed_subchart_keeps_its_names(cluster, tmp_path):
    one, two = parent_chart(tmp_path / "one", "cache"), parent_chart(tmp_path / "two", "cache", "queue")
    cluster.install({"cache": {"fullnameOverride": "orders"}}, one)
    assert names_of(objects_of(cluster.upgrade({}, two)), "Secret") == {"orders", "orders-queue"}
    cluster.drop_new_annotations()
    assert "StatefulSet/orders" in objects_of(cluster.upgrade({}, one))
    cluster.objects = {"Secret/orders": cluster.objects["Secret/orders"]}  # after `helm uninstall`
    assert "StatefulSet/orders" in objects_of(cluster.render({}, chart=one))
    cluster.objects["Secret/orders"]["metadata"]["labels"] = {"app.kubernetes.io/instance": "orders"}
    assert "StatefulSet/orders-cache" in objects_of(cluster.render({}, chart=one)), (
        "it is the parent's Secret"
    )


def test_generated_secrets_are_kept(cluster):
    values = {"tls": {"enabled": True}}
    cluster.install(values)
    objects = objects_of(cluster.upgrade(values))
    for key in ("Secret/orders", "Secret/orders-tls"):
        assert objects[key] == cluster.objects[key]


def values_of(version):
    if version == "0.3.0":
        return OLD_VALUES.read_bytes()
    with tarfile.open(PROJECT / f"tests/data/released/charts/gossamer-{version}.tgz") as chart:
        return chart.extractfile("gossamer/values.yaml").read()


@pytest.mark.sample(3)
@pytest.mark.parametrize("version", ["0.3.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0"])
@pytest.mark.parametrize("topology", ["standalone", "group", "sentinel", "cluster"])
def test_released_values_work_without_the_new_ones(tmp_path, topology, version):
    """`--reuse-values` replaces the chart's values.yaml by the installed one."""
    chart = shutil.copytree(CHART, tmp_path / "chart")
    (chart / "values.yaml").write_bytes(values_of(version))
    values = {
        "topology": topology,
        "durability": "quorum" if topology == "group" else "async",
        "auth": {"existingSecret": "passwords"},
        "tls": {"enabled": True, "existingSecret": "certificate"},
        "metrics": {"enabled": True, "serviceMonitor": {"enabled": True}},
        "networkPolicy": {"enabled": True},
        "backup": {"mode": "scheduled", "store": "s3://a/new"},
        "restore": {"from": "s3://a/old"},
    }
    reused = objects_of(helm(values, chart=chart))
    assert reused == objects_of(helm(values))
    assert reused == objects_of(helm(merged(yaml.safe_load(values_of(version)), values)))


def test_the_fields_that_kubernetes_cannot_change_are_those_of_0_3_0():
    objects = objects_of(helm({}))
    assert names_of(objects, "Service") == {"orders", "orders-nodes", "orders-replicas", "orders-sentinels"}
    for name, service, size in (
        ("orders", "orders-nodes", "4Gi"),
        ("orders-sentinel", "orders-sentinels", "64Mi"),
    ):
        spec = objects[f"StatefulSet/{name}"]["spec"]
        claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}}
        assert (spec["serviceName"], spec["podManagementPolicy"]) == (service, "Parallel")
        assert spec["selector"] == {"matchLabels": {"app": name}}
        assert spec["volumeClaimTemplates"] == [{"metadata": {"name": "data"}, "spec": claim}]
