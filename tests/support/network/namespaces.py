"""Machines on one machine, with a network between them that can be cut: network namespaces, a bridge, nftables.

Owns: how they are made, entered and cut, and that nothing of them stays behind.
Must not know: what runs on the machines.

A program that uses them first calls `enter(module)`: it starts again in namespaces of its own (network, processes,
mounts), where it is the first process. So whatever ends it, be it SIGKILL, ends every process that it started, and the
kernel then removes its networks, which have neither names nor a way out, and its temporary files, which are in memory.
That takes root, or user namespaces.

    network = Network()
    a, b = network.machine("a"), network.machine("b")     10.0.0.1 and 10.0.0.2
    with a.inside():                                      what this thread opens and starts from here on belongs to a
        server = subprocess.Popen(...)
    network.cut([a], [b])                                 what a sends to b is lost, not what b sends to a
    network.heal()
    network.close()

As a program it shows that: two machines, a cut and its end.

Invariants: a direction that several faults cut is open when all of them are over; `heal` opens all.
"""

from __future__ import annotations

import contextlib
import ctypes
import itertools
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from campaigns.not_run import not_run
from support.servers import wait_until

CLONE_NEWNET: Final = 0x40000000
PR_SET_PDEATHSIG: Final = 1
FILES: Final = "/mnt"  # a directory that every system has; what is mounted on it is seen from inside only
ENTERED: Final = "GOSSAMER_NAMESPACES"
OWN_SPACES: Final = ("--net", "--pid", "--fork", "--kill-child", "--mount-proc")
TOOLS: Final = ("unshare", "ip", "nft")
LIBC: Final = ctypes.CDLL(None, use_errno=True)
HERE: Final = "/proc/thread-self/ns/net"
RULES: Final = """
table inet faults {
    set deaf { type ipv4_addr; }
    chain incoming { type filter hook input priority 0; ip saddr @deaf drop; }
}
"""


def unshare_command() -> list[str] | None:
    """What begins a command line that is to run in namespaces of its own; None where that is not allowed."""
    if any(shutil.which(tool) is None for tool in TOOLS):
        return None
    for more in ((), ("--user", "--map-root-user")):
        command = ["unshare", *more, *OWN_SPACES]
        check = 'ip link add x type bridge && nft "add table inet x"'
        if subprocess.run([*command, "sh", "-c", check], capture_output=True).returncode == 0:
            return command
    return None


def enter(module: str) -> None:
    """Continue in new namespaces, as `python -m module` with the same arguments."""
    if os.environ.pop(ENTERED, "") and os.getpid() == 1:
        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(
                number, lambda *_: os._exit(1)
            )  # whatever runs or waits ends with the first process
        run_tool("mount", "-t", "tmpfs", "none", FILES)
        tempfile.tempdir = FILES
        run_tool("ip", "link", "set", "lo", "up")
        return
    command = unshare_command()
    if command is None:
        not_run("it needs network namespaces: root or user namespaces, and unshare, ip and nft")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    inner = subprocess.Popen(
        [*command, sys.executable, "-m", module, *sys.argv[1:]],
        env={**os.environ, ENTERED: "yes"}, preexec_fn=end_with_parent,
    )  # fmt: skip
    try:
        status = inner.wait()
    except BaseException:
        inner.kill()
        inner.wait()
        raise
    sys.exit(status)


def end_with_parent() -> None:
    LIBC.prctl(PR_SET_PDEATHSIG, signal.SIGKILL)


def run_tool(*command: str, text: str | None = None) -> None:
    """Run a system command; its error output becomes the exception."""
    done = subprocess.run(command, input=text, capture_output=True, text=True)
    if done.returncode:
        raise OSError(f"{' '.join(command)}: {done.stderr.strip()}")


def switch_to(descriptor: int) -> None:
    """Put the calling thread into a network namespace."""
    if LIBC.setns(descriptor, CLONE_NEWNET):
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))


def new_namespace() -> int:
    """A network namespace that lives as long as this descriptor, or a process in it."""
    made: list[int] = []

    def make() -> None:  # by a thread that ends, as it stays in there
        if LIBC.unshare(CLONE_NEWNET) == 0:
            made.append(os.open(HERE, os.O_RDONLY | os.O_CLOEXEC))

    thread = threading.Thread(target=make)
    thread.start()
    thread.join()
    if not made:
        raise OSError("no network namespace can be made")
    return made[0]


class Machine:
    """A network namespace with one address."""

    def __init__(self, name: str, address: str) -> None:
        self.name = name
        self.address = address
        self.descriptor = new_namespace()

    @contextlib.contextmanager
    def inside(self) -> Iterator[None]:
        """Within it the calling thread is on this machine; sockets and processes that it makes stay there."""
        before = os.open(HERE, os.O_RDONLY | os.O_CLOEXEC)
        try:
            switch_to(self.descriptor)
            try:
                yield
            finally:
                switch_to(before)
        finally:
            os.close(before)

    def run(self, *command: str, text: str | None = None) -> None:
        with self.inside():
            run_tool(*command, text=text)


