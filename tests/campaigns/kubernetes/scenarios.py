"""What happens to a release while its client writes. Each scenario returns its figures, or raises AssertionError."""

from __future__ import annotations

import base64
import json
import secrets
import shutil
import subprocess
import tempfile
import time
from dataclasses import dataclass, replace
from pathlib import Path

from campaigns.kubernetes.kube import (
    PROJECT,
    RELEASED,
    SMALL,
    WAIT_LIMIT_S,
    Release,
    export_released,
    is_ready,
    pod_spec,
    resource,
    wait,
)
from campaigns.not_run import leave_out

CRASH_LOSS = 10  # a second of writes, which asynchronous replication may lose
SYNC_DELAY_S = 25
TEAR = """
import glob, os, signal
server = int(open("/proc/1/task/1/children").read().split()[0])
os.kill(server, signal.SIGSTOP)
with open(max(glob.glob("/data/appendonlydir/*.incr.aof"), key=os.path.getmtime), "ab") as file:
    file.write(b"*3\\r\\n$3\\r\\nSET\\r\\n$4\\r\\nto")
os.kill(server, signal.SIGKILL)
"""
SCRAPE = """
import base64, sys, urllib.request
login = base64.b64encode(b"prometheus:" + sys.argv[2].encode()).decode()
request = urllib.request.Request(f"http://{sys.argv[1]}:63790/metrics", headers={"Authorization": "Basic " + login})
print(urllib.request.urlopen(request).read().decode())
"""


@dataclass
class Setting:
    released_images: dict[str, str]  # by scenario
    store: str
    store_environment: dict[str, str]
    helm_3: Path | None


def unplanned_loss(release: Release) -> int:
    return 0 if release.topology == "standalone" or release.is_quorum else CRASH_LOSS


def install(release: Release, setting: Setting) -> str:
    release.helm({})
    release.test()
    release.start_client()
    figures = release.verify(time.time())
    assert "805306368" in release.call(release.pods()[0], "CONFIG", "GET", "maxmemory")
    if release.topology == "sentinel":
        for _ in range(4):
            assert "'slave'" in release.client(
                "call", f"{release.name}-replicas", "default", release.password, "ROLE"
            )
    return figures


def rolling_restart(release: Release, setting: Setting) -> str:
    """Restarted replicas need a full sync, which starts late."""
    started_s = time.time()
    for pod in release.pods():
        slow = ("repl-diskless-sync-delay", SYNC_DELAY_S, "repl-backlog-size", 16384)
        assert release.call(pod, "CONFIG", "SET", *slow) == "OK"
    release.kube("rollout", "restart", "statefulset", "-l", f"app.kubernetes.io/instance={release.name}")
    return release.verify(started_s)


def delete_primary(release: Release, setting: Setting) -> str:
    started_s = time.time()
    release.kube.delete_pods(release.primary())
    return release.verify(started_s)


def delete_all(release: Release, setting: Setting) -> str:
    started_s = time.time()
    release.kube.delete_pods("-l", f"app in ({release.name},{release.name}-sentinel,{release.name}-agent)")
    return release.verify(started_s)


def delete_all_and_volume(release: Release, setting: Setting) -> str:
    """With the Sentinels, or without them, as the clock has it."""
    started_s, primary = time.time(), release.primary()
    volume = release.kube.get("pvc", f"data-{primary}")["metadata"]["uid"]
    release.kube("delete", "pvc", f"data-{primary}", "--wait=false")
    with_sentinels = f",{release.name}-sentinel" if int(started_s) % 2 else ""
    release.kube.delete_pods("-l", f"app in ({release.name}{with_sentinels})")
    figures = release.verify(started_s)
    assert release.kube.get("pvc", f"data-{primary}")["metadata"]["uid"] != volume
    return figures


def torn_aof(release: Release, setting: Setting) -> str:
    """The primary is killed in the middle of a write to its file."""
    started_s, primary = time.time(), release.primary()

    def restarts() -> int:
        return release.kube.get("pod", primary)["status"]["containerStatuses"][0]["restartCount"]

    before = restarts()
    release.kube("exec", primary, "--", "sh", "-c", '(sleep 1; python -c "$0") >/dev/null 2>&1 &', TEAR)
    wait(lambda: restarts() > before, "the restart")
    figures = release.verify(started_s, unplanned_loss(release))
    assert "truncat" in release.kube("logs", primary).lower()
    return figures


