"""The connection options that a recommended command gets, and the logins that it does not get."""

import ast
from collections import defaultdict
from dataclasses import replace
from pathlib import Path

import pytest

import gossamer.ops
from gossamer.cli import cluster_syntax, shell
from gossamer.cli.acl import covers
from gossamer.cli.tools import all_subcommands
from gossamer.ops.common.advice import READING_USERS, CommandPrinter, printer_for
from gossamer.ops.common.commands import (
    SUBCOMMAND_RIGHTS,
    WITH_SECOND_SERVER,
    WITH_TWO_SITES,
    Command,
    cli_command,
    restore_command,
    tool_command,
)
from gossamer.ops.common.targets import (
    Access,
    Address,
    Tls,
    parse_target,
    password_from_file,
    without_passwords,
)
from gossamer.ops.diagnosis.acl_users import ListedRights
from support.tools.operator import shell_words

CHANGE = tool_command("config set", "a:1", "hz", 10)
REJOIN = tool_command("standby rejoin", "a:1", "b:2")
TARGETS_FILE = """
[main]
seeds = ["a:1"]
user = "ada"
password-file = "pw"
allowed-peers = ["c:3"]

[other]
seeds = ["b:2"]
password = "SEKRET"

[plain]
seeds = ["a:1"]

[viewer]
seeds = ["a:1"]
password-file = "pw"
read-only = true
"""


@pytest.fixture(autouse=True)
def files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("pw").write_text("SEKRET")
    Path("targets").write_text(TARGETS_FILE)
    monkeypatch.setenv("GOSSAMER_TARGETS", "targets")
    for name in ("REDISCLI_AUTH", "GOSSAMER_SENTINEL_AUTH", "GOSSAMER_ALLOWED_PEERS", "GOSSAMER_VIA"):
        monkeypatch.delenv(name, raising=False)


def printer_of(*texts, **options):
    return CommandPrinter([parse_target(text, Access(**options)) for text in texts])


def printed(command, *texts, **options):
    line = printer_of(*texts, **options).line(command)
    assert "SEKRET" not in line and without_passwords(line) == line
    return line.removeprefix("gossamer ")


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        (tool_command("failover", "b:2,c:3", "--force"), "failover b:2,c:3 --force {}"),
        (tool_command("failover", "sentinel://w:1,w:2/main"), "failover sentinel://w:1,w:2/main {}"),
        (restore_command("saved.rdb", "b:2"), "restore saved.rdb b:2 {}"),
        (cli_command("b:2", "SAVE"), "cli -h b -p 2 {} SAVE"),
        (cli_command("b:2", "GET", "--user"), "cli -h b -p 2 {} GET --user"),
        (tool_command("compare", "a:1", "b:2"), "compare a:1 b:2 {}"),
    ],
)
def test_every_form_of_target_gets_the_login(command, expected):
    line = printed(command, "a:1", user="ada", password=password_from_file("pw"))
    assert line == expected.format("--user ada --password-file pw")


def test_a_password_from_the_command_line_is_asked_for_and_one_from_the_environment_is_not(monkeypatch):
    assert printed(CHANGE, "rediss://ada:SEKRET@a:1").endswith("hz 10 --tls --user ada --askpass")
    monkeypatch.setenv("REDISCLI_AUTH", "SEKRET")
    assert printed(CHANGE, "a:1").endswith("hz 10")


def test_each_system_gets_its_own_login():
    printer = printer_of("redis://ada:one@a:1", "rediss://b:2")
    replica = cli_command("c:3", "SAVE")
    assert printer.line(replica, "a:1").endswith("-p 3 --user ada --askpass SAVE")
    assert printer.line(replica, "b:2").endswith("-p 3 --tls SAVE")
    assert printer.line(replica) == replica.line()


def test_an_entry_is_named_only_for_its_own_seeds():
    assert printed(CHANGE, "@main", via="ssh://jump") == "config set @main hz 10 --via ssh://jump"
    replica = cli_command("c:3", "SAVE")
    expected = "gossamer cli -h c -p 3 --allowed-peers 'c:3 a:1' --user ada --password-file pw SAVE"
    assert printer_for(parse_target("@main").access).line(replica) == expected


