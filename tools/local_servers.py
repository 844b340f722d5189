"""The servers of `make up`: starts one, a group or a cluster, and replaces those that run interpreted."""

import os
import re
import shlex
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from handover import Handover, Settings, read_status

STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
WAIT_SECONDS = 120
CONFIGURATION = "gossamer.conf"


class Failed(Exception):
    pass


def say(line: str) -> None:
    with suppress(OSError):  # the terminal was closed
        print(f"gossamer: {line}", flush=True)


@contextmanager
def uninterrupted() -> Iterator[list[int]]:
    """Postpones Ctrl-C to the end of the block. Yields the signals that have arrived."""
    arrived: list[int] = []
    handlers = {each: signal.signal(each, lambda number, _: arrived.append(number)) for each in STOP_SIGNALS}
    try:
        yield arrived
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)
    if arrived:
        signal.raise_signal(arrived[0])


def wait_for(condition: Callable[[], object], seconds: float = WAIT_SECONDS) -> bool:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.05)
    return True


def wait_while_recovering(nodes: list[Node], condition: Callable[[], object]) -> bool:
    """As `wait_for`, and for as long as a server makes progress with loading or syncing."""
    before: list[str] = []
    while not wait_for(condition, WAIT_SECONDS):
        replies = "".join(ask(node.port, "INFO replication") or "" for node in nodes)
        progress = re.findall(r"recovery_progress:phase=[\w-]+,done_bytes=\d+", replies)
        if not progress or progress == before:
            return False
        before = progress
    return True


def ask(port: int, request: str) -> str | None:
    """The start of the reply; None if nothing listens, and empty if something does but gives no reply."""
    try:
        with socket.create_connection(("127.0.0.1", port), timeout=5) as connection:
            connection.sendall(f"{request}\r\n".encode())
            return connection.recv(65536).decode(errors="replace")
    except ConnectionRefusedError:
        return None
    except OSError:
        return ""


def needs_login(reply: str | None) -> bool:
    return (reply or "").startswith(("-NOAUTH", "-NOPERM"))


