"""A stream of bytes to one server: TCP, a unix socket or an SSH tunnel, with or without TLS.

Owns the socket, and the checks of `allowed-peers`, dry runs and read-only targets. Must not know replies: subclasses
read them (`client.py`, and the shell's connection). It imports only what a plain connection needs.
"""

from __future__ import annotations

import errno
import os

from gossamer.ops.common import runtime
from gossamer.ops.common.errors import DISCONNECTIONS, NO_HINT, ErrorCause, ToolError
from gossamer.ops.common.guard import ReadOnlyError, awaits_change, check_change, is_dry_run, record_change
from gossamer.ops.common.targets import EMBEDDED_FOLDER, Access, Address, Tls
from gossamer.system.kind import HAS_SIGNALS
from gossamer.system.local_sockets import connect_local

TYPE_CHECKING = False
if TYPE_CHECKING:
    import socket
    from collections.abc import Sequence
    from typing import Final, Self

    from gossamer.ops.common.tunnel import Tunnel

TIMEOUT_S: Final = 5.0
# A Redis or Valkey replica takes a TLS session ticket for its primary's reply, and blocks for up to 5 s to read it. If
# it replicates itself, that recurs within a second, so one handshake of ours can span two such stalls.
TLS_TIMEOUT_S: Final = 12.0
TUNNEL_TIMEOUT_S: Final = 20.0  # ssh has to log in first
TIMED_OUT: Final = "no answer in time"
CLOSED: Final = "the connection is closed"
OUT_OF_FILES: Final = "this process has too many open files: raise the hard limit (ulimit -H -n)"
CA_HINT: Final = "Name the certificate of the server's CA with --cacert FILE."
TLS_HINT: Final = "If this port uses TLS, pass --tls, and --cacert FILE for a private CA."
FEW_FILES: Final = 100  # with more, the soft limit is raised: it is often 256 or 1,024
MANY_FILES: Final = 10_240  # the most that macOS always grants
READ_BYTES: Final = 1 << 16
SEND_BYTES: Final = 1 << 20
REPLY_LIMIT_BYTES: Final = 1 << 30


class Unreachable(ToolError):
    """The server cannot be reached, or the connection ended; the text names the server."""

    def __init__(
        self,
        address: Address,
        reason: str,
        access: Access | None = None,
        cause: ErrorCause | None = None,
        hint: str | None = None,
    ) -> None:
        super().__init__(f"{address}: {reason}", cause, hint)
        self.access = access  # of the connection, if it had been open
        self.address = address
        self.reason = reason


def embedded_hint(address: Address) -> str:
    """A hint for a connection error if the address refers to a directory, such as that of gossamer.open()."""
    folder = os.path.dirname(address.path)
    if os.path.basename(folder) == EMBEDDED_FOLDER and os.access(folder, os.X_OK):
        import shlex

        return (
            "; no program has this embedded store open. Copy the directory, or start "
            f"`gossamer serve --port 0 --dir {shlex.quote(os.path.dirname(folder))}` first"
        )
    if address.host and os.path.isdir(os.path.join(address.host, EMBEDDED_FOLDER)):
        return f"; for the embedded store of that name, write ./{address.host}"
    return "; it is a directory, not a socket" if os.path.isdir(address.path) else ""


