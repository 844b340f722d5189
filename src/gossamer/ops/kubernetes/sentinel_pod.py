"""The pod of a Sentinel. Each start builds its sentinel.conf from the ConfigMap and the previous file's state."""

from __future__ import annotations

import threading
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.targets import Address
from gossamer.ops.common.waiting import attempts
from gossamer.ops.kubernetes.config_files import Directive, sentinel_file, sentinel_state
from gossamer.ops.kubernetes.decisions import first_primary
from gossamer.ops.kubernetes.peers import SentinelView
from gossamer.ops.kubernetes.release import Release, log, words_of
from gossamer.ops.kubernetes.supervisor import (
    LINGER_S,
    TICK_S,
    NotReadyToStart,
    Pod,
    Supervisor,
    write_private,
)

SLOT_S: Final = 15  # Sentinels reset or restart one at a time, each in its own time slot


class SentinelPod(Supervisor):
    """One of the Sentinels."""

    config_name = "sentinel.conf"

    def __init__(self, release: Release, pod: Pod, stop: threading.Event) -> None:
        super().__init__(release, pod, release.sentinels, stop)
        self.path = pod.data_directory / "sentinel.conf"
        self.status.has_files = bool(self.previous_file())
        self.started_s = runtime.monotonic()
        self.has_joined = False
        self.pruned_s = 0.0

    def previous_file(self) -> str:
        """Empty if the volume is a copy from another release: its file would make this one monitor the original."""
        text = self.path.read_text("utf-8", "surrogateescape") if self.path.exists() else ""
        for words in map(words_of, text.split("\n")):
            if words[:2] == ["sentinel", "announce-ip"] and not any(map(self.pods.has, words[2:])):
                self.log_problem(
                    f"this volume is a copy from {' '.join(words[2:])}: starting as a new Sentinel"
                )
                return ""
        return text

    def prepare(self) -> list[str]:
        group = self.release.group()
        primary, state = sentinel_state(self.previous_file(), group)
        if not primary:
            epoch, primary = self.find_primary()
            state = [("sentinel", "config-epoch", group, epoch), ("sentinel", "current-epoch", epoch)]
        own: list[Directive] = [
            *self.common_directives(),
            ("sentinel", "announce-ip", self.pod.name),
            ("sentinel", "sentinel-user", self.release.user),
            ("sentinel", "sentinel-pass", self.password),
            ("sentinel", "auth-user", group, self.release.user),
            ("sentinel", "auth-pass", group, self.password),
            *([self.qualified(word) for word in words] for words in state),
        ]
        write_private(self.path, sentinel_file(self.template, str(self.qualified(primary)), own))
        return ["sentinel", str(self.path)]

    def qualified(self, word: str | int) -> str | int:
        """Add the namespace to a pod's host name, which older files lack. Other words are unchanged."""
        return self.release.servers.qualified(self.pods.qualified(str(word)))

    def find_primary(self) -> tuple[int, str]:
        others = [peer for peer in self.peers() if peer.port == self.local.port]
        found = first_primary(
            [(view.epoch, view.primary) for view in self.observer.sentinels()],
            self.observer.servers(self.release.server_addresses()),
            self.observer.pods(others),
            runtime.monotonic() - self.started_s,
        )
        if found is None:
            raise NotReadyToStart("this volume is empty, and another Sentinel may know the primary")
        return found

    def view(self) -> SentinelView | None:
        return self.observer.sentinel(self.local)

    def check(self) -> str:
        self.call("PING")
        if not self.has_joined:  # checked only once: a Sentinel must stay ready while the primary is down
            view = self.view()
            if view is None or not view.is_primary_up():
                return "the primary is not reached yet"
            others = sum(
                other.reaches(self.pod.name) and view.reaches(other.address.host)
                for other in self.observer.sentinels()
            )
            if others < self.release.number("sentinels") // 2:
                return "not connected to a majority of the Sentinels yet"
            self.has_joined = True
        if self.is_own_slot() and runtime.monotonic() - self.pruned_s > SLOT_S:
            self.pruned_s = runtime.monotonic()
            self.prune()
        return ""

    def is_own_slot(self) -> bool:
        slot, into_s = divmod(runtime.unix_time(), SLOT_S)
        count = max(self.release.number("sentinels"), 1)
        return slot % count == self.pods.ordinal(self.pod.name) and into_s < SLOT_S / 3

    def prune(self) -> None:
        """Forget the pods that a scale-down has removed: a Sentinel that stays known counts towards the majority."""
        view = self.view()
        wanted = {peer.host for peer in self.peers()}
        if view is None or not all(map(view.reaches, wanted)):
            return
        known = view.replicas | view.sentinels
        if removed := [name for name, flags in known.items() if name not in wanted and "s_down" in flags]:
            self.call("SENTINEL", "RESET", self.release.group())
            log(f"forgot {', '.join(removed)}")

    def use_password(self, password: str) -> None:
        self.call("SENTINEL", "SET", self.release.group(), "auth-pass", password)
        self.call("SENTINEL", "CONFIG", "SET", "sentinel-pass", password)

    def use_new_certificate(self) -> None:
        """Restart the Sentinel, because it has no CONFIG SET."""
        view = self.view()
        if self.is_own_slot() and (view is None or not view.is_failing_over()):
            log("restarting for the renewed certificate")
            self.child.terminate()
            self.child.wait()
            self.spawn()

    def drain(self, end_s: float) -> None:
        runtime.sleep(LINGER_S)
        if (view := self.view()) is not None:
            self.linger(Address(view.primary), end_s)
        for _ in attempts(end_s - runtime.monotonic(), TICK_S / 2):
            if (view := self.view()) is None or not view.is_failing_over():
                return
