"""The audit lines of the server's log: who flushed, who changed a setting, a user or a role, and whose login failed.

    Audit: user=ops addr=10.0.0.5:51234 id=7 db=0 via=script: FLUSHDB ASYNC

Owns who is named, when a command counts as done, and the limit on lines. audited_commands.py says which commands are
logged, and with which arguments. Only their functions are wrapped, so other commands cost nothing more.

Invariants: each kind of line has its own limit, and every line that is left out is counted in a later one. A change
that silences the audit, or moves it to another file, is logged where the lines went before, whatever the limit.
"""

from typing import Final, final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.errors import CommandError
from gossamer.base.event_log import EventLog
from gossamer.base.quoting import quote_if_needed
from gossamer.commands.table import Command, Handler
from gossamer.config.settings import Settings
from gossamer.engine.access.users import DENIED_AUTHENTICATION
from gossamer.engine.engine import Caller, Engine
from gossamer.engine.observation.audited_commands import AUDITED, LOGINS, STEPWISE, Shown, login_name
from gossamer.engine.waits.reasons import SHARED_CHANGE, SHUTDOWN

LINES_PER_WINDOW: Final = 20
WINDOW_MS: Final = 60_000
WORD_MAX_BYTES: Final = 128
WORDS_MAX_BYTES: Final = 640  # so that the server's limit on a line cuts nothing off
ERROR_MARK: Final = 45  # "-"
FAILED_LOGIN: Final = "failed login"
MOVES_LOG: Final = "CONFIG SET"  # the kind of line whose command can change the log's destination


@final
@mypyc_attr(acyclic=True)
class Line:
    """Who sent the running command, and what it did. Only a line that is written is turned into text.

    The sender of a script's command is the client that runs the script.
    """

    def __init__(self, client: Caller, kind: str, words: list[bytes]) -> None:
        engine = client.engine
        sender = client.caller or client
        self.kind: str = kind
        self.words: list[bytes] = words
        self.remark: str = ""  # follows the words
        self.now_ms: i64 = client.loop_state.now_us // 1000
        self.source: str = ""  # of a replayed command
        if sender.is_replay_source:
            is_import = engine.backends.cluster is not None and not engine.is_replica
            self.source = "a slot migration" if is_import else "the primary's stream"
        self.user: bytes | None = sender.user.name
        self.address: bytes = sender.address
        self.over_unix_socket: bool = sender.over_unix_socket
        self.client_id: i64 = sender.client_id
        self.client_name: bytes = b"" if engine.config.settings.hide_user_data_from_log else sender.name
        self.db_index: i64 = client.db.index
        self.via_group: bool = sender.is_forwarded
        self.via_multi: bool = sender.executing != 0
        self.via_script: bool = sender is not client

    def text(self) -> str:
        return f"{self.sender_text()}: {self.kind}{words_text(self.words)}{self.remark}"

    def sender_text(self) -> str:
        address = b"unix:" + self.address.rpartition(b":")[0] if self.over_unix_socket else self.address
        if self.source:
            return f"from {self.source} addr={word_text(address)} db={self.db_index}"
        text = "" if self.user is None else f"user={word_text(self.user)} "
        text += f"addr={word_text(address)} id={self.client_id}"
        if self.client_name:
            text += f" name={word_text(self.client_name)}"
        text += f" db={self.db_index}"
        ways = ["group"] if self.via_group else []
        if self.via_multi:
            ways.append("multi")
        if self.via_script:
            ways.append("script")
        return text + " via=" + ",".join(ways) if ways else text


@final
class Window:
    """The lines of one kind since the first of them."""

    def __init__(self, first: Line) -> None:
        self.end_ms: i64 = first.now_ms + WINDOW_MS
        self.count: i64 = 0
        self.last: Line = first


