"""The logging interface used below `server/`; `server/log.py` implements it."""

from typing import Final

from mypy_extensions import i64, mypyc_attr

LOG_DEBUG: Final = 0  # for debugging
LOG_VERBOSE: Final = 1  # rarely of interest
LOG_NOTICE: Final = 2  # of interest to an operator
LOG_WARNING: Final = 3  # needs an operator's attention


@mypyc_attr(allow_interpreted_subclasses=True)
class EventLog:
    """Discards every line. A real log overrides `write`, and `bug` to add detail."""

    def write(self, level: i64, text: str) -> None:
        """Log a line at one of the levels above."""

    def destination(self, level: i64) -> bytes | None:
        """Identifies where a line of this level would go now; None if it would be discarded."""
        return None

    def audit(self, level: i64, text: str, destination: bytes) -> None:
        """Log an audit line, which reaches `destination` even if the log's settings have changed since."""

    def bug(self, what: str, error: BaseException) -> None:
        """Log an unexpected exception and the activity in which it occurred."""
        self.warning(f"A bug in {what}: {error!r}")

    def debug(self, text: str) -> None:
        self.write(LOG_DEBUG, text)

    def verbose(self, text: str) -> None:
        self.write(LOG_VERBOSE, text)

    def notice(self, text: str) -> None:
        self.write(LOG_NOTICE, text)

    def warning(self, text: str) -> None:
        self.write(LOG_WARNING, text)
