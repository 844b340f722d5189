"""Completion: what is offered, and what the real shells make of it."""

import os
import shutil
import sys

import pytest

from campaigns.shells import Person
from gossamer.cli.completion.offers import complete
from gossamer.cli.tools import COMMANDS, subcommands_of
from support.programs import require
from support.servers import server_environment
from support.tools.manager import run_tool

ODD_NAME = "@x $(touch ran) `touch ran`;'\"!:\\*"
TARGETS = f"""
[orders]
seeds = ["127.0.0.1:1"]
password-command = "touch ran"
["{ODD_NAME[1:-5]}\\"!:\\\\*"]
["new\\nline"]
["\\u001b[2J"]
"""
NAMES = {"@orders", ODD_NAME}
# What is typed before Tab, and the last argument that the program then gets.
MAIN_LINES = {"doctor @x": ODD_NAME, "link m": "more"}
FURTHER_LINES = {
    "check-rdb my": "my dump.rdb",
    "doctor --ignore=x:1,no-maxm": "--ignore=x:1,no-maxmemory",
    "doct": "doctor",
    "doctor @o": "@orders",
    "doctor '@x": ODD_NAME,
    'doctor "@x': ODD_NAME,
    "doctor @x\\ ": ODD_NAME,
    "doctor --user my": "my",
    "doctor --cacert=my": "--cacert=my dump.rdb",
    "backup redis://ada:secret@host:1 'a b' --kee": "--keep",
    "config set host:1 appendfsync ev": "everysec",
    "serve --compat valkey:8": "valkey:8.0",
    "serve --appendfs": "--appendfsync",
    "rdb ~/my": "{home}/my dump.rdb",
    "rdb 'my d": "my dump.rdb",
}
SHELLS = {
    "bash": ["bash", "--norc", "--noprofile"],
    "zsh": ["zsh", "-f"],
    "fish": ["fish", "--no-config", "--private", "-C", "set fish_autosuggestion_enabled 0"],
}
PROGRAM = f"""#!/bin/sh
[ "$1" != __complete ] || exec '{sys.executable}' -m gossamer "$@"
for last; do :; done
printf %s "${{last%/}}" > .last
echo FINISHED
"""


@pytest.fixture(autouse=True)
def home(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("GOSSAMER_TARGETS", str(tmp_path / "targets.toml"))
    (tmp_path / "targets.toml").write_text(TARGETS)
    yield tmp_path
    assert not (tmp_path / "ran").exists()


def offered(line):
    *before, typed = line.split(" ")
    offer = complete(before, typed)
    return set(offer.words) | ({offer.paths} - {""})


@pytest.mark.parametrize("tool", COMMANDS)
def test_every_subcommand_option_and_choice_is_offered(tool):
    for subcommand in subcommands_of(tool):
        assert (subcommand.name.split()[-1] in offered(subcommand.name[:-1])) != subcommand.is_alias
        flags = offered(f"{subcommand.name} -")
        for option in subcommand.all_options():
            if option.settings["help"] and not option.is_positional:
                long_flags = [flag for flag in option.flags if flag.startswith("--")]
                assert set(option.flags) - flags == set(long_flags[1:])
                if choices := option.settings.get("choices"):
                    assert offered(f"{subcommand.name} {option.name} ") == set(choices)
        if subcommand.needs and subcommand.name != "cluster join":
            assert offered(f"{subcommand.name} @") >= NAMES, subcommand.name


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("help sec", {"security"}),
        ("help backup v", {"verify"}),
        ("completion ", {"bash", "zsh", "fish"}),
        ("doctor @orders ", NAMES),
        ("doctor --pass ", set()),
        ("backup --keep daily=7 @orders ", {"files"}),
        ("backup @orders store ", set()),
        ("restore store ", {*NAMES, "files"}),
        ("restore --no-p", {"--no-progress"}),
        ("keys count @orders ", set()),
        ("stat --server ", NAMES),
        ("stat --csv=", {"files"}),
        ("standby switchover a b --to ", NAMES),
        ("rdb convert --to valkey-8", {"valkey-8"}),
        ("check-rdb -- -", {"files"}),
        ("cluster create a:1 b:1 ", NAMES),
        ("cluster backup a:1 ", {"directories"}),
        ("cluster call a:1 DBS", {"DBSIZE"}),
        ("cli --cluster create --cluster-r", {"--cluster-replicas"}),
        ("cli -p 1 slowl", {"slowlog"}),
        ("cli @orders CONFIG REW", {"REWRITE"}),
        ("cli CONFIG SET tls-auth-clients ", {"yes", "no", "optional"}),
        ("config get @orders daemon", {"daemonize"}),
        ("config get @orders slave", set()),
        ("config set @orders slave-read-only ", {"yes", "no"}),
        ("config set @orders daemon", set()),
        ("config set @orders hz 1 appendonly ", {"yes", "no"}),
        ("config apply @orders ", {"files"}),
        ("serve ", {"files"}),
        ("serve --dir ", {"directories"}),
        ("sentinel sentinel.conf --logfile ", {"files"}),
        ("acl restore --foll", {"--follow"}),
        ("nosuch ", set()),
    ],
)
def test_the_offer_depends_on_the_position(line, expected):
    assert offered(line) == expected


def test_a_damaged_targets_file_prints_nothing(home, capsys):
    (home / "targets.toml").write_text("[")
    assert (offered("doctor "), *capsys.readouterr()) == (set(), "", "")


@pytest.mark.peers
@pytest.mark.processes
@pytest.mark.parametrize("shell", SHELLS)
def test_tab_in_a_real_shell_gives_the_program_the_exact_word(shell, home, all_cases):
    require(shell)
    (home / "my dump.rdb").touch()
    (home / "more").mkdir()
    (home / "gossamer").write_text(PROGRAM)
    (home / "gossamer").chmod(0o755)
    (home / "_gossamer").write_text(run_tool(["completion", shell])[1])
    (home / ".local/share/fish/generated_completions").mkdir(parents=True)  # or fish reads all man pages
    environment = {name: value for name, value in server_environment().items() if not name.startswith("XDG_")}
    environment |= {"HOME": str(home), "PATH": f"{home}:{os.environ['PATH']}", "TERM": "xterm"}
    loads = ["source ./_gossamer"]
    if shell == "zsh":  # the other way to install it
        loads.append("fpath+=~; autoload compinit; compinit -uD")
    for load in loads:
        person = Person(lambda: os.execve(shutil.which(shell), SHELLS[shell], environment))
        try:
            person.type(f"{load}; gossamer\n")
            person.wait_for("FINISHED", 120)
            for typed, expected in (MAIN_LINES | FURTHER_LINES if all_cases else MAIN_LINES).items():
                person.type(f"gossamer {typed}\t\n")
                person.wait_for("FINISHED", 120)
                assert (home / ".last").read_text() == expected.format(home=home), (load, typed)
        finally:
            person.status(0)
