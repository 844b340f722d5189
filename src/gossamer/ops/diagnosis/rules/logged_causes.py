"""Causes and recent incidents from a server's log. Of a line, only what a pattern's group matches is shown."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from gossamer.ops.common.console import printable
from gossamer.ops.diagnosis.finding import NOTICE, WARNING, Finding, Kind
from gossamer.ops.diagnosis.rules.clients import IN_THE_LOG, OUTPUT_LIMIT
from gossamer.ops.diagnosis.rules.limit_risks import earlier_refusals, tls_demands
from gossamer.ops.diagnosis.server_view import RECENT_S, SEE_THE_LOG, Server, duration
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.diagnosis.window import Window
from gossamer.ops.sampling.client_list import client_fields
from gossamer.ops.sampling.local_host import HostFacts, LogLine
from gossamer.ops.sampling.samples import Sample

TLS_HANDSHAKES: Final = Kind("tls-handshakes", "Connections of clients end during the TLS handshake.")
FRESH_S: Final = 60
ONGOING_S: Final = 10
REPEATED: Final = 3
WRITING: Final = (
    r"(?:Failed (?:opening|trying)|Write error|Error (?:writing|moving)|Opening the|Can't open).*"
)
FILES: Final = ("persistence", "sync-loop", "cut-off")
LINKS: Final = ("sync-loop", "cut-off")
ACCEPTING: Final = r"Error accepting a client connection.*"
TLS: Final = ("tls-handshakes",)


class Message(NamedTuple):
    kinds: tuple[str, ...]
    pattern: str  # for the start of a line, with one group
    cause: str
    step: str


# The first that matches counts, so the more specific ones come first.
MESSAGES: Final = (
    Message(FILES, WRITING + "(Permission denied|Operation not permitted)", "It lacks the permission to write in {dir}",
            "Fix the permissions of {dir} and its files for the server's user"),
    Message(FILES, WRITING + "(No space left on device|Disk quota exceeded)", "The disk of {dir} is full",
            "Free disk space for {dir}"),
    Message(FILES, WRITING + "(Read-only file system)", "{dir} is mounted read-only", "Mount {dir} for writing"),
    Message(FILES, WRITING + "(File too large)", "The file has reached the process's size limit (ulimit -f)",
            "Raise the limit for file sizes of {server} with prlimit"),
    Message(FILES, WRITING + "(Is a directory|Device or resource busy)", "A directory or a mount has the file's name",
            "Free the file's name in {dir}; mount the directory instead of the file"),
    Message(FILES, WRITING + "(Input/output error)", "The disk of {dir} fails", "Repair the disk of {dir}"),
    Message((*FILES, "rejected"), f"(?:{WRITING}|Accepting client.*)(Too many open files)",
            "It has no file descriptors left (ulimit -n)", "Raise the limit of open files of {server} with prlimit"),
    Message(FILES, "Can't .*(fork: Cannot allocate memory)", "The kernel refuses the memory for a fork",
            "Set vm.overcommit_memory to 1 on the host of {server}"),
    Message(FILES, "Can't .*(fork: Resource temporarily unavailable)", "It may create no more processes",
            "Raise the limit for processes of {server} (ulimit -u, pids.max)"),
    Message(FILES, r"Background .*(terminated by signal 9)\b", "Its child process was killed, as by the OOM killer",
            "Give {server} enough memory for a fork"),
    Message(FILES, r"Background .*(terminated by signal 25)\b", "The file has reached the size limit (ulimit -f)",
            "Raise the limit for file sizes of {server} with prlimit"),
    Message(LINKS, r"(Can't handle RDB format version \d+)", "It cannot read the snapshots of its primary's release",
            "Replace {server} with a server of its primary's release"),
    Message(LINKS, "The RDB file contains (?:AUX )?(module data)", "It lacks a module that its primary uses",
            "Load the primary's modules on {server}"),
    Message(LINKS, ".*(certificate verify failed|unknown ca|certificate expired|certificate required)",
            "A certificate is refused", "Give {server} and its primary valid certificates, and each other's CA"),
    Message(LINKS, "Error reply to PING.*(max number of clients)", "Its primary has reached maxclients",
            "Raise maxclients on the primary of {server}"),
    Message(LINKS, "Error reply to PING.*(DENIED)", "protected-mode on its primary refuses it",
            "Set requirepass on the primary, and masterauth on {server}"),
    Message(LINKS, ".*(unknown command .P?SYNC.)", "Its primary has renamed or disabled the commands for replicas",
            "Remove rename-command for SYNC and PSYNC from the primary of {server}"),
    Message(TLS, ACCEPTING + "(wrong version number)", "Clients send plain text to the TLS port",
            "Turn TLS on in these clients (rediss://)"),
    Message(TLS, ACCEPTING + "(peer did not return a certificate)", "tls-auth-clients requires a client certificate",
            "Give these clients a certificate"),
    Message(TLS, ACCEPTING + "(certificate verify failed)", "The clients' certificate is expired or from another CA",
            "Give these clients a valid certificate from the CA in tls-ca-cert-file"),
    Message(TLS, ACCEPTING + "(unknown ca|bad certificate|certificate unknown)",
            "Clients refuse the server's certificate", "Give these clients its CA, and a host name that it lists"),
    Message(TLS, ACCEPTING + "(unsupported protocol|no shared cipher)",
            "Clients offer nothing that tls-protocols and tls-ciphers allow", "Update TLS in these clients"),
    Message(("errors",), "Possible SECURITY ATTACK.*(POST or Host:)", "A client sends HTTP to this port",
            "Point the HTTP client or health check at another port"),
)  # fmt: skip
# No counter shows these, so repeated lines raise the alert.
TITLES: Final = {
    "tls-handshakes": "Clients fail the TLS handshake",
    "rejected": "The server cannot accept connections",
    "errors": "The server closes connections that do not speak its protocol",
}
CLOSINGS: Final = {
    "output-limit": re.compile("Client .*overcoming of output buffer limits"),
    "query-limit": re.compile("Closing client that reached max query buffer length"),
    "evicted-clients": re.compile("Evicting client"),
}
CLIENT_ADDRESS: Final = re.compile(r"\baddr=([\d.:a-f\[\]]+:\d+)")
CLASSES: Final = {"pubsub": "subscriber", "slave": "replica", "normal": "client"}


def with_logs(findings: list[Finding], sample: Sample, facts: Mapping[str, HostFacts]) -> list[Finding]:
    """The reading's alerts with their causes, and those for what has happened shortly before."""
    window = Window()
    window.add(sample)
    servers = {node.address: Server(window, node) for node in sample.nodes if node.fields}
    alerts = [
        with_cause(each, servers[each.where], facts.get(each.where, HostFacts()))
        if each.where in servers
        else each
        for each in findings
    ]
    known = {(each.kind, each.where) for each in alerts}
    for address, server in servers.items():
        lines = facts.get(address, HostFacts()).log
        found = {
            each.kind: each for each in (*recent_refusals(server, lines), *logged_incidents(server, lines))
        }
        alerts += [each for kind, each in found.items() if (kind, address) not in known]
    return alerts


