"""A session of `gossamer cli`: one connection, which is reopened if lost, with the behaviour of redis-cli.

Owns: login, database and protocol of each new connection, redirections, repeats, subscriptions, and which
texts go to standard output or to standard error. Must not know how a line is edited (`terminal.py`), nor how
a reply is formatted.

Texts and exit codes are redis-cli's, since scripts compare them.
"""

from __future__ import annotations

import itertools
import sys

from gossamer.ops.common import runtime
from gossamer.ops.common.channel import Unreachable, reason_of
from gossamer.ops.common.console import printable
from gossamer.ops.common.errors import ErrorCause
from gossamer.ops.common.guard import DryRunStop, ReadOnlyError
from gossamer.ops.common.light_dataclasses import dataclass, field, replace
from gossamer.ops.common.passwords import RenewablePassword, current, record_accepted
from gossamer.ops.common.targets import Address, Target
from gossamer.ops.shell.connection import ShellConnection
from gossamer.ops.shell.reply_text import ERROR, NULL, PUSH, RAW, STANDARD, formatted, items_of

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence
    from typing import Final

    from gossamer.ops.shell.reply_text import Reply

CONNECT_TIMEOUT_S: Final = 60.0
REDIRECTIONS_MAX: Final = 16
SLOW_S: Final = 0.5  # if a request takes at least this long, its duration is printed
SUBSCRIBING: Final = frozenset((b"subscribe", b"psubscribe", b"ssubscribe"))
# The replies to these commands are texts for people, and are printed unchanged.
TEXTS: Final = frozenset(
    (b"info", b"lolwut", b"cluster nodes", b"cluster info", b"client list", b"client info", b"latency graph")
    + (b"latency doctor", b"memory doctor", b"memory malloc-stats", b"debug htstats", b"debug htstats-key")
    + (b"debug client-eviction", b"proxy info")
)
REDIRECTION: Final = rb"(MOVED|ASK) (\d{1,5}) ([!-~]*):(\d{1,5})(?: .*)?"
# Bytes that control a terminal: errors, status replies and texts from the server may contain them.
TERMINAL_CONTROLS: Final = rb"[\x08\x0e\x0f\x1b]|\xc2[\x80-\x9f]"


@dataclass()
class ShellOptions:
    """The options of the session from the command line."""

    target: Target = field(default_factory=lambda: Target((Address("127.0.0.1"),)))
    form: str = RAW
    between: bytes = b"\n"  # raw output: the delimiter between elements
    behind: bytes = b"\n"  # raw output: the delimiter after a reply
    protocol: int = 2
    requires_protocol: bool = False
    repeat: int = 1  # -1: without end
    interval_s: float = 0.0
    follows: bool = False  # follow cluster redirections (-c)
    fails: bool = False  # exit with status 1 after an error reply
    shows_pushes: bool = False
    connect_timeout_s: float = CONNECT_TIMEOUT_S
    program: str = "Redis"  # the name of the server in the text about a failed connection
    client_name: str = ""
    asks: bool = True  # at a terminal, before a command that destroys data
    gives_hints: bool = False  # after the errors of redis-cli
    has_default_target: bool = False


class Failed(Exception):
    """The request got no reply; the text is for standard error."""


def print_error(text: str) -> None:
    sys.stdout.flush()
    if sys.stderr.isatty():
        text = "\n".join(map(printable, text.split("\n")))
    sys.stderr.write(text + "\n")
    sys.stderr.flush()


