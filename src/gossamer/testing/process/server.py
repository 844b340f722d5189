"""`gossamer.Server(process=True)`: the same interface for a `gossamer test-server` in a child process."""

from __future__ import annotations

import json
import os
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn

from gossamer.base.errors import CommandError
from gossamer.ops.common.libraries import importing_redis_py
from gossamer.system.kind import HAS_SIGNALS
from gossamer.system.processes import import_path, python_launch, set_suspended
from gossamer.testing.directives import Options, Value
from gossamer.testing.runtime.host import Directory
from gossamer.testing.runtime.runtime import Runtime
from gossamer.testing.startable import NOT_STARTED, Startable
from gossamer.testing.transport.ports import LOCAL

if TYPE_CHECKING:
    import redis
    import redis.asyncio

SEED_VARIABLE = "GOSSAMER_TEST_SERVER_SEED"
STOP_VARIABLE = "GOSSAMER_TEST_SERVER_STOP"  # names a directory whose creation replaces SIGTERM, on Windows
STOP_REQUEST = "stop"
LOG_FILE = "server.log"
REFUSES_TO_END = "can't exit"  # logged when a shutdown cannot save
RUNNING: set[InChildProcess] = set()  # keeps unreferenced servers and their files until this process exits


class InChildProcess(Startable):
    """A mixin for Server, with the methods that differ for a server in a child process."""

    options: Options
    runtime: Runtime
    wanted_port: int

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        self.scratch = Directory()  # for configuration, certificates and log
        self.files = self.scratch
        self.process: subprocess.Popen[str] | None = None

    def check(self, options: Options) -> None:
        if options.replicas:
            raise ValueError("replicas= cannot be combined with process=True: start each with replicaof=")
        options.login()

    def begin(self) -> None:
        if self.process is None:
            self.files = self.options.new_directory()
            self.scratch = self.files if self.files.is_own else Directory()
            self.launch()

    def launch(self) -> None:
        """Start the process, and wait until it answers. Raises RuntimeError."""
        options = self.options
        settings = Path(self.scratch.path_of("test-server.conf"))
        settings.write_bytes(options.lines(self.scratch))
        words = ["--dir", self.directory, "--include", str(settings), "--logfile", str(self.log_file())]
        words += ["--compat", options.compat.name, "--tls-port" if self.has_only_tls() else "--port"]
        seed = "" if options.seed is None else f"{options.seed} {self.runtime.random.random()}"
        variables = {"PYTHONPATH": os.pathsep.join(import_path()), SEED_VARIABLE: seed}
        if not HAS_SIGNALS:
            variables[STOP_VARIABLE] = self.scratch.path_of(STOP_REQUEST)
        python, environment = python_launch({**os.environ, **variables})
        process = subprocess.Popen(
            [python, "-m", "gossamer", "test-server", "--json", *words, str(self.wanted_port)],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            encoding="utf-8",
            errors="replace",
            env=environment,
        )
        self.process = process
        RUNNING.add(self)
        assert process.stdout is not None
        line = process.stdout.readline()
        if not line:
            raise RuntimeError(f"the server does not start:\n{process.communicate()[1]}")
        self.wanted_port = json.loads(line)["port"]

    def has_only_tls(self) -> bool:
        return self.options.tls is not None or (
            self.options.has("tls_cert_file") and not self.options.has("tls_port")
        )

    def log_file(self) -> Path:
        named = self.options.text("logfile")
        return Path(self.files.path, named) if named else Path(self.scratch.path, LOG_FILE)

    def child(self) -> subprocess.Popen[str]:
        if self.process is None:
            raise RuntimeError(NOT_STARTED)
        return self.process

    def shut_down(self) -> None:
        """Save and shut down the server. Raises OSError if it cannot save; it then keeps running."""
        process = self.child()
        known = len(self.log) if process.poll() is None else 0
        self.resume()
        if HAS_SIGNALS:
            process.terminate()
        elif process.poll() is None:
            Path(self.scratch.path_of(STOP_REQUEST)).mkdir(exist_ok=True)
        while process.poll() is None:
            with suppress(subprocess.TimeoutExpired):
                process.wait(0.1)
            if any(REFUSES_TO_END in line for line in self.log[known:]):
                raise OSError("\n".join(["the server could not save its data:", *self.log[known:]]))

    def stop(self) -> None:
        if self.process is not None:
            try:
                if not self.files.is_own:
                    self.shut_down()
            finally:
                self.kill()
                self.process = None
                RUNNING.discard(self)
                self.scratch.remove()

    def kill(self) -> None:
        with self.child() as process:
            process.kill()

    def restart(self) -> None:
        self.shut_down()
        self.kill()
        self.launch()

    def start_fresh(self, options: Options) -> None:
        self.stop()
        self.options = options
        self.wanted_port = options.port or self.wanted_port
        self.start()

    def pause(self) -> None:
        if self.child().poll() is None:
            set_suspended(self.pid, True)

    def resume(self) -> None:
        if self.child().poll() is None:
            set_suspended(self.pid, False)

    def drop_clients(self) -> None:
        for kind in ("normal", "pubsub"):
            self.execute("CLIENT", "KILL", "TYPE", kind)

    def client(self, **options: Any) -> redis.Redis:
        with importing_redis_py(extra="testing"):
            from redis.client import Redis

        return Redis.from_url(self.url, **options)

    def async_client(self, **options: Any) -> redis.asyncio.Redis:
        with importing_redis_py(extra="testing"):
            from redis.asyncio.client import Redis

        return Redis.from_url(self.url, **options)

    def execute(self, *words: Value) -> Any:
        from gossamer.ops.common.client import Connection, Refused  # slow to import, and rarely needed
        from gossamer.ops.common.targets import Access, Address, Tls

        access = Access(*self.options.login(), tls=Tls(verifies=False) if self.has_only_tls() else None)
        with Connection(Address(LOCAL, self.port), access) as connection:
            try:
                return connection.call(*[word if isinstance(word, bytes) else str(word) for word in words])
            except Refused as refusal:
                raise CommandError(refusal.error.message) from None

    @property
    def port(self) -> int:
        self.child()
        return self.wanted_port

    @property
    def url(self) -> str:
        return self.options.url(self.port, self.scratch.path)

    @property
    def pid(self) -> int:
        return self.child().pid

    @property
    def log(self) -> list[str]:
        self.child()
        return self.log_file().read_text(encoding="utf-8", errors="replace").splitlines()

    @property
    def directory(self) -> str:
        return self.files.path

    def is_started(self) -> bool:
        return self.process is not None

    @property
    def clock(self) -> NoReturn:
        self.running()

    def mocked(self) -> NoReturn:
        self.running()

    def running(self) -> NoReturn:
        raise RuntimeError("a server with process=True has no clock, fail(), snapshot() or mocked()")