def names_of(server: Server) -> dict[str, str]:
    return {"dir": printable(server.settings.get("dir") or "its directory"), "server": server.node.address}


def explanation(
    server: Server, kind: str, lines: Sequence[LogLine]
) -> tuple[str, Step, list[LogLine]] | None:
    """The cause that was logged last, its repair, and all its lines."""
    names = names_of(server)
    messages = [each for each in MESSAGES if kind in each.kinds]
    for line in lines:
        if kind in LINKS and re.match(ACCEPTING, line.text):
            continue
        for message in messages:
            if found := re.match(message.pattern, line.text):
                cause = f'{message.cause.format_map(names)}: its log says "{printable(found[1])}".'
                same = [each for each in lines if re.match(message.pattern, each.text)]
                return cause, Step(message.step.format_map(names)), same
    return None


def within(server: Server, lines: Sequence[LogLine], seconds: float) -> list[LogLine]:
    return [each for each in lines if each.at >= server.node.at - seconds]


def with_cause(alert: Finding, server: Server, facts: HostFacts) -> Finding:
    """Only a step that refers to the log is replaced: the other rules have evidence of their own."""
    lines, fault = facts
    if closed := closings(server, alert.kind, lines):
        return with_closed_client(alert, server, closed[0])
    vague = next((step for step in alert.steps if SEE_THE_LOG in step.text), None)
    if vague is None:
        return alert
    why, step = alert.why, vague
    span_s = RECENT_S if alert.kind == "persistence" else FRESH_S
    if found := explanation(server, alert.kind, within(server, lines, span_s)):
        why, step = f"{why} {found[0]}", replace(found[1], phase=vague.phase)
    elif fault and alert.kind in ("persistence", "sync-loop"):
        message, names = next(each for each in MESSAGES if fault in each.pattern), names_of(server)
        why, step = f"{why} {message.cause.format_map(names)}.", Step(message.step.format_map(names))
    elif (path := server.settings.get("logfile")) is not None:
        step = replace(
            vague, text=vague.text.replace(SEE_THE_LOG, f"{SEE_THE_LOG} ({path or 'standard output'})")
        )
    return replace(alert, why=why, steps=tuple(step if each is vague else each for each in alert.steps))


