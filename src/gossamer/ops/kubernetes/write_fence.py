"""Makes a primary under Sentinels refuse writes while they may be replacing it.

Without this, a primary that is cut off acknowledges writes until the partition ends, and then loses all of them.
"""

from __future__ import annotations

from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.client import text_of
from gossamer.ops.common.replication import ReplicationStatus
from gossamer.ops.common.reports import settings_in
from gossamer.ops.kubernetes.release import log
from gossamer.ops.kubernetes.supervisor import Supervisor

SILENT_S: Final = 2  # replicas and Sentinels each send something every second
PROMOTION_S: Final = 10.0  # the Sentinels agree on a new primary within this time
FENCE: Final = {"min-replicas-to-write": "1000", "min-replicas-max-lag": "1"}


def pinging_sentinels(client_list: str) -> int:
    """How many Sentinels have just sent a command, according to CLIENT LIST."""
    clients = (dict(field.partition("=")[::2] for field in line.split()) for line in client_list.splitlines())
    names = {client["name"] for client in clients if int(client["idle"]) <= SILENT_S}
    return sum(name.startswith("sentinel-") and name.endswith("-cmd") for name in names)


class WriteFence:
    """Sets `min-replicas-to-write`, which refuses writes but not the Sentinels' commands."""

    def __init__(self, server: Supervisor) -> None:
        self.server = server
        self.replica_s = -PROMOTION_S  # when the server was last a replica
        self.replaced: dict[str, str] = {}  # the configured values, while the fence is set

    def update(self, status: ReplicationStatus) -> None:
        reason = self.reason(status)
        if reason and not self.replaced:
            settings = settings_in(self.server.call("CONFIG", "GET", *FENCE), self.server.local)
            configured = {name: settings[name] for name in FENCE}
            self.set(FENCE)
            self.replaced = configured
            log(f"refusing writes: a replica is silent, and {reason}")
        elif self.replaced and not reason:
            self.set(self.replaced)
            self.replaced = {}
            log("no longer refusing writes")

    def set(self, settings: dict[str, str]) -> None:
        self.server.call("CONFIG", "SET", *(word for pair in settings.items() for word in pair))

    def reason(self, status: ReplicationStatus) -> str:
        """Why a replica may be taking over; empty if none can be."""
        server, release = self.server, self.server.release
        if not status.is_primary:
            self.replica_s = runtime.monotonic()
        if status.quorum.state or runtime.monotonic() - self.replica_s < PROMOTION_S:
            return ""
        replicas = {address.host for address in release.server_addresses()} - {server.pod.name}
        if all(status.replica_lags_s.get(name, SILENT_S) < SILENT_S for name in replicas):
            return ""
        views = server.observer.sentinels()
        named = server.observer.primary_in(views)
        if named == server.pod.name:
            return ""
        if named or any(view.primary != server.pod.name for view in views):
            return "the Sentinels name another primary"
        # The Sentinels' own connections show that they hear this server even if DNS has stale addresses for them.
        pinging = pinging_sentinels(text_of(server.call("CLIENT", "LIST", "TYPE", "normal")))
        return "" if 2 * pinging > release.number("sentinels") else "so is a majority of the Sentinels"
