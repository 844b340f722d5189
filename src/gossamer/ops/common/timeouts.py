"""Remembers the addresses that timed out, so that a tool does not wait for them again and again.

Servers report addresses that may be unreachable from here: the replicas of a managed service often are. This is only
for servers that a tool can do without. One that it needs is always asked.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.channel import TIMED_OUT, Unreachable
from gossamer.ops.common.errors import TIMEOUTS, ErrorCause
from gossamer.ops.common.targets import Access, Address

SKIP_S: Final = 100.0


def has_timed_out(address: Address, access: Access) -> bool:
    return address in access.timed_out and runtime.monotonic() < access.timed_out[address]


@contextmanager
def unless_timed_out(address: Address, access: Access) -> Iterator[None]:
    """Record a timeout within the block. Raises Unreachable at once if the address timed out recently."""
    if has_timed_out(address, access):
        raise Unreachable(address, TIMED_OUT, cause=ErrorCause.TIMED_OUT)
    try:
        yield
    except Unreachable as error:
        if error.cause in TIMEOUTS:
            access.timed_out[address] = runtime.monotonic() + SKIP_S
        raise
