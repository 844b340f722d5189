"""Servers, tools and clients under one scheduler. `kit.py` and `peers.py` supply the servers and the clock.

    with KitWorld() as world:
        cluster = Cluster(world)
        assert world.run(f"cluster check {cluster}").status == 0

A tool's traceback or hang fails the block. After a failure, the transcript is printed.
"""

import gc
import hashlib
import os
import random
import re
import shlex
import tempfile
from collections import defaultdict
from contextlib import ExitStack, chdir, closing, suppress
from pathlib import Path
from unittest import mock

from gossamer.base.info import info_fields
from gossamer.ops.common import runtime
from gossamer.resp.pipelines import requests_bytes
from gossamer.resp.reply_reader import NOTHING, ErrorReply, ReplyReader
from sim.tools.processes import BlockingSocket, SimulatedRuntime, ToolRun
from sim.tools.scheduler import Scheduler

HOST = "127.0.0.1"
CONFIG_FILE = "server.conf"
PASSWORD, PASSWORD_FILE = "sweep-secret", "password"
NOT_SENT = ErrorReply(b"NOTSENT the connection was refused")
NO_REPLY = ErrorReply(b"NOREPLY the request may have been executed")
IN_MEMORY = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None


class Server:
    """A data server or Sentinel with a configuration file. Its requests use no code of the tools.

    A subclass has is_running, start, kill, freeze, isolate, connect and log.
    """

    def __init__(self, world, name, kind, port):
        self.world, self.name, self.kind, self.port = world, name, kind, port
        self.directory = world.directory / name
        self.directory.mkdir()
        self.is_sentinel = self.is_frozen = False
        self.prelude = []  # requests that begin each connection of `call`, after the world's AUTH
        self.held = None  # while the tools' link to it is cut: what they have sent

    def __str__(self):
        return f"{HOST}:{self.port}"

    def __repr__(self):
        return f"{self.name} ({self})"

    def configure(self, *lines, **settings):
        """Write the configuration file. A Sentinel's has lines that begin with `sentinel`."""
        self.is_sentinel = any(line.startswith("sentinel ") for line in lines)
        defaults = {} if self.is_sentinel else self.world.settings
        settings = {"port": self.port, "bind": HOST, **defaults, **self.login_settings(), **settings}
        lines = [*(f"{name.replace('_', '-')} {value}" for name, value in settings.items()), *lines]
        (self.directory / CONFIG_FILE).write_text("\n".join(lines) + "\n")
        return self

    def login_settings(self):
        if not self.world.password:
            return {}
        names = ["requirepass"] if self.is_sentinel else ["requirepass", "masterauth"]
        return dict.fromkeys(names, self.world.password)

    def restart(self):
        """As a service manager does it: SHUTDOWN, and a kill if that takes too long."""
        self.call("SHUTDOWN", timeout_s=30)
        self.world.until(lambda: not self.is_running, 5)
        self.kill()
        self.start()

    def cut_from_tools(self, is_cut=True):
        if is_cut:
            self.held = self.held or []
            return
        held, self.held = self.held, None
        for action in held or ():
            with suppress(OSError):  # the server has closed the connection meanwhile
                action()

    def deliver(self, action):
        action() if self.held is None else self.held.append(action)

    def call_each(self, requests, timeout_s=2):
        """The replies on a new connection. A failure is an ErrorReply, such as NOT_SENT or NO_REPLY."""
        try:
            sock = BlockingSocket(self.world.scheduler, self.connect(), timeout_s)
        except OSError:
            return [NOT_SENT] * len(requests)
        prelude = [self.world.auth_words(), *self.prelude] if self.world.password else self.prelude
        requests = [list(words) for words in (*prelude, *requests)]
        reader, replies = ReplyReader(), []
        with closing(sock), suppress(OSError):
            sock.sendall(requests_bytes(requests))
            while len(replies) < len(requests) and (data := sock.recv(1 << 20)):
                reader.feed(data)
                while (reply := reader.next()) is not NOTHING:
                    replies.append(reply)
        return (replies + [NO_REPLY] * (len(requests) - len(replies)))[len(prelude) :]

    def call(self, *words, timeout_s=2):
        return self.call_each([words], timeout_s)[0]

    def value(self, *words):
        """A reply that must not be an error."""
        reply = self.call(*words, timeout_s=30)
        assert not isinstance(reply, ErrorReply), f"{self!r} {words}: {reply}"
        return reply

    def text(self, *words):
        """Empty after an error."""
        reply = None if self.is_frozen else self.call(*words)
        return reply.decode() if isinstance(reply, bytes) else ""

    def info(self, section="replication"):
        return info_fields(self.text("INFO", section))


