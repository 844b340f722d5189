"""What the runner gives every subcommand: --yes, errors on standard error, and one form of a failure in JSON.

test_every_subcommand.py adds dry runs, unanswered questions and Ctrl-C, on the system that each subcommand needs.
"""

import io
import itertools
import json
from pathlib import Path
from unittest import mock

import pytest

from gossamer.cli.main import main
from gossamer.cli.subcommand import Json
from gossamer.cli.tools import all_subcommands
from support.servers import ServerProcess
from support.tools.data_path import at
from support.tools.manager import run_json, run_tool
from support.tools.standby_pairs import follow
from support.tools.tool_runs import words_of

pytest.importorskip("zstandard", reason="zstandard is not installed")

SUBCOMMANDS = all_subcommands()
WITH_JSON = [name for name, each in SUBCOMMANDS.items() if each.json != Json.NONE]
FAILURE = {"error", "error_kind", "hint", "may_have_changed"}
PATIENT = ("standby run", "cluster join")  # these log the problem, and wait for the server


@pytest.fixture(autouse=True)
def _own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))


def test_every_subcommand_has_the_common_options():
    assert set(SUBCOMMANDS) - set(WITH_JSON) == {"browse", "cli", "completion"}
    for name, subcommand in SUBCOMMANDS.items():
        flags = {flag for option in subcommand.own_options() for flag in option.flags}
        assert ({"-y", "--yes", "--dry-run"} <= flags) == bool(subcommand.writes), name


@pytest.mark.parametrize("name", WITH_JSON)
def test_a_usage_error_is_json_and_repeats_no_password(name):
    words = ["nosuch"] if name == "acl" else ["--passwd=hunter2", "--password", "hunter2"]
    status, document, errors = run_json(name, words)
    assert (status, document["error_kind"]) == (SUBCOMMANDS[name].usage_status, "usage")
    assert set(document) == FAILURE and errors and "hunter2" not in f"{document}{errors}"


@pytest.mark.usefixtures("simulated")
@pytest.mark.parametrize("problem", ["no password", "wrong password", "nothing listens"])
def test_every_subcommand_reports_a_failed_connection_alike(problem):
    kind, hint = (
        ("unreachable", "is running") if problem == "nothing listens" else ("login", "$REDISCLI_AUTH")
    )
    with ServerProcess("gossamer") as server:
        server.call("CONFIG", "SET", "requirepass", "right")
        if problem == "nothing listens":
            server.crash()
        login = [] if problem == "no password" else ["--pass", "hunter2"]
        for name in [name for name in WITH_JSON if SUBCOMMANDS[name].needs and name not in PATIENT]:
            words = [*login, *([at(server)] if name == "rdb report" else words_of(name, at(server)))]
            status, output, errors = run_tool([*name.split(), *words])
            assert status == 1 and "hunter2" not in output + errors, name
            if not name.startswith("cluster "):
                assert f"gossamer {name}: " in errors and hint in errors, errors
                assert not output or name in ("doctor", "stat"), name  # they report on a server that is down
            status, output, errors = run_tool([*name.split(), "--json", *words])
            document = json.loads(output.splitlines()[-1] if name == "stat" else output)
            assert (status, document["error_kind"], document["may_have_changed"]) == (1, kind, False), errors
            assert hint in document["hint"] and "hunter2" not in output + errors, name


@pytest.fixture
def servers(simulated):
    """A server with 3,000 keys, and an empty one."""
    with ServerProcess("gossamer") as full, ServerProcess("gossamer") as empty:
        full.call("MSET", *(word for number in range(3000) for word in (f"k{number}", number)))
        yield full, empty


def result(name, *words, status=0):
    found, document, errors = run_json(name, words)
    assert found == status and ("error" in document) == (status == 1), errors
    return document


