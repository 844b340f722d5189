"""The debugger of scripts with a client made of a list: what it stops at, shows and lets the script do."""

import pytest

from gossamer.engine.client import Client
from gossamer.engine.interfaces import DebuggerBackend
from support.in_process.engines import EngineClient, new_client

SCRIPT = "local a = 1\nredis.call('SET', 'k', 'v')\nlocal b = a + 1\nreturn b"


class Listed(DebuggerBackend):
    """Gives the requests of a list, then is gone."""

    def __init__(self, requests: list[str]) -> None:
        self.requests = requests
        self.said = b""
        self.reply = b""

    def refusal(self, client: Client) -> bytes | None:
        return None

    def begin(self, client: Client, forks: bool) -> bool:
        return True

    def read(self) -> list[bytes] | None:
        return self.requests.pop(0).encode().split(b" ") if self.requests else None

    def write(self, reply: bytes) -> None:
        self.said += reply

    def end(self, reply: bytes) -> None:
        self.reply = reply


def session(requests: str, script: str = SCRIPT) -> tuple[Listed, EngineClient]:
    client = new_client()
    backend = Listed(requests.split("|"))
    client.engine.backends.debugger = backend
    assert client.answer("SCRIPT", "DEBUG", "SYNC") == b"OK"
    client.engine.execute(client.client, [b"EVAL", script.encode(), b"0"])
    client.client.debug_mode = 0
    return backend, client


def test_a_session_steps_line_by_line_and_ends_with_the_reply() -> None:
    backend, client = session("s|s|p a|s|p|c")
    stops = [line for line in backend.said.split(b"\r\n") if b"Stopped" in line]
    assert stops == [b"+* Stopped at %d, stop reason = step over" % line for line in (1, 2, 3, 4)]
    assert b"+<value> 1\r\n" in backend.said and b"+<value> b = 2\r\n" in backend.said
    assert backend.said.endswith(b"+<endsession>\r\n") and backend.reply == b":2\r\n"
    assert client.answer("GET", "k") == b"v"


def test_a_script_runs_to_its_end_when_its_client_is_gone() -> None:
    backend, client = session("b 3")
    assert backend.reply == b":2\r\n"
    assert client.answer("EVAL", "return 'as before'", "0") == b"as before"


def test_an_aborted_script_reports_its_position() -> None:
    backend, _ = session("s|s|abort")
    assert (
        backend.reply.startswith(b"-ERR script aborted for user request")
        and b"@user_script:3." in backend.reply
    )


@pytest.mark.parametrize(
    ("text", "shown"), [("{1,{2}}", b"{1; {2}}"), ("{a=1,[5]='x'}", b'{[5]="x"; ["a"]=1}')]
)
def test_values_are_shown_as_lua_writes_them(text: str, shown: bytes) -> None:
    backend, _ = session("e " + text)
    assert b"+<retval> " + shown + b"\r\n" in backend.said


def test_debugging_needs_a_socket() -> None:
    assert b"not available" in new_client().answer("SCRIPT", "DEBUG", "YES")  # type: ignore[operator]
