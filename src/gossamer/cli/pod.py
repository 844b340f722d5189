"""Declares `gossamer pod`. The work is done in `ops/kubernetes/`.

Like `serve`, these are the main processes of pods and not tools: they take no address of a server to work on, and have
no dry run. A release is one installation of the Helm chart.
"""

from __future__ import annotations

import signal
import sys
from pathlib import Path
from typing import Final

from gossamer.cli.options import Arguments, Option, UsageError, flag
from gossamer.cli.signals import event_on
from gossamer.cli.subcommand import Json, Subcommand, Writes
from gossamer.cli.values import duration_s
from gossamer.ops.common.targets import DEFAULT_PORT, SENTINEL_PORT, parse_address
from gossamer.ops.kubernetes.release import Pods, Release, ReleaseError
from gossamer.ops.kubernetes.supervisor import Pod

RELEASE: Final = (
    Option(
        "--topology",
        required=True,
        choices=("standalone", "group", "sentinel", "cluster"),
        help="of the release",
    ),
    Option("--user", required=True, metavar="NAME", help="the ACL user of the pods; unique to the release"),
    Option("--servers", required=True, metavar="PATTERN", help="their DNS names, with {} for the ordinal"),
    Option("--sentinels", default="", metavar="PATTERN", help="the same for the Sentinels"),
    Option("--config", default="/etc/gossamer", metavar="DIRECTORY", help="the ConfigMap (/etc/gossamer)"),
    Option("--secret", default="/run/secret", metavar="DIRECTORY", help="the Secret (/run/secret)"),
    Option("--tls", metavar="DIRECTORY", help="use TLS, with ca.crt, tls.crt and tls.key from here"),
    Option("--port", type=int, default=DEFAULT_PORT, help="of the servers (6379)"),
    Option("--sentinel-port", type=int, default=SENTINEL_PORT, help="of the Sentinels (26379)"),
    Option("--status-port", type=int, default=9379, help="for /ready, /live and /status (9379)"),
)
IP: Final = Option("--ip", required=True, help="the pod's address")
POD: Final = (
    IP,
    Option("--name", required=True, help="the pod's DNS name"),
    Option("--node", default="", help="the Kubernetes node, for placement and its warnings"),
    Option("--dir", default="/data", metavar="DIRECTORY", help="the volume (/data)"),
    Option(
        "--stop-within", type=duration_s, default=60.0, metavar="DURATION", help="limit of a handover (60s)"
    ),
)
SERVER: Final = (
    Option("--run-dir", default="/run/gossamer", metavar="DIRECTORY", help="for the generated configuration"),
    Option("--memory-limit", type=int, default=0, metavar="BYTES", help="of the container"),
    Option("--maxmemory-percent", type=int, default=50, metavar="N", help="its share for maxmemory (50)"),
    Option("--role-label", default="", metavar="KEY", help="label the pod `primary` or `replica`"),
)
AGENT: Final = (
    IP,
    Option("--dns", required=True, metavar="NAME[:PORT]", help="the name that resolves to all nodes"),
    Option("--shards", type=int, required=True, metavar="N", help="the number of shards"),
    Option("--replicas", type=int, required=True, metavar="N", help="the number of replicas of each"),
    flag("--scale-in", help="drain surplus shards, and empty the highest-numbered pods"),
    Option("--grace", type=duration_s, default=300.0, metavar="DURATION", help="for a missing node (5m)"),
    Option(
        "--statefulset", default="", metavar="NAME", help="scale this StatefulSet", only_with="--scale-in"
    ),
)
TEST: Final = (
    Option("--service", required=True, metavar="NAME[:PORT]", help="the Service that clients use"),
    Option("--wait", type=duration_s, default=240.0, metavar="DURATION", help="time limit (4m)"),
)


def release_of(given: Arguments) -> Release:
    patterns = {"--servers": given.servers} | (
        {"--sentinels": given.sentinels} if given.topology == "sentinel" else {}
    )
    for option, pattern in patterns.items():
        if pattern.count("{}") != 1:
            raise UsageError(f"{option} needs one {{}} for the ordinal")
    return Release(
        given.topology,
        given.user,
        Pods(given.servers, given.port),
        Pods(given.sentinels, given.sentinel_port),
        Path(given.config),
        Path(given.secret),
        Path(given.tls) if given.tls else None,
        given.status_port,
    )