def test_an_excluded_address_gets_no_login(monkeypatch):
    excluded = tool_command("failover", "c:3,d:4")
    assert printed(excluded, "@main") == "failover c:3,d:4 --allowed-peers 'c:3 a:1'"
    assert "--password-file" not in printed(tool_command("cluster add-node", "c:3", "d:4"), "@main")
    monkeypatch.setenv("REDISCLI_AUTH", "SEKRET")
    assert printed(excluded, "a:1", allowed_peers="c:3").startswith("REDISCLI_AUTH= gossamer failover ")


def test_two_sites_keep_their_different_logins():
    assert printed(REJOIN, "@main", "@other") == "standby rejoin @main @other"
    assert printed(tool_command("standby rejoin", "@other", "a:1"), "@main") == "standby rejoin @other @main"
    line = printer_of("@main", "rediss://bob:SEKRET@b:2?ssl_ca_certs=ca").line(REJOIN)
    assert without_passwords(line) == line
    *_, first, second = shell_words(line, {"SECOND_PASSWORD": "SEKRET"})
    access = parse_target(second).access
    assert (first, access.user, access.password, access.tls.ca_file) == ("@main", "bob", "SEKRET", "ca")


def test_two_named_sites_share_their_options():
    for command in (REJOIN, tool_command("standby rejoin", "OTHER", "SITE")):
        line = printed(command, "a:1", "b:2", user="ada", password=password_from_file("pw"))
        assert f"gossamer {line}" == f"{command.line()} --user ada --password-file pw"


def test_a_site_that_the_user_has_not_named_gets_nothing_of_the_other():
    assert printed(REJOIN, "@other") == "standby rejoin a:1 @other"
    assert printed(REJOIN, "a:1") == "standby rejoin a:1 b:2"
    for target in ("a:1", "@plain"):
        printer = printer_of(target, user="bob", password=password_from_file("pw"), tls=Tls("ca"))
        line = printer.line(REJOIN)
        assert not any(option in line for option in ("--tls", "--cacert", "--user", "--password-file"))
        words = shell_words(line, {"FIRST_PASSWORD": "SEKRET"})
        own = parse_target(words[words.index("b:2") - 1]).access
        assert (own.user, own.password, own.tls.ca_file) == ("bob", "SEKRET", "ca")


def test_a_server_is_reached_by_the_name_in_its_certificate():
    target = parse_target("rediss://shared:1")
    names = target.access.tls.accepted_names
    names[Address("10.0.0.2", 1)] = "shared"
    printer, fix = CommandPrinter([target]), tool_command("cluster fix", "10.0.0.2:1")
    assert printer.line(fix).endswith("fix 10.0.0.2:1 --tls --sni shared")
    names.update({Address("10.0.0.2", 1): "two", Address("10.0.0.3", 1): "three"})
    assert printer.line(fix).endswith("fix two:1 --tls")
    assert printer.line(cli_command("10.0.0.3:1", "SAVE")).endswith("--tls --sni three SAVE")


def test_an_option_of_the_command_is_neither_doubled_nor_contradicted():
    command = CHANGE.with_arguments("--insecure")
    for tls in (Tls(verifies=False), Tls(verifies_hostname=True)):
        assert printed(command, "a:1", tls=tls).endswith("hz 10 --insecure --tls")


@pytest.mark.parametrize(
    ("rules", "lacks_rights"),
    [
        ("-@all +info +config|get", True),
        ("+@all -@admin", True),
        ("-@all +config", False),
        ("-@all (+config|set)", False),
        ("+@all", False),
    ],
)
def test_acl_list_decides_whether_the_login_is_offered(rules, lacks_rights):
    rights = ListedRights({"a:1": [f"user gossamer-doctor on ~* {rules}"]})
    printer = replace(printer_of("rediss://gossamer-doctor:x@a:1"), may_run=rights.may_run)
    assert printer.lacks_rights(CHANGE) == lacks_rights
    assert printer.line(CHANGE).endswith(
        "hz 10 --tls" if lacks_rights else "--user gossamer-doctor --askpass"
    )


