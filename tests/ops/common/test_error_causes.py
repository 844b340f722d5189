"""An error gets its cause where it arises, and keeps it when it is wrapped."""

import copy
import errno
import pickle
import shlex
import socket
import sys

import pytest

from gossamer.ops.common.client import Connection, Refused, Unreachable
from gossamer.ops.common.errors import NO_HINT, DataError, ErrorCause, cause_of, hint_of
from gossamer.ops.common.session import Stop, stop_on
from gossamer.ops.common.socket_errors import connect_cause
from gossamer.ops.common.targets import Access, Address
from gossamer.ops.data.live_source import is_forbidden
from gossamer.resp.reply_reader import ErrorReply
from support.tools.scrambling import scrambled_errors

ADDRESS = Address("127.0.0.1", 1)


@pytest.mark.parametrize(
    ("error", "path", "cause"),
    [
        (OSError(errno.ECONNREFUSED, "Verbindungsaufbau abgelehnt"), "", ErrorCause.REFUSED),
        (OSError(errno.EHOSTUNREACH, "?"), "", ErrorCause.NO_ROUTE),
        (
            OSError(errno.ETIMEDOUT, "no answer in time at a; Connection refused at b"),
            "",
            ErrorCause.TIMED_OUT,
        ),
        (OSError(errno.ECONNABORTED, "?"), "", ErrorCause.RESET),
        (OSError(errno.EMFILE, "?"), "", ErrorCause.OUT_OF_FILES),
        (socket.gaierror(socket.EAI_NONAME, "getaddrinfo failed"), "", ErrorCause.UNKNOWN_HOST),
        (OSError(errno.ENOENT, "?"), "/run/socket", ErrorCause.NO_SOCKET),
        (OSError(errno.ENOENT, "?", "ca.crt"), "/run/socket", None),
        (OSError(errno.ENOENT, "?", "ssh"), "", None),
    ],
)
def test_the_code_of_a_socket_error_gives_its_cause(error, path, cause):
    assert connect_cause(error, path) is cause


@pytest.mark.parametrize(
    ("reply", "cause"),
    [
        (b"NOAUTH Authentication required.", ErrorCause.LOGIN),
        (b"NOPERM User a has no permissions to run the 'info' command", ErrorCause.PERMISSION),
        (b"EXECABORT Transaction discarded because of: NOPERM no permissions", ErrorCause.PERMISSION),
        (b"BUSY Redis is busy running a script.", ErrorCause.BUSY),
        (b"BUSYKEY Target key name already exists.", ErrorCause.ERROR_REPLY),
        (b"ERR max number of clients + cluster connections reached", ErrorCause.FULL),
        (b"ERR unknown command 'DUMP'", ErrorCause.UNAVAILABLE),
        (b"MISCONF Commands that may modify the data set are disabled", ErrorCause.ERROR_REPLY),
        (b"ERR Target instance replied with error: NOAUTH Authentication required.", ErrorCause.ERROR_REPLY),
    ],
)
def test_the_code_of_a_reply_gives_its_cause(reply, cause):
    assert Refused(ADDRESS, ErrorReply(reply)).cause is cause


@pytest.mark.processes
@pytest.mark.skipif(sys.platform == "win32", reason="the command is quoted for a POSIX shell")
@pytest.mark.parametrize(
    ("printed", "cause"),
    [
        (
            "channel 0: open failed: connect failed: Connection refused\nstdio forwarding failed",
            ErrorCause.REFUSED,
        ),
        ("ssh: connect to host jump port 22: Connection refused", ErrorCause.TUNNEL),
    ],
)
def test_only_what_the_jump_host_reports_is_a_cause_at_the_server(monkeypatch, printed, cause):
    monkeypatch.setenv(
        "GOSSAMER_SSH", shlex.join([sys.executable, "-Sc", f"import sys; sys.exit({printed!r})"])
    )
    with pytest.raises(Unreachable) as raised:
        Connection(ADDRESS, Access(via="ssh://jump"))
    assert raised.value.cause is cause


def deny():
    raise Refused(ADDRESS, ErrorReply(b"NOPERM no permissions"))


def test_a_cause_survives_wrapping():
    with scrambled_errors(), pytest.raises(Stop) as raised, stop_on(DataError):
        try:
            deny()
        except Refused as error:
            raise DataError(f"no backup: {error}") from error
    assert cause_of(raised.value) is ErrorCause.PERMISSION and is_forbidden(raised.value)
    assert hint_of(raised.value) is None


def test_a_message_with_its_own_next_step_gets_no_hint():
    with pytest.raises(Stop) as raised, stop_on(Refused, suffix="; run the same command again"):
        deny()
    assert (cause_of(raised.value), hint_of(raised.value)) == (ErrorCause.PERMISSION, NO_HINT)


def test_an_error_in_a_cleanup_does_not_take_the_cause_of_the_earlier_one():
    with pytest.raises(Stop) as raised, stop_on(DataError):
        try:
            deny()
        finally:
            raise DataError("the journal is not allowed here")
    assert cause_of(raised.value) is None and not is_forbidden(raised.value)


def test_a_copy_of_a_cause_is_the_cause_itself():
    assert copy.deepcopy(ErrorCause.TLS) is pickle.loads(pickle.dumps(ErrorCause.TLS)) is ErrorCause.TLS
