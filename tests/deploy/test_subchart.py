"""As a subchart, the chart keeps what its released versions rendered, whatever the parent's values."""

import re

import pytest

from support.tools.helm_chart import CHART, MockCluster, assert_refused, helm, objects_of, parent_chart, yaml

pytestmark = [pytest.mark.sources, pytest.mark.peers]

CLASSES = {"storageClass": "fast", "defaultStorageClass": "slow"}
TEMPLATE_ONLY = {"templateOnly": True, "auth": {"existingSecret": "mine"}}
FEATURES = {"metrics": {"enabled": True}, "backup": {"mode": "scheduled", "store": "s3://a/b"}}
IMMUTABLE = ("selector", "serviceName", "podManagementPolicy", "volumeClaimTemplates", "clusterIP")


@pytest.fixture(scope="module")
def render(tmp_path_factory):
    renderings = {}

    def objects(own, shared, version=None):
        values = {"cache": own, "global": shared}
        if (key := repr((values, version))) not in renderings:
            chart = parent_chart(tmp_path_factory.mktemp("parent"), "cache", version=version, values=values)
            renderings[key] = helm({}, chart=chart)
        return objects_of(renderings[key])

    return objects


def layout(objects):
    """The names, and the fields that an upgrade cannot change."""
    return {key: [each.get("spec", {}).get(name) for name in IMMUTABLE] for key, each in objects.items()}


def classes(objects):
    claims = [c for each in objects.values() for c in each.get("spec", {}).get("volumeClaimTemplates", [])]
    return {claim["spec"].get("storageClassName") for claim in claims}


@pytest.mark.sample(2)
@pytest.mark.parametrize("topology", ["standalone", "sentinel", "cluster"])
@pytest.mark.parametrize(
    "own", [FEATURES, {"fullnameOverride": "db"}, {"persistence": {"storageClass": "own"}}]
)
def test_without_template_only_the_layout_is_that_of_0_3_0(render, topology, own):
    own = own | {"topology": topology}
    assert layout(render(own, CLASSES)) == layout(render(own, CLASSES, "0.3.0"))


@pytest.mark.sample(2)
@pytest.mark.parametrize("shared", [CLASSES, {"defaultStorageClass": "slow"}])
@pytest.mark.parametrize(
    "own",
    [
        *(TEMPLATE_ONLY | {"topology": each} for each in ("standalone", "sentinel", "cluster", "group")),
        {"topology": "group"},
        {"nameOverride": "other"},
    ],
)
def test_with_template_only_or_a_newer_layout_it_is_that_of_0_4_0(render, own, shared):
    assert layout(render(own | FEATURES, shared)) == layout(render(own | FEATURES, shared, "0.4.0"))


@pytest.mark.sample(3)
@pytest.mark.parametrize(
    "own",
    [
        *({"topology": each} for each in ("standalone", "sentinel", "cluster", "group")),
        TEMPLATE_ONLY,
        {"nameOverride": "other"},
    ],
)
@pytest.mark.parametrize("version", ["0.5.0", "0.6.0", "0.7.0", "0.8.0"])
def test_the_layout_is_that_of_the_releases_since_0_5_0(render, own, version):
    assert layout(render(own | FEATURES, CLASSES)) == layout(render(own | FEATURES, CLASSES, version))


def test_the_readmes_values_keep_either_layout(render):
    assert layout(render({"nameOverride": "cache"}, CLASSES)) == layout(render({}, CLASSES, "0.4.0"))
    kept = TEMPLATE_ONLY | {"fullnameOverride": "orders", "persistence": {"ignoreGlobalClass": True}}
    assert layout(render(kept, CLASSES)) == layout(render({"auth": kept["auth"]}, CLASSES, "0.3.0"))


@pytest.mark.parametrize("version", ["0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0"])
def test_with_a_cluster_the_installed_layout_stays(tmp_path, version):
    with MockCluster(tmp_path) as cluster:
        cluster.install({"global": CLASSES}, parent_chart(tmp_path / "old", "cache", version=version))
        upgraded = objects_of(cluster.upgrade({"global": CLASSES}, parent_chart(tmp_path / "new", "cache")))
        assert layout(upgraded) == layout({key: cluster.objects[key] for key in upgraded})


@pytest.mark.parametrize(
    ("values", "wanted"),
    [
        ({"global": CLASSES}, "fast"),
        ({"global": {"defaultStorageClass": "slow"}}, "slow"),
        ({"global": {"storageClass": "-"}}, ""),
        ({"global": CLASSES, "cache": {"persistence": {"storageClass": "-"}}}, ""),
        ({"global": CLASSES, "cache": {"persistence": {"ignoreGlobalClass": True}}}, None),
    ],
)
def test_a_new_release_gets_its_class_and_keeps_it(tmp_path, values, wanted):
    chart = parent_chart(tmp_path / "parent", "cache")
    with MockCluster(tmp_path) as cluster:
        cluster.install(values, chart)
        assert "StatefulSet/orders-cache" in cluster.objects and classes(cluster.objects) == {wanted}
        changed = values | {"global": {"storageClass": "other"}}
        assert classes(objects_of(cluster.upgrade(changed, chart))) == {wanted}


def test_two_subcharts_cannot_have_one_name(tmp_path):
    chart = parent_chart(tmp_path, "cache", "queue")
    assert_refused(
        helm({"queue": {"fullnameOverride": "orders"}}, chart=chart),
        "would both be named orders: set nameOverride",
    )
    objects = objects_of(helm({"queue": {"nameOverride": "queue"}}, chart=chart))
    assert {"StatefulSet/orders", "StatefulSet/orders-queue"} <= set(objects)


@pytest.mark.parametrize("value", [None, True, 7, {"a": "b"}, [None, 1, [], "", {"a": 1}, {"name": {}}]])
def test_globals_of_another_form_change_nothing(render, value):
    shared = dict.fromkeys(["imageRegistry", "imagePullSecrets", *CLASSES], value)
    assert render(TEMPLATE_ONLY, shared) == render(TEMPLATE_ONLY, None)


@pytest.mark.parametrize(
    "value", ["mirror", {"name": "mirror"}, ["mirror", {"name": "mirror", "create": True}]]
)
def test_the_forms_of_a_global_pull_secret(render, value):
    pod = render({}, {"imagePullSecrets": value})["StatefulSet/orders"]["spec"]["template"]["spec"]
    assert pod["imagePullSecrets"] == [{"name": "mirror"}]


def test_the_advice_for_openshift_works_in_a_parents_values(render):
    advice = re.search(r"## OpenShift.*?```yaml\n(.*?)```", (CHART / "README.md").read_text(), re.DOTALL)[1]
    objects = render(yaml.safe_load(advice) | FEATURES | {"resources": {"requests": {"cpu": ""}}}, {})
    assert not re.search("'(runAsUser|runAsGroup|fsGroup)'", str(objects))
    pod = objects["StatefulSet/orders"]["spec"]["template"]["spec"]
    assert pod["securityContext"]["runAsNonRoot"]
    assert pod["containers"][0]["resources"]["requests"] == {"memory": "1Gi"}