@pytest.mark.parametrize("target", ["@viewer", "redis://gossamer-doctor-standby:x@a:1"])
def test_a_login_for_reading_is_offered_only_for_reading(target):
    printer, reading = printer_of(target), tool_command("doctor", "a:1")
    assert printer.lacks_rights(CHANGE) and printer.line(CHANGE) == CHANGE.line()
    assert not printer.lacks_rights(reading) and printer.line(reading) != reading.line()


@pytest.mark.parametrize("name", SUBCOMMAND_RIGHTS)
def test_the_rights_of_a_command_are_among_the_needs_of_its_subcommand(name):
    needs = all_subcommands()[name].needs.split()
    assert all(covers(needs, right) for right in SUBCOMMAND_RIGHTS[name])


def test_the_users_for_reading_belong_to_subcommands():
    assert set(READING_USERS) <= {"-".join(["gossamer", *name.split()]) for name in all_subcommands()}


def test_every_recommended_subcommand_has_its_rights():
    recommended = {"cli"}
    for path in Path(gossamer.ops.__file__).parent.rglob("*.py"):
        text = path.read_text("utf-8")
        for node in ast.walk(ast.parse(text)) if "tool_command(" in text or ".recommend(" in text else ():
            if isinstance(node, ast.Call) and ast.unparse(node.func).endswith(("tool_command", ".recommend")):
                recommended |= {each.value for each in node.args[:1] if isinstance(each, ast.Constant)}
    assert "cluster fix" in recommended and recommended <= {"cli", *SUBCOMMAND_RIGHTS}


def with_every_option():
    tls = Tls("ca", "cert", "key", True, "name", "cas", "ciphers", "suites", True)
    return printer_of(
        "a:1",
        user="ada",
        password=password_from_file("pw"),
        tls=tls,
        via="ssh://jump",
        sentinel_user="sam",
        sentinel_password="own",
        allowed_peers="b:2",
    )


REQUIRED_ARGUMENTS = defaultdict(
    tuple,
    {
        **dict.fromkeys([*WITH_SECOND_SERVER, "quorum add", "quorum remove"], ("b:2",)),
        **dict.fromkeys(("backup", "backup follow", "restore", "config apply"), ("file",)),
        **dict.fromkeys(("cluster del-node", "cluster forget"), ("ID",)),
        **dict.fromkeys(("keys count", "keys delete"), ("*",)),
        "keys expire": ("*", "--in", "1h"),
        "cluster rolling": ("--restart-command", "true"),
        "config get": ("hz",),
        "config set": ("hz", "10"),
        "cluster move": ("--to", "b:2"),
    },
)


@pytest.mark.parametrize("name", SUBCOMMAND_RIGHTS)
def test_a_command_with_every_option_parses(name):
    (first,) = with_every_option().targets
    second = [replace(first, seeds=(Address("b", 2),))] if name in WITH_TWO_SITES else []
    line = CommandPrinter([first, *second]).line(Command(name, "a:1", REQUIRED_ARGUMENTS[name]))
    words = shell_words(line, {"SENTINEL_PASSWORD": "own"})
    subcommand = all_subcommands()[name]
    if words[0] == "cluster":
        _, arguments = cluster_syntax.parse([subcommand], words[1:])
    else:
        arguments = subcommand.parse(words[len(name.split()) :])
    assert (arguments.sentinel_pass, arguments.tls_ciphersuites) == ("own", "suites")


def test_a_request_with_every_option_parses():
    line = with_every_option().line(cli_command("b:2", "CONFIG", "SET", "dir", "-a b"))
    arguments = shell.split(shell_words(line)[1:])
    assert (arguments.rest, arguments.user) == (["CONFIG", "SET", "dir", "-a b"], "ada")


@pytest.mark.parametrize("words", [["--memkeys"], ["--bigkeys"], ["-n", 0, "--memkeys"], ["-n", 2, "DBSIZE"]])
@pytest.mark.parametrize(("rules", "lacks_rights"), [("+info +acl|list", True), ("+@read", False)])
def test_a_search_for_large_keys_gets_only_a_login_that_may_read_them(words, rules, lacks_rights):
    rights = ListedRights({"a:1": [f"user ada on ~* -@all {rules}"]})
    printer = CommandPrinter([parse_target("a:1", Access(user="ada", password="pw"))], rights.may_run)
    assert ("--user" not in printer.line(cli_command("a:1", *words))) == lacks_rights
