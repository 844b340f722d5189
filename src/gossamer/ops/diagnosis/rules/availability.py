"""Why a running server serves nobody: a script, a pause, its load, its limit of clients, or a hang."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.channel import TIMED_OUT
from gossamer.ops.common.commands import cli_command, file_command
from gossamer.ops.common.console import printable
from gossamer.ops.diagnosis.finding import CRITICAL, WARNING, Finding, Kind, Place
from gossamer.ops.diagnosis.rule import server_rule
from gossamer.ops.diagnosis.rules.clients import DEFAULT_MAXCLIENTS, PROTECTED_STEPS, raising_file_limit
from gossamer.ops.diagnosis.rules.latency import advice, costliest, culprit
from gossamer.ops.diagnosis.server_view import RECENT_S, Server, command_text, duration
from gossamer.ops.diagnosis.steps import PREVENT, SAVE, Step
from gossamer.ops.diagnosis.waits import STALL_US, Waits
from gossamer.ops.diagnosis.window import Window
from gossamer.ops.sampling.client_list import clients_of
from gossamer.ops.sampling.local_host import RESERVED_FILES
from gossamer.ops.sampling.samples import PRIMARY, SLOW, UNKNOWN, NodeSample, Sample

DOWN: Final = Kind("down", "A server accepts no connection, or does not answer.")
LOGIN: Final = Kind("login", "A server refuses the monitor's login, or the TLS handshake fails.")
SLOW_ANSWERS: Final = Kind("slow-answers", "A server accepts connections, but takes seconds to answer.")
BUSY_SCRIPT: Final = Kind("busy-script", "A script or a function blocks the server.")
LOADING: Final = Kind("loading", "The server is loading its data.")
PAUSED: Final = Kind(
    "paused",
    "`CLIENT PAUSE` holds commands back. In `stat`, a pause of all commands looks like a server that is `down`.",
)

FULL: Final = "max number of clients"
PROTECTED: Final = "DENIED "
PAUSE_SAMPLES: Final = 3  # a planned failover pauses the clients for a moment
PAUSE_S: Final = 2
AFTER_STOP: Final = Step(
    "If you have killed it and it has a replica, run the doctor there before you start it"
)
CHECK_PROCESS: Final = Step("Check on its host whether the process is stopped, swaps, or runs a long command")
COUNT_CONNECTIONS: Final = Step(
    "On its host, count the connections by address with ss -tn, and restart the client that has most"
)
UNSAVED: Final = "the writes that are neither on its disk nor on a replica"
STOP: Final = "kill the server with its automatic restart off"


def refuses_everyone(node: NodeSample) -> bool:
    """Whether a server has answered INFO with an error that every client gets."""
    return node.problem.startswith(("BUSY ", PROTECTED)) or FULL in node.problem


def refusal_alert(node: NodeSample) -> Finding | None:
    """The alert for a server that answers INFO with an error that every client gets."""
    problem, address = printable(node.problem), node.address
    if problem.startswith("BUSY "):
        kill = next((name for name in ("SCRIPT", "FUNCTION") if f"{name} KILL" in problem), "")
        steps = [Step("Wait for the module's command to end")]
        if kill:
            steps = [
                Step(
                    "Abort the script; the slow log then names its client", cli_command(address, kill, "KILL")
                ),
                Step("If that is refused because it has written, wait for it to end, which keeps all data"),
                # The command is part of the text, so that nobody types it after SCRIPT KILL has succeeded.
                Step(
                    "If it never ends, turn automatic restarts off and stop the server with "
                    + cli_command(address, "SHUTDOWN", "NOSAVE"),
                    loses="the writes that are only in its memory",
                ),
                AFTER_STOP,
            ]
        return Finding(
            CRITICAL, BUSY_SCRIPT, Place.of(node), "A script blocks the server", f"Every command gets: {problem}",
            who={"SCRIPT": "EVAL, EVALSHA", "FUNCTION": "FCALL"}.get(kill, ""), steps=tuple(steps), explains=("BUSY",),
        )  # fmt: skip
    if FULL in problem:
        return Finding(
            CRITICAL, "rejected", Place.of(node), "The server accepts no more connections",
            f"It has reached maxclients, which a low ulimit -n lowers, and rejects this tool too: {problem}.",
            steps=(
                COUNT_CONNECTIONS,
                Step("Send CONFIG SET maxclients on a connection that is still open", is_alternative=True),
            ),
        )  # fmt: skip
    if problem.startswith("NOPERM "):
        return Finding(
            CRITICAL, LOGIN, Place.of(node), "The server refuses INFO to this user", f"{problem}. Its state is unknown.",
            steps=(Step("Log in as the user that this prints", file_command("acl", "doctor")),),
        )  # fmt: skip
    if problem.startswith("TLS: ") and "expired" not in problem:  # `certificates.py` reports those
        return Finding(
            CRITICAL, LOGIN, Place.of(node), "The TLS handshake fails",
            f"{problem}. The server is running; its state is unknown.",
            steps=(Step("Check --cacert, --cert and --sni, or the server's certificate if they have worked before"),),
        )  # fmt: skip
    if problem.startswith(PROTECTED):
        return Finding(
            CRITICAL, "protected-mode", Place.of(node), "The server refuses all clients on other hosts",
            "It has no password, so protected-mode accepts only local connections.", steps=PROTECTED_STEPS,
        )  # fmt: skip
    return None


def with_holders(alert: Finding, holders: str) -> Finding:
    """Names who holds the connections of a full server."""
    if not holders or COUNT_CONNECTIONS not in alert.steps:
        return alert
    step = Step(
        "Fix or restart the client that holds most connections: it leaks them, or its pool is too large"
    )
    steps = tuple(step if each == COUNT_CONNECTIONS else each for each in alert.steps)
    return replace(alert, who=printable(holders), steps=steps)


def with_file_limit(alert: Finding, process_id: int, files: int) -> Finding:
    """For a full server that has used up its open files. With the default maxclients, a leak is more likely."""
    if alert.kind != "rejected" or files >= DEFAULT_MAXCLIENTS:
        return alert
    return replace(
        alert,
        why=f"Its process may open only {number_of(files, 'file')} (ulimit -n), which limits maxclients to "
        f"{files - RESERVED_FILES}. It rejects this tool too.",
        steps=(
            *raising_file_limit(alert.where, process_id, DEFAULT_MAXCLIENTS),
            Step("Stop one of its clients for a moment, so that the next step gets a connection"),
            Step(
                "Raise maxclients",
                cli_command(alert.where, "CONFIG", "SET", "maxclients", DEFAULT_MAXCLIENTS),
            ),
        ),
    )


def cutting_off(node: NodeSample) -> Step:
    return Step(
        f"Stop the busiest clients of {node.address}, or cut them off with a firewall. Let it finish the requests "
        "that it has received, and run the doctor again"
    )


def has_timed_out(node: NodeSample) -> bool:
    return not node.fields and TIMED_OUT in node.problem


def as_pause(down: Finding) -> Finding:
    """The alert for a server that seemed to be down, but has turned out to be paused."""
    return Finding(
        CRITICAL, PAUSED, down.place, "All commands are paused",
        "The server runs, and refuses a malformed request, but holds valid ones back, as after CLIENT PAUSE.",
        down.since, is_lower_bound=True, explains=down.explains,
        steps=(
            Step("Stop the tool that has sent it, and wait for its timeout, because CLIENT UNPAUSE is held back too"),
            Step(f"If you cannot wait, {STOP}", loses=UNSAVED),
            AFTER_STOP,
        ),
    )  # fmt: skip


def with_cause_of_hang(alert: Finding, node: NodeSample, window: Window) -> Finding:
    """Adds to the alert for a server that timed out, or closed the connection, what may have caused that."""
    if alert.kind == "down" and "reset" in node.problem:
        return replace(
            alert,
            steps=(Step("Add --tls if the server requires TLS; otherwise check its log, and any proxy"),),
        )
    if alert.kind != "down" or not has_timed_out(node):
        return alert
    if node.sign_of_life == UNKNOWN:
        return replace(
            alert, why=f"{node.problem}. Other servers still have a link to it, so it may be running."
        )
    if node.state != SLOW:
        return replace(
            alert, why=f"{alert.why} It accepts no connection, so its host is down or a firewall drops the packets."
        )  # fmt: skip
    why = f"It accepts connections, so its process exists, but it has not answered for {node.silent_s:.0f} s."
    if "TLS" in node.problem:
        why = f"{node.problem}."
    who, steps = "", [CHECK_PROCESS]
    if answer := window.last_answers.get(node.address):
        then = Window()
        then.add(Sample(answer.at, nodes=[answer]))
        server = Server(then, answer)
        stalls = [each for each in Waits(server).blocking if each.duration_us >= STALL_US]
        if suspects := costliest(
            [each for each in stalls if server.our_time(each.at) > answer.at - RECENT_S]
        ):
            who, steps = printable(f"probably {culprit(suspects)}"), [advice(server, suspects[0].command)[0]]
    if node.is_hung:  # these precede the steps that replace it, because it may only be overloaded
        steps = [replace(step, phase=SAVE) for step in (cutting_off(node), CHECK_PROCESS)]
        return replace(alert, why=why, who=who, steps=tuple(steps))
    return replace(
        alert, kind=SLOW_ANSWERS, text="The server runs, but answers late", why=why, who=who, steps=tuple(steps)
    )  # fmt: skip


@server_rule(rank=100)
def loading(server: Server) -> Iterator[Finding]:
    """The rules for replication report a replica that loads its primary's data."""
    node = server.node
    if node.info.get("loading") != "1" or node.status.is_syncing:
        return
    done, left_s = node.number("loading_loaded_perc"), node.number("loading_eta_seconds")
    progress = f" It has read {done:.0f} %, and expects {left_s:.0f} s more." if done and left_s else ""
    began = server.number("loading_start_time")
    yield server.finding(
        CRITICAL if node.role == PRIMARY else WARNING, LOADING, "The server is loading its data",
        f"Until it is done, commands fail with LOADING.{progress}",
        [
            Step("Wait, because a restart would begin again"),
            Step("If the restart was not planned, read why in its log or the kernel's", phase=PREVENT),
        ],
        since=began and server.our_time(began), explains=["LOADING"], leads_to=["cut-off"],
    )  # fmt: skip


