"""A group of whole servers in the test kit, on a network with host names, changing IP addresses and NAT.

Only DNS and the routes are modelled. The checks use what a client sees: no acknowledged write is lost, and within
HEALING_MS after the faults the group is whole, and then survives the loss of each member. No member restarts for that.
"""

from __future__ import annotations

import contextlib
import errno
import random
import socket
from collections import Counter
from collections.abc import Callable
from typing import Any, Final

import gossamer
from gossamer.base.errors import CommandError
from gossamer.resp.requests import request_bytes
from gossamer.server.host import NotAnAddress
from gossamer.system.resolver import family_of
from gossamer.testing.group import leads, quorum_of
from gossamer.testing.runtime.runtime import LOCAL
from gossamer.testing.server import Node
from gossamer.testing.transport.network import MemorySocket
from gossamer.testing.transport.sockets import ClientSocket
from sim.quorum.clone_run import Violation, keys_of
from sim.quorum.history import History

PORT: Final = 6379  # on every host; it is mapped to the server's own
HEALING_MS: Final = 15_000
FAILOVER_MS: Final = 3000
STEP_MS: Final = 100
SILENT_IP: Final = "10.9.9.9"
NO_SUCH_NAME: Final = socket.EAI_NONAME
SERVER_FAILURE: Final = socket.EAI_AGAIN
# What a member finds at its own entry: itself, 127.0.1.1 without a listener, silence, or itself as 127.0.0.1.
SETUPS: Final = ("plain", "debian", "nat", "loopback")

Answer = list[str] | int  # IP addresses, or an error of getaddrinfo


class Member(Node):
    run: NameRun
    name: str
    ip: str
    setup: str
    can_dial = True

    def open_instance(self, directory: Any) -> None:
        super().open_instance(directory)
        resolver = self.running().server.loop.resolver
        resolver.ask = lambda host: self.run.look_up(self, host.decode())
        resolver.clock_s = lambda: self.run.now_ms / 1000
        resolver._start = resolver._answer  # without a thread

    @property
    def entry(self) -> str:
        return f"{self.name}:{PORT}"

    def fields(self) -> dict[str, str]:
        lines = self.execute("INFO", "replication").decode().splitlines()
        return dict(line.split(":", 1) for line in lines if ":" in line)

    def connect_remotely(self, *requests: str) -> contextlib.closing[ClientSocket]:
        sock = ClientSocket(self.runtime, ("192.0.2.1", self.runtime.network.new_port()), (self.ip, PORT))
        self.running().connect(sock)
        password = self.running().server.config.settings.requirepass.decode()
        sock.sendall(
            b"".join(request_bytes(each.encode().split()) for each in [f"AUTH {password}", *requests])
        )
        return contextlib.closing(sock)

    def reply_to(self, request: str) -> bytes:
        """What a client on another host has received once the servers are idle."""
        with self.connect_remotely(request) as sock:
            self.runtime.iterate_due()
            return b"".join(sock.inbox).removeprefix(b"+OK\r\n")

    def is_ready(self) -> bool:
        return self.reply_to("PING") == b"+PONG\r\n"