class Network:
    """Machines that reach one another, but for what is cut."""

    numbers = itertools.count(1)  # of the bridges of this process

    def __init__(self) -> None:
        self.number = next(self.numbers)
        self.bridge = f"net{self.number}"
        self.machines: list[Machine] = []
        self.cuts: Counter[tuple[Machine, Machine]] = Counter()
        self.lock = threading.Lock()
        run_tool("ip", "link", "add", self.bridge, "type", "bridge")
        run_tool("ip", "link", "set", self.bridge, "up")

    def machine(self, name: str) -> Machine:
        """Add a machine."""
        count = len(self.machines) + 1
        machine = Machine(name, f"10.0.0.{count}")
        self.machines.append(machine)
        cable = f"net{self.number}-{count}"
        space = f"/proc/{os.getpid()}/fd/{machine.descriptor}"
        run_tool("ip", "link", "add", cable, "type", "veth", "peer", "name", "eth0", "netns", space)
        run_tool("ip", "link", "set", cable, "master", self.bridge, "up")
        machine.run("ip", "link", "set", "lo", "up")
        machine.run("ip", "address", "add", f"{machine.address}/24", "dev", "eth0")
        machine.run("ip", "link", "set", "eth0", "up")
        machine.run("nft", "-f", "-", text=RULES)
        return machine

    def unplug(self, machine: Machine) -> None:
        """Take a machine off the network for good, as when a pod is deleted: no peer is notified, and nothing
        answers.
        """
        cable = f"net{self.number}-{self.machines.index(machine) + 1}"
        run_tool("ip", "link", "set", cable, "down")

    # -- faults -------------------------------------------------------------------------------------------

    def cut(self, sources: Iterable[Machine], targets: Iterable[Machine]) -> None:
        """What any of the sources sends to any of the targets is silently dropped from now on."""
        self.change(sources, list(targets), 1)

    def end_fault(self, sources: Iterable[Machine], targets: Iterable[Machine]) -> None:
        """Undo one `cut`."""
        self.change(sources, list(targets), -1)

    def separate(self, some: Sequence[Machine], others: Sequence[Machine]) -> None:
        """Cut both ways."""
        self.cut(some, others)
        self.cut(others, some)

    def join(self, some: Sequence[Machine], others: Sequence[Machine]) -> None:
        """Undo one `separate`."""
        self.end_fault(some, others)
        self.end_fault(others, some)

    def change(self, sources: Iterable[Machine], targets: Sequence[Machine], by: int) -> None:
        with self.lock:
            touched = set()
            for source in sources:
                for target in targets:
                    if source is not target:
                        self.cuts[source, target] += by
                        touched.add(target)
            for target in touched:
                self.apply(target)

    def apply(self, target: Machine) -> None:
        """Configure the kernel to drop a machine's packets from the sources that are cut."""
        deaf = [source.address for source in self.machines if self.cuts[source, target] > 0]
        lines = ["flush set inet faults deaf"]
        if deaf:
            lines.append(f"add element inet faults deaf {{ {', '.join(deaf)} }}")
        target.run("nft", "-f", "-", text="\n".join(lines) + "\n")

    def heal(self) -> None:
        """Remove all cuts."""
        with self.lock:
            self.cuts.clear()
            for machine in self.machines:
                self.apply(machine)

    def close(self) -> None:
        """Remove it. Processes on its machines are to be ended before."""
        for count, machine in enumerate(self.machines, 1):
            run_tool("ip", "link", "delete", f"net{self.number}-{count}")
            os.close(machine.descriptor)
        self.machines = []
        run_tool("ip", "link", "delete", self.bridge)


def reaches(source: Machine, target: Machine, port: int) -> bool:
    """Whether a connection can be made."""
    with source.inside():
        try:
            socket.create_connection((target.address, port), timeout=0.3).close()
        except OSError:
            return False
    return True


def main() -> None:
    enter("support.network.namespaces")
    network = Network()
    a, b = network.machine("a"), network.machine("b")
    with a.inside():
        at_a = socket.create_server((a.address, 7000))
    with b.inside():
        at_b = socket.create_server((b.address, 7000))

    def is_open() -> bool:
        return reaches(a, b, 7000) and reaches(b, a, 7000)

    def show() -> None:
        print("open" if is_open() else "cut")

    wait_until(is_open, 60, "a bridge that carries something")  # the kernel takes up to a second
    show()
    network.cut([a], [b])
    show()
    network.end_fault([a], [b])
    show()
    network.separate([a], [b])
    network.cut([a], [b])
    show()
    network.join([a], [b])
    show()
    network.heal()
    show()
    at_a.close()
    at_b.close()
    network.close()


if __name__ == "__main__":
    main()