def server(given: Arguments) -> int:
    from gossamer.ops.kubernetes.member_pod import MemberPod
    from gossamer.ops.kubernetes.monitored_pod import MonitoredPod
    from gossamer.ops.kubernetes.server_pod import ClusterPod, ServerPod

    kinds = {"standalone": ServerPod, "group": MemberPod, "sentinel": MonitoredPod, "cluster": ClusterPod}
    maxmemory_bytes = given.memory_limit * given.maxmemory_percent // 100
    own = Path(given.run_dir), maxmemory_bytes, given.role_label
    pod = Pod(given.name, given.ip, Path(given.dir), given.stop_within, given.node, *own)
    with event_on("SIGTERM", "SIGINT") as stop:
        return kinds[given.topology](release_of(given), pod, stop).run()


def sentinel(given: Arguments) -> int:
    from gossamer.ops.kubernetes.sentinel_pod import SentinelPod

    pod = Pod(given.name, given.ip, Path(given.dir), given.stop_within, given.node)
    with event_on("SIGTERM", "SIGINT") as stop:
        return SentinelPod(release_of(given), pod, stop).run()


def agent(given: Arguments) -> int:
    from gossamer.ops.cluster.agent import JoinOptions
    from gossamer.ops.cluster.dns_lookup import Lookup
    from gossamer.ops.cluster.steps import DesiredLayout
    from gossamer.ops.kubernetes.agent_pod import AgentPod, ServiceLookup

    lookup = ServiceLookup(given.dns) if given.statefulset else Lookup(given.dns)
    joining = JoinOptions(lookup, DesiredLayout(given.shards, given.replicas, given.scale_in, given.grace))
    pod = AgentPod(release_of(given), joining, given.statefulset)
    # PID 1 of a container has no default handler.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1 if pod.status.unready else 0))
    return pod.run(given.ip)


def test(given: Arguments) -> int:
    from gossamer.ops.kubernetes.self_test import run_test

    return run_test(release_of(given), parse_address(given.service, given.port), given.wait)


def convert(given: Arguments) -> int:
    from gossamer.ops.kubernetes import member_pod

    if given.topology != "sentinel":
        raise UsageError("only a release with --topology sentinel can be converted")
    return member_pod.convert(release_of(given), given.listen_as_sentinel)


EXAMPLE: Final = "--user gossamer.redis.orders --servers 'redis-{}.redis-nodes.orders.svc'"
SUBCOMMANDS: Final = tuple(
    Subcommand(
        f"pod {run.__name__}",
        summary,
        run,
        [*RELEASE, *options],
        Writes.NOTHING,
        [f"gossamer pod {run.__name__} {EXAMPLE} {example}"],
        details="The Helm chart runs this command; see docs/reference/kubernetes.md.",
        failures=lambda: (ReleaseError,),
        json=Json.NONE,
        if_interrupted="",
    )
    for run, summary, options, example in (
        (
            server,
            "start a server in the right role, answer probes, and hand over before it stops",
            (*POD, *SERVER),
            "--topology cluster --name redis-0.redis-nodes.orders.svc --ip 10.0.0.5",
        ),
        (
            sentinel,
            "start a Sentinel with the state on its volume",
            POD,
            "--topology sentinel --sentinels 's-{}.sentinels.orders.svc' --name s-0.sentinels.orders.svc --ip 10.0.0.6",
        ),
        (
            agent,
            "create, repair and scale a cluster",
            AGENT,
            "--topology cluster --dns redis-nodes --shards 3 --replicas 1 --ip 10.0.0.7",
        ),
        (test, "check passwords, replication and writes", TEST, "--topology cluster --service redis"),
        (
            convert,
            "make the running servers of a Sentinel release a self-electing group",
            (flag("--listen-as-sentinel", help="the members also answer at --sentinel-port"),),
            "--topology sentinel --sentinels 's-{}.sentinels.orders.svc'",
        ),
    )
)
