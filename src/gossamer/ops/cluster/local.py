"""`up` and `down`: start and stop a whole cluster on this machine with one command.

Owns the directory of the cluster, in which each node has a subdirectory named after its port. If the
directory already has nodes, `up` starts these again with their data and settings. Must not know the server's
internals: it only starts programs.
"""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from gossamer.base.quoting import split_arguments
from gossamer.ops.cluster.create import PRIMARIES_MIN, CreateOptions, refuse_few_replicas, run_create
from gossamer.ops.cluster.quorum_checks import quorum_of
from gossamer.ops.cluster.view import join_member, open_view
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Connection, Refused, Unreachable
from gossamer.ops.common.guard import check_change
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.common.link_limits import info_at
from gossamer.ops.common.server_work import watch_work
from gossamer.ops.common.session import Session, Stop
from gossamer.ops.common.targets import PORT_MAX, Access, Address
from gossamer.ops.common.waiting import growth_of, wait_for
from gossamer.ops.common.whole_file import WholeFile
from gossamer.system.processes import is_running

HOST: Final = "127.0.0.1"
BUS_OFFSET: Final = 10000
START_TIMEOUT_S: Final = 30.0
STOP_TIMEOUT_S: Final = 60.0
HEAL_TIMEOUT_S: Final = 60.0
TRIES: Final = 3
QUORUM_MARKER: Final = "durability-quorum"
CONFIGURATION: Final = "gossamer.conf"
NEEDS_LOGIN: Final = "needs a login"


def run_up(
    session: Session, layout: CreateOptions, directory: Path, shards: int, first_port: int, server: str
) -> int:
    """Start `shards` primaries with replicas on consecutive ports, and join them if that is not yet done."""
    options = session.options
    ports = sorted(int(path.name) for path in directory.glob("*") if path.name.isdigit())
    is_new = not ports
    if is_new:
        if shards < PRIMARIES_MIN:  # `create` would refuse them, but only once the nodes run
            raise Stop(
                f"[ERR] A new cluster needs at least {PRIMARIES_MIN} primaries: pass --shards {PRIMARIES_MIN}."
            )
        ports = list(range(first_port, first_port + shards * (1 + layout.replicas)))
    if ports[-1] > PORT_MAX:
        raise Stop(f"[ERR] There are no {number_of(len(ports), 'port')} from {first_port} on.")
    program = [server] if server else [sys.executable, "-m", "gossamer", "serve"]
    directives = durability_directives(layout, directory, is_new, server)
    session.print_line(
        f">>> {'Starting' if is_new else 'Starting again'} {number_of(len(ports), 'node')} in {directory}"
    )
    for port in ports:
        start_node(program, directory / str(port), port, directives)
    addresses = [Address(HOST, port) for port in ports]
    logins = [wait_for_node(directory / str(port)) for port in ports]
    if logins[0] is None or any(each != logins[0] for each in logins):
        session.print_line("[WARNING] The cluster was not checked: its nodes' files have no common password.")
        status = 0
    else:
        options.seeds, options.access, options.yes = addresses, logins[0], True
        layout = replace(layout, durability="")  # the nodes have it in their files
        status = run_create(session, layout) if is_alone(session, addresses[0]) else wait_until_ok(session)
    nodes = " ".join(map(str, addresses[:shards]))
    session.print_line(
        f"[OK] Up: {nodes}\nconnect:  gossamer cli -c -p {ports[0]}\nstop:     gossamer cluster down --dir {directory}"
    )
    return status


def durability_directives(layout: CreateOptions, directory: Path, is_new: bool, server: str) -> list[str]:
    """The directives for the durability that the cluster was created with. A marker file records `quorum`."""
    marker, wanted = directory / QUORUM_MARKER, layout.durability
    if is_new and wanted == "quorum":
        refuse_few_replicas(layout.replicas)
        if server and "gossamer" not in Path(server).name:
            raise Stop(
                f"[ERR] --durability quorum needs Gossamer nodes, and cannot be used with --server {server}."
            )
        check_change(f"start a cluster with durability quorum in {directory}")
        directory.mkdir(parents=True, exist_ok=True)
        marker.touch()
    present = "quorum" if marker.exists() else "async"
    if wanted not in ("", present):
        raise Stop(f"[ERR] The cluster in {directory} has durability {present}; choose another --dir.")
    return ["appendonly yes", "durability quorum"] if present == "quorum" else []


def start_node(program: Sequence[str], directory: Path, port: int, directives: Sequence[str] = ()) -> None:
    """Start one node in the background, unless it already runs."""
    if pid := ask_node(directory)[0]:
        if pid not in (pid_in(directory), NEEDS_LOGIN):
            raise Stop(f"[ERR] Port {port} is taken by another server; choose others with --port.")
        return
    check_change(f"start a node on port {port} in {directory}")
    directory.mkdir(parents=True, exist_ok=True)
    bus = port + BUS_OFFSET if port + BUS_OFFSET <= PORT_MAX else port - BUS_OFFSET
    path = directory.resolve()
    words = ["--port", port, "--bind", HOST, "--dir", path, "--cluster-enabled", "yes", "--cluster-port", bus]
    words += ["--daemonize", "yes", "--pidfile", path / "pid", "--logfile", path / "log"]
    file = prepare_configuration(path, ["repl-diskless-sync-delay 0", *directives])
    done = subprocess.run([*program, str(file), *map(str, words)], stdin=subprocess.DEVNULL, check=False)
    if done.returncode != 0:
        raise Stop(f"[ERR] The node for port {port} did not start; see {path / 'log'}")


