"""The states of a primary that has restarted: what each forbids, why, and which events end it.

Owns the table. safe_start.py raises the events and applies the restrictions. An event that a state does not list leaves
it unchanged. A server begins in `serving`.
"""

from __future__ import annotations

from typing import Final, final

from mypy_extensions import i64

# Restrictions.
DELAYS_WRITES: Final = 1
REFUSES_WRITES: Final = 2
DELAYS_SYNCS: Final = 4
STEPS_DOWN: Final = (
    8  # it refuses syncs, and has a replica promoted: by the cluster, or by failing Sentinel's PING
)
KEEPS_CLUSTER_DOWN: Final = 16
KEEPS_SLOTS: Final = 32  # neither a slot move nor a manual failover may pass its data on

# Events.
GUARDED_START: Final = "it has loaded its data, with safe-start-guard"
CLUSTER_START: Final = "it has loaded its data, as a cluster node that had replicas"
REPORT_MISSING: Final = "the usual delay is over, but a replica that may have more data has not reported"
WAIT_OVER: Final = "it may accept writes"
REPLICA_AHEAD: Final = "a replica has more data, and no client has written here"
REPLICA_GONE: Final = "no replica with more data retries its sync any longer"
CONFIRMED: Final = "all former replicas have reported, or their time is over"
WRITTEN: Final = "a client has written"
DECISION: Final = "an operator, a role change or a quorum has ended the guard"


@final
class StartState:
    """One row of the table. `shown_as` and `reason` are INFO's safe_start_state and safe_start_reason."""

    def __init__(self, restrictions: i64, shown_as: bytes, reason: str, transitions: dict[str, str]) -> None:
        self.restrictions: i64 = restrictions
        self.shown_as: bytes = shown_as
        self.reason: str = reason
        self.transitions: dict[str, str] = transitions


STATES: Final = {
    "serving": StartState(
        restrictions=0,
        shown_as=b"serving",
        reason="",
        transitions={
            GUARDED_START: "delaying",
            CLUSTER_START: "rejoining",
            REPLICA_AHEAD: "outdated",
            DECISION: "decided",
        },
    ),
    # With safe-start-guard, during safe-start-delay.
    "delaying": StartState(
        restrictions=DELAYS_WRITES | DELAYS_SYNCS | KEEPS_SLOTS,
        shown_as=b"waiting",
        reason="writes wait while the replicas report what they hold",
        transitions={
            REPORT_MISSING: "empty",
            WAIT_OVER: "unconfirmed",
            REPLICA_AHEAD: "outdated",
            DECISION: "decided",
        },
    ),
    # With safe-start-guard, after the delay: it may have lost its disk.
    "empty": StartState(
        restrictions=REFUSES_WRITES | DELAYS_SYNCS | KEEPS_SLOTS,
        shown_as=b"waiting",
        reason="this server started empty and refuses writes until its replicas have reported",
        transitions={WAIT_OVER: "unconfirmed", REPLICA_AHEAD: "outdated", DECISION: "decided"},
    ),
    # A cluster node during the two seconds for which every restarted primary is down, as in Redis.
    "rejoining": StartState(
        restrictions=KEEPS_CLUSTER_DOWN | KEEPS_SLOTS,
        shown_as=b"serving",
        reason="",
        transitions={
            REPORT_MISSING: "awaiting",
            WAIT_OVER: "unconfirmed",
            REPLICA_AHEAD: "outdated",
            CONFIRMED: "serving",
            DECISION: "decided",
        },
    ),
    # A cluster node whose replica runs, but still loads its data or cannot log in.
    "awaiting": StartState(
        restrictions=KEEPS_CLUSTER_DOWN | KEEPS_SLOTS,
        shown_as=b"waiting",
        reason="this shard stays down for a replica that may have more data: while it loads, else up to a minute",
        transitions={
            WAIT_OVER: "unconfirmed",
            REPLICA_AHEAD: "outdated",
            CONFIRMED: "serving",
            DECISION: "decided",
        },
    ),
    # A cluster node that serves while a former replica is absent.
    "unconfirmed": StartState(
        restrictions=KEEPS_SLOTS,
        shown_as=b"serving",
        reason="",
        transitions={
            REPLICA_AHEAD: "outdated",
            CONFIRMED: "serving",
            WRITTEN: "serving",
            DECISION: "decided",
        },
    ),
    "outdated": StartState(
        restrictions=REFUSES_WRITES | STEPS_DOWN | KEEPS_SLOTS,
        shown_as=b"outdated",
        reason="a replica has data that this server lacks and must be promoted",
        transitions={REPLICA_GONE: "unconfirmed", DECISION: "decided"},
    ),
    "decided": StartState(restrictions=0, shown_as=b"serving", reason="", transitions={}),
}
