"""The requests that the source of an atomic migration sends to its target: whether they run, and how.

They pass none of the gates of engine/admission.py. Must not know the steps of a migration (slot_jobs.py).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from gossamer.commands.table import DENYOOM, Command
from gossamer.engine.client import Client
from gossamer.engine.gates import GATE_MEMORY

if TYPE_CHECKING:
    from gossamer.engine.engine import Engine


def has_memory(engine: Engine, command: Command) -> bool:
    """Evict before a command that adds to the memory; False if that stays above `maxmemory`."""
    if engine.gates.closed & GATE_MEMORY and command.flags & DENYOOM:
        return engine.doors.hooks.free_memory()
    return True


def run(engine: Engine, client: Client, argv: list[bytes]) -> None:
    """Run a write, for which no key has expired."""
    state = engine.state
    before = (state.expires_now, state.hides_expired, state.expiry_paused)
    state.expires_now = state.hides_expired = state.expiry_paused = False  # the source says what expires
    try:
        engine.process(client, argv)
    finally:
        state.expires_now, state.hides_expired, state.expiry_paused = before
