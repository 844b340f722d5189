"""`make kubernetes`: the chart's scenarios on real Kubernetes, under a client whose acknowledged writes are read back.

By default it builds the image, and starts a node in namespaces of its own. With --kubeconfig it uses that cluster
instead, where it creates and deletes namespaces named gossamer-*.
"""

from __future__ import annotations

import argparse
import os
import secrets
import sys
import time
from contextlib import nullcontext
from pathlib import Path

from campaigns.kubernetes import local_node, scenarios
from campaigns.kubernetes.kube import PROJECT, Kube, Release
from campaigns.kubernetes.scenarios import Setting

VARIANTS = {
    "standalone": {"topology": "standalone"},
    "sentinel": {"topology": "sentinel"},
    "cluster": {"topology": "cluster"},
    "sentinel-quorum": {"topology": "sentinel", "durability": "quorum", "tls": {"enabled": True}},
    "cluster-quorum": {
        "topology": "cluster",
        "durability": "quorum",
        "cluster": {"replicas": 2},
        "tls": {"enabled": True},
    },
}
SCENARIOS = """delete_primary delete_all delete_all_and_volume torn_aof rolling_restart scale rotate_password
replace_password renew_certificate reinstall metrics restore upgrade""".split()
NEED_REPLICAS = ("delete_all_and_volume", "scale")


def options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--variants", default=",".join(VARIANTS))
    parser.add_argument("--scenarios", default=",".join(SCENARIOS), help="`install` precedes them")
    parser.add_argument("--repeat", type=int, default=5, help="runs of delete_all_and_volume")
    parser.add_argument("--wheel", help="install this wheel in the image instead of compiling")
    parser.add_argument("--interpreted", action="store_true", help="compile nothing")
    parser.add_argument("--attach", action="store_true", help="use the node that --node-only runs")
    parser.add_argument("--node-only", action="store_true", help="start the node, and wait for Ctrl-C")
    parser.add_argument("--kubeconfig", type=Path, help="use this cluster; needs helm, kubectl and --image")
    parser.add_argument("--image", default="gossamer:current")
    parser.add_argument("--released-image", default="", help="with --kubeconfig, for `upgrade`")
    parser.add_argument("--store", default="", help="with --kubeconfig, for `restore`; $AWS_* is passed on")
    given = parser.parse_args()
    for names, known in ((given.variants, VARIANTS), (given.scenarios, [*SCENARIOS, "install"])):
        if unknown := set(names.split(",")) - set(known):
            parser.error(f"unknown: {', '.join(unknown)}; known are {', '.join(known)}")
    return given


def run_in_namespace(kube: Kube, variant: str, names: list[str], image: str, setting: Setting) -> bool:
    """Stops at the first failure, and keeps the pods' logs."""
    kube = kube.new_namespace(f"gossamer-{variant}-{secrets.token_hex(2)}")
    release = Release(kube, "redis", image, VARIANTS[variant])
    try:
        for name in names:
            started_s = time.monotonic()
            try:
                figures = getattr(scenarios, name)(release, setting)
            except AssertionError as error:
                path = PROJECT / "build" / f"{kube.namespace}.log"
                path.parent.mkdir(exist_ok=True)
                path.write_text(release.logs())
                print(f"{variant} {name}: FAILED: {error}\nlogs: {path}", flush=True)
                return False
            print(f"{variant} {name}: {figures} ({time.monotonic() - started_s:.0f} s)", flush=True)
        return True
    finally:
        kube("delete", "namespace", kube.namespace)


def applies(name: str, variant: str) -> bool:
    if name == "renew_certificate":
        return "tls" in VARIANTS[variant]
    if name == "upgrade":  # the last release has no quorum; the other variants switch to it after the upgrade
        return "durability" not in VARIANTS[variant]
    return name != "install" and not (variant == "standalone" and name in NEED_REPLICAS)


def run_variant(kube: Kube, variant: str, given: argparse.Namespace, setting: Setting) -> bool:
    names = []
    for name in given.scenarios.split(","):
        if name == "restore" and not setting.store or name == "upgrade" and not setting.released_image:
            print(f"{variant} {name}: skipped without --store or --released-image")
        elif applies(name, variant):
            names += [name] * (given.repeat if name == "delete_all_and_volume" else 1)
    runs = (
        [["install", *(name for name in names if name != "upgrade")]] if given.scenarios != "upgrade" else []
    )
    if "upgrade" in names:
        runs.append(["upgrade"] if variant == "standalone" else ["upgrade", "adopt", "switch_durability"])
    return all([run_in_namespace(kube, variant, each, given.image, setting) for each in runs])


def main() -> int:
    given = options()
    setting = Setting("gossamer:released", "s3://backups", local_node.S3)
    if given.kubeconfig:
        environment = {name: value for name, value in os.environ.items() if name.startswith("AWS_")}
        setting = Setting(given.released_image, given.store, environment)
        cluster = nullcontext(Kube(given.kubeconfig))
    elif given.attach:
        cluster = nullcontext(local_node.running_node())
    elif reason := local_node.why_impossible():
        print(f"skipped: {reason}. --kubeconfig runs the scenarios on a cluster of yours, such as kind's.")
        return 0
    else:
        local_node.prepare(given.wheel, not given.interpreted)
        cluster = local_node.node()
    with cluster as kube:
        if given.node_only:
            print(
                f"ready: {' '.join(kube.prefix)} {kube.programs}/kubectl --kubeconfig {kube.kubeconfig}",
                flush=True,
            )
            time.sleep(86400)
        return (
            0 if all([run_variant(kube, each, given, setting) for each in given.variants.split(",")]) else 1
        )


if __name__ == "__main__":
    sys.exit(main())
