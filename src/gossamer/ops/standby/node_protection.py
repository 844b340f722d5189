"""What is known about the write protection of one node."""

from __future__ import annotations

from dataclasses import dataclass

from gossamer.ops.common.errors import ErrorCause


@dataclass(frozen=True)
class NodeProtection:
    is_protected: bool | None  # applications' writes are refused now, as observed; None: unknown
    problem: str = ""  # why it cannot be protected or unprotected, with the remedy; or why it is unknown
    restart_warning: str = ""  # why the present state would not survive a restart, with the remedy
    was_changed: bool = False  # this call had to change the node
    warnings: tuple[str, ...] = ()  # whole sentences about its logins, and about checks that it denies
    cause: ErrorCause | None = None  # of `problem`, if the node did not answer or refused a request
