"""The general rule: every kind of error that clients get, unless another finding explains it or it is normal.

A server counts errors by code and failures by command, but not the pairs. So the rule takes the failures of the
application's commands, subtracts those of the explained codes, and reports the other codes as far as failures remain.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from typing import Final

from gossamer.ops.common.amounts import number_of
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.error_causes import Cause, cause_of, nameless_cause
from gossamer.ops.diagnosis.finding import NOTICE, WARNING, Finding, Place
from gossamer.ops.diagnosis.rule import sample_rule
from gossamer.ops.diagnosis.rules.sites import (
    STANDBY_WRITES,
    WRITE_REFUSALS,
    refuses_writes_as_standby,
    standby_writes_finding,
)
from gossamer.ops.diagnosis.server_view import NAMED, Server, of_application
from gossamer.ops.diagnosis.window import Window
from gossamer.ops.sampling.client_list import UNKNOWN_COMMAND
from gossamer.ops.sampling.samples import SENTINEL, NodeSample

REPEATED: Final = 2  # one error may be a person's
HANDSHAKE_ERRORS: Final = 4  # for each new connection: what a library tries, and a server before 7.2 lacks
HANDSHAKE: Final = ("hello", "client", "client|setinfo", "client|setname", "info")
REFUSED_HANDSHAKES: Final = 3
UNKNOWN_COMMANDS: Final = 8  # as many as a monitor tries once
CLUSTER_PROBES: Final = ("cluster|slots", "cluster|shards", "cluster|nodes")
# A library or an exporter that sends one of these may also try one command that the server lacks.
BEFORE_UNKNOWN: Final = ("hello", "echo", "slowlog|len", "latency|histogram", *CLUSTER_PROBES)
# Libraries send these to find out whether something exists, or to create it if it does not. By the expected code;
# those of modules vary.
TRIED: Final = {
    "BUSYGROUP": "xgroup xgroup|create",
    "NOTBUSY": "script|kill function|kill",
    "WRONGTYPE": "pfcount",
    "ERR": "xinfo xinfo|stream xinfo|groups function|load ts.create bf.reserve cf.reserve discard replconf",
    "": "ft.create ft.info ft.dropindex",
}
# Unlike the other subcommands of their commands, these are no probes: a client needs them to succeed.
NEEDED: Final = frozenset(
    "config|set config|rewrite acl|setuser acl|save acl|load module|load client|setname client|tracking".split()
)
# Only a group's members get WRONGGROUP, also for a moment after each restart. `group-refused` reports a lasting one.
EXPECTED: Final = frozenset(
    ("BUSYGROUP", "NOPROTO", "NOTBUSY", "UNBLOCKED", "WRONGPASS", "WRONGGROUP", "ERRORSTATS_DISABLED")
)
NORMAL_ERRORS: Final = ("MOVED", "ASK", "REDIRECT")  # only the rules for clusters and replicas judge these
SHARED: Final = ("NOAUTH", "NOPERM", "ERR")  # monitors and handshakes get these too
# With these codes a command is refused before it runs.
REFUSALS: Final = frozenset(
    "OOM MISCONF NOPERM NOAUTH LOADING BUSY READONLY NOREPLICAS MASTERDOWN MOVED ASK REDIRECT CLUSTERDOWN CROSSSLOT "
    "TRYAGAIN STANDBY".split()
)


def unexplained_errors(server: Server, explained: Collection[str]) -> Iterator[Finding]:
    if not server.errors and not server.growth("total_error_replies"):
        return
    codes, unknown = application_errors(server, explained), unknown_commands(server)
    if not codes and not unknown:
        return
    causes, culprits = error_causes(server, codes, unknown)
    named = list(dict.fromkeys([*codes, "ERR"] if unknown else codes))[:NAMED]
    if len(named) == 1 and named[0] in WRITE_REFUSALS and refuses_writes_as_standby(server):
        if not server.window.has_finding(STANDBY_WRITES, Place.of(server.node)):
            yield standby_writes_finding(server, culprits)
        return
    yield server.finding(
        WARNING if sum(codes.values()) + unknown >= REPEATED else NOTICE,
        kinds.ERRORS,
        f"Commands fail with {', '.join(named)}",
        " ".join(cause.text for cause in causes),
        [step for cause in causes for step in cause.steps],
        who=culprits,
        variant=" ".join(named),
    )


def error_causes(server: Server, codes: Mapping[str, int], unknown: int) -> tuple[list[Cause], str]:
    """Explain the most frequent codes and the unknown commands, and say who gets these errors."""
    causes, commands = [], Counter[str]()
    for code, count in list(codes.items())[:NAMED]:
        failing = commands_with(server, code)
        text, steps = cause_of(server, code, most_failing(failing))
        causes.append(
            Cause(f"{number_of(count, 'command')} got {code} {server.span}. {text}".rstrip(), steps)
        )
        commands |= failing
    culprits = [server.senders(name for name, _ in commands.most_common())]
    if unknown:
        text, steps = nameless_cause(server, unknown)
        requests = number_of(unknown, "request was", "requests were")
        causes.append(Cause(f"{requests} refused {server.span}. {text}", steps))
        if labels := server.clients.senders.get(UNKNOWN_COMMAND):
            culprits.append(f"an unknown command from {' and '.join(labels)}")
    return causes, "; ".join(filter(None, culprits))


def most_failing(failures: Counter[str]) -> str:
    """The command with most failures. A script fails with the command that it has called, so it loses a tie."""
    return min(failures, key=lambda name: (-failures[name], name.startswith(("eval", "fcall"))), default="")


def probe_failures(server: Server, code: str) -> Counter[str]:
    """The failures with this code that are the expected answers to known probes, by command."""
    found, left = Counter[str](), server.errors.get(code, 0) if code else sum(server.errors.values())
    probes = TRIED.get(code, "").split()
    for name in (each for each in server.failed if each.lower() in probes):  # modules keep their case
        count = min(left, server.failed[name])
        if name == "pfcount":  # redis_exporter tries it on each string, and then sends STRLEN
            count = min(count, server.successes("strlen") + 1)
        elif name == "function|load" and not server.number("number_of_libraries"):
            count = 0
        found[name], left = count, left - count
    return found


def real_rejections(server: Server) -> Counter[str]:
    """The application's commands that were refused before they ran. Other rules judge handshakes and monitors."""
    found = Counter(of_application(server.rejected))
    found.update(
        {name: count for name, count in server.rejected.items() if name in NEEDED and name not in HANDSHAKE}
    )
    del found["replconf"]  # the rules for replication judge it
    return found


