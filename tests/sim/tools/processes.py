"""A run of `gossamer ...` as a simulated process, and what it gets in place of ops/common/runtime.py."""

import errno
import io
import ipaddress
import json
import selectors
import socket
import sys
import traceback

from gossamer.cli.main import dispatch
from gossamer.ops.common import guard
from sim.tools import scheduler as threads

LATENCY_S = 0.0002  # of a tool's request
TOOL_LIMIT_S = 600
UPTIME_S = 10_000


class Output(io.BytesIO):
    def __init__(self, run):
        super().__init__()
        self.run = run

    def write(self, data):
        self.run.on_output(bytes(data).decode("utf-8", "replace"))
        return super().write(data)


class ToolRun(threads.Process):
    """`status` is None while it runs, and 137 after a kill. `text` has standard output and standard error."""

    def __init__(self, world, words, answers):
        super().__init__()
        self.world, self.words = world, words
        self.status = None
        self.text = self.partial_line = ""
        self.stdout, self.stderr = (io.TextIOWrapper(Output(self), "utf-8", write_through=True) for _ in "12")
        self.stdin = io.TextIOWrapper(io.BytesIO(answers.encode()), "utf-8")
        self.current_stdout = self.stdout  # with --json, the runner replaces it
        self.dry_runs, self.watches = [], set()
        self.handlers = {"SIGINT": self.interrupt}
        self.thread = world.scheduler.spawn(self.run, self)

    def __repr__(self):
        return f"`gossamer {' '.join(self.words)}` has the status {self.status}:\n{self.text[-1500:]}"

    def resume(self, thread):
        outer = sys.stdin, sys.stdout, sys.stderr
        sys.stdin, sys.stdout, sys.stderr = self.stdin, self.current_stdout, self.stderr
        guard._DRY_RUNS, self.dry_runs = self.dry_runs, guard._DRY_RUNS
        guard._WATCHES, self.watches = self.watches, guard._WATCHES
        try:
            thread.greenlet.switch()
        finally:
            self.current_stdout = sys.stdout
            sys.stdin, sys.stdout, sys.stderr = outer
            guard._DRY_RUNS, self.dry_runs = self.dry_runs, guard._DRY_RUNS
            guard._WATCHES, self.watches = self.watches, guard._WATCHES

    def run(self):
        try:
            status = dispatch(list(self.words))
        except SystemExit as end:
            status = end.code or 0
        except (Exception, KeyboardInterrupt) as error:
            self.on_error(error)
            status = 1
        for thread in list(self.world.scheduler.threads):
            if thread.process is self and thread is not self.thread and not thread.daemon:
                thread.join()
        self.kill(status)

    def on_error(self, error):
        if not self.world.scheduler.is_closed:
            traceback.print_exception(error)
            self.world.violate("traceback", repr(error))

    def on_output(self, text):
        if not self.world.scheduler.is_closed:
            self.text += text
            *lines, self.partial_line = (self.partial_line + text).split("\n")
            for line in filter(None, lines):
                self.world.note(f"    {line}")

    def kill(self, status=137):
        if not self.has_ended:
            self.status = status
            self.world.note(f"    [{' '.join(self.words[:2])}: status {status}]")
            super().kill()

    def interrupt(self):
        raise KeyboardInterrupt

    def signal(self, name):
        if name in self.handlers:
            self.thread.signal_handlers.append(self.handlers[name])
            self.thread.deadline_s = 0.0
        else:
            self.kill(143)

    def wait(self, limit_s=TOOL_LIMIT_S):
        if not self.world.scheduler.wait(lambda: self.has_ended, limit_s):
            self.world.violate("hang", f"{' '.join(self.words[:2])} still runs after {limit_s} s")
            self.kill()
        return self

    def wait_for_text(self, text, limit_s=60, start=0):
        """Returns whether it has printed the text, after `start` characters."""
        self.world.until(lambda: self.has_ended or text in self.text[start:], limit_s, 0.05)
        return text in self.text[start:]

    @property
    def output(self):
        return self.stdout.buffer.getvalue().decode()

    @property
    def errors(self):
        return self.stderr.buffer.getvalue().decode()

    def json(self):
        return json.loads(self.output)


class BlockingSocket:
    """Lets the other threads run while it waits for `raw`, which has send, recv, has_arrivals and close."""

    def __init__(self, scheduler, raw, timeout_s):
        self.scheduler, self.raw, self.timeout_s = scheduler, raw, timeout_s
        self.process = scheduler.current.process
        self.process.sockets[self] = None
        self.is_closed = False

    def is_readable(self):
        return self.is_closed or self.raw.has_arrivals()

    def check_open(self):
        if self.is_closed:
            raise OSError(errno.EBADF, "Bad file descriptor")

    def sendall(self, data):
        self.check_open()
        self.raw.send(data)

    def recv(self, size):
        if not self.scheduler.wait(self.is_readable, self.timeout_s):
            raise TimeoutError("timed out")
        self.check_open()
        return self.raw.recv(size)

    def settimeout(self, timeout_s):
        self.check_open()
        self.timeout_s = timeout_s

    def gettimeout(self):
        return self.timeout_s

    def fileno(self):
        return -1 if self.is_closed else 3

    def close(self):
        if not self.is_closed:
            self.is_closed = True
            del self.process.sockets[self]
            self.close_raw()

    def close_raw(self):
        self.raw.close()


