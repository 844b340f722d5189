"""Redis with the modules of Redis Stack 7.4, which the built-in modules are compared with.

Their licence is not open source, so nothing here installs them. GOSSAMER_STACK_MODULES names a directory with the four
libraries, and with OpenSSL 1.1 if the system lacks it. Without it their tests are skipped, also in CI.
"""

import os

import pytest

from support.servers import ServerProcess

LIBRARIES = ("redisearch.so", "rejson.so", "redisbloom.so", "redistimeseries.so")


class StackProcess(ServerProcess):
    def __init__(self, arguments=(), **options):
        self.libraries = os.environ.get("GOSSAMER_STACK_MODULES")
        if not self.libraries:
            pytest.skip("GOSSAMER_STACK_MODULES does not name the modules of Redis Stack")
        modules = [word for name in LIBRARIES for word in ("--loadmodule", f"{self.libraries}/{name}")]
        fixed = ["--bind", "127.0.0.1", "--enable-debug-command", "yes"]
        super().__init__("redis-server-7.4", [*fixed, *modules, *arguments], **options)

    def command_line(self):
        return ["env", f"LD_LIBRARY_PATH={self.libraries}", *super().command_line()]
