"""A target means the same in every subcommand, and an ambiguous or mistyped word gets a hint."""

import socket
import threading

import pytest

import gossamer
from gossamer.cli import shell
from gossamer.cli.connection import node_address, node_name
from gossamer.cli.options import Arguments, Means
from gossamer.cli.tools import all_subcommands
from gossamer.ops.common.channel import Channel
from gossamer.ops.common.targets import TargetError
from support.tools.data_path import fails, succeeds, tool

SUBCOMMANDS = all_subcommands()
# `cluster join` takes a DNS name instead of a target.
CONNECTING = [name for name, each in SUBCOMMANDS.items() if each.needs and name != "cluster join"]
LOCAL = "127.0.0.1:6379"
SPELLINGS = {
    "localhost": "localhost:6379",
    "[::1]": "[::1]:6379",
    "redis://db.invalid:7000": "db.invalid:7000",
    "@orders": "orders.invalid:7000",
    "db.invalid:7000": "db.invalid:7000",
    "127.0.0.2": "127.0.0.2:6379",
    ":7000": "127.0.0.1:7000",
    "[::1]:7000": "[::1]:7000",
    "ada:secret@db.invalid:7000": "db.invalid:7000",
    "rediss://db.invalid": "db.invalid:6379",
    "db.invalid:7000,db.invalid:7001": "db.invalid:7000",
    "sentinel://db.invalid/orders": "db.invalid:26379",
    "unix:///absent/redis.sock": "/absent/redis.sock",
    "./redis.sock": "/redis.sock",
    "redis.sock": "/redis.sock",
}
# The arguments that do not follow from a declaration. {} is the target.
ARGUMENTS = {
    "cli": "{} ping",
    "stat": "{} 1 1",
    "config get": "{} port",
    "config set": "{} hz 10",
    "keys count": "{} k",
    "keys delete": "{} k",
    "keys expire": "{} k --in 1h",
    "quorum add": "{} new.invalid:1",
    "quorum remove": "{} old.invalid:1",
    "cluster add-node": "{} {}",
    "cluster del-node": "{} id",
    "cluster forget": "{} --dead",
    "cluster where": "{} k",
    "cluster call": "{} ping",
    "cluster set-timeout": "{} 5000",
    "cluster rolling": "{} --restart-command true",
    "cluster move": "{} --to new.invalid:1",
    "cluster import": "{} --from old.invalid:1",
    "cluster backup": "{} .",
    "rdb convert": "{} out --to redis-8",
    "rdb split": "{} out --into 1",
}


@pytest.fixture
def contacted(monkeypatch, tmp_path):
    """The addresses that a command tries. No socket is opened: the first attempt ends it, as Ctrl-C does."""
    addresses = []

    def connect(channel, timeout_s):
        addresses.append(str(channel.address))
        raise KeyboardInterrupt

    def no_address(*arguments, **keywords):
        raise socket.gaierror

    monkeypatch.setattr(Channel, "connect", connect)
    monkeypatch.setattr(socket, "getaddrinfo", no_address)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "targets.toml").write_text('[orders]\nseeds = ["orders.invalid:7000"]\n')
    monkeypatch.setenv("GOSSAMER_TARGETS", "targets.toml")
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind("redis.sock")
    earlier = set(threading.enumerate())
    yield addresses
    for thread in set(threading.enumerate()) - earlier:  # none may connect after the patches are undone
        thread.join(60)
        assert not thread.is_alive()


def line_of(name, target):
    declared = [
        "{}" if option.means in (Means.SERVER, Means.DATA) else "out"
        for option in SUBCOMMANDS[name].options
        if option.is_positional
    ]
    return f"{name} {ARGUMENTS.get(name) or ' '.join(declared) or '{}'}".replace("{}", target).split()


