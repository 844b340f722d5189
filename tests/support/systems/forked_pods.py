"""Starts `gossamer pod`, and the server or Sentinel that it runs, by forking a process that has imported them.

Imports are most of a pod's CPU time in a test. A pod's standard input is its connection to that process.
"""

import importlib
import os
import socket
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

from support import fork_server

MODULES = (
    *fork_server.FIRST_USE_IMPORTS,
    "gossamer.cli.pod", "gossamer.cli.runner",
    *(f"gossamer.ops.kubernetes.{name}" for name in ("member_pod", "monitored_pod", "sentinel_pod", "self_test")),
)  # fmt: skip


class PodTemplate(fork_server.ForkServer):
    """The process to fork. It ends with this process and its pods."""

    def __init__(self, environment):
        super().__init__(environment, for_tools=True)

    def start_pod(self, args, directory, log):
        if not self.templates:
            ours, theirs = socket.socketpair()
            with theirs:
                command, tests = [sys.executable, "-m", __name__, "server"], Path(__file__).parents[2]
                process = subprocess.Popen(command, stdin=theirs, env=self.environment, cwd=tests)
            self.templates.append((ours, process))
        return self.start(args, self.environment, directory, log, self.templates[0][0].fileno())


def start_child(args):
    """Replaces `subprocess.Popen` in a pod."""
    template = PodTemplate(os.environ)
    template.skips_teardown = True
    with socket.socket(fileno=os.dup(0)) as requests:
        template.templates.append((requests, None))
        return template.start(args, os.environ, Path.cwd(), sys.stdout.fileno())


def main():
    from gossamer.ops.kubernetes import supervisor

    for name in MODULES:
        importlib.import_module(name)
    supervisor.subprocess = SimpleNamespace(Popen=start_child, TimeoutExpired=subprocess.TimeoutExpired)
    fork_server.main()


if __name__ == "__main__":
    main()