class NameRun:
    member_class = Member

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.history = History()
        self.counts: Counter[str] = Counter()
        self.worst_ms: dict[str, int] = {}
        self.story: list[tuple[int, str]] = []
        self.now_ms = 0
        self.group = gossamer.Group(seed=seed, real_time=False, requirepass="first")
        self.members: list[Member] = []
        self.answers: dict[tuple[Member, Member], Answer] = {}  # the wrong ones, by who asks for whom
        self.extra_ips: list[str] = []  # every name has these before its right one
        self.acknowledged: set[bytes] = set()
        self.dialed: list[str] = []
        self.connect = self.group.runtime.start_connect
        self.group.runtime.start_connect = self.start_connect

    def play(self, script: Callable[[NameRun], None]) -> NameRun:
        try:
            script(self)
        except Violation:
            assert self.history.violations
        finally:
            self.group.stop()
        return self

    def log(self, text: str) -> None:
        self.story.append((self.now_ms, text))

    def expect(self, condition: object, text: str) -> None:
        if not condition:
            for member in self.running():
                fields = member.fields().items()
                shown = ("group_node", "group_address", "quorum_problem", "quorum_member", "master_host")
                self.log(f"{member.name}: {[each for each in fields if each[0].startswith(shown)]}")
            self.history.violations.append(text)
            raise Violation

    # -- the network --------------------------------------------------------------------------------------

    def look_up(self, asker: Member, host: str) -> list[bytes]:
        named = next((each for each in self.members if each.name == host), None)
        answer: Answer = NO_SUCH_NAME
        if named is asker and asker.setup == "debian":
            answer = ["127.0.1.1"]
        elif named is not None:
            answer = self.answers.get((asker, named), [*self.extra_ips, named.ip])
        if isinstance(answer, int):
            raise socket.gaierror(answer, "Name or service not known")
        return [each.encode() for each in answer]

    def start_connect(self, poller: Any, host: str, port: int) -> Any:
        source = next((each for each in self.running() if each.running().poller is poller), None)
        if source is None:
            raise OSError(errno.ENETUNREACH, "the server is loading, and does not have the model's DNS yet")
        if family_of(host.encode()) is None:
            raise NotAnAddress
        self.dialed.append(host)
        target = source if host == LOCAL else next((each for each in self.members if each.ip == host), None)
        is_lost = host.startswith("10.") and (target is None or not source.can_dial)
        if is_lost or (target is source and source.setup == "nat"):
            sock = MemorySocket((source.ip, 0), (host, port))
            sock.is_connecting = True
            poller.register_socket(sock)
            return sock
        if target is None or port != PORT:
            raise ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused")
        sock = self.connect(poller, LOCAL, target.port)
        if sock.peer is not None:
            sock.remote = (host, port)
            sock.peer.remote = (source.ip, sock.local[1])
        return sock

    def set_answer(self, askers: list[Member], named: list[Member], answer: Answer) -> None:
        self.log(f"{names(askers)} get {answer} for {names(named)}")
        self.answers |= {(asker, each): answer for asker in askers for each in named}

    # -- events -------------------------------------------------------------------------------------------

    def prepare(self, *setups: str) -> None:
        self.log(f"the members are {setups}, and each name also has {self.extra_ips}")
        runtime, hosts = self.group.runtime, "abcde"[: len(setups)]
        for number, (name, setup) in enumerate(zip(hosts, setups, strict=True), 1):
            listed = [f"{LOCAL if each == name and setup == 'loopback' else each}:{PORT}" for each in hosts]
            options = self.group.options | {"group_members": ",".join(listed)}
            member = self.member_class(runtime, runtime.ports.reserve_port(), **options)
            member.run, member.name, member.ip, member.setup = self, name, f"10.0.0.{number}", setup
            self.members.append(member)
            self.counts[f"member: {setup}"] += 1
        self.group.nodes = list(self.members)

    def found(self, *setups: str) -> list[Member]:
        """Returns the primary, and then the followers."""
        self.prepare(*setups or ["plain"] * 3)
        for member in self.members:
            member.start()
        self.await_whole("the first start")
        return sorted(self.members, key=lambda each: not leads(each))

    def running(self) -> list[Member]:
        return [each for each in self.members if each.is_running]

    def move(self, ips: dict[Member, str], stale_for: list[Member]) -> None:
        """Restart members at other IP addresses. Some members still get the former ones from DNS."""
        for member, ip in ips.items():
            self.log(f"{member.name} restarts at {ip}")
            member.kill()
            self.set_answer(stale_for, [member], [member.ip])
            member.ip = ip
        for member in ips:
            member.restart()

    def restart(self, member: Member) -> None:
        self.move({member: member.ip}, [])

    def wait(self, delay_ms: int) -> None:
        for _ in range(0, delay_ms, STEP_MS):
            self.group.runtime.shift(STEP_MS * 1000)
            self.now_ms += STEP_MS

    def write(self, member: Member) -> bool:
        self.counts["writes"] += 1
        key = str(self.counts["writes"])
        with member.connect_remotely(f"SET {key} 1") as sock:
            self.wait(STEP_MS)
            is_acknowledged = b"".join(sock.inbox) == b"+OK\r\n" * 2
        if is_acknowledged:
            self.acknowledged.add(key.encode())
        return is_acknowledged

    # -- checks -------------------------------------------------------------------------------------------

    def await_condition(self, condition: Callable[[], bool], cause: str, limit_ms: int) -> None:
        started = self.now_ms
        while not condition():
            self.expect(self.now_ms - started < limit_ms, f"no service: {limit_ms} ms after {cause}")
            self.wait(STEP_MS)
        self.worst_ms[cause] = max(self.worst_ms.get(cause, 0), self.now_ms - started)

    def is_whole(self) -> bool:
        entries = sorted(each.entry.encode() for each in self.members)
        for member in self.members:
            membership = quorum_of(member).membership
            if membership is None or sorted(each.address for each in membership.members) != entries:
                return False
            fields = member.fields()
            if (fields["group_address"], fields["group_survives_failure"]) != (member.entry, "1"):
                return False
            if not any(each.entry == fields["group_primary"] and leads(each) for each in self.members):
                return False
            if "connects=no" in str(fields) or not member.is_ready():
                return False
        return all(self.write(each) for each in self.members)

    def await_whole(self, cause: str) -> None:
        self.await_condition(self.is_whole, cause, HEALING_MS)
        for member in filter(leads, self.members):
            self.expect(self.acknowledged <= keys_of(member), f"lost write: {member.name} lacks it")
        for member in self.members:
            queries = [f"SENTINEL {each} mymaster" for each in ("MASTER", "REPLICAS", "SENTINELS")]
            for request in [*queries, "ROLE", "INFO replication"]:
                reply = member.reply_to(request)
                self.expect(
                    b"%d" % PORT in reply and b"127.0." not in reply, f"loopback: {request}: {reply!r}"
                )

    def lose(self, member: Member) -> None:
        self.log(f"{member.name} is lost")
        member.pause()
        others = [each for each in self.members if each is not member]
        self.await_condition(lambda: all(map(self.write, others)), "the loss of a member", FAILOVER_MS)
        member.resume()

    def heal(self) -> None:
        self.log("the faults end")
        self.answers = {}
        for member in self.members:
            member.can_dial = True
        self.await_whole("the end of all faults")

    def finish(self) -> None:
        self.heal()
        for member in sorted(self.members, key=lambda each: not leads(each)):
            self.lose(member)
            self.await_whole("the return of a member")


