"""Checks `gossamer doctor` on an incident: a client is hurt, it names the cause, and its plan ends it for good."""

import json
import re
import threading
from collections.abc import Callable, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from unittest import mock

from gossamer.ops.common.errors import SERVER_REPLIES
from gossamer.ops.doctor import examination as doctor
from support.servers import wait_until
from support.tools.manager import run_tool
from support.tools.plans import ProcessOperator
from support.tools.restarts import check_restarts, states_of
from support.tools.scrambling import scramble, scrambled_messages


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
    """The exit status of `gossamer doctor`, its findings that are no notices, and its plans.

    Every run is also checked for what must hold in any incident.
    """
    collected, gather = [], doctor.gather

    def gather_and_keep(*arguments, **options):
        collected.append(gather(*arguments, **options))
        return collected[-1]

    with mock.patch.object(doctor, "gather", gather_and_keep):
        status, output, text = run_tool(["doctor", "--json", *arguments])
    document = json.loads(output)
    assert document["plans"] or document["findings"], document
    check_last_screen(text, document)
    check_steps(document)
    check_scrambled(arguments, *collected, decisions_in(status, document))
    return status, [each for each in document["findings"] if each["severity"] != "notice"], document["plans"]


def check_last_screen(text, document):
    """The first cause and its first step are in the last 23 rows of 80 columns."""
    rows = [line[start : start + 80] for line in text.splitlines() for start in range(0, len(line) or 1, 80)]
    screen = "".join(rows[-23:])
    if plan := next((plan for plan in document["plans"] if plan["causes"]), None):
        cause = next(each for each in document["findings"] if each["kind"] == plan["causes"][0]["kind"])
        first_step = [step[part] for step in plan["steps"][:1] for part in ("text", "command")]
        assert all(words in screen for words in (cause["text"], cause["why"], *first_step)), text


def check_steps(document):
    """A step is one sentence with at most one condition, and a program can perform it."""
    for step in (step for plan in document["plans"] for step in plan["steps"]):
        conditions = re.findall(r"(?i)\b(?:if|unless|otherwise)\b", step["text"])
        assert bool(step["command"]) != bool(step["action"]), step
        assert len(conditions) <= bool(step["condition"]) and not re.search(r"\. [A-Z]", step["text"]), step


def decisions_in(status, document):
    """All of the doctor's result but its sentences."""
    sentences = ("text", "why", "who", "remedy", "loses", "what", "error", "hint")

    def without_sentences(value):
        if isinstance(value, dict):
            return {name: without_sentences(value[name]) for name in value if name not in sentences}
        return list(map(without_sentences, value)) if isinstance(value, list) else value

    commands = [re.findall("`gossamer [^`]*`", finding["remedy"]) for finding in document["findings"]]
    return status, without_sentences(document), commands


def check_scrambled(arguments, collection, decisions):
    """The same evidence gives the same kinds, order, commands and exit status if our sentences are nonsense."""
    samples = [
        replace(sample, nodes=[with_scrambled_problem(node) for node in sample.nodes])
        for sample in collection.samples
    ]
    with (
        scrambled_messages(),
        mock.patch.object(doctor, "gather", return_value=replace(collection, samples=samples)),
    ):
        status, output, _ = run_tool(["doctor", "--json", *arguments])
    assert decisions_in(status, json.loads(output)) == decisions


def with_scrambled_problem(node):
    return node if node.cause in SERVER_REPLIES else replace(node, problem=scramble(node.problem))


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
    states = states_of(plans)
    ProcessOperator(incident.servers, incident.by_hand, incident.values).follow(plans)
    wait_until(lambda: not incident.is_hurt())
    with running(incident.is_hurt):
        _, findings, after = examination(incident.arguments)
    assert not [each for each in findings if each["kind"] == incident.kind and each["since"]], findings
    expected = key_count(plans, ("primary", "replica")) if incident.keys is None else incident.keys
    assert key_count(after, ("primary",)) >= expected, (plans, after)
    check_restarts(states)


def check_healthy(arguments, work=lambda: None, running=repeating):
    """While `work` is repeated, nothing that is happening gets a warning. Risks of the settings have no `since`."""
    with running(work):
        _, findings = diagnose(arguments)
    assert not [each for each in findings if each["since"]], findings
