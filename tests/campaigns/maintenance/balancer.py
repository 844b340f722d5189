"""HAProxy before the members, with AUTH and PING as its health check."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from support.servers import free_port, wait_until

HAPROXY: Final = shutil.which("haproxy", path=os.pathsep.join([*os.get_exec_path(), "/usr/sbin"]))
CONFIGURATION: Final = r"""
global
    maxconn 400
listen group
    bind 127.0.0.1:{port}
    mode tcp
    balance roundrobin
    timeout connect 1s
    timeout check 2s
    timeout client 1h
    timeout server 1h
    option redispatch 1
    option log-health-checks
    option tcp-check
    tcp-check send "AUTH {password}\r\n"
    tcp-check expect string +OK
    tcp-check send "PING\r\n"
    tcp-check expect string +PONG
    default-server check inter 250ms fall 1 rise 1
"""


class Balancer:
    def __init__(self, directory: Path, members: Sequence[int]) -> None:
        self.directory = directory
        self.members = members
        self.port = free_port()
        self.processes: list[subprocess.Popen[bytes]] = []

    def use_password(self, password: str) -> None:
        """Start or reload. The previous process keeps its connections, and accepts no more."""
        servers = "".join(f"    server member-{port} 127.0.0.1:{port}\n" for port in self.members)
        path = self.directory / "haproxy.cfg"
        path.write_text(CONFIGURATION.format(port=self.port, password=password) + servers)
        replaced = ["-sf", str(self.processes[-1].pid)] if self.processes else []
        log = self.directory / f"haproxy-{len(self.processes)}.log"
        with log.open("wb") as output:
            command = [HAPROXY, "-db", "-f", path, *replaced]
            self.processes.append(subprocess.Popen(command, stdout=output, stderr=output))

        def has_checked() -> bool:
            assert self.processes[-1].poll() is None, log.read_text()
            return all(f"member-{port} succeeded" in log.read_text() for port in self.members)

        wait_until(has_checked, what="HAProxy's health check to pass on every member", pause_s=0.1)

    def stop(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()
