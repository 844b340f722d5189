"""Makes servers follow a new primary and save their roles, and reports the result."""

from __future__ import annotations

from collections.abc import Sequence

from gossamer.ops.cluster.plan import RESUME
from gossamer.ops.cluster.quorum_checks import quorum_of
from gossamer.ops.common import runtime
from gossamer.ops.common.client import Unreachable
from gossamer.ops.common.commands import cli_command
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.server_work import wait_for_work
from gossamer.ops.common.session import Session, Stop, stop_on
from gossamer.ops.common.system_nodes import InspectedServer
from gossamer.ops.common.targets import Address
from gossamer.ops.topology.promotion import address_for_peers


def attach_replicas(
    session: Session, primary: InspectedServer, others: list[InspectedServer], absent: Sequence[Address]
) -> None:
    """Make all others replicas of the new primary. Each saves its role at once, because a restart would undo it."""

    def are_linked() -> bool:
        return all(status_of(other).is_linked for other in others)

    for address in absent:
        report_absent(session, address, primary.address)
    with stop_on(Unreachable, prefix="[ERR] Not every server has saved its new role: ", suffix=RESUME):
        assign_roles(session, primary, others)
        if not wait_for_work(session, are_linked, [primary, *others], lambda: require_primary(primary)):
            raise Stop(f"[ERR] {primary} is the primary, but not all others have reached it: see their logs.")
        require_primary(primary)
    report_followers(session, others)


def assign_roles(session: Session, primary: InspectedServer, others: list[InspectedServer]) -> None:
    """Give each server its role. If one is unreachable, that is raised last, so that the others do not follow it."""
    failures = []
    # The former primary comes first, so that no two files describe a primary.
    for server in sorted([primary, *others], key=lambda each: each is primary or not each.is_primary):
        require_primary(primary)
        try:
            if server is not primary:
                send_replicaof(server, address_for_peers(primary))
            save_role(session, server)
        except Unreachable as error:
            failures.append(error)
    if failures:
        raise failures[0]


def require_primary(server: InspectedServer) -> None:
    """Raise Stop if the server that was promoted has lost that role."""
    if not status_of(server, "replication").is_primary:
        raise Stop(f"[ERR] {server} is not the primary any more{RESUME}")


def send_replicaof(server: InspectedServer, primary: Address) -> None:
    """Make a server follow a primary, unless it does so already or by itself."""
    status = status_of(server, "replication")
    if not status.quorum.is_self_electing and status.primary != primary:
        server.call("REPLICAOF", primary.host, primary.port)


def save_role(session: Session, server: InspectedServer) -> None:
    """Write the new role to the configuration file, if there is one, so that it survives a restart."""
    if not quorum_of(server).is_self_electing:  # such a server stores no role
        server.save_settings(session, "its new role at a restart")


def replicaof_command(session: Session, server: Address, primary: Address) -> str:
    """The command by which the user makes a server follow a primary, for use within a sentence."""
    return session.printer.quoted(cli_command(server, "REPLICAOF", primary.host, primary.port))


def replicaof_directive(primary: Address) -> str:
    """What the user adds to a file. A plain CONFIG REWRITE is unsafe on a protected standby: see `acl_saving.py`."""
    return f"`replicaof {primary.host} {primary.port}`"


def report_promotion(session: Session, primary: Address, started_s: float) -> None:
    session.print_line(f"[OK] {primary} is the primary, after {runtime.monotonic() - started_s:.1f} s.")


def report_followers(session: Session, replicas: Sequence[InspectedServer]) -> None:
    if replicas:
        verb = "follows" if len(replicas) == 1 else "follow"
        session.print_line(f"[OK] {server_names(replicas)} {verb} it.")


def report_absent(session: Session, address: Address, primary: Address) -> None:
    directive = replicaof_directive(primary)
    session.print_line(f"*** {address} does not answer: start it with {directive}, not as a primary.")
    session.print_line(
        "    If it comes back by itself, send it that as a command, and add it to its configuration file."
    )


def server_names(servers: Sequence[InspectedServer]) -> str:
    return ", ".join(map(str, servers))
