"""The requests that make a server a primary. `tests/test_layers.py` forbids them outside this package.

Must not know which replica is the best (`successor.py`), or what the user has agreed to.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Final, Literal

from gossamer.ops.common import runtime
from gossamer.ops.common.client import Refused, Unreachable, Word, text_of
from gossamer.ops.common.errors import ErrorCause
from gossamer.ops.common.inquiries import ServerInfo
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.server_work import await_small_lag
from gossamer.ops.common.session import Session, Stop
from gossamer.ops.common.system_nodes import InspectedServer
from gossamer.ops.common.targets import Access, Address
from gossamer.ops.common.waiting import attempts, wait_for

MANUAL_FAILOVER_S: Final = 6.0  # cluster nodes give up a manual failover after 5 s
ONLINE_WITHIN_S: Final = 2.0  # a primary waits for the first acknowledgement, which is sent every second
CLOCK_PRECISION_S: Final = 0.01  # of a server's timeouts
GRACE_S: Final = 1.0  # for a server to notice that its FAILOVER has timed out


def promote_alone(replica: ServerInfo) -> None:
    """Promote a replica outside a cluster, without its primary.

    Unless a quorum has them, the writes that it lacks are lost.
    """
    replica.call("REPLICAOF", "NO", "ONE")


def call_extended(server: ServerInfo, words: Sequence[Word], extended: Sequence[Word] | None) -> None:
    """Send Gossamer's extended form of a request; the plain one if the release lacks that, or the user may not."""
    try:
        server.call(*(extended or words))
    except Refused as error:
        if not extended or error.code() not in ("ERR", "NOPERM"):
            raise
        server.call(*words)


def address_for_peers(server: InspectedServer) -> Address:
    """The address by which the other servers reach it. That of a group's member may not lead to it from here."""
    return status_of(server, "replication").quorum.own_address or server.address


def send_failover(primary: InspectedServer, words: list[Word]) -> None:
    """After a full sync, a replica's link is up a moment before its primary counts it as online. Raises Refused."""
    extended = [*words, "REWRITE"] if primary.is_gossamer() else None
    for _ in attempts(ONLINE_WITHIN_S):
        try:
            return call_extended(primary, words, extended)
        except Refused as error:
            if "replica is not online" not in error.text:
                raise
    call_extended(primary, words, extended)


def hand_over_directly(session: Session, primary: InspectedServer, successor: InspectedServer) -> None:
    """Send FAILOVER: the primary pauses writes until the successor has them all, and then follows it. Raises Stop."""
    await_small_lag(session, primary, successor)
    address, wait_s = address_for_peers(successor), session.options.wait_s
    words: list[Word] = ["FAILOVER", "TO", address.host, address.port, "TIMEOUT", int(wait_s * 1000)]
    deadline_s = runtime.monotonic() + wait_s - CLOCK_PRECISION_S
    try:
        send_failover(primary, words)
    except Refused as error:
        if error.is_denial() and not error.text.startswith("ERR FAILOVER "):  # the command's own errors
            reason = "that needs Redis 6.2 or later, and the right to send FAILOVER"
            raise Stop(f"[ERR] {primary} cannot hand over: {reason} ({error})") from None
        raise
    wait_for_handover(session, primary, successor.address)
    has_timed_out = runtime.monotonic() >= deadline_s
    if status_of(successor).is_primary:
        return
    if has_timed_out:
        raise Stop(f"[ERR] {successor} did not catch up within {wait_s:.0f} s: nothing has changed.")
    raise Stop(f"[ERR] {primary} has aborted the failover to {successor}: its log says why.")


def has_stopped(session: Session, address: Address, access: Access) -> bool:
    """Whether a server is known to have stopped. Only a refused direct connection shows that.

    A server that is silent may be slow, or in another part of the network.
    """
    try:
        session.connect(address, access.without_login()).close()
    except Unreachable as error:
        is_direct = bool(address.path) or not access.via
        return is_direct and error.cause is ErrorCause.REFUSED
    return False


def wait_for_handover(session: Session, primary: ServerInfo, successor: Address) -> None:
    """Wait until a FAILOVER has ended. Raises Stop.

    If the successor's process has ended, it is aborted: writes would stay paused, and that server could take over
    with the older data of its files. One that is only slow may have the request already, and become a second primary.
    """
    connection = primary.open()
    for _ in attempts(session.options.wait_s + GRACE_S):
        if not status_of(primary, "replication").is_handing_over:
            return
        if has_stopped(session, successor, connection.access):
            primary.call("FAILOVER", "ABORT")
            raise Stop(f"[ERR] {successor} has stopped, so {connection.address} stays the primary.")
    raise Stop(
        f"[ERR] {connection.address} still waits for {successor}, and its writes are paused. Stop {successor}, or "
        "repair its link. Then run the same command again."
    )


def force_quorum(session: Session, survivor: InspectedServer) -> str:
    """Send REPLCONF QUORUM FORCE. It is repeated only after an error reply, which means that it did not run."""
    for _ in attempts(session.options.wait_s):
        try:
            return text_of(survivor.call("REPLCONF", "QUORUM", "FORCE"))
        except Refused as error:
            if error.is_denial():
                raise
    raise Stop(f"[ERR] {survivor} is still fetching writes, and nothing was forced.")


def promote_in_cluster(replica: ServerInfo, mode: Literal["", "FORCE", "TAKEOVER"] = "") -> None:
    """Begin one attempt to promote a replica. Raises Refused. `ops/cluster/takeover.py` repeats it until all agree.

    By default, the primary pauses writes until the replica has them all, and the other primaries vote. FORCE does
    without the primary. TAKEOVER also does without the votes, and is complete when this returns.
    """
    replica.call("CLUSTER", "FAILOVER", *([mode] if mode else []))


def pause_writes(server: ServerInfo, pause_s: float) -> None:
    server.call("CLIENT", "PAUSE", int(1000 * pause_s), "WRITE")


def pause_until_replicated(
    primary: ServerInfo, replica_offsets: Callable[[], Iterable[int]], pause_s: float, limit_s: float
) -> bool:
    """Pause writes. Returns whether the replicas have them all within `limit_s`."""
    pause_writes(primary, pause_s)

    def have_all() -> bool:
        end = status_of(primary, "replication").offset
        return all(offset >= end for offset in replica_offsets())

    return wait_for(have_all, limit_s)