class ToolSocket(BlockingSocket):
    """A tool's connection. As with TCP, what is sent into a cut link arrives when the link is back."""

    def __init__(self, world, server, timeout_s):
        super().__init__(world.scheduler, server.connect(), timeout_s)
        self.world, self.server = world, server
        self.after_send = None  # a fault that follows the current request
        self.loses_reply = False
        self.change = ""  # the step that the current request is

    def is_readable(self):
        return self.is_closed or (self.server.held is None and self.raw.has_arrivals())

    def sendall(self, data):
        data = bytes(data)
        self.check_open()
        self.world.on_send(self, data)
        self.scheduler.sleep(LATENCY_S)
        self.check_open()
        self.server.deliver(lambda: self.raw.send(data))
        self.world.on_sent(self, data)
        if self.after_send:
            action, self.after_send = self.after_send, None
            action()
            self.scheduler.sleep(0)

    def recv(self, size):
        data = super().recv(size)
        if self.loses_reply:
            self.raw.close()
            raise ConnectionResetError(errno.ECONNRESET, "Connection reset by peer")
        return data

    def close_raw(self):
        self.server.deliver(self.raw.close)


class Selector(selectors.BaseSelector):
    def __init__(self, scheduler):
        self.scheduler, self.keys = scheduler, {}

    def register(self, fileobj, events, data=None):
        self.keys[fileobj] = selectors.SelectorKey(fileobj, 0, events, data)

    def unregister(self, fileobj):
        del self.keys[fileobj]

    def get_map(self):
        return self.keys

    def select(self, timeout=None):
        def ready():
            return [(key, key.events) for sock, key in self.keys.items() if sock.is_readable()]

        self.scheduler.wait(ready, timeout)
        return ready()


class SimulatedRuntime:
    """Has each name of `runtime.__all__`. It reaches only the world's own servers."""

    def __init__(self, world):
        self.world, self.scheduler = world, world.scheduler
        self.unix_time, self.sleep = world.unix_time, world.sleep

    def monotonic(self):
        return UPTIME_S + self.world.now()

    def token_hex(self, size_bytes):
        return self.scheduler.random.randbytes(size_bytes).hex()

    def resolve(self, host):
        try:
            return list(self.world.names.get(host) or [str(ipaddress.ip_address(host))])
        except ValueError:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known") from None

    def connect(self, host, port, timeout_s):
        self.resolve(host)
        self.sleep(LATENCY_S)
        server = self.world.server_at(port)
        if server is None:
            raise ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused")
        if not self.scheduler.wait(lambda: server.held is None, timeout_s):
            raise TimeoutError("timed out")
        return ToolSocket(self.world, server, timeout_s)

    def is_readable(self, sock, timeout_s):
        return self.scheduler.wait(sock.is_readable, timeout_s)

    def new_selector(self):
        return Selector(self.scheduler)

    def new_thread(self, target, args=(), name=None, daemon=None):
        current = self.scheduler.current
        daemon = current.daemon if daemon is None else daemon
        return threads.Thread(self.scheduler, current.process, lambda: target(*args), daemon)

    def new_semaphore(self, count=1):
        return threads.Semaphore(self.scheduler, count)

    def new_event(self):
        return threads.Event(self.scheduler)

    new_lock, new_signal_event = new_semaphore, new_event

    def new_rlock(self):
        return threads.RLock(self.scheduler)

    def new_condition(self):
        return threads.Condition(self.scheduler)

    def new_future(self):
        return threads.Future(self.scheduler)

    def wait_for_futures(self, futures, timeout_s=None, until_error=False):
        futures, done, over = set(futures), set(), self.new_event()

        def on_done(future):
            done.add(future)
            if done == futures or (until_error and not future.cancelled() and future.exception()):
                over.set()

        for future in futures:
            future.add_done_callback(on_done)
        if futures:
            over.wait(timeout_s)
        return set(done)

    def handle_signals(self, names, handler):
        run = self.scheduler.current.process
        previous, run.handlers = run.handlers, run.handlers | dict.fromkeys(names, handler)
        return lambda: setattr(run, "handlers", previous)

    def run_shell(self, command):
        """The only command is `restart PORT`. Like a child process, it continues if the tool is killed."""
        guard.check_change(f"run {command}")
        server = self.world.server_at(int(command.removeprefix("restart ")))
        if not server.is_running:
            return 1
        self.scheduler.spawn(server.restart).join()
        return 0