@pytest.mark.processes
def test_the_json_results_agree_with_the_data():
    with ServerProcess("gossamer", ["--repl-diskless-sync-delay", "0"]) as server:
        server.call("MSET", "a", 1, "b", 2)
        first, second = (result("backup", at(server), "store") for _ in range(2))
        assert first["keys"] == 2 and Path("store", first["name"]).is_dir()
        pruning = ["store", "--keep", "last=1"]
        assert result("backup prune", *pruning, "--dry-run") == {"removed": [first["name"]], "dry_run": True}
        assert result("backup prune", *pruning) == {"removed": [first["name"]]}
        assert [each["name"] for each in result("backup list", "store")] == [second["name"]]
        assert result("backup verify", "store")["equal"]
        assert {step["ok"] for step in result("backup check", at(server), "store")["steps"]} == {True}
        server.call("SET", "c", 3)
        restored = result("restore", "store", at(server), "--exact")
        assert (restored["read"], restored["deleted"], restored["target_keys"]) == (2, 1, 2)
        assert result("stat", at(server), 0.1, 1)["servers"][0]["address"] == at(server)
        assert server.value(*result("acl", "backup")["command"].split()) == b"OK"
    assert result("restore", "store", "a.rdb")["written"] == 2
    assert result("rdb convert", "a.rdb", "b.rdb", "--to", "valkey-8")["written"] == 2
    assert [each["keys"] for each in result("rdb split", "b.rdb", "{}.rdb", "--into", 2)["files"]] == [1, 1]
    assert run_json("rdb merge", ["a.rdb", "-"])[1]["error_kind"] == "usage"
    assert [each["valid"] for each in result("check-rdb", "a.rdb", "absent", status=1)["files"]] == [
        True,
        False,
    ]
    Path("torn.aof").write_bytes(b"*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n*2\r\n$4\r\nIN")
    assert result("check-aof", "torn.aof", status=1)["files"][0]["damage"]["kind"] == "torn"
    assert (
        result("check-aof", "torn.aof", "--fix", "-y")["truncated"]["size_bytes"]
        == Path("torn.aof").stat().st_size
    )


def interrupted(world, line, command, skipped):
    """Run a line with a Ctrl-C that arrives while a batch of that command is unanswered."""
    batches = itertools.count()

    def interrupt(sock, data):
        if b"\n%b\r" % command in data and next(batches) == skipped:
            sock.process.signal("SIGINT")

    world.before_request.append(interrupt)
    run = world.start(f"{line} --json").wait()
    world.before_request.remove(interrupt)
    assert run.status == 130 and run.json()["may_have_changed"], run
    return run


def test_an_interrupted_deletion_counts_exactly(simulated, servers):
    full, _ = servers
    run = interrupted(simulated, f"keys delete {at(full)} k* -y", b"UNLINK", 2)
    gone = 3000 - full.value("DBSIZE")
    assert 0 < run.json()["done"] == gone < 3000 and f"{gone} keys were deleted. Run" in run.errors


def test_an_interrupted_restore_has_warned_says_what_it_did_and_resumes(simulated, servers):
    full, other = servers
    other.call("MSET", "k1", 1, "k2", 2, "surplus", 1)
    line = f"restore {at(full)} {at(other)} --exact"
    run = interrupted(simulated, line, b"SET", 1)
    assert "warning: --exact deletes 1 key of" in run.errors
    assert "has deleted none. Run the same command again" in run.errors and other.value("EXISTS", "surplus")
    assert simulated.start(line).wait().status == 0 and other.value("DBSIZE") == 3000


def test_a_promotion_warns_before_it_opens_the_site(simulated):
    with ServerProcess("gossamer") as active, ServerProcess("gossamer") as standby:
        follow(simulated, at(active), at(standby)).kill()
        text = simulated.start(f"standby promote {at(standby)} --yes").wait().output
    assert text.index("may accept writes") < text.index("may be lost") < text.index("is active")
    assert text.count("may accept writes") == 1


@pytest.mark.parametrize("answers", [None, "y\n"])
def test_only_yes_confirms(servers, answers, monkeypatch, capsys):
    monkeypatch.setattr("sys.stdin", answers and io.StringIO(answers))  # None, if the descriptor is closed
    assert main(["keys", "delete", at(servers[0]), "*"]) == 1
    assert "Nothing was changed" in capsys.readouterr().err and servers[0].value("DBSIZE") == 3000


def test_an_unanswered_password_prompt_is_an_error():
    with mock.patch("getpass.getpass", side_effect=EOFError):
        assert "--password-file" in result("doctor", "./absent.sock", "--askpass", status=1)["error"]
