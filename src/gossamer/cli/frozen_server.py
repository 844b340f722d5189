"""The temporary server in which `gossamer browse` holds a file or a backup.

    python -m gossamer.cli.frozen_server UNIX_MS [--directive value ...]

Its wall clock is frozen at the time of the snapshot, so no key or field expires and every TTL stays as it was.
"""

from __future__ import annotations

import gc
import signal
import sys

from gossamer.base.compat import REDIS_72
from gossamer.server.clock import FrozenWallClock
from gossamer.server.log import Log
from gossamer.server.main import read_configuration, set_up_process
from gossamer.server.server import Server


def main(unix_ms: int, directives: list[str]) -> int:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C is for the parent
    log = Log()
    config = read_configuration(directives, REDIS_72, log)
    if config is None:
        return 1
    set_up_process(config, log)
    server = Server(config, log, FrozenWallClock(unix_ms))
    server.listen()
    gc.disable()
    try:
        server.load(lambda: None)
        server.run()
    except Exception as error:
        print(error, file=sys.stderr)
        return 1
    finally:
        log.finish()
    return 0


if __name__ == "__main__":
    sys.exit(main(int(sys.argv[1]), sys.argv[2:]))