def prepare_configuration(directory: Path, first_lines: Sequence[str]) -> Path:
    """Create a node's file, or remove the paths that CONFIG REWRITE has added: the directory may have moved."""
    path = directory / CONFIGURATION
    old = path.read_bytes() if path.exists() else None
    if old is None:
        new = "".join(f"{line}\n" for line in first_lines).encode()
    else:
        new = re.sub(rb"(?m)^(dir|logfile|pidfile) .*\n", b"", old)
    if new != old:
        with WholeFile(path, 0o600) as file:
            file.write(new)
    return path


def saved_logins(directory: Path) -> list[Access]:
    """The password in the file of a node that runs. Without a pid file, another server may have its port."""
    path = directory / CONFIGURATION
    lines = path.read_bytes().splitlines() if path.exists() and pid_in(directory) else []
    return [
        Access(password=words[1].decode(errors="surrogateescape"))
        for words in map(split_arguments, lines)
        if words and len(words) == 2 and words[0].lower() == b"requirepass"
    ]


def ask_node(directory: Path) -> tuple[str, Access | None]:
    """The process id of the server on a node's port, and its login. The id is empty if no server answers."""
    for access in [Access(), *saved_logins(directory)]:
        try:
            with Connection(Address(HOST, int(directory.name)), access, timeout_s=1.0) as connection:
                return info_of(connection, "server").get("process_id") or "unknown", access
        except Refused as error:
            if error.code() not in ("NOAUTH", "NOPERM", "WRONGPASS"):
                return "", None
        except Unreachable:
            return "", None
    return NEEDS_LOGIN if pid_in(directory) else "unknown", None


def wait_for_node(directory: Path) -> Access | None:
    """Returns its login, if that is known."""
    access: Access | None = None

    def answers() -> bool:
        nonlocal access
        pid, access = ask_node(directory)
        return bool(pid)

    if not wait_for(answers, START_TIMEOUT_S):
        raise Stop(f"[ERR] Port {directory.name} does not answer; see {directory / 'log'}")
    return access


def pid_in(directory: Path) -> str:
    try:
        return (directory / "pid").read_text(encoding="ascii").strip()
    except OSError:
        return ""


def is_loading(session: Session, address: Address) -> bool:
    """If so, it refuses CLUSTER commands."""
    return info_at(address, session.options.access, session.connect).get("loading") == "1"


def is_alone(session: Session, address: Address) -> bool:
    """Whether a node has not been joined to others yet."""
    if is_loading(session, address):
        return False
    member = join_member(session, address)
    member.connection.close()
    return len(member.known) == 1


def wait_until_ok(session: Session) -> int:
    """Wait until restarted nodes have found each other: they do so by themselves."""

    def is_whole() -> bool:
        if any(is_loading(session, address) for address in session.options.seeds):
            return False
        with open_view(session) as view:
            has_quorum = not any(quorum_of(each).is_unavailable for each in view.primaries() if each.me.slots)
            return not view.absent and view.agrees() and view.serves() and has_quorum

    has_advanced = watch_work(session, session.options.access, session.options.seeds)
    return 0 if wait_for(is_whole, HEAL_TIMEOUT_S, has_advanced=has_advanced) else 1


def ask_to_end(address: Address, access: Access) -> None:
    """Repeat SHUTDOWN until it succeeds: a primary waits for replicas, and may lose its role meanwhile."""
    for _ in range(TRIES):
        with suppress(Unreachable), Connection(address, access, timeout_s=STOP_TIMEOUT_S) as connection:
            with suppress(Refused):
                connection.call("SHUTDOWN")
            continue
        return  # it has ended, or is still saving


def saved_bytes(directory: Path) -> int:
    """The size of the snapshot that a node is writing."""
    with suppress(FileNotFoundError):  # it has just been renamed
        return sum(path.stat().st_size for path in directory.glob("temp-*.rdb"))
    return 0


def wait_for_end(directory: Path, pid: int) -> None:
    """A node does not answer while it writes its last snapshot, so silence alone does not show that it has ended."""

    def has_ended() -> bool:
        return not (pid_in(directory) and is_running(pid)) and not ask_node(directory)[0]

    if not wait_for(has_ended, STOP_TIMEOUT_S, has_advanced=growth_of(lambda: saved_bytes(directory))):
        raise Stop(f"[ERR] The node on port {directory.name} still runs; see {directory / 'log'}")


def run_down(session: Session, directory: Path) -> int:
    """Stop the nodes of a directory. They save their data first."""
    ports = sorted(int(path.name) for path in directory.glob("*") if path.name.isdigit())
    stopped = 0
    for port in reversed(ports):  # replicas first, so that none of them takes over
        node = directory / str(port)
        pid, access = ask_node(node)
        if pid == NEEDS_LOGIN:
            session.print_error(
                f"Port {port} needs a password that its {CONFIGURATION} lacks: send SIGTERM to process {pid_in(node)}."
            )
        if access is None or pid != pid_in(node):
            continue
        ask_to_end(Address(HOST, port), access)
        wait_for_end(node, int(pid))
        stopped += 1
    session.print_line(
        f"[OK] {stopped} of {number_of(len(ports), 'node')} stopped; their data stays in {directory}"
    )
    return 0
