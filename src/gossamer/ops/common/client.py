"""A small synchronous client: one connection to one server (Redis, Valkey, Gossamer ...).

Owns the login and the replies; `channel.py` has the socket. Must not know the commands' meaning or other nodes:
`discovery.py` finds them.

Invariants: a connection that failed is closed, and stays closed. Every wait has a time limit. In a dry run
and on a read-only target, no request that may change the server is sent (`guard.py`). A connection to a discovered
member of a self-electing group is never forwarded to another member. With a tracked target, no connection to another
system is opened (`topology/tracking.py`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import Final

from gossamer.base.errors import ProtocolError
from gossamer.base.info import info_fields
from gossamer.ops.common.channel import READ_BYTES as READ_BYTES
from gossamer.ops.common.channel import REPLY_LIMIT_BYTES as REPLY_LIMIT_BYTES
from gossamer.ops.common.channel import Channel, unread_bytes
from gossamer.ops.common.channel import Unreachable as Unreachable
from gossamer.ops.common.channel import reason_of as reason_of
from gossamer.ops.common.console import warn_once
from gossamer.ops.common.errors import ErrorCause, ToolError
from gossamer.ops.common.passwords import RenewablePassword, current, record_accepted, renewed
from gossamer.ops.common.refusals import has_no_password, is_denial, is_login_error, reply_cause
from gossamer.ops.common.suppress import SuppressIf, cleanup_on_error
from gossamer.ops.common.targets import PORT_MAX, Access, Address
from gossamer.resp.errors import without_quoted_arguments
from gossamer.resp.pipelines import read_replies, requests_bytes
from gossamer.resp.reply_reader import NOTHING, ErrorReply, PushReply, ReplyReader

LOGIN_REFUSED: Final = "login refused"
SMALL_REPLY_BYTES: Final = 64
READ_MAX_BYTES: Final = 1 << 20


class LargeArgument(tuple[bytes, ...]):
    """A large argument, in pieces that are sent without being joined.

    Only the last request of `call_each` may have one.
    """


Word = bytes | str | int | float | LargeArgument
Reply = object  # bytes, int, float, bool, None, ErrorReply, or a list of them


class Refused(ToolError):
    """The server answered with an error instead of a value."""

    def __init__(self, address: Address, error: ErrorReply) -> None:
        self.text = without_quoted_arguments(error.message).decode("utf-8", "replace")  # without the address
        super().__init__(f"{address}: {self.text}", reply_cause(error.message))
        self.address = address
        self.error = error

    def code(self) -> str:
        """The first word of the error: NOAUTH, LOADING, MOVED."""
        return self.error.code().decode("latin-1")

    def is_denial(self) -> bool:
        """Whether the command is not available to us at all, as opposed to a temporary failure."""
        return is_denial(self.error.message)


def unless_denied() -> SuppressIf[Refused]:
    """Skip the rest of a block if the server lacks one of its commands or denies it."""
    return SuppressIf(Refused, Refused.is_denial)


class LoginRefused(Refused):
    """The server is there, but does not accept the user or the password."""

    def __init__(self, address: Address, error: ErrorReply, detail: str = "") -> None:
        super().__init__(address, error)
        self.cause = ErrorCause.LOGIN
        detail = f"; {detail}" if detail else ""
        self.reason = f"{LOGIN_REFUSED}: {self.text}{detail}"
        self.args = (f"{self} ({LOGIN_REFUSED}{detail})",)

    def is_denial(self) -> bool:
        return False


def encode(words: Iterable[Word]) -> bytes:
    """Encode a request in RESP."""
    return requests_bytes([list(words)])


class Connection(Channel):
    """One connection. `call` sends a request and returns the reply; an error reply is raised as Refused."""

    warns_of_unused_password = True  # the address may be mistyped

    def __init__(
        self, address: Address, access: Access | None = None, timeout_s: float | None = None
    ) -> None:
        self.reader = ReplyReader(REPLY_LIMIT_BYTES)
        self.pushes: list[list[object]] = []  # push messages of the server
        self.login = ("", "")  # the user and the password that the server accepted
        self.sent_password = ""
        self.is_password_unused = False  # we have one, but the server has none
        self.in_transaction = False
        self.database = 0  # the last one that `call` has selected
        self.checked_s = float("-inf")  # when the server was last seen to be part of the tracked system
        super().__init__(address, Access() if access is None else access, timeout_s)
        with cleanup_on_error(self.close):
            self.log_in()
            if address in self.access.group_members:
                self.stay_local()
            self.check_system()

    def needs_check(self) -> bool:
        tracker = self.access.tracker
        return tracker is not None and not self.in_transaction and tracker.is_due(self)

    def check_system(self) -> None:
        """Raise Unreachable if the server has left the tracked system. No reply may be pending."""
        if self.access.tracker is not None:
            with cleanup_on_error(self.close):
                self.access.tracker.check(self)

    def open(self) -> Connection:
        """See `inquiries.ServerInfo`."""
        return self

    def stay_local(self) -> None:
        """Keep a server with `group-members` from forwarding this connection to its primary.

        Other servers are spared READONLY: it would count as an error, or let a cluster replica serve stale reads.
        """
        with SuppressIf(
            Refused, lambda error: "cluster support disabled" in error.text
        ):  # it has left the group
            self.exchange(["READONLY"])

    def log_in(self) -> None:
        """Authenticate with the server's credentials, or else with the Sentinel's: any address may be a Sentinel.

        A server without a password is used without a login, as in redis-cli. A named user is never replaced by the
        default one.

        Passwords are fetched again (`passwords.py`) only after both logins have failed. Otherwise every connection
        to a Sentinel would run the external password command.
        """
        access = self.access
        for may_renew in (True, False):
            sent = current(access.password), current(access.sentinel_password)
            try:
                self.authenticate(access.user, access.password)
                if access.sentinel_password and not access.password:
                    self.exchange(["INFO", "server"])  # shows whether a login is required
                return
            except Refused as refused:
                if self.log_in_to_sentinel():
                    return
                if not access.user and has_no_password(refused.error.message):
                    return self.continue_without_login()
                if not (
                    may_renew
                    and any([renewed(access.password, sent[0]), renewed(access.sentinel_password, sent[1])])
                ):
                    raise login_error(refused, access.password) from None
            self.reconnect()  # some services end the connection after a refusal

    def reconnect(self) -> None:
        self.close()
        self.reader, self.login = ReplyReader(REPLY_LIMIT_BYTES), ("", "")
        self.socket = self.connect(self.connect_timeout_s)
        self.wait_for_tunnel(self.timeout_s)

    def continue_without_login(self) -> None:
        if any(self.login) or self.socket.fileno() < 0:  # by the attempt with the Sentinels' login
            self.reconnect()
        self.is_password_unused = True
        if self.warns_of_unused_password:
            warn_once(f"{self.address} has no password, so the given one is not used there")

    def authenticate(self, user: str, password: str) -> None:
        if user or password:
            self.sent_password = current(password)
            self.exchange(["AUTH", *([user] if user else []), self.sent_password])
            self.login = (user, password)
            record_accepted(password)

    def log_in_to_sentinel(self) -> bool:
        with suppress(Refused, Unreachable):
            self.authenticate(self.access.sentinel_user, self.access.sentinel_password)
            return mode_in(info_fields(text_of(self.exchange(["INFO", "server"]))).get) == "sentinel"
        return False

    def has_new_password(self) -> bool:
        password = self.login[1]
        return isinstance(password, RenewablePassword) and current(password) != self.sent_password

    def refresh_login(self) -> None:
        """Log in with a renewed token, before the old one expires and the server closes the connection.

        No reply may be pending.
        """
        if not self.in_transaction and self.has_new_password():
            with suppress(Refused):  # the old login stays valid, or the next request reports it
                self.authenticate(*self.login)

    def log_in_again(self, reply: Reply) -> bool:
        """If a reply says that the login has expired, renew it. The refused request was not executed."""
        user, password = self.login
        if not (password and is_expired_login(reply)) or self.in_transaction:
            return False
        renewed(password, self.sent_password)
        try:
            self.authenticate(user, password)
        except Refused as refused:
            raise login_error(refused, password) from None
        return True

    # -- requests -----------------------------------------------------------------------------------------

    def exchange(self, words: Sequence[Word]) -> Reply:
        self.send(words)
        reply = self.receive()
        if isinstance(reply, ErrorReply):
            raise Refused(self.address, reply)
        return reply

    def call(self, *words: Word) -> Reply:
        """The reply to one request. Raises Refused and Unreachable."""
        self.refresh_login()
        if words[0] in ("EXEC", "DISCARD"):
            self.in_transaction = False
            return self.exchange(words)
        try:
            reply = self.exchange(words)
        except Refused as refused:
            if not self.log_in_again(refused.error):
                raise
            reply = self.exchange(words)
        self.in_transaction |= words[0] == "MULTI"
        if words[0] == "SELECT" and text_of(words[1]).isdecimal():
            self.database = int(text_of(words[1]))
        return reply

    def call_integer(self, *words: Word) -> int:
        """The reply to a request whose answer is a number."""
        reply = self.call(*words)
        if not isinstance(reply, int):
            raise self.lost(f"unexpected reply to {words[0]!s}: {str(reply)[:80]}")
        return reply

    def scan(
        self, cursor: bytes, *options: Word, command: Sequence[Word] = ("SCAN",)
    ) -> tuple[bytes, list[bytes]]:
        """One step of SCAN, or of `command`, such as HSCAN with its key.

        Returns the next cursor (b"0" at the end) and what was found.
        """
        reply = self.call(*command, cursor, *options)
        if isinstance(reply, list) and len(reply) == 2:
            following, found = reply
            if isinstance(following, bytes) and isinstance(found, list):
                return following, [name for name in found if isinstance(name, bytes)]
        raise self.lost(f"unexpected reply to {command[0]!s}: {str(reply)[:80]}")

    def call_each(self, requests: Sequence[Sequence[Word]]) -> list[Reply]:
        """Send several requests together. Returns their replies; an error is an ErrorReply in its place."""
        self.refresh_login()
        replies = self.exchange_each(requests)
        if replies and is_expired_login(replies[-1]):
            first = next(i for i, each in enumerate(replies) if is_expired_login(each))
            # The rest of a transaction must not run on its own.
            self.in_transaction |= any(text_of(words[0]) == "MULTI" for words in requests[:first])
            if self.log_in_again(replies[-1]):
                first -= first > 0 and text_of(requests[first - 1][0]) == "ASKING"
                replies[first:] = self.exchange_each(requests[first:])
            elif self.in_transaction:
                raise self.lost("the login expired during a transaction", ErrorCause.LOGIN)
        return replies

    def exchange_each(self, requests: Sequence[Sequence[Word]]) -> list[Reply]:
        if requests and LargeArgument in map(type, requests[-1]):
            self.send_bytes(requests_bytes(requests[:-1]))
            send_large(self, requests[-1])
        else:
            self.send_bytes(requests_bytes(requests))
        return self.receive_many(len(requests))

    def receive_many(self, count: int) -> list[Reply]:
        """Wait for the next `count` replies. Push messages are put into `pushes`."""
        replies: list[Reply] = []
        # Many replies are read in large pieces, because after each read this thread waits for the GIL.
        limit = min(max(READ_BYTES, count * SMALL_REPLY_BYTES), READ_MAX_BYTES)
        try:
            while not read_replies(self.reader, replies, count, self.pushes):
                self.reader.feed(self.receive_bytes(limit))
        except ProtocolError as error:
            raise self.lost(f"not a reply: {error.reason.decode('latin-1')}") from None
        if not self.reader.buffered_bytes():
            self.reader.feed(b"")  # frees its buffer, which is as large as the last reply
        return replies

    def send(self, words: Sequence[Word]) -> None:
        self.send_bytes(encode(words))

    def receive(self) -> Reply:
        """Wait for the next reply. Push messages are put into `pushes`."""
        while (reply := self.next_reply()) is NOTHING:
            self.reader.feed(self.receive_bytes())
        return reply

    def next_reply(self) -> Reply:
        """The next reply that has arrived completely, or NOTHING. Push messages are put into `pushes`."""
        while True:
            try:
                reply = self.reader.next()
            except ProtocolError as error:
                raise self.lost(f"not a reply: {error.reason.decode('latin-1')}") from None
            if not isinstance(reply, PushReply):
                return reply
            self.pushes.append(reply.items)

    def receive_arrived(self) -> list[Reply]:
        """The replies that have arrived completely, for callers that wait for many servers at once.

        It does not wait if it is called when the socket is readable.
        """
        self.reader.feed(self.receive_bytes())
        while unread_bytes(self.socket):
            self.reader.feed(self.receive_bytes())
        return list(iter(self.next_reply, NOTHING))


def is_expired_login(reply: Reply) -> bool:
    """Whether a reply is NOAUTH or WRONGPASS. Only the code counts: MIGRATE and script errors may quote one."""
    return isinstance(reply, ErrorReply) and reply.code() in (b"NOAUTH", b"WRONGPASS")


def login_error(refused: Refused, password: str) -> Refused:
    """LoginRefused for a rejected login. Other errors in reply to AUTH, such as too many clients, pass through."""
    if not (is_login_error(refused.error.message) or refused.is_denial()):
        return refused
    problem = password.problem if isinstance(password, RenewablePassword) else ""
    return LoginRefused(refused.address, refused.error, problem)


def send_large(connection: Connection, words: Sequence[Word]) -> None:
    """Send a request with a LargeArgument. Everything up to and including that argument's length goes in one write.

    Redis 8.8 neither replies nor closes the connection if a length that exceeds its limit arrives later than the
    start of the request.
    """
    connection.check_write(text_of(words[0]))
    pending = b"*%d\r\n" % len(words)
    for word in words:
        if not isinstance(word, LargeArgument):
            pending += encode([word]).removeprefix(b"*1\r\n")
            continue
        for piece in (pending + b"$%d\r\n" % sum(map(len, word)), *word):
            connection.send_bytes(piece)
        pending = b"\r\n"
    connection.send_bytes(pending)


def text_of(reply: Reply) -> str:
    """The text of a reply, such as that of INFO."""
    return reply.decode("utf-8", "surrogateescape") if isinstance(reply, bytes) else str(reply)


def pairs(reply: Reply) -> dict[str, Reply]:
    """A dictionary from a flat list of names and values, or from a map of RESP3."""
    items = reply if isinstance(reply, list) else []
    return {text_of(items[i]): items[i + 1] for i in range(0, len(items) - 1, 2)}


def address_in(host: object, port: object) -> Address | None:
    """An address from a server's reply; None if it is not valid."""
    text = text_of(port)
    if not host or not (text.isascii() and text.isdigit() and len(text) < 6 and int(text) <= PORT_MAX):
        return None
    return Address(text_of(host), int(text))


def mode_in(field: Callable[[str], str | None]) -> str | None:
    """`standalone`, `cluster` or `sentinel`, from the fields of INFO."""
    return field("redis_mode") or field("server_mode")
