"""CLUSTER FAILOVER: a replica takes over from a working primary, and no write is lost.

    replica: MFSTART -> primary: pauses writes, sends its offset (PAUSED) -> replica: reaches that offset -> asks for
    votes with FORCE_ACK -> is the primary

FORCE asks for votes at once (the primary is unreachable), TAKEOVER claims the slots without any vote. Either
side gives up after `cluster-manual-failover-timeout`. A restarted primary does not pause until it knows that no other
replica has more data, nor at offset 0 before the replica has synchronized.
"""

from __future__ import annotations

from typing import Final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.base.event_log import LOG_WARNING
from gossamer.cluster import election, epochs, gossip, roles
from gossamer.cluster.core import Core, Election
from gossamer.cluster.nodes import Link, Node
from gossamer.cluster.wire import FORCE_ACK, MFSTART, NO_SLOTS, PAUSED, PING, Message

PAUSE_TIMES: Final = 2


def request(core: Core, how: bytes) -> None:
    """On the replica: CLUSTER FAILOVER. `how` is `force`, `takeover` or empty. Raises CommandError."""
    myself = core.state.myself
    primary = myself.primary
    if myself.is_primary():
        raise CommandError(b"ERR You should send CLUSTER FAILOVER to a replica")
    if primary is None:
        raise CommandError(b"ERR I'm a replica but my master is unknown to me")
    if how == b"takeover":
        take_over(core)
        return
    if core.backend.has_diverged():
        raise CommandError(b"ERR This replica has diverged from its primary, see INFO replication")
    if election.is_outside_group(core):
        raise CommandError(b"ERR This replica is not a member of its primary's quorum group")
    if not how and (primary.is_failed() or primary.link is None):
        raise CommandError(b"ERR Master is down or failed, please use CLUSTER FAILOVER FORCE")
    begin(core, how == b"force")


def on_primary_request(core: Core, message: Message, sender: Node) -> None:
    """On the replica: an MFSTART from its primary stands for CLUSTER FAILOVER (stepping_down.py)."""
    if sender is not core.state.myself.primary or core.backend.is_loading():
        return
    how = b""
    if message.message_flags & FORCE_ACK:
        how = b"force" if sender.slot_count > 0 or message.slots != NO_SLOTS else b"takeover"
    try:
        request(core, how)
    except CommandError as refusal:
        core.log(LOG_WARNING, b"Cannot take over at my primary's request: " + refusal.message)


def begin(core: Core, forced: bool) -> None:
    """On the replica: ask the primary to pause writes; with FORCE, begin without it."""
    roles.end_manual_failover(core)
    core.election = Election()
    core.manual.end_ms = core.now_ms + core.state.settings.manual_failover_ms
    core.failover_check_due = True
    primary = core.state.myself.primary
    assert primary is not None
    if forced:
        core.log(LOG_WARNING, b"Forced failover user request accepted.")
        core.manual.can_start = True
        return
    core.log(LOG_WARNING, b"Manual failover user request accepted.")
    if primary.link is not None:
        core.send(primary.link, core.new_message(MFSTART))


def take_over(core: Core) -> None:
    """CLUSTER FAILOVER TAKEOVER: replace the primary without a vote."""
    core.log(LOG_WARNING, b"Taking over the master (user request).")
    # Always a new epoch: if this node was a primary before, its old epoch is lower than its primary's.
    epochs.bump_without_consensus(core)
    election.replace_primary(core)


def on_start(core: Core, link: Link, sender: Node) -> None:
    """On the primary: pause writes at the request of a replica (MFSTART)."""
    if sender.primary is not core.state.myself:
        return
    roles.end_manual_failover(core)
    core.manual.end_ms = core.now_ms + core.state.settings.manual_failover_ms
    core.manual.replica = sender
    core.log(LOG_WARNING, b"Manual failover requested by replica %b." % sender.node_id)
    pause_if_confirmed(core)
    if not core.manual.is_paused:
        core.log(
            LOG_WARNING,
            b"The manual failover waits: this node has restarted, and a replica may have other data.",
        )
    gossip.send_heartbeat(core, link, PING)


def pause_if_confirmed(core: Core) -> None:
    """On the primary. A successor that has only this node's data would overwrite a replica that has more."""
    replica = core.manual.replica
    if replica is None or core.manual.is_paused:
        return
    if core.backend.confirm_data() and core.backend.can_catch_up(replica):
        core.manual.is_paused = True
        core.backend.pause_writes(core.now_ms + core.state.settings.manual_failover_ms * PAUSE_TIMES)


def read_offset(core: Core, message: Message, sender: Node) -> None:
    """On the replica: read the offset at which the primary has paused writes."""
    manual = core.manual
    if (
        manual.end_ms
        and manual.offset < 0
        and message.message_flags & PAUSED
        and core.state.myself.primary is sender
    ):
        manual.offset = message.offset
        core.failover_check_due = True
        text = b"Received replication offset for paused master manual failover: %d"
        core.log(LOG_WARNING, text % message.offset)


def advance(core: Core) -> None:
    """Abort a manual failover after its timeout, or allow it to start once the replica has caught up."""
    manual = core.manual
    if manual.end_ms and manual.end_ms < core.now_ms:
        core.log(LOG_WARNING, b"Manual failover timed out.")
        roles.end_manual_failover(core)
        return
    pause_if_confirmed(core)
    if manual.end_ms == 0 or manual.can_start or manual.offset < 0 or not core.state.myself.is_replica():
        return
    offset: i64 = core.backend.offset()
    if offset >= manual.offset:
        manual.can_start = True
        core.failover_check_due = True
        text = b"All master replication stream processed, manual failover can start."
        core.log(LOG_WARNING, text)
