"""Finds a server that already runs in a directory which `gossamer.open()` is about to adopt.

That server would not notice the embedded one: its later writes would be lost, or corrupt the AOF.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path

from gossamer.persistence.aof_rewrite import lock_name
from gossamer.server.embedded_directory import AOF_DIRECTORY, AOF_PREFIX
from gossamer.server.process.file_lock import is_free

# The default process titles of servers that hold data. After `gossamer`, a server's title has its address, whereas
# a tool's has a subcommand.
TITLE = re.compile(rb"(\S*/)?((redis|valkey)-server\b|gossamer(-server)? (\S*:\d|/))(?!.*\[sentinel\])")


def server_using(path: str) -> str:
    """Describe the server that runs in `path`; empty if none. Without Linux's /proc, only an AOF lock reveals it."""
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # it has exited, or belongs to another user
            if os.readlink(process / "cwd") == path and TITLE.match((process / "cmdline").read_bytes()):
                return f"the server with process id {process.name}"
    lock = os.path.join(path, lock_name(AOF_DIRECTORY, AOF_PREFIX))
    return "another server" if os.path.exists(lock) and not is_free(lock) else ""
