"""The interactive shell: completion, hints, confirmations and history."""

import gzip
import os
import pickle
import sys

import pytest

pytest.importorskip("prompt_toolkit")

from prompt_toolkit.completion import CompleteEvent
from prompt_toolkit.document import Document

from campaigns.shells import resize
from cli.terminal import at_terminal
from gossamer.ops.common.targets import Address, Target
from gossamer.ops.shell.shell import ShellOptions
from gossamer.ops.shell.terminal import CommandCompleter, LineHistory, help_line
from gossamer.ops.shell.terminal_shell import TerminalShell
from gossamer.ops.shell.value_view import explain
from support.servers import ServerProcess, wait_until
from support.wire import WireClient


@pytest.fixture(scope="module")
def shell():
    with ServerProcess("gossamer") as server:
        with server.client() as client:
            client.call("SET", "user:1", "x")
            client.call("SET", "user 2", "x")
            client.call("HSET", "h", "name", "Ada", "note", "x")
        yield TerminalShell(ShellOptions(Target((Address("127.0.0.1", server.port),))))


def completed(shell, line):
    found = CommandCompleter(shell.find_completions).get_completions(
        Document(line), CompleteEvent(completion_requested=True)
    )
    return [completion.text for completion in found]


@pytest.mark.processes
def test_commands_options_keys_and_fields_are_completed(shell):
    assert "getrange" in completed(shell, "getr")
    assert "GETRANGE" in completed(shell, "GETR")
    assert completed(shell, "config res") == ["resetstat"]
    assert completed(shell, "get use") == ['"user 2"', "user:1"]
    assert completed(shell, "mget user:1 user:") == ["user:1"]
    assert completed(shell, "hget h n") == ["name", "note"]
    assert "KEEPTTL" in completed(shell, "set user:1 v k")


def test_the_next_argument_is_hinted():
    assert help_line("set ").startswith("SET key value ")
    assert help_line("set k ").startswith("SET value ")
    assert help_line("set k v EX ").startswith("SET seconds ")
    assert help_line("nosuch ") == ""


@pytest.mark.processes
def test_destructive_commands_ask_for_confirmation(shell):
    questions = []

    def no(question):
        questions.append(question)
        return "no"

    assert not shell.is_confirmed("flushall", no)
    assert not shell.is_confirmed("  FlushDB async", no)
    assert shell.is_confirmed("flushall", lambda _: "yes")
    assert len(questions) == 2
    assert shell.is_confirmed("keys *", no) and shell.is_confirmed("get flushall", no)
    assert len(questions) == 2


def test_the_history_keeps_no_password(tmp_path):
    history = LineHistory(tmp_path / "history")
    for line in ("get a", "AUTH secret", "acl  setuser ada >secret", "config set requirepass x", "get b"):
        history.store_string(line)
    assert list(history.load_history_strings()) == ["get b", "get a"]
    assert (tmp_path / "history").stat().st_mode & 0o777 == 0o600


def test_values_are_formatted_by_their_content():
    assert explain(b'{"a":[1]}') == '{\n  "a": [\n    1\n  ]\n}'
    assert explain(gzip.compress(b"[1]")).endswith("decompressed:\n[\n  1\n]")
    assert "not loaded" in explain(pickle.dumps({"a": print}))
    assert explain(b"plain") == explain(b"{no") == explain(b"\x1f\x8bxx") == ""


@pytest.mark.processes
def test_the_first_prompt_appears_before_the_editor_loads_and_keeps_typed_keys(shell, tmp_path):
    gate, opener = os.pipe()
    person = at_terminal(shell, tmp_path / "history", gate)
    person.wait_for(f"127.0.0.1:{shell.address.port}> ")
    person.type("echo early-and-\x01\x05whole\r")  # with keys that only the editor knows
    os.write(opener, b"x")
    person.wait_for('"early-and-whole"')
    person.wait_for(f":{shell.address.port}>")  # where it is read by the editor again
    person.type("\x04")
    assert person.status() == 0
    assert (tmp_path / "history").read_text() == "echo early-and-whole\n"


@pytest.mark.processes
def test_there_is_a_prompt_without_the_editor(shell, tmp_path, monkeypatch):
    monkeypatch.setitem(sys.modules, "gossamer.ops.shell.terminal", None)
    person = at_terminal(shell, tmp_path / "history")
    person.wait_for("needs prompt_toolkit")
    person.type("echo plain\r")
    person.wait_for('"plain"')
    person.type("quit\r")
    assert person.status() == 0


@pytest.mark.processes
def test_ctrl_c_interrupts_only_the_current_command(shell, tmp_path):
    person = at_terminal(shell, tmp_path / "history")
    prompt = f":{shell.address.port}"
    person.wait_for(prompt + "> ")
    person.wait_for(prompt + ">")  # drawn by the editor
    person.type("blpop nothing 0\r")
    with ServerWatch(shell) as watch:
        watch.wait_for_blocked(1)
        person.type("\x03")
        person.wait_for(prompt + ">")
        watch.wait_for_blocked(0)
    person.type("multi\r")
    person.wait_for("(TX)>")
    person.type("half a li\x03")
    person.wait_for("(TX)>")
    person.type("flushall\r")
    person.wait_for("are you sure")
    person.type("\x03")
    person.wait_for("(TX)>")
    person.type("exec\r")
    person.wait_for("(empty array)")
    person.wait_for(prompt + ">")
    for rows, columns in ((1, 3), (30, 100)):
        resize(person.terminal, rows, columns)
    person.type("echo all-is-well\r")
    person.wait_for('"all-is-well"')
    person.wait_for(prompt + ">")
    person.type("\x04")
    assert person.status() == 0


@pytest.mark.processes
def test_a_ctrl_d_typed_between_two_prompts_is_not_lost(shell, tmp_path):
    person = at_terminal(shell, tmp_path / "history")
    person.wait_for(f":{shell.address.port}> ")
    person.type("blpop later 0\r")
    with ServerWatch(shell) as watch:
        watch.wait_for_blocked(1)
        person.type("\x04")
        watch.client.call("RPUSH", "later", "x")
    assert person.status() == 0


class ServerWatch:
    """Watches the server's blocked clients from another connection."""

    def __init__(self, shell):
        self.client = WireClient(shell.address.port)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.client.close()

    def wait_for_blocked(self, count):
        wanted = b"blocked_clients:%d\r\n" % count
        wait_until(lambda: wanted in self.client.call("INFO", "clients").raw, 60, f"{count} blocked clients")
