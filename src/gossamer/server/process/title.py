"""What `ps` and `top` show of this process (set-proc-title, proc-title-template).

The system displays the memory that holds the command line, so the title is written there. A longer title extends
into the environment after it, whose variables are moved first. If any of that is impossible (not Linux, or a
restricted /proc), the title stays unchanged.
"""

from __future__ import annotations

import ctypes
import os
import sys
from typing import TYPE_CHECKING, Final

from gossamer.system.command_line import overwrite, title_memory

if TYPE_CHECKING:
    from gossamer.config.config import Config

PR_SET_NAME: Final = 15
NAME_MAX_BYTES: Final = 15  # limit of a thread's name, which `top` and `ps -e` show
DEFAULT_NAME: Final = b"gossamer"


def program_name() -> bytes:
    """The name that started the process. As in Redis, a link named `redis-server` is shown with its directory."""
    path = os.fsencode(sys.argv[0])
    name = os.path.basename(path)
    if name.startswith(DEFAULT_NAME):
        return name
    return DEFAULT_NAME if not name or name.startswith((b"python", b"__main__", b"-")) else path


def expanded(config: Config, title: bytes) -> bytes:
    """proc-title-template with its variables expanded and surrounding spaces removed."""
    addresses = config.addresses()
    port = config.settings.port or config.settings.tls_port
    socket_path = config.settings.unixsocket
    address = addresses[0].removeprefix(b"-") if addresses else b"*"
    values = {
        b"{title}": title,
        b"{listen-addr}": b"%s:%d" % (address, port) if port else socket_path,
        b"{server-mode}": server_mode(config),
        b"{port}": b"%d" % config.settings.port,
        b"{tls-port}": b"%d" % config.settings.tls_port,
        b"{unixsocket}": socket_path,
        b"{config-file}": config.config_file,
    }
    text = config.settings.proc_title_template
    for name, value in values.items():
        text = text.replace(name, value)
    return text.strip()


def server_mode(config: Config) -> bytes:
    if config.sentinel_lines is not None:
        return b"[sentinel]"
    return b"[cluster]" if config.settings.cluster_enabled else b""


class ProcessTitle:
    """The title of this process and of its children."""

    def __init__(self, config: Config) -> None:
        self.config: Config = config
        self.name: bytes = program_name()
        self.start: int = 0
        self.size: int = 0

    def begin(self) -> None:
        """Locate the command line's memory, and set the title now and whenever its template changes."""
        if not self.config.settings.set_proc_title:
            return
        self.start, self.size = title_memory()
        self.config.on_change("proc-title-template", self.show)
        self.show()

    def show(self) -> None:
        self.write(self.name)

    def show_child(self, what: bytes) -> None:
        """Set a child's title to its job."""
        self.write(DEFAULT_NAME + b"-" + what)

    def write(self, name: bytes) -> None:
        if self.size == 0:
            return
        overwrite(self.start, self.size, expanded(self.config, name))
        try:
            ctypes.CDLL(None).prctl(PR_SET_NAME, os.path.basename(name)[:NAME_MAX_BYTES], 0, 0, 0)
        except OSError, AttributeError:
            return