class Shell:
    """Sends requests and prints replies. `interactive`: lines are typed, and lost connections are reopened."""

    def __init__(self, options: ShellOptions, interactive: bool = False) -> None:
        self.options = options
        self.interactive = interactive
        self.address = options.target.seeds[0]
        self.access = options.target.access
        self.database = options.target.database
        self.connection: ShellConnection | None = None
        self.in_transaction = False
        self.database_before = 0
        self.needs_asking = False
        self.has_reply = False
        self.escapes_controls = sys.stdout.isatty()  # escape terminal control bytes in replies

    # -- the connection -------------------------------------------------------------------------------------

    def connect(self) -> ShellConnection:
        """The open connection; without one, opens a new one. Raises Failed."""
        if self.connection is not None:
            return self.connection
        if self.options.target.sentinel_name:
            self.ask_sentinels()
        try:
            connection = ShellConnection(
                self.address, self.access.without_login(), self.options.connect_timeout_s
            )
        except Unreachable as error:
            where = f"Could not connect to {self.options.program} at {self.address}"
            raise Failed(f"{where}: {error.reason}{self.hint_for(error)}") from None
        except OSError as error:  # for example, a certificate file that cannot be read
            raise Failed(f"Could not connect to {self.options.program}: {reason_of(error)}") from None
        connection.set_timeout(None)
        self.connection = connection
        self.prepare(connection)
        return connection

    def ask_sentinels(self) -> None:
        """Ask the Sentinels for the current primary."""
        from gossamer.ops.common.client import Refused
        from gossamer.ops.common.discovery import SeveralPrimaries, discover

        try:
            self.address = discover(self.options.target).shards[0].primary.address
        except (Unreachable, Refused, SeveralPrimaries) as error:
            raise Failed(f"Could not get the primary from the Sentinels: {error}") from None

    def prepare(self, connection: ShellConnection) -> None:
        """Set login, database, protocol and name. A refusal is printed, and the session continues."""
        if password := self.access.password:
            user, sent = [self.access.user] if self.access.user else [], current(password)
            if not isinstance(password, RenewablePassword):
                self.prepare_by("AUTH failed", "AUTH", *user, sent)
            elif self.prepare_by("", "AUTH", *user, sent):
                record_accepted(password)
            else:
                password.renew(sent)
                self.prepare_by("AUTH failed", "AUTH", *user, password.latest)
        if self.database:
            self.prepare_by(f"SELECT {self.database} failed", "SELECT", str(self.database))
        if self.options.protocol == 3:
            self.prepare_by("HELLO 3 failed" if self.options.requires_protocol else "", "HELLO", "3")
        if self.options.client_name:
            self.prepare_by("CLIENT SETNAME failed", "CLIENT", "SETNAME", self.options.client_name)

    def prepare_by(self, error_message: str, *words: str) -> bool:
        """Send a setup command; return whether it succeeded. An error is printed if `error_message` is not empty."""
        reply = self.ask(*words)
        if reply.kind == ERROR and error_message:
            from gossamer.resp.errors import without_quoted_arguments

            text = without_quoted_arguments(reply.text) if words[0] == "AUTH" else reply.text
            print_error(f"{error_message}: {text.decode('utf-8', 'surrogateescape')}")
        return reply.kind != ERROR

    def lost(self, error: Unreachable) -> Failed:
        self.close()
        closed = error.cause is ErrorCause.CLOSED
        return Failed(
            f"Error: {'Server closed the connection' if closed else error.reason}{self.hint_for(error)}"
        )

    def hint_for(self, error: Unreachable) -> str:
        return f"\n{error.hint}" if error.hint and self.options.gives_hints and not self.has_reply else ""

    def hint_at_host(self, reply: Reply) -> None:
        """`gossamer cli myhost ping` sends the command `myhost` to the default target."""
        may_be_host = self.options.gives_hints and self.options.has_default_target and not self.interactive
        if may_be_host and reply.kind == ERROR and reply.text.startswith(b"ERR unknown command"):
            print_error(f"This went to {self.address}. If the first word is a host, add its port: HOST:6379.")

    def close(self) -> None:
        if self.connection is not None:
            self.connection.close()
        self.connection = None
        self.in_transaction = False

    def receive(self) -> Reply:
        assert self.connection is not None
        reply = self.connection.receive()
        self.has_reply = True
        return reply

    def ask(self, *words: bytes | str) -> Reply:
        """Send a request of the shell itself, and return the reply. Raises Failed."""
        connection = self.connect()
        try:
            connection.send(words)
            while True:
                reply = self.receive()
                if reply.kind != PUSH:
                    return reply
        except Unreachable as error:
            raise self.lost(error) from None

    # -- requests -------------------------------------------------------------------------------------------

    def run(self, words: Sequence[bytes], repeat: int = 1) -> int:
        """Send a request `repeat` times, and print the replies. Returns the exit status."""
        for _ in itertools.count() if repeat < 0 else range(repeat):
            try:
                status = self.run_once(words)
            except DryRunStop as stop:
                print_error(f"Dry run: would {stop}")
                return 0
            except (Failed, ReadOnlyError) as failure:
                print_error(str(failure))
                return 1
            if status:
                return status
            if self.options.interval_s:
                runtime.sleep(self.options.interval_s)
        return 0

    def run_once(self, words: Sequence[bytes]) -> int:
        """Send a request once, and follow the redirections of a cluster."""
        name = words[0].lower()
        if name in SUBSCRIBING and self.options.form != RAW and self.options.program == "Redis":
            self.write(b"Reading messages... (press Ctrl-C to quit)\n")
        for _ in range(REDIRECTIONS_MAX):
            connection = self.connect()
            if connection.is_guarded() and not self.in_transaction:
                self.ask_whether_read(connection, words)
            try:
                if self.needs_asking:
                    self.needs_asking = False
                    connection.send(["ASKING"])
                    self.receive()
                connection.send(words)
                reply = self.next_reply()
            except Unreachable as error:
                failure = self.lost(error)
                if name == b"shutdown":
                    return 0
                raise failure from None
            if not self.redirected(reply):
                break
        if self.options.fails and not self.interactive and reply.kind == ERROR:
            print_error(reply.text.decode("utf-8", "surrogateescape"))
            self.hint_at_host(reply)
            return 1
        self.show(reply, words)
        self.hint_at_host(reply)
        self.remember(name, words, reply)
        if reply.kind != ERROR and (name in SUBSCRIBING or name == b"monitor"):
            self.listen(words)
        return 0

    def next_reply(self) -> Reply:
        """The reply to the last request. Push messages before it are printed or skipped."""
        while (reply := self.receive()).kind == PUSH and not is_subscription(reply):
            if self.options.shows_pushes:
                self.show(reply, ())
        return reply

    def redirected(self, reply: Reply) -> bool:
        """Whether the request belongs to another node. If so, the next request connects to that node."""
        if reply.kind != ERROR or not self.options.follows:
            return False
        import re

        found = re.fullmatch(REDIRECTION, reply.text)
        if found is None:
            return False
        kind, slot, host, port = found.groups()
        self.close()
        self.address = Address(host.decode() or self.address.host, int(port))
        self.needs_asking = kind == b"ASK"
        if self.interactive:
            self.write(
                f"-> Redirected to slot [{int(slot)}] located at {self.address.host}:{int(port)}\n".encode()
            )
        return True

    def remember(self, name: bytes, words: Sequence[bytes], reply: Reply) -> None:
        """Record the database, login or transaction state that a request set, for reconnects and for the prompt."""
        if reply.kind == ERROR and name != b"exec":
            return
        if name == b"select" and len(words) == 2:
            self.database = leading_number(words[1].decode("latin-1"))
        elif name == b"auth" and len(words) in (2, 3):
            user = words[1].decode("utf-8", "surrogateescape") if len(words) == 3 else ""
            self.access = replace(
                self.access, user=user, password=words[-1].decode("utf-8", "surrogateescape")
            )
        elif name == b"multi":
            self.in_transaction = True
            self.database_before = self.database
        elif name in (b"exec", b"discard") and self.in_transaction:
            self.in_transaction = False
            if name == b"discard" or reply.kind in (ERROR, NULL):
                self.database = self.database_before
        elif name == b"reset":
            self.in_transaction = False
            self.database = 0

    def listen(self, words: Sequence[bytes]) -> None:
        """Print all messages until the connection ends or the user presses Ctrl-C."""
        try:
            while True:
                self.show(self.receive(), words)
        except Unreachable as error:
            raise self.lost(error) from None
        except KeyboardInterrupt:
            if not self.interactive:
                raise
            self.close()
            self.write(b"\n")

    def ask_whether_read(self, connection: ShellConnection, words: Sequence[bytes]) -> None:
        """Ask COMMAND INFO whether a command, such as JSON.GET, is read-only; if so, allow it on this connection."""
        from gossamer.ops.common.read_commands import READING_SUBCOMMANDS, is_read

        if is_read(words):
            return
        name = words[0].lower()
        entries = items_of(self.ask("COMMAND", "INFO", name))
        entry = items_of(entries[0]) if entries else []
        flags = {flag.text for flag in items_of(entry[2])} if len(entry) > 2 else set()
        if flags & {b"readonly", b"write", b"admin"} == {b"readonly"} and name not in READING_SUBCOMMANDS:
            connection.other_reads.add(name)

    # -- output ---------------------------------------------------------------------------------------------

    def show(self, reply: Reply, words: Sequence[bytes]) -> None:
        """Print a reply."""
        options = self.options
        if words and (words[0].lower() in TEXTS or b" ".join(words[:2]).lower() in TEXTS):
            data = formatted(reply, RAW, options.between, b"")
            has_colours = words[0].lower() == b"lolwut"  # its reply contains colours
        else:
            data = formatted(reply, options.form, options.between, options.behind)
            has_colours = options.form == RAW  # the raw form prints the exact bytes
        if self.escapes_controls and not has_colours:
            import re

            data = re.sub(TERMINAL_CONTROLS, lambda found: b"\\x%02x" % found[0][-1], data)
        self.write(data)

    def write(self, data: bytes) -> None:
        sys.stdout.buffer.write(data)
        sys.stdout.buffer.flush()

    # -- lines ----------------------------------------------------------------------------------------------

    def prompt(self) -> str:
        """The prompt: it shows where the next request goes."""
        where = str(self.address) if self.connection is not None else "not connected"
        database = f"[{self.database}]" if self.database and self.connection is not None else ""
        return f"{where}{database}{'(TX)' if self.in_transaction else ''}> "

    def run_line(self, line: bytes) -> bool:
        """Run a typed line. Returns False if the line ends the session."""
        import re

        from gossamer.base.quoting import split_arguments

        words = split_arguments(line)
        if words is None:
            self.write(b"Invalid argument(s)\n")
            return True
        if not words:
            return True
        repeat = 1
        if len(words) > 1 and re.fullmatch(rb"[+-]?[0-9]+", words[0]):
            repeat = int(words[0])
            if repeat <= 0:
                self.write(b"Invalid %b repeat command option value.\n" % self.name())
                return True
            words = words[1:]
        name = words[0].lower()
        if name in (b"quit", b"exit"):
            return False
        if words[0].startswith(b":"):
            if words[0] != b":set":
                self.write(b"unknown %b internal command '%b'\n" % (self.name(), words[0]))
        elif name == b"connect" and len(words) == 3:
            self.close()
            host = words[1].decode("utf-8", "surrogateescape")
            self.address = Address(host, leading_number(words[2].decode("latin-1")))
            self.access = replace(self.access, named=(*self.access.named, self.address))
            self.open_quietly()
        elif name == b"clear" and len(words) == 1:
            self.write(b"\x1b[H\x1b[2J")
        elif name in (b"help", b"?"):
            from gossamer.ops.shell.command_help import help_text

            self.write(help_text([topic.decode("utf-8", "replace") for topic in words[1:]]).encode())
        else:
            start = runtime.monotonic()
            self.run(words, repeat)
            elapsed_s = runtime.monotonic() - start
            if elapsed_s >= SLOW_S and self.options.form == STANDARD:
                self.write(b"(%.2fs)\n" % elapsed_s)
        return True

    def name(self) -> bytes:
        """The name of the program whose texts are used: redis-cli or valkey-cli."""
        return self.options.program.lower().encode() + b"-cli"

    def open_quietly(self) -> None:
        """Connect now, so that the prompt is right. After a failure, the next request tries again."""
        try:
            self.connect()
        except Failed as failure:
            print_error(str(failure))


def is_subscription(reply: Reply) -> bool:
    """Whether a push message is the reply to SUBSCRIBE or a similar command: RESP3 sends it in this form."""
    return bool(reply.items) and items_of(reply)[0].text.endswith(b"subscribe")


def leading_number(text: str) -> int:
    """The number at the beginning of a text, else 0. redis-cli reads its options in this way."""
    signed = text.lstrip()
    unsigned = signed.lstrip("+-")
    number = int(unsigned.removesuffix(unsigned.lstrip("0123456789")) or 0)
    return -number if signed.startswith("-") else number


def run_lines(shell: Shell) -> int:
    """Run each line from a pipe as it arrives. Returns the exit status."""
    from gossamer.base.text_files import UTF8_MARK

    shell.open_quietly()
    for line in sys.stdin.buffer:
        if not shell.run_line(line.removeprefix(UTF8_MARK).rstrip(b"\r\n")):
            break
    return 0