def real_failures(server: Server) -> Counter[str]:
    """The application's commands that failed while they ran, without the probes of libraries."""
    found = Counter(of_application(server.failed))
    found |= Counter({name: count for name, count in server.failed.items() if name in NEEDED})
    asked = Counter({name: count for name, count in server.failed.items() if name in CLUSTER_PROBES})
    # A library that only tests for a cluster goes on to send its commands.
    if asked.total() >= REFUSED_HANDSHAKES + sum(of_application(server.calls).values()):
        found |= asked
    # A Sentinel tries to save each role that it sets, also on a server without a configuration file.
    if not server.node.info.get("config_file"):
        found -= Counter({"config|rewrite": server.successes("slaveof") + server.successes("replicaof")})
    for code in TRIED:
        found -= probe_failures(server, code)
    return found


def application_errors(server: Server, explained: Collection[str]) -> dict[str, int]:
    """Count the errors that hurt the application and have no explanation, by code, the most frequent first."""
    errors, failures = suspect_errors(server)
    found = {}
    for code in sorted(errors, key=lambda code: (code not in explained, code in SHARED, code == "ERR")):
        count = min(errors[code], failures)
        failures -= count
        if count and code not in explained and not is_handled(server, code, count):
            found[code] = count
    if "NOAUTH" not in explained and (refused := refused_handshakes(server)) >= REFUSED_HANDSHAKES:
        found["NOAUTH"] = max(refused, found.get("NOAUTH", 0))
    if len(errors) > 1:
        found.pop("EXECABORT", None)  # it follows from another error
    return dict(sorted(found.items(), key=lambda item: -item[1]))


def suspect_errors(server: Server) -> tuple[dict[str, int], int]:
    """The errors that are not expected, by code, and how many of them the application's commands can have got."""
    errors = {
        code: count - probe_failures(server, code).total()
        for code, count in server.errors.items()
        if code not in EXPECTED
    }
    failures = real_rejections(server).total() + real_failures(server).total()
    if not counts_failures(server):
        failures = sum(count for code, count in errors.items() if code not in SHARED)
    if "errorstat_ERRORSTATS_DISABLED" in server.node.info:
        errors = {"uncounted codes": failures}  # scripts have made up too many
    return errors, failures


def refused_handshakes(server: Server) -> int:
    """The connections that never logged in. A library whose handshake gets NOAUTH sends none of its commands."""
    logins = server.successes("auth") + server.successes("hello")
    never = int(server.growth("total_connections_received")) - logins
    return min(server.errors.get("NOAUTH", 0), handshake_failures(server).total(), never)