def ending_pause(server: Server) -> Step:
    """After the switch of a live copy, only the pause keeps the source from accepting writes that nobody copies."""
    was_paused = has_postponed(server.first) or server.first.info.get("paused_reason") == "client_pause"
    if server.successes("client|pause") > (0 if was_paused else 1):
        return Step(
            f"Leave the pause of {server.node.address} to the tool that keeps renewing it. If that is a live copy, "
            "point the clients at its target"
        )
    return Step(
        "Unless a failover, an upgrade or a switch to another system is under way, end the pause",
        server.cli("CLIENT", "UNPAUSE"), "the later writes if a live copy has already switched over",
    )  # fmt: skip


@server_rule(rank=110)
def paused(server: Server) -> Iterator[Finding]:
    """Only Valkey reports a pause. Elsewhere it shows in clients that wait in a command that does not block."""
    info, waiting = server.node.info, server.clients.postponed
    if info.get("master_failover_state") not in (None, "no-failover"):
        return
    latest = server.answers[-PAUSE_SAMPLES:]
    has_lasted = len(latest) == PAUSE_SAMPLES
    if "paused_reason" in info:
        if not has_lasted or any(each.info.get("paused_reason") != "client_pause" for each in latest):
            return
        why = f"CLIENT PAUSE is in effect for {duration(server.number('paused_timeout_milliseconds') / 1000)} more."
    else:
        was_sent = "cmdstat_client|pause" in info or "cmdstat_client" in info
        if not (was_sent and waiting and server.number("blocked_clients")):
            return
        if waiting[0].idle_s < PAUSE_S and not (has_lasted and all(map(has_postponed, latest[1:]))):
            return
        why = "Clients wait in commands that do not block by themselves, and the server has received CLIENT PAUSE."
    yield server.finding(
        CRITICAL if "paused_reason" in info and waiting else WARNING, PAUSED, "Writes are paused", why,
        [ending_pause(server)],
        who="; ".join(f"{command_text(each.command)} from {each.label} waits" for each in waiting),
        since=server.clients.at - waiting[0].idle_s if waiting else 0, is_lower_bound=True,
    )  # fmt: skip


def has_postponed(node: NodeSample) -> bool:
    return bool(node.number("blocked_clients") and clients_of(node).postponed)
