"""Signals that stop or steer a subcommand that runs for long."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager

from gossamer.ops.common import runtime


@contextmanager
def event_on(*signal_names: str) -> Iterator[threading.Event]:
    """An event that these signals set within the block."""
    event = runtime.new_signal_event()
    restore_handlers = runtime.handle_signals(signal_names, event.set)
    try:
        yield event
    finally:
        restore_handlers()
