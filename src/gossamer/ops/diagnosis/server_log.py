"""Reads the messages in the log of a Redis, Valkey or Gossamer server. No other module matches them.

Only `gossamer doctor` on the server's host has a log. Elsewhere, these functions find nothing.

Invariant: a line leaves this module only through `quotation`, which cuts it before any contents of a request.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import Task
from gossamer.ops.diagnosis.finding import Kind
from gossamer.ops.diagnosis.server_view import RECENT_S, Server
from gossamer.ops.diagnosis.steps import REPAIR, Step
from gossamer.ops.sampling.client_list import client_fields
from gossamer.ops.sampling.local_host import HostFacts, LogLine

FRESH_S: Final = 60
QUOTATION_MAX: Final = 200  # characters
# Servers put arguments, values and buffers into quotes, or after the description of a client.
REQUEST_CONTENTS: Final = re.compile(
    r"""
    (?<!\w) b? ['"`] (?! -[A-Z]+[ ] | (?:P?SYNC|PING|always)['`] )  # except an error reply, and the server's words
    | \b id=\d | \b argv\[ | \b with[ ]args | \b qbuf
    | (?<=spoke[ ]nonsense:) [ ] (?!-)
    """,
    re.VERBOSE,
)
WRITE_FAILURE: Final = (
    r"Failed (opening|trying to open)|(Replica bio thread: )?Write error|Error (writing|moving)|Opening the|Can't open"
    r"|Can't .*fork: |Background .*terminated by signal|Short write while|Fail to fsync|Can't persist AOF"
)
HANDSHAKE_FAILURE: Final = "Error accepting a client connection"
CLOSINGS: Final = {
    kinds.OUTPUT_LIMIT: "Client .*overcoming of output buffer limits",
    kinds.QUERY_LIMIT: "(Client .*)?Closing client that reached max query buffer length",
    kinds.EVICTED_CLIENTS: "Evicting client",
}
# The course of a process, for `logged_runs.py`.
START: Final = r"oO0OoO0OoO0Oo \w+ is starting"
START_ADVICE: Final = r"oO0|WARNING|Warning: no config|\w+ version=|Configuration loaded|Server initialized"
PORT: Final = r"(?:Running mode=\w+, port=|Port: )(\d+)"
READY: Final = "Ready to accept connections|The server is now ready to accept connections"
SHUTDOWN: Final = r"\w+ is now ready to exit"
EXIT: Final = r".*\b([Ee]xiting|aborting)\b"  # as a run's last warning
BLOCKING: Final = r".*Blocking until there is space"
RECOVERY: Final = r".*can write again"  # a warning that ends the earlier errors
NEW_AOF: Final = (
    r"Creating AOF base file .* on server start|appendonly is on and there is no append only file"
)
CRASH: Final = (
    r"\w+ \S+ crashed by signal|Out Of Memory allocating|Guru Meditation|=== (RECURSIVE )?ASSERTION FAILED"
    r"|\w+ ends because of a bug"
)
ASSERTION_PLACE: Final = r"==> \S+:\d+ "
CLIENT_ADDRESS: Final = re.compile(r"\baddr=([\d.:a-f\[\]]+:\d+)")
CLASS_NAMES: Final = {"pubsub": "subscriber", "slave": "replica", "normal": "client"}


@dataclass(frozen=True)
class Repair:
    """A step, in whose text `{server}` and `{dir}` stand for the server's address and directory."""

    task: str
    text: str

    def step(self, address: str, directory: str | None = None, phase: int = REPAIR) -> Step:
        text = self.text.format(server=address, dir=directory or "its directory")
        return Step(text, Task(self.task, address), phase=phase)


@dataclass(frozen=True)
class Topic:
    """The lines that can explain one sort of failure."""

    pattern: str  # for the start of a line
    span_s: float  # an older line explains nothing
    repair: Repair


# A limit that prlimit has raised ends with the process.
FOR_GOOD: Final = "with prlimit, and in its service's settings for the next start"
FREE_SPACE: Final = Repair(
    "fix-directory", "Free space for {server} in {dir}, or raise its quota or its limit for file sizes"
)
RAISE_FILE_SIZE: Final = Repair(
    "raise-file-size-limit", "Raise the limit for file sizes (ulimit -f) of {server} " + FOR_GOOD
)
FILES: Final = Topic(
    WRITE_FAILURE, RECENT_S, Repair("fix-directory", "Let {server} write its files in {dir}")
)
REPLICATION_LINK: Final = Topic(
    WRITE_FAILURE
    + r"|Can't handle RDB format|The RDB file contains|Error reply to PING|Cannot load the snapshot"
    + r"|.*NOMASTERLINK Cannot send the data set"
    rf"|(?!{HANDSHAKE_FAILURE}).*(certificate (verify|expired|required)|unknown ca|unknown command .P?SYNC)",
    FRESH_S,
    Repair("repair-link", "Remove the cause of the error that {server} has logged"),
)
# Health checks end a handshake too, but with other errors.
HANDSHAKES: Final = Topic(
    HANDSHAKE_FAILURE
    + ".*(wrong version number|certificate|unknown ca|unsupported protocol|no shared cipher)",
    FRESH_S,
    Repair("fix-client-tls", "Give these clients the CA, certificate and TLS version that {server} requires"),
)
ACCEPTING: Final = Topic(
    "Accepting client.*Too many open files",
    FRESH_S,
    Repair("raise-file-limit", "Raise the limit of open files of {server} " + FOR_GOOD),
)
HTTP_REQUESTS: Final = Topic(
    "Possible SECURITY ATTACK.*POST or Host:",
    FRESH_S,
    Repair("fix-client", "Point the HTTP client or health check at another port"),
)
# For the errors whose words do not tell what to do.
SPECIAL_REPAIRS: Final = {
    "fork: Cannot allocate memory": Repair(
        "allow-overcommit",
        "Set vm.overcommit_memory to 1 on the host of {server}, with sysctl and in /etc/sysctl.conf",
    ),
    "fork: Resource temporarily unavailable": Repair(
        "raise-process-limit",
        "Raise the limit for processes (ulimit -u, pids.max) of {server}, also for its next start",
    ),
    r"by signal 9\b": Repair("add-memory", "Give {server} enough memory that the OOM killer spares its fork"),
    r"File too large|by signal 25\b": RAISE_FILE_SIZE,
    "No space left on device|[Qq]uota exceeded|Short write while|: short write": FREE_SPACE,
    "Input/output error": Repair("fix-directory", "Repair the disk on which {server} has {dir}"),
    "RDB format version": Repair("upgrade-replica", "Install the release of its primary for {server}"),
    "wrong version number": Repair(
        "fix-client-tls", "Turn TLS on in these clients (rediss://): they send plain text"
    ),
}


@dataclass(frozen=True)
class LoggedError:
    sentence: str  # for a finding's `why`
    step: Step
    times: tuple[float, ...] = ()  # when errors of its topic were logged, the newest first
    client: str = ""  # the address that the newest line names


@dataclass(frozen=True)
class ClosedClient:
    """A client that the server has disconnected. Gossamer logs only the address."""

    at: float
    address: str
    name: str
    command: str  # its last one, in capitals
    limit_class: str  # as in client-output-buffer-limit: "normal", "slave" or "pubsub"
    output_bytes: int
    has_details: bool  # whether the line has more than the address

    @property
    def label(self) -> str:
        """Such as `the subscriber 10.0.0.7:51234 (worker-1), after SUBSCRIBE`."""
        label = f"the {CLASS_NAMES[self.limit_class]} {self.address}".rstrip()
        if self.name:
            label += f" ({self.name})"
        if self.command:
            label += f", after {self.command}"
        return label


def quotation(line: LogLine) -> str:
    """A line in quotes, without the contents of any request. A long one keeps its end, which has the reason."""
    text = line.text
    if contents := REQUEST_CONTENTS.search(text):
        text = text[: contents.start()].rstrip(" :,(")
    if len(text) > QUOTATION_MAX:
        text = f"{text[: QUOTATION_MAX * 2 // 3]} ... {text[-(QUOTATION_MAX // 3) :]}"
    return f'"{text.rstrip(". ")}"'


def host_facts(server: Server) -> HostFacts:
    return server.window.evidence.hosts.get(server.node.address, HostFacts())


def matching(pattern: str, lines: Iterable[LogLine]) -> list[LogLine]:
    return [line for line in lines if re.match(pattern, line.text)]


def recent_lines(server: Server, pattern: str, span_s: float) -> list[LogLine]:
    """The matching lines of the server's present process, the newest first."""
    return [line for line in matching(pattern, host_facts(server).log) if line.at >= server.node.at - span_s]


def quotations(lines: Iterable[LogLine]) -> str:
    return " and ".join(dict.fromkeys(map(quotation, lines)))


def repair_for(errors: Sequence[str], facts: HostFacts, usual: Repair) -> Repair:
    """The repair that a server's errors call for, from its log or its replies."""
    special = (
        each for error in errors for pattern, each in SPECIAL_REPAIRS.items() if re.search(pattern, error)
    )
    repair = next(special, usual)
    # Redis and Valkey report every short write as a full disk.
    is_limited = repair is FREE_SPACE and facts.file_size_limit and not facts.directory_fault
    return RAISE_FILE_SIZE if is_limited else repair


def fault_sentence(facts: HostFacts, directory: str | None = None) -> str:
    return f'A new file in {directory or "its directory"} would get "{facts.directory_fault}".'


def logged_error(server: Server, topic: Topic) -> LoggedError | None:
    """The server's latest error of this topic. For FILES, a fault of its directory stands in for a line."""
    facts, address, directory = host_facts(server), server.node.address, server.settings.get("dir")
    if lines := recent_lines(server, topic.pattern, topic.span_s):
        newest = lines[0]
        return LoggedError(
            f"Its log says {quotation(newest)}.",
            repair_for([newest.text], facts, topic.repair).step(address, directory),
            times=tuple(line.at for line in lines),
            client=first_group(CLIENT_ADDRESS, newest),
        )
    if topic.pattern == WRITE_FAILURE and facts.directory_fault:
        repair = repair_for([facts.directory_fault], facts, topic.repair)
        return LoggedError(fault_sentence(facts, directory), repair.step(address, directory))
    return None


def log_name(server: Server) -> str:
    """Where to read on if `logged_error` finds nothing, such as `its log (/var/log/redis.log)`."""
    path = server.settings.get("logfile")
    return "its log" if path is None else f"its log ({path or 'standard output'})"


def closed_clients(server: Server, kind: Kind) -> list[ClosedClient]:
    """The clients that were recently disconnected for the limit of this kind of finding, the newest first."""
    return [closed_client(line) for line in recent_lines(server, CLOSINGS[kind], RECENT_S)]


def closed_client(line: LogLine) -> ClosedClient:
    description = line._replace(text=line.text.partition("(qbuf initial bytes")[0])
    fields = client_fields(description.text)
    flags, output_bytes = fields.get("flags", ""), fields.get("omem", "")
    if "S" in flags and "O" not in flags:
        limit_class = "slave"
    else:
        limit_class = "pubsub" if "P" in flags else "normal"
    return ClosedClient(
        at=line.at,
        address=first_group(CLIENT_ADDRESS, description),
        name=first_group(r" name=([\w.:-]{1,60}) ", description),
        command=first_group(r" cmd=([a-z|._]{1,40}) ", description).upper(),
        limit_class=limit_class,
        output_bytes=int(output_bytes) if output_bytes.isdecimal() else 0,
        has_details="flags" in fields,
    )


def first_group(pattern: str | re.Pattern[str], line: LogLine) -> str:
    found = re.search(pattern, line.text)
    return found[1] if found else ""