def invalid_config(release: Release, setting: Setting) -> str:
    """The rollout stops at its first pod. Then the primary is deleted, and then the value is corrected."""
    started_s, last = time.time(), release.pods()[-1]
    release.helm({"config": "maxmemory-polizy noeviction"}, "--wait=hookOnly")
    wait(lambda: "correct it, or roll back" in release.kube("logs", last), "the rollout to stop")
    if release.copies() > 1:
        release.kube.delete_pods(primary := release.primary())
        wait(lambda: "pod: ready" in release.kube("logs", primary), "the deleted pod")
        assert "that worked" in release.kube("logs", primary)
    wait(lambda: float(release.client("last")) < 1, "writes")
    wait(lambda: release.unready_pods() == [last], f"{last} alone to be unready")
    release.helm({"config": "maxmemory-policy volatile-lfu"})
    figures = release.verify(started_s)
    for pod in release.pods():
        assert "volatile-lfu" in release.call(pod, "CONFIG", "GET", "maxmemory-policy"), pod
    return figures


def on_delete(release: Release, setting: Setting) -> str:
    """An upgrade with `updateStrategy: OnDelete` replaces no pod; the return to rolling updates does."""
    started_s = time.time()

    def pod_ids() -> set[str]:
        return {pod["metadata"]["uid"] for pod in release.servers().values()}

    before = pod_ids()
    release.helm({"updateStrategy": "OnDelete", "podAnnotations": {"example.com/at": str(started_s)}})
    time.sleep(10)
    assert pod_ids() == before
    release.helm({"updateStrategy": "RollingUpdate"})
    figures = release.verify(started_s)
    assert not pod_ids() & before
    return figures


def scale(release: Release, setting: Setting) -> str:
    """Up, and down again with a primary on a pod that is removed; in a cluster, the shards and then the replicas."""
    started_s = time.time()
    if release.values.get("onePodPerNode"):  # there is no node for another pod
        release.helm({"onePodPerNode": False})
        release.verify(started_s)
    name, usual = {
        "cluster": ("shards", 3),
        "group": ("members", release.copies()),
        "sentinel": ("replicas", release.copies() - 1),
    }[release.topology]
    resize(release, name, usual + 1)
    release.verify(started_s)
    if release.topology != "cluster":
        release.hand_over(release.pods()[-1])
    resize(release, name, usual)
    if release.is_quorum:  # the second time, the new pods have the volumes of the removed ones
        for count in (usual + 1, usual):
            release.verify(started_s)
            resize(release, name, count)
    if release.topology == "cluster":
        replicas = release.copies() - 1
        for count in (replicas + 1, replicas):
            release.verify(started_s)
            resize(release, "replicas", count)
    figures = release.verify(started_s)
    release.test()
    if release.is_quorum:
        check_members(release)
    return figures


def resize(release: Release, name: str, count: int) -> None:
    """When Helm returns, the new pods are ready, and the others are gone or stopping."""
    before = set(release.pods())
    release.helm({release.topology: {name: count}})
    servers, what = release.servers(), f"Helm did not wait for {name}={count}"
    assert set(servers) == set(release.pods()), f"{what}: the pods are {sorted(servers)}"
    for pod in set(servers) - before:
        assert is_ready(servers[pod]), f"{what}: {pod} is not ready"


def scale_with_helm_3(release: Release, setting: Setting) -> str:
    release.kube = replace(release.kube, helm=setting.helm_3)
    assert release.kube.run("helm", "version", "--short").startswith("v3.")
    install(release, setting)
    return scale(release, setting)


def convert(release: Release, setting: Setting) -> str:
    """From Sentinels to a group, which then replaces a primary by itself."""
    started_s = time.time()
    release.helm({"topology": "group"})
    figures = release.verify(started_s)
    release.test()
    check_members(release)
    wait(lambda: not release.kube.get("pods", "-l", f"app={release.name}-sentinel")["items"], "no Sentinels")
    return f"{figures}; without the primary: {delete_primary(release, setting)}"


def shards(release: Release) -> list[list[str]]:
    """The pods of each shard of a cluster."""
    members: dict[str, list[str]] = {}
    for line in release.call(release.pods()[0], "CLUSTER", "NODES").splitlines():
        identity, address, _, primary = line.split()[:4]
        pod = address.split(",")[1].partition(".")[0]
        members.setdefault(identity if primary == "-" else primary, []).append(pod)
    return list(members.values())


def crowded_shards(release: Release) -> list[dict[str, str]]:
    """Those with two members on one node, as nodes by pod."""
    nodes = release.nodes()
    placed = [{pod: nodes.get(pod, "") for pod in shard} for shard in shards(release)]
    return [shard for shard in placed if len(set(shard.values())) < len(shard)]