def logged_incidents(server: Server, lines: Sequence[LogLine]) -> Iterator[Finding]:
    for kind, title in TITLES.items():
        if found := explanation(server, kind, within(server, lines, FRESH_S)):
            cause, step, same = found
            if kind in TLS:
                cause += f" {tls_demands(server.node)}."
            yield server.finding(
                WARNING if len(within(server, same, ONGOING_S)) >= REPEATED else NOTICE, kind, title, cause, [step],
                who=address_in(same[0]), since=same[-1].at, is_lower_bound=True,
            )  # fmt: skip


def closings(server: Server, kind: str, lines: Sequence[LogLine]) -> list[LogLine]:
    pattern = CLOSINGS.get(kind)
    return [each for each in within(server, lines, RECENT_S) if pattern.match(each.text)] if pattern else []


def address_in(line: LogLine) -> str:
    return found[1] if (found := CLIENT_ADDRESS.search(line.text)) else ""


def class_of(line: LogLine) -> str:
    flags = client_fields(line.text).get("flags", "")
    if "S" in flags and "O" not in flags:
        return "slave"
    return "pubsub" if "P" in flags else "normal"


def with_closed_client(alert: Finding, server: Server, line: LogLine) -> Finding:
    why = alert.why.replace(
        IN_THE_LOG, f"The last was closed {duration(max(1, server.node.at - line.at))} ago."
    )
    who = f"the {CLASSES[class_of(line)]} {address_in(line)}".rstrip()
    if name := re.search(r" name=([\w.:-]{1,60}) ", line.text):
        who += f" ({name[1]})"
    if command := re.search(r" cmd=([a-z|._]{1,40}) ", line.text):
        who += f", after {command[1].upper()}"
    if " flags=" not in line.text and alert.who:  # Gossamer logs only the address
        who += f"; {alert.who}"
    elif class_of(line) == "pubsub" and server.total("publish"):
        who += f"; {server.senders(['publish'])}"
    return replace(alert, why=why, who=printable(who))


def exceeds_present_limit(server: Server, line: LogLine) -> bool:
    held = client_fields(line.text).get("omem", "")
    found = re.search(rf"{class_of(line)} (\d+) (\d+)", server.settings.get(OUTPUT_LIMIT) or "")
    return bool(found and held.isdecimal() and any(0 < int(limit) <= int(held) for limit in found.groups()))


def recent_refusals(server: Server, lines: Sequence[LogLine]) -> Iterator[Finding]:
    """The counters that the log or the uptime dates. Only a notice if the limit may have been raised since."""
    uptime_s = server.node.number("uptime_in_seconds")
    for alert in earlier_refusals(server, {kind: len(closings(server, kind, lines)) for kind in CLOSINGS}):
        may_recur = not server.total("config|set", "config")
        if closed := closings(server, alert.kind, lines):
            alert, at = with_closed_client(alert, server, closed[0]), closed[0].at
            may_recur = (may_recur or exceeds_present_limit(server, closed[0])) and class_of(
                closed[0]
            ) != "slave"
        elif uptime_s is not None and uptime_s <= RECENT_S:
            at = server.node.at - uptime_s
        else:
            continue
        yield replace(
            alert, severity=WARNING if may_recur and at >= server.node.at - FRESH_S else NOTICE, since=at
        )
