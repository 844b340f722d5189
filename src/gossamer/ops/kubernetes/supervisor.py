"""The lifecycle of a server or Sentinel pod: wait until it is safe to start, start, monitor, and drain before a stop.

To drain is to hand the pod's role over to its peers. Owns the child process (the server or Sentinel), the connection
to it, and its ACL users. Subclasses make the decisions.
"""

from __future__ import annotations

import subprocess
import sys
import threading
import traceback
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.client import Connection, Refused, Reply, Unreachable, Word
from gossamer.ops.common.guard import check_change
from gossamer.ops.common.parallel import in_parallel
from gossamer.ops.common.stalls import StatusLog
from gossamer.ops.common.system_nodes import resolved
from gossamer.ops.common.targets import Address
from gossamer.ops.common.waiting import attempts
from gossamer.ops.common.whole_file import WholeFile
from gossamer.ops.kubernetes.config_files import Directive, listening
from gossamer.ops.kubernetes.credentials import Credentials, Users, apply_users
from gossamer.ops.kubernetes.decisions import RUNNING, STOPPING, WAITING
from gossamer.ops.kubernetes.peers import Observer
from gossamer.ops.kubernetes.release import Pods, Release, ReleaseError, connect, log
from gossamer.ops.kubernetes.status import Status, serve_status
from gossamer.resp.reply_reader import ErrorReply

TICK_S: Final = 1.0
FILES_EVERY_S: Final = 3.0
NEGOTIATE_EVERY_S: Final = 15.0  # how often an unready pod tries its passwords on every peer
LINGER_S: Final = 3.0  # pods that are deleted together get their signals within this time
SIGNAL_EVERY_S: Final = 20.0  # a server that could not save, as on a full volume, runs until the next signal


class NotReadyToStart(Exception):
    """The pod must not start its child now; the text says why."""


@dataclass(frozen=True)
class Pod:
    """The options of one pod."""

    name: str  # its DNS name
    ip: str
    data_directory: Path
    stop_within_s: float
    node: str = ""
    run_directory: Path = Path()  # this and the rest are a server's
    maxmemory_bytes: int = 0
    role_label: str = ""


