"""Checks `gossamer doctor` on an incident: a client is hurt, the doctor names the cause, and its plan ends it."""

import json
import threading
from collections.abc import Callable, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from unittest import mock

from support.servers import wait_until
from support.tools.manager import run_tool
from support.tools.plans import ProcessOperator


@dataclass
class Incident:
    """`is_hurt` does what an application does, once, and says whether it failed or was slow."""

    arguments: Sequence[str]  # of `gossamer doctor`
    is_hurt: Callable[[], bool]
    kind: str  # of the first finding
    names: Sequence[str] = ()  # what that finding must name: the command, key, user, client or setting
    values: dict[str, str] = field(default_factory=dict)  # for what the operator fills in, such as PASSWORD
    # For each step that is no command: the name of its task, action or condition, and what the operator does.
    # One step can be a pair.
    by_hand: dict[str, Callable[[], object]] | tuple[str, Callable[[], object]] | None = None
    servers: Sequence[object] = ()  # those that the plan may start, stop or copy
    keys: int | None = None  # how many must remain, if not all that the best copies had


@contextmanager
def repeating(work, pause_s=0.05):
    """Run an application's requests again and again, in another thread."""
    stopped, failures = threading.Event(), []

    def run():
        try:
            while not stopped.is_set():
                work()
                stopped.wait(pause_s)
        except Exception as error:
            failures.append(error)

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        stopped.set()
        thread.join()
    assert not failures, failures


@contextmanager
def in_step(work):
    """Run an application's requests in place of each of the doctor's ten pauses, so that no case depends on time."""
    with mock.patch("gossamer.ops.doctor.collection.pause", lambda _: work()):
        yield


def examination(arguments):
    """The exit status of `gossamer doctor`, its findings that are no notices, and its plans."""
    status, output, _ = run_tool(["doctor", "--json", *arguments])
    document = json.loads(output)
    assert document["plans"] or document["findings"], document
    return status, [each for each in document["findings"] if each["severity"] != "notice"], document["plans"]


def diagnose(arguments):
    return examination(arguments)[:2]


def key_count(plans, roles):
    """The keys of all shards, each counted on the server that has most, among those with these roles."""
    most = {}
    for plan in plans:
        for server in plan["servers"]:
            if server["role"] in roles:
                shard = plan["system"], server["shard"]
                most[shard] = max(most.get(shard, 0), server["keys"] or 0)
    return sum(most.values())


def check_incident(incident, running=repeating):
    wait_until(incident.is_hurt)
    with running(incident.is_hurt):
        status, findings, plans = examination(incident.arguments)
    assert status == 3 and findings[0]["kind"] == incident.kind, findings
    text = " ".join(findings[0][part] for part in ("where", "text", "why", "who"))
    assert all(name in text for name in incident.names) and findings[0]["since"], findings[0]
    ProcessOperator(incident.servers, incident.by_hand, incident.values).follow(plans)
    wait_until(lambda: not incident.is_hurt())
    with running(incident.is_hurt):
        _, findings, after = examination(incident.arguments)
    assert not [each for each in findings if each["kind"] == incident.kind and each["since"]], findings
    expected = key_count(plans, ("primary", "replica")) if incident.keys is None else incident.keys
    assert key_count(after, ("primary",)) >= expected, (plans, after)


def check_healthy(arguments, work=lambda: None, running=repeating):
    """While `work` is repeated, nothing that is happening gets a warning. Risks of the settings have no `since`."""
    with running(work):
        _, findings = diagnose(arguments)
    assert not [each for each in findings if each["since"]], findings