@pytest.mark.parametrize("name", CONNECTING)
def test_every_spelling_reaches_the_same_server(name, contacted, all_cases):
    for word in list(SPELLINGS)[: None if all_cases or name in ("cli", "rdb") else 4]:
        if name == "cluster set-timeout" and word in ("localhost", "127.0.0.2"):
            continue  # as in redis-cli, a number after a host is its port
        contacted.clear()
        _, output = tool(*line_of(name, word))
        assert any(each.endswith(SPELLINGS[word]) for each in contacted), (word, contacted, output)
        assert LOCAL not in contacted and "taken as" not in output and "secret" not in output


@pytest.mark.parametrize("name", CONNECTING)
def test_a_bare_port_gets_a_hint_and_is_no_host(name, contacted):
    _, output = tool(
        *([*name.split(), "7100"] if name in ("stat", "cluster set-timeout") else line_of(name, "7100"))
    )
    assert "HOST:7100" in output
    assert set(contacted) == ({LOCAL} if name in ("cli", "stat") else set())


@pytest.mark.parametrize("name", SUBCOMMANDS)
def test_a_mistyped_subcommand_option_or_choice_gets_a_suggestion(name, contacted):
    options = [each for each in SUBCOMMANDS[name].all_options() if each.flags[-1].startswith("--")]
    lines = {name + name[-1]: name.split()[-1]}
    for option in options[:1]:
        lines[f"{name} {option.name}{option.name[-1]} secret"] = option.name
    for option in options:
        for choice in list(option.settings.get("choices", ()))[:1]:
            lines[f"{name} {option.name} {choice.upper()}"] = choice
    for line, meant in lines.items():
        status, output = tool(*line.split())
        assert status in (1, 2) and "did you mean" in output and f"{meant}'?" in output, (line, output)
        assert len(output.splitlines()) <= 6 and "secret" not in output and not contacted


@pytest.mark.parametrize(
    ("line", "hint", "address"),
    [
        ("version", "'--version'?", None),
        ("-V", "'--version'?", None),
        ("help doctr", "'help doctor'?", None),
        ("secret@db doctor", "a subcommand must come first", None),
        ("doctor --jsno", "'--json'?", None),
        ("doctor -psecret", "HOST:PORT", None),
        ("doctor -a -secret", "expected one argument", None),
        ("cli --pass=secret", "'--pass'", None),
        ("backup lst out", "backup list'?", "lst:6379"),
        ("rdb :7000 -a secret", "--pass", None),
        ("rdb dump.rbd --pass secret", "no such file", None),
        ("rdb 127.0.0.2/dump.rdb", "no such file", None),
        ("restore 127.0.0.2 out.rdb --if-backup-exists", "no backup", None),
        ("stat --csv out.csv", "--csv=out.csv", "out.csv:6379"),
        ("doctor redis.conf", "not as a file", "redis.conf:6379"),
        ("config get maxmemory", "", LOCAL),
        ("config get repl-* hz", "", LOCAL),
        ("config get maxmemory hz", "name the target first", "maxmemory:6379"),
        ("config get maxmemroy", "'maxmemory'?", None),
        ("config get db -a secret", "TARGET and PATTERN", None),
        ("config set maxmemory 1gb", "name the target", None),
        ("cli -p 1 redis://:secret@db ping", "cannot be used", None),
        ("cli --pipe name:6379", "", "name:6379"),
        ("cli --pipe name", "HOST:PORT", None),
        ("cli --pipe -p 1 name:6379", "cannot be used", None),
        ("cli --rdb out.rdb name:6379", "", "name:6379"),
        ("cli ::1:7301 ping", "[::1]:7301", "[::1:7301]:6379"),
        ("cli redis:/localhost:7301 ping", "two slashes", None),
        ("backup :7000 7001 --dry-run", "taken as a directory", "127.0.0.1:7000"),
        ("help tls", "tls-port", None),
        ("config set :7000 requirepass=secret", "two arguments", None),
        ("config set :7000 requirepass=secret masterauth=secret --json", "two arguments", None),
        ("config set requirepass=secret hz 10", "name the target", None),
        ("config set :7000 requirepass my secret", "in quotes", None),
        ("config set :7000 maxmemory 75% --dry-run", "probably refuse", "127.0.0.1:7000"),
        ("config set :7000 maxmemory-policy allkeys-wieghted", "'allkeys-weighted'?", "127.0.0.1:7000"),
        ("config set :7000 maxmemory 1.5gb maxmemory-clients 5% appendonly YES", "", "127.0.0.1:7000"),
        ("doctor --cert c --key=-----BEGINsecret", "the name of a file", None),
        ("doctor --password secret", "'--pass'?", None),
        ("doctor --password-file secret", "cannot read the password file", None),
        (f"backup list . --key-file {'secret' * 7}A=", "not the key itself", None),
        ("cli db.example.invalid ping", "HOST:PORT", LOCAL),
    ],
)
def test_an_ambiguous_word(line, hint, address, contacted):
    _, output = tool(*line.split())
    assert hint in output and "secret" not in output and (hint or "warning" not in output)
    assert set(contacted) == ({address} if address else set())


