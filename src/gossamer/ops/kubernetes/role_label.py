"""Keeps a pod's label equal to its server's role. The Services for the primary and the replicas select by it.

This runs in its own thread, so a slow API does not delay the pod's checks, and a slow peer does not delay the label.

Invariant: a pod labels itself as the primary only if a majority of the Sentinels names it. It then removes that label
from the other pods, since the old primary may be down or unable to reach the API.
"""

from __future__ import annotations

from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.client import Connection, Refused, Unreachable, text_of
from gossamer.ops.common.discovery import as_list
from gossamer.ops.common.stalls import StatusLog
from gossamer.ops.common.targets import Address
from gossamer.ops.kubernetes.api import Api, ApiError
from gossamer.ops.kubernetes.peers import Observer
from gossamer.ops.kubernetes.release import ReleaseError, connect, log
from gossamer.ops.kubernetes.supervisor import Pod

PRIMARY: Final = "primary"
REPLICA: Final = "replica"
POLL_S: Final = 0.25
RETRY_S: Final = 1.0
VERIFY_EVERY_S: Final = 10.0
ROUTING_S: Final = 3.0  # the time until Kubernetes stops routing new connections to a relabelled pod


def pod_name(dns_name: str) -> str:
    return dns_name.partition(".")[0]


class RoleLabel:
    """The label of one pod."""

    def __init__(self, observer: Observer, api: Api, pod: Pod, local: Address) -> None:
        self.observer = observer
        self.api = api
        self.name = pod.name
        self.key = pod.role_label
        self.local = local
        self.connection: Connection | None = None
        self.value: str | None = None  # as last read or written
        self.read_s = 0.0
        self.disconnect_s = 0.0  # when to close the clients' connections
        self.error = ""
        self.log_error = StatusLog(log)

    def problem(self) -> str:
        """Why the pod is not ready. Once the label is set, an API failure does not make the pod unready."""
        return "" if self.value else self.error or f"the label {self.key} is not set yet"

    def run(self) -> None:
        while True:
            try:
                self.update()
                self.error = ""
            except Exception as error:  # without this thread, the Services would not follow a failover
                self.error = str(error) if isinstance(error, ApiError | ReleaseError) else repr(error)
                runtime.sleep(RETRY_S)
            self.log_error(self.error)
            runtime.sleep(POLL_S)

    def call(self, *words: str) -> list[object]:
        """Send a command to the local server. Returns an empty list if it does not answer."""
        try:
            self.connection = self.connection or connect(self.local, self.observer.credentials.access())
            return as_list(self.connection.call(*words))
        except Unreachable:
            self.connection = None
        except Refused:
            pass  # a script is running
        return []

    def update(self) -> None:
        now_s = runtime.monotonic()
        if self.value is None or now_s - self.read_s > VERIFY_EVERY_S:
            self.value, self.read_s = self.api.label(pod_name(self.name), self.key), now_s
        reply = self.call("ROLE")
        role = text_of(reply[0]) if reply else ""
        if role == "slave" and self.value != REPLICA:
            self.disconnect_s = now_s + ROUTING_S if self.value == PRIMARY else self.disconnect_s
            self.set(REPLICA)
        elif role == "master" and self.value != PRIMARY:
            self.become_primary()
        if self.disconnect_s and now_s > self.disconnect_s:
            self.disconnect_s = 0.0
            if role == "slave":  # clients that came through the primary's Service would get READONLY forever
                self.call("CLIENT", "KILL", "TYPE", "normal")

    def set(self, value: str) -> None:
        self.api.set_label(pod_name(self.name), self.key, value)
        self.value = value
        log(f"labelled {self.key}={value}")

    def become_primary(self) -> None:
        views = self.observer.sentinels()
        if self.observer.primary_in(views) != self.name:
            return
        names = {address.host for address in self.observer.release.server_addresses()}
        names |= {name for view in views for name in view.replicas}
        # A replica outside the release has no pod, and the API refuses questions about its name.
        names = {name for name in names if self.observer.release.servers.ordinal(name) >= 0}
        for name in sorted(map(pod_name, names - {self.name})):
            if self.api.label(name, self.key) == PRIMARY:
                self.api.set_label(name, self.key, "")
        self.set(PRIMARY)