class Supervisor:
    """The main process of a pod."""

    config_name: str  # the child's file in the ConfigMap

    def __init__(self, release: Release, pod: Pod, pods: Pods, stop: threading.Event) -> None:
        if pods.ordinal(pod.name) < 0:
            raise ReleaseError(f"the pod's name {pod.name} does not match {pods.pattern}")
        self.release = release
        self.pod = pod
        self.pods = pods
        self.stop = stop
        self.local = Address(pod.ip, pods.port)
        self.credentials = Credentials(release)
        self.observer = Observer(self.credentials)
        self.status = Status(pod.name, pod.node)
        self.connection: Connection | None = None
        self.users: Users = {}  # the ACL users that the child has now
        self.password = ""  # the password with which the child logs in to its peers
        self.has_started = False  # the child has accepted its configuration, and has loaded its data
        self.defers_users = False  # if set, the applications' users are added only once the child runs
        self.certificate = b""
        self.template = ""  # the directives from the ConfigMap, as the child has them
        self.working_config = pod.data_directory / f".{release.topology}-{self.config_name}"
        self.files_read_s = 0.0
        self.negotiated_s = runtime.monotonic()
        self.log_problem = StatusLog(log)
        self.child: subprocess.Popen[bytes]

    def prepare(self) -> list[str]:
        """Write the configuration, and return the arguments of `gossamer`. Raises NotReadyToStart."""
        raise NotImplementedError

    def check(self) -> str:
        """Check the running child. Returns why the pod is not ready."""
        raise NotImplementedError

    def use_password(self, password: str) -> None:
        raise NotImplementedError

    def use_new_certificate(self) -> None:
        raise NotImplementedError

    def follow_configuration(self) -> None:
        """Apply the directives that change without a restart."""

    def kept_users(self) -> Users:
        """The users that the child has from before its start, whatever its file says."""
        return {}

    def drain(self, end_s: float) -> None:
        """Do what must precede the child's shutdown; nothing, for a server without peers."""

    def run(self) -> int:
        serve_status(self.status, self.pod.ip, self.release.status_port)
        while (status := self.supervise()) == 1 and not self.has_started and not self.stop.is_set():
            if not self.defers_users and len(self.users) > 2:
                log("starting again without auth.users, in case one has an invalid rule; the others follow")
                self.defers_users = True
            elif not self.status.is_config_rejected and self.has_other_config():
                log(f"starting again with the last {self.config_name} that worked")
                self.status.is_config_rejected, self.defers_users = True, False
            else:
                break
            self.status.phase = WAITING
        return status

    def supervise(self) -> int:
        """Run the child until it ends, and return its exit status."""
        try:
            if not self.start():
                log(f"stopped before the server could start: {self.status.unready}")
                return 0
        except ReleaseError as error:
            log(str(error))
            return 1
        log_readiness = StatusLog(log)
        while self.child.poll() is None and not self.stop.wait(TICK_S):
            try:
                if runtime.monotonic() - self.files_read_s > FILES_EVERY_S:
                    self.follow_files()
                self.status.unready = self.check() or self.rollout_problem()
            except (Unreachable, Refused, ReleaseError) as error:
                if not (isinstance(error, Refused) and error.code() == "BUSY"):
                    self.status.unready = str(error)
            except Exception:  # keep running: if this process exits, the server is killed
                self.log_problem(traceback.format_exc())
            unready = self.status.unready
            log_readiness(f"not ready: {unready}" if unready else "ready", is_problem=bool(unready))
        if self.child.poll() is None:
            self.status.phase = STOPPING
            try:
                self.drain(runtime.monotonic() + self.pod.stop_within_s)
            except (Unreachable, Refused, ReleaseError) as error:
                log(f"stopping without a handover: {error}")
            except Exception:
                log(f"stopping without a handover: {traceback.format_exc()}")
        while self.child.poll() is None:
            self.child.terminate()
            with suppress(subprocess.TimeoutExpired):
                self.child.wait(SIGNAL_EVERY_S)
        status = self.child.wait()
        return 128 - status if status < 0 else status

    def start(self) -> bool:
        """Wait until it is safe, then start the child. False if the pod is stopped first."""
        log_reason = StatusLog(log)
        while True:
            try:
                self.check_address()
                if problem := self.credentials.negotiate(self.peers()):
                    raise NotReadyToStart(problem)
                self.spawn()
                return True
            except NotReadyToStart as reason:
                self.status.unready = str(reason)
                log_reason(f"waiting: {reason}")
            if self.stop.wait(TICK_S):
                return False

    def spawn(self) -> None:
        check_change(f"start the server of {self.pod.name}")
        self.users, self.password = self.wanted_users(), self.credentials.outgoing
        kept = self.kept_users()
        if self.defers_users:
            self.users = kept | {name: self.users[name] for name in ("default", self.release.user)}
        self.certificate = self.release.certificate()
        earlier = self.read_working_config() if self.status.is_config_rejected else None
        self.template = self.release.config_text(self.config_name) if earlier is None else earlier
        self.child = subprocess.Popen([sys.executable, "-m", "gossamer", *self.prepare()])
        self.users |= kept  # so that what has changed since is applied by commands too
        self.status.answered_s = runtime.monotonic()
        self.status.phase = RUNNING

    def read_working_config(self) -> str | None:
        """The last directives from the ConfigMap with which the child has started on this volume."""
        try:
            return self.working_config.read_bytes().decode("utf-8", "surrogateescape")
        except FileNotFoundError:
            return None

    def has_other_config(self) -> bool:
        return self.read_working_config() not in (None, self.template)

    def rollout_problem(self) -> str:
        """Stops the rollout of an invalid configuration at its first pod, which has the highest ordinal.

        The others get that configuration too when they are evicted or restart. They must keep serving.
        """
        count = self.release.number("servers" if self.pods is self.release.servers else "sentinels")
        if self.status.is_config_rejected and self.pods.ordinal(self.pod.name) >= count - 1:
            return f"the start with the new {self.config_name} has failed: correct it, or roll back"
        return ""

    def common_directives(self) -> list[Directive]:
        """The directives that the pod sets for a server and a Sentinel alike."""
        return [
            ("dir", str(self.pod.data_directory)),
            *listening(self.local.port, self.release.tls()),
            *(("user", name, *rules) for name, rules in self.users.items()),
        ]

    def wanted_users(self) -> Users:
        return self.credentials.users(self.pods is self.release.sentinels, self.users)

    def peers(self) -> list[Address]:
        all_addresses = self.release.server_addresses() + self.release.sentinel_addresses()
        return [address for address in all_addresses if address.host != self.pod.name]

    def check_address(self) -> None:
        """Raise NotReadyToStart while a peer's DNS name resolves to this pod's address.

        That is a cached entry of a deleted pod, and others would mistake this pod for that peer.
        """
        siblings = [peer for peer in self.peers() if peer.port == self.local.port]
        for peer, found in zip(siblings, in_parallel(lambda a: resolved(a.host), siblings), strict=True):
            if self.pod.ip in found:
                raise NotReadyToStart(f"DNS still gives this pod's address for {peer.host}")

    def follow_files(self) -> None:
        """Apply changes of the Secrets and of the users. If they are not usable, the child keeps what it has."""
        reply = self.call("PING")
        self.has_started |= not (isinstance(reply, ErrorReply) and reply.code() == b"LOADING")
        self.files_read_s = runtime.monotonic()
        assert self.connection is not None
        try:
            problem = apply_users(self.connection, self.users, self.wanted_users())
            is_due = self.status.unready and runtime.monotonic() - self.negotiated_s > NEGOTIATE_EVERY_S
            if is_due or not self.credentials.is_current():
                problem = self.credentials.negotiate(self.peers()) or problem
                self.negotiated_s = runtime.monotonic()
            if self.password != self.credentials.outgoing:
                self.use_password(self.credentials.outgoing)
                self.password = self.credentials.outgoing
                log("logging in to the peers with another password")
            if self.certificate != self.release.certificate():
                self.use_new_certificate()
            self.follow_configuration()
            if self.has_started and self.read_working_config() != self.template:
                write_private(self.working_config, self.template)
            self.log_problem(problem or self.credentials.lacking)
        except (ReleaseError, Refused, OSError) as error:
            self.log_problem(f"a change is not applied: {error}")

    def open(self) -> Connection:
        if self.connection is None:
            self.connection = connect(self.local, self.release.access(self.password))
        return self.connection

    def call(self, *words: Word) -> Reply:
        """Send a request to the child. Retries on a new connection, since a Sentinel may close all connections."""
        was_connected = self.connection is not None
        try:
            connection = self.open()
            connection.send(words)
            reply = connection.receive()
        except Unreachable:
            self.connection = None
            if was_connected:
                return self.call(*words)
            raise
        self.status.answered_s = runtime.monotonic()
        if isinstance(reply, ErrorReply) and words[0] != "PING":
            raise Refused(self.local, reply)
        return reply

    def linger(self, primary: Address, end_s: float) -> None:
        """Wait while the primary is stopping too: it needs its replicas and Sentinels until its last write."""
        for _ in attempts(end_s - runtime.monotonic(), TICK_S / 2):
            peer = self.observer.pod(primary)
            if peer is None or peer.phase != STOPPING or peer.name == self.pod.name:
                return


def write_private(path: Path, text: str) -> None:
    with WholeFile(path, 0o600) as file:
        file.write(text.encode("utf-8", "surrogateescape"))