class Channel:
    """An open connection. Once it has failed, it is closed."""

    def __init__(self, address: Address, access: Access, timeout_s: float | None = None) -> None:
        """`timeout_s` replaces the default time limits, both to connect and for each answer."""
        if not access.allows(address):
            from gossamer.base.peers import NOT_ALLOWED

            raise Unreachable(address, NOT_ALLOWED, cause=ErrorCause.NOT_ALLOWED)
        if access.logs_in_only_at is not None and address not in access.logs_in_only_at:
            access = access.without_login()
        self.address = address
        self.access = access
        # The commands that this server flags as read-only, such as a module's.
        self.other_reads: set[bytes] = set()
        self.tunnel: Tunnel | None = None
        self.connect_timeout_s = TIMEOUT_S if timeout_s is None else timeout_s
        self.timeout_s = TLS_TIMEOUT_S if timeout_s is None and access.tls else self.connect_timeout_s
        self.has_received = False
        self.socket = self.connect(self.connect_timeout_s)
        try:
            self.wait_for_tunnel(self.timeout_s)
        except BaseException:
            self.close()
            raise

    def send(self, words: Sequence[bytes | str]) -> None:
        raise NotImplementedError

    def receive(self) -> object:
        """Wait for the next reply."""
        raise NotImplementedError

    def connect(self, timeout_s: float) -> socket.socket:
        tls = self.access.tls
        try:
            return self.open_socket(timeout_s) if tls is None else self.open_tls(tls, timeout_s)
        except (OSError, UnicodeError) as error:
            raise self.connect_error(error) from None

    def connect_error(self, error: Exception) -> Unreachable:
        """The error to raise after a failure to connect."""
        from gossamer.ops.common.socket_errors import connect_cause

        cause = connect_cause(error, self.address.path)
        if advice := embedded_hint(self.address):
            return Unreachable(self.address, reason_of(error) + advice, cause=cause, hint=NO_HINT)
        hint = CA_HINT if cause is ErrorCause.UNKNOWN_CA else None
        return Unreachable(self.address, reason_of(error), cause=cause, hint=hint)

    def local_error(self, error: OSError, cause: ErrorCause) -> Unreachable:
        """The error to raise after a failure to prepare a connection, which says nothing about the server."""
        is_out_of_files = error.errno == errno.EMFILE
        return Unreachable(
            self.address, reason_of(error), cause=ErrorCause.OUT_OF_FILES if is_out_of_files else cause
        )

    def open_socket(self, timeout_s: float) -> socket.socket:
        address = self.address
        if self.access.via and not address.path:
            from gossamer.ops.common.tunnel import Tunnel

            try:
                self.tunnel = Tunnel(self.access.via, address)
            except OSError as error:
                raise self.local_error(error, ErrorCause.TUNNEL) from None
            sock = self.tunnel.socket
            sock.settimeout(max(timeout_s, TUNNEL_TIMEOUT_S))
        elif address.path:
            sock = connect_local(address.path, timeout_s)
        else:
            sock = runtime.connect(address.host, address.port, timeout_s)
        if sock.fileno() > FEW_FILES:
            from gossamer.system.resources import grant_descriptors

            grant_descriptors(MANY_FILES)
        return sock

    def open_tls(self, tls: Tls, timeout_s: float) -> socket.socket:
        """Connect with the first name that the server's certificate is valid for."""
        from gossamer.ops.common.socket_errors import handshake_cause
        from gossamer.ops.common.tls import NAME_MISMATCHES, may_be_plaintext, server_names, tls_context

        try:
            context = tls_context(tls)
        except OSError as error:
            raise self.local_error(error, ErrorCause.TLS_OPTIONS) from None
        names = server_names(self.address, tls)
        for name in names:
            plain = self.open_socket(timeout_s)
            if self.tunnel is None:
                plain.settimeout(self.timeout_s)
            try:
                sock = context.wrap_socket(plain, server_hostname=name)
            except OSError as error:
                if self.tunnel is not None:
                    self.tunnel.close()
                    if self.tunnel.last_error:
                        raise Unreachable(
                            self.address, self.tunnel.last_error, cause=self.tunnel.cause
                        ) from None
                if may_be_plaintext(error):
                    reason = (
                        f"{reason_of(error)} during the TLS handshake; the server may not use TLS on this port "
                        "(--cacert and the other TLS options turn TLS on)"
                    )
                    raise Unreachable(self.address, reason, cause=handshake_cause(error)) from None
                if getattr(error, "verify_code", 0) not in NAME_MISMATCHES:
                    raise
            else:
                if context.check_hostname:
                    tls.accepted_names[self.address] = name
                return sock
        reason = (
            f"TLS: certificate verify failed: it is not valid for {' or '.join(names)}; --sni sets the name"
        )
        raise Unreachable(self.address, reason, cause=ErrorCause.CERTIFICATE_REJECTED)

    def wait_for_tunnel(self, timeout_s: float) -> None:
        """Wait for any first answer if there is a tunnel: ssh does not report when it is ready."""
        if self.tunnel is None:
            return
        self.send(["PING"])
        self.receive()
        self.socket.settimeout(timeout_s)

    def is_guarded(self) -> bool:
        return self.access.read_only or (is_dry_run() and not self.access.is_scratch)

    def check_write(self, what: str) -> None:
        """Raise Blocked or ReadOnlyError unless this connection may change the server."""
        if self.is_guarded():
            check_change(f"send {what} to {self.address}", is_deferred=True)
            raise ReadOnlyError(f"{self.address} is a read-only target: {what} was not sent")
        if not self.access.is_scratch:
            record_change()

    def send_bytes(self, data: bytes) -> None:
        if self.is_guarded() or (awaits_change() and not self.access.is_scratch):
            from gossamer.ops.common.read_commands import first_write

            if (command := first_write(data, self.other_reads)) is not None:
                self.check_write(command)
        try:
            for start in range(0, len(data), SEND_BYTES):  # the timeout applies to each
                self.socket.sendall(data[start : start + SEND_BYTES])
        except OSError as error:
            if self.access.tls is not None and not isinstance(error, TimeoutError):
                self.raise_tls_alert()
            raise self.lost_by(error) from None

    def raise_tls_alert(self) -> None:
        """In TLS 1.3, a server rejects a client's certificate after the handshake, and only a read shows that."""
        try:
            self.socket.settimeout(0)
            self.socket.recv(1)
        except OSError as error:
            if "ALERT" in (getattr(error, "reason", None) or ""):
                raise self.lost_by(error) from None

    def receive_bytes(self, limit: int = READ_BYTES) -> bytes:
        """The next raw bytes, for data that is not a reply (a snapshot, the replication stream)."""
        if not HAS_SIGNALS and self.socket.gettimeout() is None:
            from gossamer.system.signals import INTERRUPT_CHECK_S

            while not self.has_bytes(INTERRUPT_CHECK_S):
                pass  # Ctrl-C does not interrupt recv()
        try:
            data = self.socket.recv(limit)
        except OSError as error:
            raise self.lost_by(error) from None
        if not data:
            raise self.lost("the connection was closed by the server", ErrorCause.CLOSED)
        self.has_received = True
        return data

    def has_bytes(self, timeout_s: float) -> bool:
        """Whether data, or the end of the connection, arrived within the time."""
        sock = self.socket
        if unread_bytes(sock):
            return True
        if sock.fileno() < 0:
            raise self.lost(CLOSED)
        return runtime.is_readable(sock, timeout_s)

    def set_timeout(self, timeout_s: float | None) -> None:
        """Set how long a reply may take from now on; None means for ever."""
        if self.socket.fileno() >= 0:  # otherwise the next request fails
            self.socket.settimeout(timeout_s)

    # -- closing ------------------------------------------------------------------------------------------

    def lost(self, reason: str, cause: ErrorCause | None = None) -> Unreachable:
        """Close the connection, and return the error to raise. An error of ssh replaces the given one."""
        self.close()
        if self.tunnel is not None and self.tunnel.last_error:
            reason, cause = self.tunnel.last_error, self.tunnel.cause
        may_expect_tls = cause in DISCONNECTIONS and self.access.tls is None and not self.has_received
        return Unreachable(self.address, reason, self.access, cause, TLS_HINT if may_expect_tls else None)

    def lost_by(self, error: OSError) -> Unreachable:
        """`lost`, after a socket or TLS error."""
        from gossamer.ops.common.socket_errors import socket_cause

        return self.lost(reason_of(error), socket_cause(error))

    def close(self) -> None:
        self.socket.close()
        if self.tunnel is not None:
            self.tunnel.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def unread_bytes(sock: socket.socket) -> int:
    """How many bytes TLS has decrypted that were not read yet. A poll does not report them."""
    pending = getattr(sock, "pending", None)
    return 0 if pending is None else int(pending())


def reason_of(error: Exception) -> str:
    """A short description of a socket or TLS error."""
    if isinstance(error, TimeoutError):
        text = error.strerror or ""
        return text if text.startswith(TIMED_OUT) else TIMED_OUT  # the former names the addresses
    if isinstance(error, OSError) and error.errno == errno.EMFILE:
        return OUT_OF_FILES
    if isinstance(error, OSError) and error.errno == errno.EBADF:
        return CLOSED
    if type(error).__module__ == "ssl":
        text = (getattr(error, "reason", "") or str(error)).replace("_", " ").lower()
        detail = getattr(error, "verify_message", "")
        return f"TLS: {text}{': ' if detail else ''}{detail}"
    if isinstance(error, OSError) and error.strerror:
        return f"{error.filename}: {error.strerror}" if error.filename else error.strerror
    return str(error) or type(error).__name__
