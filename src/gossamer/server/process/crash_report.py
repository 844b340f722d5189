"""The crash report (signal, running command, both stacks, version and mode), and a watchdog for long stalls.

A fatal signal runs two handlers. Python's faulthandler comes first: it is C, assumes nothing about the process's
state, and writes the Python stack. Ours then logs the rest as far as it can, in Python, on an alternate stack.
Finally the default action ends the process, with its core file and exit status.

faulthandler would wait for a full stream, or lose its output. So while the log is behind, it writes to the log's queue.
"""

import contextlib
import faulthandler
import os
import signal
import sys
from typing import Final

from gossamer import __version__
from gossamer.base import build
from gossamer.engine.clients.listing import client_line
from gossamer.engine.engine import Engine
from gossamer.server.log import Log
from gossamer.system.fatal_signals import FatalSignals, write_native_stack
from gossamer.system.kind import CAN_REMOVE_OPEN_FILES, system_name
from gossamer.system.log_output import has_room, open_output

REOPEN_MS: Final = 1000  # a log may be rotated


def replace_descriptor(old: int, new: int) -> int:
    """Move `new` to the number of `old`, unless that is -1; returns its number."""
    if old < 0:
        return new
    os.dup2(new, old, inheritable=False)
    os.close(new)
    return old


class CrashReport:
    """Crash and stall reports for one server process."""

    def __init__(self, engine: Engine, log: Log) -> None:
        self.engine = engine
        self.log = log
        self.descriptor = -1
        self.stream = (
            -1
        )  # the log, if it is a stream. A FIFO's reader would stop whenever no writer has it open.
        self.reopened_ms = 0
        self.last_iteration_ms = 0
        self.signals = FatalSignals(self.on_signal)

    # -- crashes ------------------------------------------------------------------------------------------

    def follow_config(self) -> None:
        """crash-log-enabled, now and whenever it changes."""
        self.engine.config.on_change("crash-log-enabled", self.configure)
        self.engine.config.on_change("watchdog-period", self.begin_watch)
        self.log.after_write = self.avoid_full_stream
        self.configure()

    def configure(self) -> None:
        self.reopen()  # the watchdog writes there too
        self.signals.configure(self.engine.config.settings.crash_log_enabled, self.descriptor)

    def reopen(self) -> None:
        """Point faulthandler's descriptor at the current log file."""
        with contextlib.suppress(OSError):  # the log cannot be opened now; keep the old descriptor
            opened = open_output(self.log.file())
            if self.log.output.inbox < 0:
                self.descriptor = replace_descriptor(self.descriptor, opened)
            else:
                self.stream = replace_descriptor(self.stream, opened)
        self.avoid_full_stream()

    def avoid_full_stream(self) -> None:
        queue = self.log.output
        if queue.inbox < 0 or queue.is_inherited():  # a child may have reused the descriptor's number
            return
        is_ready = self.stream >= 0 and not queue.is_behind() and has_room(self.stream)
        target = self.stream if is_ready else queue.inbox
        if self.descriptor < 0:
            self.descriptor = os.dup(target)
        else:
            os.dup2(target, self.descriptor, inheritable=False)

    def release_log(self) -> None:
        """The server has stopped. On Windows, an open log file can keep its directory from being removed."""
        if not CAN_REMOVE_OPEN_FILES and self.descriptor >= 0:
            faulthandler.cancel_dump_traceback_later()
            os.close(self.descriptor)
            self.descriptor = -1

    def on_signal(self, number: int) -> None:
        """The second handler."""
        self.log.warning(
            f"Gossamer {__version__} crashed by signal: {number} ({signal.Signals(number).name})"
        )
        for line in self.crash_context():
            self.log.warning(line)
        self.log.warning("Stack of the machine code (addr2line -f -e FILE OFFSET names a function):")
        inbox = self.log.output.inbox
        write_native_stack(inbox if inbox >= 0 else self.descriptor)
        self.log.warning(
            "End of the crash report. Please send all of it, from 'Fatal Python error' on, with what you did."
        )
        self.log.finish()

    def crash_context(self) -> list[str]:
        """Version, mode, and the running command and client. Arguments are omitted: they may be secret."""
        engine = self.engine
        lines = [
            f"version={__version__}, mode={build.mode()}, compat={engine.limits.compat.name}, "
            f"python={sys.version.split()[0]}, system={system_name()}, pid={os.getpid()}"
        ]
        client = engine.loop_state.running
        if client is None:
            return [*lines, "No command ran."]
        command = client.last_command
        lines.append(f"Command: {command.full_name.decode() if command is not None else 'none'}")
        with contextlib.suppress(Exception):
            lines.append(
                "Client: " + client_line(client, engine.loop_state.now_us).decode("utf-8", "replace").rstrip()
            )
        return lines

    # -- stalls -------------------------------------------------------------------------------------------

    def period_ms(self) -> int:
        """watchdog-period, at least two cron ticks; 0: off."""
        period = self.engine.config.settings.watchdog_period
        return max(period, 2000 // max(1, self.engine.config.settings.hz)) if period else 0

    def begin_watch(self) -> None:
        self.last_iteration_ms = int(self.engine.loop_state.now_us) // 1000
        self.watch()

    def watch(self) -> None:
        """Dump the stack if the next cron tick is late."""
        faulthandler.cancel_dump_traceback_later()
        period = self.period_ms()
        if period and self.descriptor >= 0:
            faulthandler.dump_traceback_later(period / 1000, file=self.descriptor)

    def on_cron(self, now_ms: int) -> None:
        if self.descriptor >= 0 and now_ms - self.reopened_ms >= REOPEN_MS:
            self.reopened_ms = now_ms
            self.reopen()
        self.avoid_full_stream()
        period = self.period_ms()
        if period:
            stalled_ms = now_ms - self.last_iteration_ms if self.last_iteration_ms else 0
            if stalled_ms > period:
                self.log.warning(
                    f"Watchdog: the server stood still for {stalled_ms} ms. What took so long is in SLOWLOG."
                )
            self.watch()
        self.last_iteration_ms = now_ms if period else 0