def has_spread_primaries(release: Release) -> bool:
    """Otherwise one node has a majority of a cluster's votes, and no failover follows its loss."""
    nodes = [node for pod, node in release.nodes().items() if release.is_primary(pod)]
    return 2 * max(map(nodes.count, nodes)) < len(nodes)


def placement(release: Release, setting: Setting) -> str:
    if len(release.kube.get("nodes")["items"]) < release.copies():
        leave_out("placement needs as many nodes as a shard has members")
        return "not run"
    crowded = crowded_shards(release)
    assert not crowded, f"members of a shard share a node: {crowded}"
    assert has_spread_primaries(release), "one node has most of the primaries"
    return "the primaries, and the members of each shard, are on different nodes"


def check_members(release: Release) -> None:
    """Every group has as many members as it has pods."""
    for pod in release.pods():
        wait(
            lambda pod=pod: f"quorum_members:{release.copies()}" in release.call(pod, "INFO"),
            f"the group of {pod}",
        )


def switch_durability(release: Release, setting: Setting) -> str:
    """To quorum, and back by a rollback."""
    started_s, before = time.time(), release.values
    release.helm({"durability": "quorum", release.topology: {"replicas": 2}})
    release.test()
    check_members(release)
    release.verify(started_s)
    release.kube.run("helm", "rollback", release.name, "--wait", f"--timeout={WAIT_LIMIT_S}s")
    release.values = before
    release.test()
    assert not any("quorum_state" in release.call(pod, "INFO") for pod in release.pods())
    return release.verify(started_s)


def reinstall(release: Release, setting: Setting) -> str:
    """The volumes, the passwords and the certificate outlast the release."""
    started_s = time.time()
    release.kube.run("helm", "uninstall", release.name, "--wait")
    wait(lambda: not any(map(release.owns, release.kube.get("pods")["items"])), "the end of all pods")
    release.helm({})
    assert release.secret("REDISCLI_AUTH") == release.password
    return release.verify(started_s)


def new_certificate(hosts: list[str]) -> dict[str, bytes]:
    """Self-signed, so it is its own CA."""
    with tempfile.TemporaryDirectory() as directory:
        command = (
            "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=renewed -keyout tls.key -out tls.crt -addext"
        )
        names = "subjectAltName=" + ",".join(f"DNS:{host}" for host in hosts)
        subprocess.run([*command.split(), names], cwd=directory, capture_output=True, check=True)
        return {path.name: path.read_bytes() for path in Path(directory).iterdir()}


def renew_certificate(release: Release, setting: Setting) -> str:
    """Follows the manual for another CA: all pods trust it before they present its certificate."""
    started_s, kube, name = time.time(), release.kube, release.name
    domains = [f"{name}-{each}.{kube.namespace}.svc" for each in ("nodes", "sentinels")]
    files = new_certificate([name, f"{name}-replicas", *(f"*.{domain}" for domain in domains)])
    ports = {release.host(pod): 6379 for pod in release.pods()}
    if release.topology == "sentinel":
        ports |= {f"{name}-sentinel-{number}.{domains[1]}": 26379 for number in range(3)}

    def patch(data: dict[str, bytes]) -> None:
        document = {"data": {key: base64.b64encode(value).decode() for key, value in data.items()}}
        kube("patch", "secret", f"{name}-tls", "--type=merge", "-p", json.dumps(document))

    old = base64.b64decode(kube.get("secret", f"{name}-tls")["data"]["ca.crt"])
    patch({"ca.crt": old + files["tls.crt"]})
    for pod in [host.partition(".")[0] for host in ports]:
        wait(lambda pod=pod: "renewed certificate" in kube("logs", pod), f"the CA on {pod}")
    wait(
        lambda: files["tls.crt"].decode() in kube("exec", f"{name}-client", "--", "cat", "/run/tls/ca.crt"),
        "the client",
    )
    patch(files)
    for host, port in ports.items():
        wait(lambda host=host, port=port: "renewed" in release.client("issuer", host, port), host)
    figures = release.verify(started_s)
    release.test()
    return figures


def rotate_password(release: Release, setting: Setting) -> str:
    """Follows the manual. An ACL user is added on the way, and no pod restarts."""
    started_s, old, new = time.time(), release.password, f'a "b\\ #{secrets.token_hex(8)}'

    def pod_ids() -> set[str]:
        return {pod["metadata"]["uid"] for pod in release.kube.get("pods")["items"] if release.owns(pod)}

    before = pod_ids()
    users = {"shop": {"rules": "~shop:* +get"}}
    release.helm({"auth": {"password": new, "previousPassword": old, "users": users}})
    release.test()
    release.set_password(new)
    release.helm({"auth": {"previousPassword": ""}})
    for pod in release.pods():
        wait(
            lambda pod=pod: "WRONGPASS" in release.client("call", release.host(pod), "default", old, "PING"),
            pod,
        )
    assert "NOPERM" in release.client("call", release.name, "shop", release.secret("USER_shop"), "GET", "k:1")
    figures = release.verify(started_s)
    assert pod_ids() == before and release.longest_gap_s < 5, figures
    return figures


