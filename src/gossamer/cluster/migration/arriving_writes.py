"""Validates and runs the commands that the source of an atomic migration sends to the target.

They bypass the checks of engine/dispatch/admission.py. Must not know the steps of a migration
(migration/jobs.py).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from gossamer.base.crc16 import key_slot
from gossamer.commands.key_positions import find_keys
from gossamer.commands.table import DENYOOM, WRITE, Command
from gossamer.engine.client import Client
from gossamer.engine.server_flags import SERVER_MAXMEMORY

if TYPE_CHECKING:
    from gossamer.engine.engine import Engine

WITHOUT_KEYS: Final = frozenset((b"select", b"multi", b"exec", b"ping"))
SENT_AS_WRITES: Final = frozenset((b"pfcount", b"spublish"))


def is_allowed(client: Client, command: Command, argv: list[bytes], slots: frozenset[int]) -> bool:
    """Whether a request belongs to the migration of these slots."""
    name = command.full_name
    if len(argv) < abs(int(command.arity)) or name == b"migrate":
        return False
    if name == b"cluster|syncslots":
        return client.queued is None and argv[2].lower() != b"establish"
    if name == b"cluster|flushslot":
        return argv[2].isdigit() and len(argv[2]) <= 5 and int(argv[2]) in slots
    if not command.flags & WRITE and name not in SENT_AS_WRITES:
        return name in WITHOUT_KEYS
    references = find_keys(command, argv, True)
    for reference in references:
        if int(key_slot(argv[reference.position])) not in slots:
            return False
    return len(references) > 0


def has_memory(engine: Engine, command: Command) -> bool:
    """Evict keys before a command that may use memory; False if usage stays above `maxmemory`."""
    if engine.server_flags.bits & SERVER_MAXMEMORY and command.flags & DENYOOM:
        return engine.backends.hooks.free_memory()
    return True


def run(engine: Engine, client: Client, argv: list[bytes]) -> None:
    """Run a write with expiry disabled."""
    state = engine.state
    before = (state.expires_now, state.hides_expired, state.expiry_paused)
    # The source decides when keys expire.
    state.expires_now = state.hides_expired = state.expiry_paused = False
    try:
        engine.process(client, argv)
    finally:
        state.expires_now, state.hides_expired, state.expiry_paused = before