def handshake_failures(server: Server) -> Counter[str]:
    failures = Counter(server.rejected) + Counter(server.failed)
    return Counter({name: count for name, count in failures.items() if name in HANDSHAKE})


def counts_failures(server: Server) -> bool:
    return any(
        "failed_calls" in text for name, text in server.node.fields.items() if name.startswith("cmdstat_")
    )


def is_handled(server: Server, code: str, count: int) -> bool:
    """Whether clients answer the error as its protocol intends. One answer may still be on its way."""
    if code == "NOSCRIPT":
        loads = sum(map(server.successes, ("eval", "eval_ro", "script|load", "script")))
        return count <= 1 or loads * 2 >= count - 1
    return code == "NOAUTH" and server.successes("auth") + server.successes("hello") >= count - 1


def commands_with(server: Server, code: str) -> Counter[str]:
    """The commands that may have got this error."""
    rejected, failed = real_rejections(server), real_failures(server)
    if code in REFUSALS:
        return rejected or failed or handshake_failures(server)
    refusals = sum(count for each, count in server.errors.items() if each in REFUSALS)
    return failed + rejected if code == "ERR" and rejected.total() > refusals else failed or rejected


def unknown_commands(server: Server) -> int:
    """The errors that belong to no command, unless handshakes can account for them."""
    if not counts_failures(server):
        return 0
    nameless = sum(server.errors.values()) - sum(server.rejected.values()) - sum(server.failed.values())
    nameless = min(nameless, server.errors.get("ERR", 0))
    is_named = UNKNOWN_COMMAND in server.clients.senders
    if server.successes("client|setinfo") or "acl_access_denied_auth" in server.node.info:  # from 7.2
        nameless -= sum(server.calls.get(name, 0) for name in BEFORE_UNKNOWN)
    elif not is_named:
        nameless -= HANDSHAKE_ERRORS * int(server.growth("total_connections_received"))
    is_lasting = len({each.fields.get("errorstat_ERR") for each in server.answers}) > REPEATED
    least = UNKNOWN_COMMANDS // 2 if is_lasting else UNKNOWN_COMMANDS
    if is_named:
        least = REPEATED
    return nameless if nameless >= least else 0


def past_errors(node: NodeSample) -> list[str]:
    """The codes that an application has got since the server's start. Infrequent errors miss a short window."""
    window = Window()
    window.answers[node.address] = [replace(node, fields={}), node]
    since_start = Server(window, node)
    errors = suspect_errors(since_start)[0]
    # A library whose handshake gets NOAUTH sends none of its commands. The doctor's own test is a PING.
    handshakes = handshake_failures(since_start)
    refused = real_rejections(since_start).total() + handshakes.total() - handshakes["info"]
    refused -= sum(count for code, count in errors.items() if code in REFUSALS and code not in SHARED)
    failed = real_failures(since_start).total()
    failed -= sum(count for code, count in errors.items() if code not in (*REFUSALS, *SHARED))
    others = sum(since_start.rejected.get(name, 0) for name in ("ping", "info"))
    is_real = {
        "NOAUTH": refused > 0 and errors.get("NOAUTH", 0) > others,
        "NOPERM": False,  # ACL LOG has their times
        "ERR": failed > 0,
    }
    return sorted(
        code for code in errors if errors[code] > 0 and code not in NORMAL_ERRORS and is_real.get(code, True)
    )


class ExplainedErrors:
    """The error codes that findings explain. One that has ended does so while the window reaches back to it."""

    def __init__(self) -> None:
        self.explained_at: dict[tuple[str, str], float] = {}  # by system and error code

    def update(self, window: Window) -> None:
        first, latest = window.samples[0], window.latest
        self.explained_at = {key: at for key, at in self.explained_at.items() if first.at <= at <= latest.at}
        for finding in window.findings:
            self.explained_at |= {(finding.place.system, code): latest.at for code in finding.explains}

    def codes_in(self, system: str) -> set[str]:
        return {code for name, code in self.explained_at if name == system}


@sample_rule(rank=1000)
def other_errors(window: Window) -> Iterator[Finding]:
    """Report the errors that are neither normal nor explained by another finding in their system."""
    explained = window.memory(ExplainedErrors)
    explained.update(window)
    for node in window.latest.nodes:
        if node.fields and node.role != SENTINEL:
            yield from unexplained_errors(
                Server(window, node), {*NORMAL_ERRORS, *explained.codes_in(node.system)}
            )