def replace_password(release: Release, setting: Setting) -> str:
    """Against the manual: the old password is dropped at once, and the pods are restarted."""
    started_s, new = time.time(), secrets.token_hex(8)
    release.helm({"auth": {"password": new}})
    release.kube("rollout", "restart", "statefulset", "-l", f"app.kubernetes.io/instance={release.name}")
    wait(lambda: release.client("call", release.name, "default", new, "PING") == "PONG", "the new password")
    release.set_password(new)
    return release.verify(started_s)


def metrics(release: Release, setting: Setting) -> str:
    release.helm({"metrics": {"enabled": True}})
    scrape = ["python", "-c", SCRAPE, f"{release.name}-metrics", release.secret("GOSSAMER_STAT_PASSWORD")]

    def all_are_up() -> bool:
        lines = release.kube("exec", f"{release.name}-client", "--", *scrape).splitlines()
        ups = [
            line.split()[-1] for line in lines if line.startswith("redis_up{") and '"sentinel"' not in line
        ]
        return ups == ["1"] * len(release.pods())

    wait(all_are_up, "redis_up for every server")
    release.helm({"metrics": {"enabled": False}})
    return f"{len(release.pods())} servers are up"


def restore(release: Release, setting: Setting) -> str:
    """A scheduled backup, then continuous ones, and a second release in the namespace from those."""
    kube, store = release.kube, f"{setting.store}/{release.kube.namespace}"
    kube.apply(resource("Secret", "store", stringData=setting.store_environment))
    release.helm({"backup": {"mode": "scheduled", "store": store, "existingSecret": "store"}})
    job = f"backup-{secrets.token_hex(3)}"
    kube("create", "job", job, f"--from=cronjob/{release.name}-backup")
    wait(lambda: kube.get("job", job)["status"].get("succeeded"), "the scheduled backup")
    release.helm({"backup": {"mode": "continuous"}})
    listing = [
        "exec",
        f"deployment/{release.name}-backup",
        "--",
        "gossamer",
        "backup",
        "list",
        store,
        "--metrics",
    ]

    def archived_until_s() -> float:
        lines = kube(*listing).splitlines()
        return max(
            (float(x.split()[-1]) for x in lines if x.startswith("gossamer_backup_archive_end")), default=0
        )

    wait(archived_until_s, "the archive")
    until_s = time.time() + 5
    wait(lambda: archived_until_s() > until_s + 1, "the last writes in the archive")
    release.helm({"backup": {"mode": "none", "store": ""}})
    values = {key: value for key, value in release.values.items() if key not in ("tls", "auth")}
    copy = Release(kube, "copy", release.image, values)
    copy.helm({"restore": {"from": store, "to": "latest"}, "auth": {"password": release.password}})
    try:
        plain = [
            "env",
            "PLAIN=1",
            "python",
            "/client/client.py",
            "verify",
            "copy",
            *map(copy.host, copy.pods()),
        ]
        result = json.loads(kube("exec", f"{release.name}-client", "--", *plain))
        numbers = kube("exec", f"{release.name}-client", "--", "cat", "/tmp/acknowledged").splitlines()
        archived = {
            int(line.split()[0]) for line in numbers[:-1] if float(line.split()[1]) < until_s
        } - release.lost
        missing = archived & set(result["lost"])
        assert not missing, f"{len(missing)} archived writes are not restored"
        assert result["lost"], "the copy has writes that were made after the archive ended"
        return f"{len(archived)} keys restored; {two_releases(release, copy)}"
    finally:
        kube.run("helm", "uninstall", "copy")


def two_releases(release: Release, other: Release) -> str:
    """Both have the same password, and their pods are replaced together."""
    started_s = time.time()
    other.start_client()
    other.settle()
    apps = [f"{name}{suffix}" for name in (release.name, other.name) for suffix in ("", "-sentinel")]
    release.kube.delete_pods("-l", f"app in ({','.join(apps)})")
    figures = release.verify(started_s)
    other.verify(started_s)
    release.kube.delete_pods(f"{other.name}-client")
    for pod in release.pods():
        assert f"{other.name}-nodes" not in release.call(pod, "CLUSTER", "NODES") + release.call(pod, "INFO")
    return f"two releases restarted together: {figures}"


