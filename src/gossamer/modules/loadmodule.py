"""`loadmodule` lines in the configuration files of Redis Stack and Redis 8."""

from typing import Final

from gossamer.base.event_log import EventLog
from gossamer.config.config import Config

BUILT_IN_FILES: Final = frozenset(("rejson", "redisjson", "redisearch", "redisbloom", "redistimeseries"))


def accepts_loadmodule(config: Config, log: EventLog) -> bool:
    """Whether every line names a module that is built in. No file is opened."""
    is_accepted = True
    for _, _, words in config.modules:
        path, *arguments = [word.decode("utf-8", "replace") for word in words[1:]]
        if path.rpartition("/")[2].partition(".")[0].lower().removeprefix("lib") not in BUILT_IN_FILES:
            log.warning(f"Can't load module from {path}: native modules are not available")
            is_accepted = False
        elif not config.values["builtin-modules"]:
            log.warning(f"Can't load module from {path}: builtin-modules is off")
            is_accepted = False
        elif arguments:
            log.warning(
                f"Using the built-in module in place of {path}; ignoring its arguments: {' '.join(arguments)}"
            )
        else:
            log.notice(f"Using the built-in module in place of {path}")
    return is_accepted
