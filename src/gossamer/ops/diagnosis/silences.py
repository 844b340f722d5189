"""Explains why a server does not answer, from its samples and from what the doctor has found on its host."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.errors import TIMEOUTS, ErrorCause
from gossamer.ops.common.targets import parse_address
from gossamer.ops.diagnosis.actions import Change, Condition, RunDoctor, Task
from gossamer.ops.diagnosis.evidence import Overload
from gossamer.ops.diagnosis.logged_runs import Run, last_run
from gossamer.ops.diagnosis.recovery.absent_servers import Blocked
from gossamer.ops.diagnosis.rules.costly_counts import COSTS
from gossamer.ops.diagnosis.rules.latency import advice, costliest, culprit
from gossamer.ops.diagnosis.server_log import (
    BLOCKING,
    FILES,
    WRITE_FAILURE,
    Repair,
    fault_sentence,
    matching,
    quotations,
    repair_for,
)
from gossamer.ops.diagnosis.server_view import (
    RECENT_S,
    Server,
    command_text,
    duration,
    of_application,
    paragraph,
)
from gossamer.ops.diagnosis.steps import PREVENT, REJOIN, REPAIR, SAVE, VERIFY, Step
from gossamer.ops.diagnosis.waits import STALL_US, Waits
from gossamer.ops.diagnosis.window import Window, part_of
from gossamer.ops.sampling.local_host import HostFacts, LogLine
from gossamer.ops.sampling.samples import SLOW, UNKNOWN, NodeSample, Sample
from gossamer.ops.sampling.slow_log import SlowCommand, slow_commands

COSTLY_S: Final = 2.0  # a command that has taken less in total does not explain the delay
REQUIRES_TLS: Final = Condition("requires-tls", "If the server requires TLS")
LACKS_TLS: Final = Condition("lacks-tls", "If this port does not use TLS")
FIX_START: Final = Repair("fix-start", "Remove the cause of the error that {server} has logged")


@dataclass(frozen=True)
class Explanation:
    """The values for the fields of the same names in the finding for a silent server."""

    why: str
    steps: Sequence[Step] = ()
    who: str = ""
    facts: tuple[object, ...] = ()


def absence(node: NodeSample, window: Window, consequence: str) -> Explanation:
    """Explain a server that is reported as down. `consequence` is a sentence about its role, or empty."""
    why = f"{node.problem}. {consequence}".rstrip()
    if node.cause is ErrorCause.RESET:
        steps = [
            Step("Add --tls", Task("check-tls", node.address), condition=REQUIRES_TLS),
            Step("Read why in the log of the server, or of any proxy", Task("read-log", node.address)),
        ]
        return Explanation(f"{node.problem}.", steps)  # it may serve other clients
    if node.cause is ErrorCause.REFUSED:
        return closed_port(node, window, consequence)
    if node.cause not in TIMEOUTS:
        return Explanation(why)
    if node.sign_of_life == UNKNOWN:
        return Explanation(f"{node.problem}. Other servers still have a link to it, so it may be running.")
    if node.state != SLOW:
        return Explanation(
            f"{why} It accepts no connection, so its host is down or a firewall drops the packets."
        )
    return delay(node, window)


def has_never_answered(node: NodeSample, window: Window) -> bool:
    """Whether nothing shows that a server has ever run at this address: no answer, and no server that names it."""
    is_named = any(each.fields for each in window.latest.nodes if each.system == node.system)
    return not is_named and node.address not in window.last_answers


def closed_port(node: NodeSample, window: Window, consequence: str) -> Explanation:
    """The host refuses the connection. The server has ended, is blocked, or never listened at this address."""
    why, facts = paragraph(f"{node.problem}.", consequence), silent_facts(node, window)
    if listeners := window.evidence.other_listeners.get(node.address):
        return other_address(node, listeners)
    if facts.process_id:
        sign = f"Its process {facts.process_id} still runs, but does not listen."
        return blocked_process(node, facts, paragraph(sign, consequence))
    if run := last_run(facts.whole_log, parse_address(node.address).port):
        return ended_process(node, run, window, why)
    if has_never_answered(node, window):
        step = Step(
            f"Check that {node.address} matches the server's bind and port, and that no firewall rejects it",
            Task("check-address", node.address),
            phase=VERIFY,
        )
        why = (
            f"{node.problem}. Either the server's bind, its port or a firewall excludes this address, "
            "or the server is not running."
        )
        return Explanation(why, [step])
    shard = window.latest.shards[node.system, node.shard]
    if node.address not in window.evidence.silent_hosts and any(
        each.status.quorum.is_self_electing for each in shard
    ):
        text = f"On the host of {node.address}, read the end of its log, and check that its process has ended"
        step = Step(text, Task("read-log", node.address), phase=VERIFY)
        return Explanation(f"{why} A member also closes its port while it waits for disk space.", [step])
    return Explanation(f"{why} If it still runs, its bind or a firewall excludes this address.")


def silent_facts(node: NodeSample, window: Window) -> HostFacts:
    return window.evidence.silent_hosts.get(node.address, HostFacts())


def last_errors(facts: HostFacts) -> list[LogLine]:
    """Those of a process that still runs."""
    return Run(str(facts.process_id), list(reversed(facts.log))).last_errors() if facts.log else []


def age_text(at: float, window: Window) -> str:
    return f"{duration(max(1, window.latest.at - at))} ago"


def repair_step(node: NodeSample, errors: Sequence[str], facts: HostFacts, usual: Repair) -> Step:
    """It precedes the start or the replacement of the server, which would meet the same error."""
    return repair_for(errors, facts, usual).step(node.address, phase=VERIFY)


def ended_process(node: NodeSample, run: Run, window: Window, why: str) -> Explanation:
    ago = age_text(run.ended_at, window)
    if run.has_failed_to_start():
        errors = run.last_errors()
        why = f"It failed to start {ago}: its log says {quotations(errors)}. {why}"
    else:
        errors = run.exit_errors()
        why = f"{run.ending()} Its last line was written {ago}. {why}"
    steps = [repair_step(node, [line.text for line in errors], HostFacts(), FIX_START)] if errors else []
    return Explanation(why, steps)


def blocked_process(node: NodeSample, facts: HostFacts, why: str) -> Explanation:
    """The process runs, but serves nobody. It holds its files and its data, so no step may start or replace it."""
    errors, step = last_errors(facts), check_process_step(node, VERIFY)
    evidence = f"Its log ends with {quotations(errors)}." if errors else ""
    if failures := matching(WRITE_FAILURE, errors):
        step = repair_step(node, [line.text for line in failures], facts, FILES.repair)
    elif facts.directory_fault:  # its log may be on the same disk
        evidence = paragraph(fault_sentence(facts), evidence)
        step = repair_step(node, [facts.directory_fault], facts, FILES.repair)
    again = Step("Run the doctor again", RunDoctor(), phase=REJOIN)
    return Explanation(paragraph(evidence, why), [step, again], facts=(Blocked(),))


def other_address(node: NodeSample, listeners: Sequence[str]) -> Explanation:
    """A process on this host has the server's port, but not at the address that was asked."""
    host, elsewhere = parse_address(node.address).host, " and ".join(listeners)
    steps = [
        Step(
            f"Add {host} to the server's bind",
            Change("fix-bind", node.address, ("bind",)),
            phase=VERIFY,
        ),
        Step(
            f"Point its clients and replicas at {listeners[0]}",
            Task("point-clients", node.address),
            is_alternative=True,
        ),
    ]
    why = f"{node.problem}. A process listens at {elsewhere}, so the server probably runs, and its bind lacks {host}."
    return Explanation(why, steps)