def upgrade(release: Release, setting: Setting) -> str:
    """From the image and manifests of 0.3.0 to today's manifests; a single server, to the chart."""
    kube = release.kube
    with tempfile.TemporaryDirectory() as directory:
        if release.topology == "standalone":
            start_released_server(release, setting.released_images["upgrade"])
        else:
            export_released(RELEASED["upgrade"], Path(directory), "deploy/kubernetes")
            apply_kustomization(
                release, Path(directory) / "deploy/kubernetes", setting.released_images["upgrade"]
            )
            wait(release.is_rolled_out, "the released manifests")
            if release.topology == "sentinel":  # they have no Service for the primary
                kube.apply(
                    resource(
                        "Service",
                        "redis",
                        spec=service_spec({"statefulset.kubernetes.io/pod-name": "redis-0"}),
                    )
                )
        release.start_client()
        wait(lambda: float(release.client("last")) < 1, "writes")
        started_s = time.time()
        if release.topology == "standalone":
            kube("delete", "pod/released", "service/redis", "secret/redis")
            release.helm({"auth": {"password": release.password}})
            return release.verify(started_s)
        shutil.copytree(PROJECT / "deploy/kubernetes", Path(directory) / "today")
        keep_route = release.topology == "sentinel"
        apply_kustomization(release, Path(directory) / "today", release.image, keep_route)
        if keep_route:
            wait(lambda: kube.get("pods", "-l", "gossamer/role=primary")["items"], "a labelled primary")
            apply_kustomization(release, Path(directory) / "today", release.image)
        return release.verify(started_s)


def upgrade_chart(release: Release, setting: Setting) -> str:
    """From the last release's chart and image to today's. Afterwards, the release survives a crash of its primary."""
    image, release.image = release.image, setting.released_images["upgrade_chart"]
    with tempfile.TemporaryDirectory() as directory:
        export_released(RELEASED["upgrade_chart"], Path(directory), "deploy/helm")
        release.helm({}, chart=Path(directory) / "deploy/helm/gossamer")
    release.start_client()
    wait(lambda: float(release.client("last")) < 1, "writes")
    started_s, release.image = time.time(), image
    release.helm({})
    figures = release.verify(started_s)
    assert {pod["spec"]["containers"][0]["image"] for pod in release.servers().values()} == {image}
    release.test()
    return f"{figures}; then a crash: {torn_aof(release, setting)}"


def adopt(release: Release, setting: Setting) -> str:
    """From the manifests to the chart."""
    started_s = time.time()
    release.helm({"auth": {"existingSecret": "redis"}}, "--take-ownership", "--force-conflicts")
    return release.verify(started_s)


def service_spec(selector: dict[str, str]) -> dict[str, object]:
    return {"selector": selector, "ports": [{"name": "redis", "port": 6379}]}


def start_released_server(release: Release, image: str) -> None:
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "4Gi"}}}
    command = ["gossamer", "serve", "--dir", "/data", "--appendonly", "yes", "--requirepass", "released"]
    spec = pod_spec(image, command, {"/data": {"persistentVolumeClaim": {"claimName": "data-redis-0"}}})
    release.kube.apply(resource("PersistentVolumeClaim", "data-redis-0", spec=claim))
    release.kube.apply(resource("Secret", "redis", stringData={"REDISCLI_AUTH": "released"}))
    release.kube.apply(resource("Service", "redis", spec=service_spec({"app": "released"})))
    release.kube.apply(resource("Pod", "released", labels={"app": "released"}, spec=spec))


def apply_kustomization(release: Release, root: Path, image: str, keep_route: bool = False) -> None:
    """`keep_route`: the client's Service stays as it is."""
    (root / release.topology / "secret.env").write_text("REDISCLI_AUTH=released\n")
    name, _, tag = image.rpartition(":")
    requests = [
        {
            "op": "add",
            "path": "/spec/template/spec/containers/0/resources/requests",
            "value": SMALL["requests"],
        }
    ]
    patches = [{"target": {"kind": "StatefulSet"}, "patch": json.dumps(requests)}]
    if keep_route:
        patches.append({"patch": json.dumps(resource("Service", "redis") | {"$patch": "delete"})})
    overlay = {
        "resources": [release.topology],
        "images": [{"name": "gossamer", "newName": name, "newTag": tag}],
        "patches": patches,
    }
    (root / "kustomization.yaml").write_text(json.dumps(overlay))
    release.kube("apply", "-k", root)
