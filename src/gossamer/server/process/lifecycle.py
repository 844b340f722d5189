"""The lifecycle of a server or Sentinel process: pid file, signals, crash report, shutdown, exit status.

Must not know what is served.
"""

from collections.abc import Callable
from typing import final

from gossamer.engine.cron import Cron
from gossamer.engine.engine import Engine
from gossamer.server.log import Log
from gossamer.server.loop import Loop
from gossamer.server.process.crash_report import CrashReport
from gossamer.server.process.process import Signals, remove_file, write_pid_file


@final
class Lifecycle:
    """Sets up and runs a process. `name` appears in the log; `on_stop` gets the name of a shutdown signal."""

    def __init__(
        self, name: str, engine: Engine, loop: Loop, cron: Cron, log: Log, on_stop: Callable[[str], None]
    ) -> None:
        self.name: str = name
        self.log: Log = log
        self.loop: Loop = loop
        self.is_flushing_log: bool = False
        log.own_queues()
        cron.tasks.append(self.on_cron)
        self.report: CrashReport = CrashReport(engine, log)
        self.report.follow_config()
        cron.tasks.append(self.report.on_cron)
        self.pid_file: bytes = engine.config.settings.pidfile
        if self.pid_file:
            problem = write_pid_file(self.pid_file)
            if problem:
                log.warning(f"Failed to write PID file: {problem}")
        self.signals: Signals = Signals(on_stop)
        loop.add(self.signals.descriptor, self.signals)

    def on_cron(self, now_ms: int) -> None:
        if not self.is_flushing_log and self.flush_log() > 0:
            self.loop.add_timer(1, self.flush_log)

    def flush_log(self) -> int:
        """A timer that runs for as long as the log's reader takes queued lines."""
        self.is_flushing_log = self.log.flush()
        return 1 if self.is_flushing_log else -1

    def run(self, serve: Callable[[], None], explain: Callable[[Exception], str]) -> int:
        """Serve until stopped, and return the exit status.

        `explain` returns the reason for an expected failure, or empty for a bug, whose traceback is logged.
        """
        status = 0
        last_line = f"{self.name} is now ready to exit, bye bye..."
        try:
            serve()
        except Exception as error:
            status = 1
            last_line = explain(error)
            if not last_line:
                self.log_bug()
        finally:
            self.signals.close()
            self.report.release_log()
            if self.pid_file:
                self.log.notice("Removing the pid file.")
                remove_file(self.pid_file)
        if last_line:
            self.log.warning(last_line)
        return status

    def log_bug(self) -> None:
        """Log the current exception and the running command."""
        import traceback

        self.log.warning(f"{self.name} ends because of a bug:")
        for line in [*traceback.format_exc().splitlines(), *self.report.crash_context()]:
            self.log.warning(line)
