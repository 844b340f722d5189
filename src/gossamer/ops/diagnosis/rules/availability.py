"""The rules for a server that answers but is loading or paused."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from gossamer.ops.common.errors import ErrorCause
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import Condition, RunDoctor, Task
from gossamer.ops.diagnosis.finding import CRITICAL, WARNING, Finding, Kind
from gossamer.ops.diagnosis.rule import server_rule
from gossamer.ops.diagnosis.server_view import Server, command_text, duration
from gossamer.ops.diagnosis.steps import PREVENT, Step
from gossamer.ops.sampling.client_list import clients_of
from gossamer.ops.sampling.samples import PRIMARY, NodeSample

LOGIN: Final = Kind(
    "login",
    "A server refuses the monitor's login, the TLS handshake fails, or the monitor cannot open connections.",
)
BUSY_SCRIPT: Final = Kind("busy-script", "A script or a function blocks the server.")
LOADING: Final = Kind("loading", "The server is loading its data.")
PAUSED: Final = Kind(
    "paused",
    "`CLIENT PAUSE` holds commands back. In `stat`, a pause of all commands looks like a server that is `down`.",
)

PAUSE_SAMPLES: Final = 3  # a planned failover pauses the clients for a moment
PAUSE_S: Final = 2
NO_SWITCH: Final = Condition(
    "no-switch", "Unless a failover, an upgrade or a switch to another system is under way"
)
CANNOT_WAIT: Final = Condition("cannot-wait", "If you cannot wait")
UNPLANNED: Final = Condition("unplanned-restart", "If the restart was not planned")
RUN_DOCTOR_ON_REPLICA: Final = Step(
    "Run the doctor on any replica before you start the server",
    RunDoctor(),
    condition=Condition("was-stopped", "If you have stopped it"),
)


def refuses_everyone(node: NodeSample) -> bool:
    """Whether a server has answered INFO with an error that every client gets."""
    return node.cause in (ErrorCause.BUSY, ErrorCause.PROTECTED, ErrorCause.FULL)


@server_rule(rank=100)
def loading(server: Server) -> Iterator[Finding]:
    """A server loads its own files. The rules for replication report a replica that loads its primary's data."""
    node = server.node
    if node.info.get("loading") != "1" or node.status.is_syncing:
        return
    why = "Until it is done, commands fail with LOADING."
    done, left_s = node.number("loading_loaded_perc"), node.number("loading_eta_seconds")
    if done and left_s:
        why += f" It has read {done:.0f} %, and expects {left_s:.0f} s more."
    began = server.number("loading_start_time")
    steps = [
        Step("Wait, because a restart would begin again", Task("await-loading", node.address)),
        Step(
            "Read why in its log or the kernel's",
            Task("read-log", node.address),
            phase=PREVENT,
            condition=UNPLANNED,
        ),
    ]
    yield server.finding(
        CRITICAL if node.role == PRIMARY else WARNING,
        LOADING,
        "The server is loading its data",
        why,
        steps,
        since=server.our_time(began) if began else 0,
        explains=["LOADING"],
        leads_to=[kinds.CUT_OFF],
    )


@server_rule(rank=110)
def paused(server: Server) -> Iterator[Finding]:
    """CLIENT PAUSE holds writes back, and no failover explains that."""
    info, waiting = server.node.info, server.clients.postponed
    if info.get("master_failover_state") not in (None, "no-failover"):
        return
    is_reported = "paused_reason" in info  # only by Valkey
    if is_reported and has_lasting_pause(server):
        why = f"CLIENT PAUSE is in effect for {duration(server.number('paused_timeout_milliseconds') / 1000)} more."
    elif not is_reported and seems_paused(server):
        why = "Clients wait in commands that do not block by themselves, and the server has received CLIENT PAUSE."
    else:
        return
    yield server.finding(
        CRITICAL if is_reported and waiting else WARNING,
        PAUSED,
        "Writes are paused",
        why,
        end_pause_steps(server),
        who="; ".join(f"{command_text(each.command)} from {each.label} waits" for each in waiting),
        since=server.clients.at - waiting[0].idle_s if waiting else 0,
        is_lower_bound=True,
    )


def has_lasting_pause(server: Server) -> bool:
    latest = server.answers[-PAUSE_SAMPLES:]
    return len(latest) == PAUSE_SAMPLES and all(
        each.info.get("paused_reason") == "client_pause" for each in latest
    )


def seems_paused(server: Server) -> bool:
    """Whether clients have waited for a while in commands that do not block, on a server that has got CLIENT PAUSE."""
    was_sent = "cmdstat_client|pause" in server.node.info or "cmdstat_client" in server.node.info
    if not (was_sent and has_postponed(server.node)):
        return False
    latest = server.answers[-PAUSE_SAMPLES:]
    has_lasted = len(latest) == PAUSE_SAMPLES and all(map(has_postponed, latest[1:]))
    return has_lasted or server.clients.postponed[0].idle_s >= PAUSE_S


def has_postponed(node: NodeSample) -> bool:
    return bool(node.number("blocked_clients") and clients_of(node).postponed)


def end_pause_steps(server: Server) -> list[Step]:
    """End a pause, unless a tool renews it: after the switch of a live copy, nobody would copy later writes."""
    address = server.node.address
    was_paused = has_postponed(server.first) or server.first.info.get("paused_reason") == "client_pause"
    if server.successes("client|pause") > (0 if was_paused else 1):
        return [
            Step(
                f"Leave the pause of {address} to the tool that keeps renewing it",
                Task("await-pause", address),
            ),
            Step(
                "Point the clients at its target",
                Task("point-clients", address),
                condition=Condition("live-copy", "If that tool is a live copy"),
            ),
        ]
    loses = "the later writes if a live copy has already switched over"
    return [Step("End the pause", server.cli("CLIENT", "UNPAUSE"), loses, condition=NO_SWITCH)]