@pytest.mark.parametrize(
    "words",
    [
        ["JSON.GET"],
        ["get user:1"],
        ["--eval", "a.lua", "user:1000"],
        ["-p", "1", "renamed:42"],
        ["-X", "a:1", "a:1"],
    ],
)
def test_a_command_or_key_is_no_target(words, capsys):
    arguments = shell.split(words)
    assert (arguments.name, arguments.rest, capsys.readouterr().err) == ("", words[-1:], "")


def test_a_warning_about_a_target_is_printed_once(contacted):
    assert tool("compare", "redis://localhost:7000?pasword=x", ":7001")[1].count("has no effect") == 1


def test_an_unknown_command_or_directive_gets_a_hint(monkeypatch):
    with gossamer.Server() as server:
        monkeypatch.setattr(shell, "DEFAULT_TARGET", at := f"127.0.0.1:{server.port}")
        assert "add its port" in succeeds("cli", "myhost", "ping")
        assert "add its port" not in succeeds("cli", at, "myhost", "ping")
        assert "'maxmemory'?" in fails("config", "set", at, "maxmemroy", "1gb")
        assert "secret" not in fails("config", "set", at, "requirepass", "my", "secret", "word")


def test_the_link_redis_cli_takes_an_address_for_a_command(contacted):
    shell.cli(["db.invalid:7000", "ping"], "Redis")
    assert contacted == [LOCAL]


def test_one_node_has_the_spellings_of_a_target(contacted):
    arguments = Arguments("test", False)
    for word in ("@orders", "redis://orders.invalid:7000", "orders.invalid:7000"):
        assert str(node_address(arguments, word)) == node_name(arguments, word) == "orders.invalid:7000"
    for word in ("7000", "a:1,b:1", "sentinel://a/orders", "./redis.sock"):
        with pytest.raises(TargetError, match="HOST:"):
            node_address(arguments, word)


def test_the_shell_uses_the_first_address_of_a_list_that_answers():
    with gossamer.Server() as server, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        url = f"redis://127.0.0.1:{closed.getsockname()[1]},127.0.0.1:{server.port}"
        assert "trying" in succeeds("cli", url, "incr", "k")
        assert server.execute("GET", "k") == b"1"


def test_rdb_reads_the_newest_backup_of_a_system(tmp_path):
    pytest.importorskip("zstandard", reason="zstandard is not installed")
    pytest.importorskip("cryptography", reason="cryptography is not installed")
    (key := tmp_path / "key").write_text("0123456789abcdef" * 4)
    store, chosen = tmp_path / "store", ("--key-file", key, "--system", "orders")
    with gossamer.Server(repl_diskless_sync_delay=0) as server:
        for name, system in (("a", "orders"), ("b", "orders"), ("c", "other")):
            server.execute("SET", name, 1)
            succeeds("backup", server, store, "--key-file", key, "--system", system)
    assert "--system" in fails("rdb", store)
    assert "--key-file" in fails("rdb", store, "--system", "orders")
    assert "2 keys" in succeeds("rdb", store, *chosen)
    succeeds("rdb", "merge", store, merged := tmp_path / "all.rdb", *chosen)
    assert sorted(succeeds("rdb", "-c", "justkeys", merged).split()) == ["a", "b"]
