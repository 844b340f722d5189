"""Checks `gossamer doctor` on an incident: a client is hurt, the doctor names the cause, and its remedy ends it."""

import io
import json
import re
import shlex
import threading
from collections.abc import Callable, Sequence
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from dataclasses import dataclass, field
from unittest import mock

from gossamer.cli.main import main
from support.servers import wait_until
from support.tools.manager import run_tool


@dataclass
class Incident:
    """`is_hurt` does what an application does, once, and says whether it failed or was slow."""

    arguments: Sequence[str]  # of `gossamer doctor`
    is_hurt: Callable[[], bool]
    kind: str  # of the first finding
    names: Sequence[str] = ()  # what that finding must name: the command, key, user, client or setting
    values: dict[str, str] = field(default_factory=dict)  # for what the operator fills in, such as PASSWORD
    by_hand: tuple[str, Callable[[], object]] | None = (
        None  # words of a remedy that is no command, and that step
    )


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
    with mock.patch("gossamer.ops.diagnosis.doctor_evidence.pause", lambda _: work()):
        yield


def diagnose(arguments):
    """The exit status of `gossamer doctor`, and its findings that are no notices."""
    status, output, _ = run_tool(["doctor", "--json", *arguments])
    return status, [each for each in json.loads(output)["findings"] if each["severity"] != "notice"]


def run_typed(words):
    """The exit status and all output of `gossamer WORDS`. After an error reply, `cli` exits with 1."""
    output, answers = (io.TextIOWrapper(io.BytesIO(data), write_through=True) for data in (b"", b"yes\n"))
    with redirect_stdout(output), redirect_stderr(output), mock.patch("sys.stdin", answers):
        status = main(["cli", "-e", *words[1:]] if words[0] == "cli" else words)
    return status, output.buffer.getvalue()


def alternatives(remedy):
    return remedy.split(". Or, ")


def apply_remedy(incident, remedy):
    """Do the step that is no command, if there is one, then type the commands of the first alternative with any."""
    commands = next(
        filter(None, (re.findall(r"`(gossamer [^`]+)`", each) for each in alternatives(remedy))), []
    )
    assert commands or incident.by_hand, remedy
    if incident.by_hand:
        words, step = incident.by_hand
        assert words in remedy, remedy
        step()
    for command in commands:
        words = [incident.values.get(word, word) for word in shlex.split(command)[1:]]
        status, output = run_typed(words)
        assert status == 0, (command, output)


def check_incident(incident, running=repeating):
    wait_until(incident.is_hurt)
    with running(incident.is_hurt):
        status, findings = diagnose(incident.arguments)
    assert status == 3 and findings[0]["kind"] == incident.kind, findings
    text = " ".join(findings[0][part] for part in ("where", "text", "why", "who"))
    assert all(name in text for name in incident.names) and findings[0]["since"], findings[0]
    apply_remedy(incident, findings[0]["remedy"])
    wait_until(lambda: not incident.is_hurt())
    with running(incident.is_hurt):
        _, findings = diagnose(incident.arguments)
    assert not [each for each in findings if each["kind"] == incident.kind and each["since"]], findings


def check_healthy(arguments, work=lambda: None, running=repeating):
    """While `work` is repeated, nothing that is happening gets a warning. Risks of the settings have no `since`."""
    with running(work):
        _, findings = diagnose(arguments)
    assert not [each for each in findings if each["since"]], findings