def names(members: list[Member]) -> str:
    return "".join(each.name for each in members) or "none"


FAULTS: Final = (
    "exchange",
    "shift",
    "restart",
    "missing",
    "wrong",
    "swapped",
    "two answers",
    "firewall",
    "failover",
)


def inject(run: NameRun, fault: str) -> None:
    rng, members = run.random, run.members
    one, other = rng.sample(members, 2)
    askers = rng.choice([members, rng.sample(members, rng.randrange(1, len(members)))])
    run.counts[f"fault: {fault}"] += 1
    if fault == "exchange":
        run.move({one: other.ip, other: one.ip}, askers)
    elif fault == "shift":
        run.move({one: f"10.0.1.{run.counts['fault: shift']}", other: one.ip}, askers)
    elif fault == "restart":
        run.restart(one)
    elif fault == "missing":
        run.set_answer(askers, rng.choice([members, [one]]), rng.choice([NO_SUCH_NAME, SERVER_FAILURE]))
    elif fault == "wrong":
        run.set_answer(askers, [one], [rng.choice([other.ip, SILENT_IP, LOCAL])])
    elif fault == "swapped":
        run.set_answer(askers, [one], [other.ip])
        run.set_answer(askers, [other], [one.ip])
    elif fault == "two answers":
        run.set_answer(askers, [one], [other.ip, one.ip])
    elif fault == "firewall":
        run.log(f"{one.name} can open no connection")
        one.can_dial = False
    else:
        for primary in filter(leads, members):
            try:
                run.log(f"FAILOVER on {primary.name}: {primary.execute('FAILOVER')}")
            except CommandError as error:
                run.log(f"FAILOVER on {primary.name}: {error}")


def random_faults(run: NameRun) -> None:
    rng = run.random
    run.extra_ips = rng.choice([[], [], ["fd00::1"], [SILENT_IP]])
    kinds = rng.choice([SETUPS, [rng.choice(SETUPS)]])
    setups = rng.choices(kinds, k=rng.choice([3, 3, 3, 3, 5]))
    if rng.random() < 0.2:  # faults during the founding too
        run.prepare(*setups)
        for member in run.members:
            member.start()
    else:
        run.found(*setups)
    for _ in range(rng.randint(1, 4)):
        inject(run, rng.choice(FAULTS))
        for _ in range(rng.choice([0, 1, 6, 14])):
            run.wait(400)
            run.write(rng.choice(run.members))
    run.finish()