class Node:
    def __init__(self, port: int, pid_file: Path, log: Path) -> None:
        self.port, self.pid_file, self.log = port, pid_file, log
        self.handover = Handover(pid_file)

    def pid(self) -> int | None:
        """From the pid file, if that process exists."""
        try:
            pid = int(self.pid_file.read_text())
            os.kill(pid, 0)
        except OSError, ValueError:
            return None
        return pid

    def is_interpreted(self) -> bool:
        return self.handover.status() is not None

    def is_own(self) -> bool:
        """Whether the server on the port is the one of this directory."""
        if self.is_interpreted():
            return True
        pid = self.pid()
        reply = ask(self.port, "INFO server") if pid else None
        return needs_login(reply) or f"process_id:{pid}\r" in (reply or "")

    def occupant(self) -> str | None:
        """What listens on the port, in words."""
        if self.is_own():
            return f"Gossamer, pid {self.pid()}"
        reply = ask(self.port, "INFO server")
        if not reply:
            return None if reply is None else "something that does not answer"
        fields = dict(line.split(":", 1) for line in reply.splitlines() if ":" in line)
        if "gossamer_compiled" in fields:
            return f"Gossamer, pid {fields.get('process_id')}"
        if "redis_version" in fields:
            return f"another server (redis_version {fields['redis_version']}, pid {fields.get('process_id')})"
        return f"a server that says: {reply.splitlines()[0]}"

    def failure(self, what: str) -> Failed:
        lines = self.log.read_text(errors="replace").splitlines()[-20:] if self.log.exists() else []
        return Failed("\n".join([f"{what}; the end of {self.log}:", *lines]))

    def prepare_configuration(self, first_lines: str) -> Path:
        """Creates the file, or removes the paths that CONFIG REWRITE has added: the directory may have moved."""
        path = self.pid_file.with_name(CONFIGURATION).resolve()
        old = path.read_bytes() if path.exists() else None
        if old is None:
            new = b"# `gossamer config set` saves its changes here.\n" + first_lines.encode("latin-1")
        else:
            new = re.sub(rb"(?m)^(dir|logfile|pidfile) .*\n", b"", old)
        if new != old:
            partial = path.with_suffix(".partial")
            with open(os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as file:
                file.write(new)
                file.flush()
                os.fsync(file.fileno())
            partial.replace(path)
        return path

    def start(self, program: Sequence[str], settings: Settings) -> None:
        """Returns when the server has loaded its data. The command itself returns when it listens."""
        options = settings.arguments
        if options[0].startswith("--"):
            options = [str(self.prepare_configuration(settings.directives)), *options]
        with uninterrupted():
            done = subprocess.run(
                [*program, *options], stdin=subprocess.DEVNULL, start_new_session=True, check=False
            )
        while done.returncode == 0 and self.pid():
            reply = ask(settings.port, "PING")
            if reply != "" and not (reply or "").startswith("-LOADING") and self.pid():
                self.handover.settings_file.unlink(missing_ok=True)
                return
            time.sleep(0.05)
        raise self.failure(f"the server for port {self.port} did not start")

    def replace(self, program: Sequence[str], interpreted: Sequence[str]) -> None:
        """If the new server does not start, an interpreted one runs again."""
        with uninterrupted() as interrupts:
            settings = self.stop_interpreted(interrupts)
            if settings is None:
                return
            try:
                self.start(program, settings)
            except Failed:
                try:
                    self.start(interpreted, settings)
                except Failed as failure:
                    raise Failed(
                        f"{failure}\nIts data and settings are saved; `make up` starts it again."
                    ) from None
                raise

    def stop_interpreted(self, interrupts: list[int]) -> Settings | None:
        """None if the user has stopped the server, or has interrupted before it accepted the request."""
        files = self.handover
        with suppress(FileNotFoundError), files.status_file.open("rb") as file:
            if (before := read_status(file)) is None:
                return None
            files.request_file.touch()
            wait_for(lambda: interrupts or not files.request_file.exists() or not read_status(file))
            if files.take_request() and read_status(file):
                if interrupts:
                    return None
                raise self.failure(f"port {self.port} is busy with a script, loading, or its first AOF")
            while status := read_status(file):
                if status.refusals > before.refusals:
                    raise self.failure(f"port {self.port} could not save its data, so it was not replaced")
                time.sleep(0.05)
        return files.settings()


def replace_all(nodes: list[Node], program: Sequence[str], interpreted: Sequence[str]) -> None:
    """One at a time, replicas first, and each only when the one before it has caught up again."""
    replicas = {node: status.replicas for node in nodes if (status := node.handover.status())}

    def is_ready(node: Node, since: float) -> bool:
        status = node.handover.status()
        if status is None or len(nodes) == 1:
            return True
        has_replicas = not status.is_primary or status.replicas_online >= replicas[node]
        return status.time > since and status.is_complete and has_replicas

    def is_primary(node: Node) -> bool:
        status = node.handover.status()
        return status is None or status.is_primary

    remaining = list(replicas)
    while remaining:
        since = time.time()
        for node in remaining:
            if not wait_while_recovering(nodes, lambda: is_ready(node, since)):  # noqa: B023
                raise Failed(
                    f"port {node.port} lacks its primary or a replica, so no other server is replaced; "
                    "if you have set a password, the replicas need it as masterauth"
                )
        node = min(remaining, key=is_primary)
        node.replace(program, interpreted)
        remaining.remove(node)


class Single:
    """One server. The subclasses are the other things that `make up` can start."""

    def __init__(self, gossamer: Path, port: int, data: Path) -> None:
        self.gossamer, self.port, self.data = gossamer, port, data

    def nodes(self) -> list[Node]:
        return [node_in(self.data, self.port)]

    def check_ports(self) -> bool:
        """False if a Gossamer that is not ours has the port; it is left alone."""
        (node,) = self.nodes()
        if occupant := node.occupant():
            say(f"port {self.port} is taken by {occupant}")
            if not occupant.startswith("Gossamer"):
                raise Failed("choose another port: make up PORT=6380")
        return occupant is None or node.is_own()

    def start(self, server: Path | None) -> None:
        """Starts what does not run yet, with this program or else the installed one."""
        (node,) = self.nodes()
        if not node.is_own():
            say(f"starting on port {self.port}, with its data and settings in {self.data.absolute()}")
            self.start_node(node, server)
            say(f"up: Gossamer, pid {node.pid()}")
            if (file := self.data / "redis.conf").exists():
                say(
                    f"WARNING: this server runs without {file}, and so without its password and AOF. "
                    f"To use them, run {self.down()}, and then: {self.gossamer} serve {file} --daemonize yes"
                )

    def program(self, server: Path | None) -> list[str]:
        return [str(server)] if server else [str(self.gossamer), "serve"]

    def start_node(self, node: Node, server: Path | None, *options: str) -> None:
        directory = node.pid_file.parent
        directory.mkdir(parents=True, exist_ok=True)
        words = ["--port", node.port, "--dir", directory, "--dbfilename", "dump.rdb", "--daemonize", "yes"]
        words += ["--pidfile", node.pid_file, "--logfile", node.log, *options]
        node.start(self.program(server), Settings(node.port, list(map(str, words))))

    def wait_until_complete(self) -> None:
        pass

    def say_how_to_connect(self) -> None:
        python = self.gossamer.with_name("python")
        say(f"connect:  {self.gossamer} cli -p {self.port}")
        say(f'      or  {python} -c "import redis; print(redis.Redis(port={self.port}).ping())"')

    def describe(self) -> None:
        self.say_how_to_connect()
        if needs_login(ask(self.port, "PING")):
            say("the server has a password: pass it with -a, or in REDISCLI_AUTH")
        say(f"data in {self.data}/, log in {self.data}/gossamer-{self.port}.log; stop with: {self.down()}")

    def down(self) -> str:
        port = f" PORT={self.port}" if type(self) is Single and self.port != 6379 else ""
        return f"make down{port}" + (
            "" if self.data == Path("data") else f" DATA={shlex.quote(str(self.data))}"
        )


def node_in(directory: Path, port: int) -> Node:
    directory = Path(os.path.abspath(directory))
    return Node(port, directory / f"gossamer-{port}.pid", directory / f"gossamer-{port}.log")


class Group(Single):
    def __init__(self, gossamer: Path, port: int, data: Path, size: int) -> None:
        super().__init__(gossamer, port, data)
        self.ports = range(port, port + size)
        self.members = ",".join(f"127.0.0.1:{each}" for each in self.ports)

    def nodes(self) -> list[Node]:
        return [node_in(self.data / "group" / str(port), port) for port in self.ports]

    def check_ports(self) -> bool:
        for node in self.nodes():
            if not node.is_own() and (occupant := node.occupant()):
                raise Failed(
                    f"port {node.port} is taken by a server outside this group ({occupant}): "
                    "run make down, or choose another PORT"
                )
        return True

    def start(self, server: Path | None) -> None:
        with uninterrupted():
            for node in self.nodes():
                if not node.is_own():
                    if not node.pid_file.parent.exists():  # an existing member keeps its save points
                        node.pid_file.parent.mkdir(parents=True)
                        node.prepare_configuration('save ""\n')
                    self.start_node(node, server, "--group-members", self.members)
        self.wait_until_complete()

    def wait_until_complete(self) -> None:
        if needs_login(ask(self.port, "PING")):
            say(f"the group has a password; check it with: {self.gossamer} quorum status {self.members}")
            return
        command, output = [str(self.gossamer), "quorum", "status", self.members], ""

        def is_complete() -> bool:
            nonlocal output
            online = f"quorum_members_online:{len(self.ports)}"
            if not any(online in (ask(port, "INFO replication") or "") for port in self.ports):
                return False  # without the cost of starting the tool
            done = subprocess.run(
                command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
            )
            output = done.stdout + done.stderr
            return done.returncode == 0 and f"{len(self.ports)} of {len(self.ports)} members" in output

        if not wait_while_recovering(self.nodes(), is_complete):
            raise Failed(
                f"the group is not complete, and makes no progress; see {self.data}/group/\n{output}"
            )
        print(output, end="", flush=True)

    def describe(self) -> None:
        say(f"connect to any member:  {self.gossamer} cli -p {self.port}")
        say(f"data and logs in {self.data}/group/; stop with: {self.down()}")


class Cluster(Single):
    def __init__(self, gossamer: Path, port: int, data: Path, options: list[str]) -> None:
        super().__init__(gossamer, port, data)
        self.options = options

    def nodes(self) -> list[Node]:
        directories = [path for path in (self.data / "cluster").glob("*") if path.name.isdigit()]
        return [Node(int(path.name), path / "pid", path / "log") for path in sorted(directories)]

    def check_ports(self) -> bool:
        return True  # `gossamer cluster up` checks them

    def start(self, server: Path | None) -> None:
        command = [self.gossamer, "cluster", "up", "--dir", self.data / "cluster", "--port", self.port]
        command += [*self.options, *(["--server", server] if server else [])]
        with uninterrupted():
            if subprocess.run(list(map(str, command)), start_new_session=True, check=False).returncode:
                raise Failed("the cluster did not start")

    def wait_until_complete(self) -> None:
        def is_ready(node: Node) -> bool:
            state, replication = (
                ask(node.port, "CLUSTER INFO") or "",
                ask(node.port, "INFO replication") or "",
            )
            is_waiting = "master_link_status:down" in replication or "quorum_state:electing" in replication
            return not node.pid() or needs_login(state) or ("cluster_state:ok" in state and not is_waiting)

        if not wait_while_recovering(self.nodes(), lambda: all(map(is_ready, self.nodes()))):
            raise Failed(f"the cluster is not complete, and makes no progress; see {self.data}/cluster/")

    def describe(self) -> None:
        say(f"connect:  {self.gossamer} cli -c -p {self.nodes()[0].port}")
        say(f"data and logs in {self.data}/cluster/; stop with: {self.down()}")
