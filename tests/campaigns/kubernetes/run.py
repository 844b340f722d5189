"""The chart's scenarios on real Kubernetes, under a client whose acknowledged writes are read back.

By default it builds the image, and starts three nodes in namespaces of their own. With --kubeconfig it uses that
cluster instead, where it creates and deletes namespaces named gossamer-*, and skips the faults of nodes.
"""

from __future__ import annotations

import argparse
import os
import secrets
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, nullcontext
from functools import partial
from itertools import compress
from pathlib import Path

from campaigns.arguments import some_of
from campaigns.kubernetes import faults, local_nodes, scenarios
from campaigns.kubernetes.faults import FAULTS
from campaigns.kubernetes.kube import PROJECT, RELEASED, Kube, Release
from campaigns.kubernetes.scenarios import Setting
from campaigns.not_run import finish, leave_out, not_run

VARIANTS = {
    "standalone": {"topology": "standalone"},
    "group": {"topology": "group"},
    "group-tls": {"topology": "group", "onePodPerNode": True, "tls": {"enabled": True}},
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
SCENARIOS = (
    """placement delete_primary delete_all delete_all_and_volume torn_aof rolling_restart invalid_config on_delete
scale rotate_password replace_password renew_certificate reinstall metrics restore convert scale_with_helm_3
upgrade upgrade_chart""".split()
    + list(FAULTS)
)
NEED_REPLICAS = ("delete_all_and_volume", "scale", "scale_with_helm_3")
OWN_RELEASE = ("convert", "scale_with_helm_3", *RELEASED)


def options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--variants", type=some_of(VARIANTS), default=list(VARIANTS))
    parser.add_argument(
        "--scenarios",
        type=some_of([*SCENARIOS, "install"]),
        default=SCENARIOS,
        help="`install` precedes them",
    )
    parser.add_argument("--repeat", type=int, default=5, help="runs of delete_all_and_volume")
    parser.add_argument("--together", action="store_true", help="all variants share each fault of a node")
    parser.add_argument(
        "--wheel", help="install this wheel, or the one in this directory, in the image instead of compiling"
    )
    parser.add_argument("--interpreted", action="store_true", help="compile nothing")
    parser.add_argument("--attach", action="store_true", help="use the nodes that --node-only runs")
    parser.add_argument(
        "--reload", action="store_true", help="with --attach: take ops/ and cli/ from the working tree"
    )
    parser.add_argument("--node-only", action="store_true", help="start the nodes, and wait for Ctrl-C")
    parser.add_argument("--kubeconfig", type=Path, help="use this cluster; needs helm, kubectl and --image")
    parser.add_argument("--image", default="gossamer:current")
    parser.add_argument("--released-image", default="", help="with --kubeconfig, for `upgrade`")
    parser.add_argument("--last-image", default="", help="with --kubeconfig, for `upgrade_chart`")
    parser.add_argument("--store", default="", help="with --kubeconfig, for `restore`; $AWS_* is passed on")
    parser.add_argument("--helm-3", type=Path, help="the program for `scale_with_helm_3`")
    return parser.parse_args()


@contextmanager
def new_release(kube: Kube, variant: str, image: str) -> Iterator[Release]:
    kube = kube.new_namespace(f"gossamer-{variant}-{secrets.token_hex(2)}")
    try:
        yield Release(kube, "redis", image, VARIANTS[variant])
    finally:
        kube("delete", "namespace", kube.namespace)


def report(variant: str, name: str, release: Release, scenario: Callable[[], str]) -> bool:
    """Prints the figures, or the failure; then it keeps the pods' logs."""
    started_s = time.monotonic()
    try:
        figures = scenario()
    except AssertionError as error:
        path = PROJECT / "build" / f"{release.kube.namespace}-{name}.log"
        path.parent.mkdir(exist_ok=True)
        path.write_text(release.logs())
        print(f"{variant} {name}: FAILED: {error}\nlogs: {path}", flush=True)
        return False
    print(f"{variant} {name}: {figures} ({time.monotonic() - started_s:.0f} s)", flush=True)
    return True


def run_in_namespace(kube: Kube, variant: str, names: list[str], image: str, setting: Setting) -> bool:
    """Stops at the first failure."""
    with new_release(kube, variant, image) as release:
        return all(
            report(variant, name, release, partial(getattr(scenarios, name), release, setting))
            for name in names
        )


def run_faults(kube: Kube, variants: list[str], names: list[str], image: str, setting: Setting) -> bool:
    """The variants go through each fault together."""
    with ExitStack() as stack, ThreadPoolExecutor(len(variants)) as pool:
        releases = {variant: stack.enter_context(new_release(kube, variant, image)) for variant in variants}

        def for_each(name: str, scenario: Callable[[Release], str]) -> list[bool]:
            return list(
                pool.map(
                    lambda each: report(each, name, releases[each], partial(scenario, releases[each])),
                    releases,
                )
            )

        results = for_each("install", partial(scenarios.install, setting=setting))
        releases = dict(compress(releases.items(), results))
        for release in releases.values():
            faults.start_probes(release)
        for name in names if releases else ():
            try:
                outage = faults.cause(FAULTS[name], list(releases.values()))
            except AssertionError as error:
                for_each(name, partial(fail, error))
                return False
            results += for_each(name, partial(faults.judge, outage=outage))
        return all(results)


def fail(error: AssertionError, release: Release) -> str:
    raise error


def applies(name: str, variant: str) -> bool:
    if name == "renew_certificate":
        return "tls" in VARIANTS[variant]
    if name == "upgrade":  # the other variants switch to quorum after the upgrade
        return variant in ("standalone", "sentinel", "cluster")
    if name in ("convert", "placement"):
        return VARIANTS[variant]["topology"] == ("sentinel" if name == "convert" else "cluster")
    return name not in ("install", *FAULTS) and not (variant == "standalone" and name in NEED_REPLICAS)


def run_variant(kube: Kube, variant: str, given: argparse.Namespace, setting: Setting) -> bool:
    names = []
    for name in given.scenarios:
        if not applies(name, variant):
            continue
        if name == "restore" and not setting.store or name in RELEASED and not setting.released_images[name]:
            leave_out(f"{name} needs --store, --released-image or --last-image")
        elif name == "scale_with_helm_3" and not setting.helm_3:
            leave_out(f"{name} needs --helm-3")
        else:
            names += [name] * (given.repeat if name == "delete_all_and_volume" else 1)
    shared = [name for name in names if name not in OWN_RELEASE]
    runs = [["install", *shared]] if shared or "install" in given.scenarios else []
    if "convert" in names:
        runs.append(["install", "convert"])
    runs += [[name] for name in ("scale_with_helm_3", "upgrade_chart") if name in names]
    if "upgrade" in names:
        runs.append(["upgrade"] if variant == "standalone" else ["upgrade", "adopt", "switch_durability"])
    return all([run_in_namespace(kube, variant, each, given.image, setting) for each in runs])


def main() -> None:
    given = options()
    images = {name: f"gossamer:{commit}" for name, commit in RELEASED.items()}
    setting = Setting(images, "s3://backups", local_nodes.S3, given.helm_3 or local_nodes.HELM_3)
    if given.kubeconfig:
        environment = {name: value for name, value in os.environ.items() if name.startswith("AWS_")}
        images = {"upgrade": given.released_image, "upgrade_chart": given.last_image}
        setting = Setting(images, given.store, environment, given.helm_3)
        cluster = nullcontext(Kube(given.kubeconfig))
    elif given.attach:
        cluster = nullcontext(local_nodes.running())
    elif reason := local_nodes.why_impossible():
        not_run(f"{reason}. --kubeconfig runs the scenarios on a cluster of yours, such as kind's.")
    else:
        local_nodes.prepare(given.wheel, not given.interpreted)
        cluster = local_nodes.started()
    with cluster as kube:
        if given.node_only:
            print(
                f"ready: {' '.join(kube.prefix)} {kube.programs}/kubectl --kubeconfig {kube.kubeconfig}",
                flush=True,
            )
            time.sleep(86400)
        if given.reload:
            local_nodes.reload()
        for name, commit in RELEASED.items():
            if not given.kubeconfig and name in given.scenarios:
                local_nodes.load_released(commit, not given.interpreted)
        variants = given.variants
        results = [run_variant(kube, each, given, setting) for each in variants]
        names = [name for name in given.scenarios if name in FAULTS]
        if names and given.kubeconfig:
            leave_out(f"{', '.join(names)} would break the nodes of --kubeconfig")
        elif names:
            for batch in [variants] if given.together else [[each] for each in variants]:
                results.append(run_faults(kube, batch, names, given.image, setting))
    finish(not all(results))


if __name__ == "__main__":
    main()