def delay(node: NodeSample, window: Window) -> Explanation:
    """Explain a server that accepts connections, but has not answered."""
    why = f"It accepts connections, so its process exists, but it has not answered for {node.silent_s:.0f} s."
    facts = silent_facts(node, window)
    errors = last_errors(facts)
    if matching(BLOCKING, errors[-1:]):
        return blocked_process(node, facts, why)
    if overload := window.evidence.overloads.get(node.address):
        return overload_explanation(node, overload)
    if errors:
        why = f"Its log ends with {quotations(errors)}, {age_text(errors[-1].at, window)}. {why}"
    elif facts.directory_fault:  # its log may be on the same disk
        why = f"{fault_sentence(facts)} {why}"
    who, steps = "", [check_process_step(node)]
    if answer := window.last_answers.get(node.address):
        server = server_of(answer)
        stalls = [each for each in Waits(server).blocking if each.duration_us >= STALL_US]
        if suspects := costliest(recent_commands(server, stalls)):
            who, steps = f"probably {culprit(suspects)}", [advice(server, suspects[0].command)[0]]
    if node.is_hung:  # these precede the steps that replace it, because it may only be overloaded
        steps = [*reduce_load_steps(node, SAVE), check_process_step(node, SAVE)]
    if node.cause is ErrorCause.HANDSHAKE_TIMED_OUT:
        why = f"{node.problem}."
        if has_never_answered(node, window):  # a healthy port without TLS is just as silent
            text = "Run the doctor without the TLS options instead"
            steps = [Step(text, RunDoctor(), phase=VERIFY, condition=LACKS_TLS), *steps]
    return Explanation(why, steps, who)