class World(ExitStack):
    """A subclass has settings, failure_s, now, unix_time, idle_until, new_port and new_server."""

    def __init__(self, seed=0):
        super().__init__()
        self.random = random.Random(seed)
        self.scheduler = Scheduler(self.now, self.idle_until, seed)
        self.sleep, self.spawn = self.scheduler.sleep, self.scheduler.spawn
        self.servers = {}  # by name
        self.names = {"localhost": [HOST]}  # DNS
        self.password = ""  # of every server and Sentinel
        self.runs = []
        self.transits = defaultdict(list)  # by key: its moves with MIGRATE; only the kit sees them
        self.transcript = []
        self.violations = []
        self.digest = hashlib.sha256()  # of the tools' requests and their times
        self.before_request = []  # functions of a ToolSocket and the data; they may wait
        self.after_request = []
        self.after_iteration = []  # functions of a server and its new log lines; they must not wait

    def __enter__(self):
        self.directory = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="sim-", dir=IN_MEMORY)))
        self.enter_context(chdir(self.directory))
        self.enter_context(mock.patch.dict(os.environ, XDG_STATE_HOME=str(self.directory / "state")))
        self.enter_context(mock.patch.object(tempfile, "tempdir", str(self.directory)))
        simulated = SimulatedRuntime(self)
        self.enter_context(
            mock.patch.multiple(runtime, **{n: getattr(simulated, n) for n in runtime.__all__})
        )
        if gc.isenabled():  # a finalizer would run at a different point in each run
            gc.disable()
            self.callback(gc.enable)
        self.callback(lambda: [server.kill() for server in self.servers.values()])
        self.callback(self.scheduler.close)
        return self

    def __exit__(self, kind, *details):
        super().__exit__(kind, *details)
        if kind or self.violations:
            print("\n".join(self.transcript))
        assert kind or not self.violations, self.violations

    def note(self, text):
        self.transcript.append(f"{self.now():8.3f} {text}")

    def violate(self, rule, detail):
        self.note(f"VIOLATION {rule}: {detail}")
        self.violations.append(f"{rule}: {detail}")

    def require_password(self):
        """Call it before the first server is configured. The tools find the password in PASSWORD_FILE."""
        self.password = PASSWORD
        (self.directory / PASSWORD_FILE).write_text(self.password)

    def auth_words(self):
        """The request that logs in, which is also an option of MIGRATE."""
        return ["AUTH", self.password] if self.password else []

    def add(self, name, port=0):
        """A server that is neither configured nor started. It may have the port of one that is down."""
        self.servers[name] = self.new_server(name, port or self.new_port())
        return self.servers[name]

    def server_at(self, port):
        there = [server for server in self.servers.values() if server.port == port]
        return max(there, key=lambda server: server.is_running, default=None)

    def start(self, line, answers=""):
        """Start `gossamer LINE`, which is a text or a list of words."""
        words = shlex.split(line) if isinstance(line, str) else list(map(str, line))
        self.note(f"$ gossamer {shlex.join(words)}")
        self.runs.append(ToolRun(self, words, answers))
        return self.runs[-1]

    def run(self, line, answers=""):
        return self.start(line, answers).wait()

    def succeed(self, line, answers=""):
        run = self.run(line, answers)
        assert run.status == 0, run
        return run

    def later(self, seconds, action):
        return self.spawn(lambda: (self.sleep(seconds), action()))

    def until(self, condition, limit_s=60, pause_s=0.25):
        """Poll a condition, which may send requests. Returns its last value."""
        deadline_s = self.now() + limit_s
        while not (result := condition()) and self.now() < deadline_s:
            self.sleep(pause_s)
        return result

    def on_send(self, sock, data):
        # The marker of `restore` has its file's modification time, which is not simulated.
        request = re.sub(rb'("version": \[\[\d+, )\d+', rb"\1", data)
        # A restore's marker names the files that it has saved, and each run has another directory.
        comparable = request.replace(bytes(self.directory), b"")
        self.digest.update(b"%d %f %b" % (sock.server.port, self.now(), comparable))
        for hook in self.before_request:
            hook(sock, data)

    def on_sent(self, sock, data):
        for hook in self.after_request:
            hook(sock, data)
