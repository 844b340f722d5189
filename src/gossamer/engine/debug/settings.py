"""Test switches set by DEBUG; each subsystem reads its own."""

from typing import final

from mypy_extensions import i64


@final
class DebugSettings:
    """The switches that DEBUG sets. The defaults give normal behavior."""

    def __init__(self) -> None:
        self.active_expire: bool = True  # SET-ACTIVE-EXPIRE
        self.cron_paused: bool = False  # PAUSE-CRON
        self.aof_flush_sleep_us: i64 = 0  # AOF-FLUSH-SLEEP
        self.leaked: list[bytes] = []  # LEAK
        self.noscript_lifted: bool = False  # SET-DISABLE-DENY-SCRIPTS
        self.stops_after_fork: bool = False  # PAUSE-AFTER-FORK