def overload_explanation(node: NodeSample, overload: Overload) -> Explanation:
    """Explain a slow server that the doctor has seen at work."""
    sign = "Its process is computing" if overload.is_computing else "It has answered during this run"
    why = f"{sign}, but requests wait for many seconds. A restart would lose what is only in its memory."
    suspects = [f"connections: {overload.connection_holders}"] if overload.connection_holders else []
    steps = reduce_load_steps(node)
    costly = costly_command(server_of(overload.answer)) if overload.answer else None
    if costly is None:
        return Explanation(why, [*steps, check_process_step(node)], "; ".join(suspects))
    why = f"{why} {costly.why}"
    if costly.logged:
        return Explanation(why, [*steps, costly.step], culprit(costly.logged))
    who = "; ".join([f"probably {costly.command}", *suspects])
    return Explanation(why, [*steps, check_process_step(node), costly.step], who)


@dataclass(frozen=True)
class CostlyCommand:
    command: str
    why: str
    step: Step
    logged: Sequence[SlowCommand]  # its recent entries in the slow log


def costly_command(server: Server) -> CostlyCommand | None:
    """Find the command that overloads a server. One answer has no rates, so the slow log or the totals decide."""
    totals_us = {
        name.removeprefix("cmdstat_"): part_of(text, "usec")
        for name, text in server.node.fields.items()
        if name.startswith("cmdstat_")
    }
    names = {
        command_text(name): name for name in of_application(totals_us) if totals_us[name] >= COSTLY_S * 1e6
    }
    if not names:
        return None
    recent = recent_commands(server, slow_commands(server.node) or [])
    logged = costliest([each for each in recent if each.command in names])
    name = names[logged[0].command] if logged else max(names.values(), key=totals_us.__getitem__)
    command = command_text(name)
    why = f"In total, {number_of(server.total(name), 'call')} of {command} took {duration(totals_us[name] / 1e6)}."
    repair = advice(server, command)[0].text
    for cost in COSTS:
        if name in cost.commands.split() and not cost.needs and server.number(cost.name) >= cost.least:
            why += f" {cost.name} is {server.number(cost.name):.0f}. {cost.reason}."
            repair = str(cost.repair)
    return CostlyCommand(
        command, why, Step(repair, Task("fix-client", server.node.address), phase=PREVENT), logged
    )


def server_of(answer: NodeSample) -> Server:
    """A view of one answer that is not in the window."""
    window = Window()
    window.add(Sample(answer.at, nodes=[answer]))
    return Server(window, answer)


def recent_commands(server: Server, entries: Sequence[SlowCommand]) -> list[SlowCommand]:
    return [each for each in entries if server.our_time(each.at) > server.node.at - RECENT_S]


def check_process_step(node: NodeSample, phase: int = REPAIR) -> Step:
    text = (
        f"Check on its host whether the process of {node.address} is stopped, swaps, or runs a long command"
    )
    return Step(text, Task("check-process", node.address), phase=phase)


def reduce_load_steps(node: NodeSample, phase: int = REPAIR) -> list[Step]:
    address = node.address
    return [
        Step(
            f"Stop the busiest clients of {address}, or cut them off with a firewall",
            Task("stop-busiest-clients", address),
            phase=phase,
        ),
        Step(
            f"Let {address} finish the requests that it has received",
            Task("await-requests", address),
            phase=phase,
        ),
    ]