@final
class Audit:
    """Writes the audit lines of one server. Create it once the engine has all its commands."""

    def __init__(self, engine: Engine, level: i64) -> None:
        self.log: EventLog = engine.backends.log
        self.level: i64 = level
        self.settings: Settings = engine.config.settings
        self.destination: bytes | None = self.log.destination(level)
        self.windows: dict[str, Window] = {}
        commands = engine.acl.catalogue.commands  # by their original names, whatever rename-command says
        for name in LOGINS:
            command = commands[name]
            command.function = AuditedLogin(self, command).run
        for full_name, shown in AUDITED.items():
            name, _, subcommand = full_name.partition(b"|")
            found = commands.get(name)
            if found is not None and subcommand:
                found = found.subcommands.get(subcommand)
            if found is not None:
                found.function = AuditedCommand(self, found, shown).run

    def record(self, line: Line) -> None:
        window = self.windows.get(line.kind)
        is_left_out = window is not None and window.count >= LINES_PER_WINDOW and line.now_ms < window.end_ms
        if not is_left_out or line.kind == MOVES_LOG:
            if self.follow_log(line) or self.destination is None:
                return
            self.end_due_windows(line.now_ms)
            window = self.windows.get(line.kind)
        if window is None:
            window = Window(line)
            self.windows[line.kind] = window
        window.count += 1
        window.last = line
        if window.count <= LINES_PER_WINDOW:
            self.write(line.text())

    def write(self, text: str) -> None:
        if self.destination is not None:
            self.log.audit(self.level, text, self.destination)

    def follow_log(self, cause: Line | None = None) -> bool:
        """If the log has left its destination, write the last lines there and return True.

        `cause` is the line of the command that has just run, if any.
        """
        current = self.log.destination(self.level)
        has_left = self.destination is not None and current != self.destination
        if has_left:
            self.close()
            if cause is not None:
                self.write(cause.text())
            if current is None:
                self.write(f"turned off by loglevel {self.settings.loglevel.decode()}")
            else:
                self.write(f"continued in {word_text(current)}")
        self.destination = current
        return has_left

    def on_cron(self, now_ms: i64) -> None:
        self.follow_log()
        self.end_due_windows(now_ms)

    def end_due_windows(self, now_ms: i64) -> None:
        if self.windows:
            for kind, window in list(self.windows.items()):
                if now_ms >= window.end_ms:
                    self.end_window(kind)

    def close(self) -> None:
        for kind in list(self.windows):
            self.end_window(kind)

    def end_window(self, kind: str) -> None:
        window = self.windows.pop(kind)
        left_out: i64 = window.count - LINES_PER_WINDOW
        if left_out > 0:
            self.write(f"left out {left_out} more of {kind}; the last: {window.last.text()}")


@final
class AuditedCommand:
    """Runs a command, and logs it if it took effect on this server."""

    def __init__(self, audit: Audit, command: Command, shown: Shown) -> None:
        assert command.function is not None
        self.audit: Audit = audit
        self.function: Handler = command.function
        self.kind: str = command.full_name.decode().upper().replace("|", " ")
        self.first_argument: int = 2 if command.in_container else 1
        self.is_stepwise: bool = command.full_name in STEPWISE
        self.shown: Shown = shown

    def run(self, client: Caller, argv: list[bytes]) -> None:
        # The command may change its arguments, its client and the users, so all of them are read before it runs.
        words = self.shown(client, argv[self.first_argument :])
        if words is None or (client.caller or client).client_id == 0:  # an internal client, such as the AOF's
            self.function(client, argv)
            return
        line = Line(client, self.kind, words)
        mark: i64 = len(client.reply.out)
        has_failed = True
        try:
            self.function(client, argv)
            has_failed = i64(len(client.reply.out)) > mark and client.reply.out[mark] == ERROR_MARK
        finally:
            if has_failed and self.is_stepwise and len(words) > 1:
                line.words = []
                line.remark = " failed, but may have been applied in part"
                self.audit.record(line)
        if has_failed:
            return
        if not client.is_waiting():
            self.audit.record(line)
        elif client.waits_for(SHUTDOWN):
            line.remark = " (pending)"
            self.audit.record(line)
        elif client.waits_for(SHARED_CHANGE):
            line.words = applied_here(client, argv, words)
            if line.words:
                self.audit.record(line)


@final
class AuditedLogin:
    """Runs AUTH or HELLO, and logs it if it adds a denial to ACL LOG."""

    def __init__(self, audit: Audit, command: Command) -> None:
        assert command.function is not None
        self.audit: Audit = audit
        self.function: Handler = command.function
        self.name: bytes = command.name

    def run(self, client: Caller, argv: list[bytes]) -> None:
        acl = client.engine.acl
        denials = acl.log.denials[DENIED_AUTHENTICATION]
        try:
            self.function(client, argv)
        except CommandError:
            if acl.log.denials[DENIED_AUTHENTICATION] > denials and (client.caller or client).client_id != 0:
                name = login_name(self.name, argv)
                user = word_text(name) if name in acl.users else "an unknown user"  # it may be a password
                line = Line(client, FAILED_LOGIN, [])
                line.remark = f" as {user}"
                if not client.authenticated:
                    line.user = None
                self.audit.record(line)
            raise


def applied_here(client: Caller, argv: list[bytes], words: list[bytes]) -> list[bytes]:
    """Of a CONFIG SET that goes on to a group's primary: the pairs that were this member's own."""
    own: list[bytes] = []
    wait = client.wait
    if wait is not None and len(wait.argv) < len(argv):
        shared = wait.argv[2::2]
        for at in range(0, len(words) - 1, 2):
            if words[at] not in shared:
                own += [words[at], words[at + 1]]
    return own


def word_text(word: bytes) -> str:
    """A user's text in printable ASCII, shortened."""
    text = quote_if_needed(word[: WORD_MAX_BYTES + 1]).decode("ascii", "backslashreplace")
    return text if len(text) <= WORD_MAX_BYTES else text[:WORD_MAX_BYTES] + "..."


def words_text(words: list[bytes]) -> str:
    text = ""
    for at, word in enumerate(words):
        if len(text) > WORDS_MAX_BYTES - WORD_MAX_BYTES:
            return f"{text} ({len(words) - at} more arguments)"
        text += " " + word_text(word)
    return text
