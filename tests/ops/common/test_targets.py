"""The syntax of targets."""

import subprocess
import sys
from pathlib import Path

import pytest

from gossamer.cli.main import main
from gossamer.ops.common.targets import (
    Access,
    Address,
    TargetError,
    Tls,
    access_from_environment,
    named_target,
    parse_address,
    parse_target,
)
from support.servers import server_environment


@pytest.mark.parametrize(
    ("text", "address"),
    [
        ("10.0.0.1", Address("10.0.0.1", 6379)),
        ("10.0.0.1:7000", Address("10.0.0.1", 7000)),
        (":7000", Address("127.0.0.1", 7000)),
        ("[::1]:7000", Address("::1", 7000)),
        ("[::1]", Address("::1", 6379)),
        ("fe80::1", Address("fe80::1", 6379)),
    ],
)
def test_an_address_is_a_host_a_port_or_both(text: str, address: Address) -> None:
    assert parse_address(text) == address


def test_an_address_prints_as_it_is_written() -> None:
    for text in ("10.0.0.1:7000", "[::1]:7000"):
        assert str(parse_address(text)) == text


@pytest.mark.parametrize(
    "text", ["host:", "host:0", "host:65536", "host:7a", "host:-1", "[::1", "[::1]7000", "host:٣", "-1"]
)
def test_an_invalid_address_is_rejected_with_its_text(text: str) -> None:
    with pytest.raises(TargetError, match="not a"):
        parse_address(text)


@pytest.mark.parametrize(
    ("text", "user", "password"),
    [
        ("ada:secret@host", "ada", "secret"),
        ("secret@host", "", "secret"),
        ("ada:a@b@host", "ada", "a@b"),
        ("host:7000/secret", "", "secret"),
        ("redis://ada:s%40cret@host", "ada", "s@cret"),
        ("redis://:secret@host", "", "secret"),
        ("redis://secret@host", "", "secret"),
    ],
)
def test_user_and_password_may_precede_or_follow_the_host(text: str, user: str, password: str) -> None:
    target = parse_target(text)
    assert (target.access.user, target.access.password) == (user, password)
    assert target.seeds[0].host == "host"


def test_a_url_may_name_the_database_and_ask_for_tls() -> None:
    target = parse_target("rediss://host/3")
    assert (target.seeds, target.database, target.access.tls) == ((Address("host"),), 3, Tls())
    assert parse_target("unix:///run/redis.sock").seeds == (Address("", 0, "/run/redis.sock"),)
    sentinel = parse_target("sentinel://host/orders")
    assert (sentinel.seeds, sentinel.sentinel_name) == ((Address("host", 26379),), "orders")


@pytest.mark.parametrize("text", ["http://host", "redis://host/x", "redis://host:99999", "redis://[::1"])
def test_an_unsupported_url_is_rejected(text: str) -> None:
    with pytest.raises(TargetError):
        parse_target(text)


def write_names(tmp_path: Path, text: str) -> Path:
    path = tmp_path / "targets.toml"
    path.write_text(text)
    return path


@pytest.mark.processes
def test_a_name_resolves_to_seeds_and_credentials(tmp_path: Path) -> None:
    path = write_names(
        tmp_path,
        '[orders]\nseeds = ["a", "b:7"]\nuser = "ada"\npassword-command = "echo secret"\n'
        "tls = true\nread-only = true\n",
    )
    target = named_target("orders", path, Access())
    assert target.seeds == (Address("a"), Address("b", 7))
    assert target.access == Access("ada", "secret", Tls(), read_only=True)
    assert target.read_only and str(target) == "@orders"


@pytest.mark.processes
@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("[other]\nseeds = ['a']", "no target orders in .*; known are other"),
        ("[orders]", "needs seeds"),
        ("[orders]\nseeds = ['a']\nport = 7", "has port, which is not known"),
        ("[orders]\nseeds = ['a']\npassword-command = 'false'", "password command failed"),
        ("[orders", "targets.toml"),
        ("seeds = ['a']", "outside of a"),
    ],
)
def test_an_incomplete_or_conflicting_named_target_is_rejected(
    tmp_path: Path, text: str, complaint: str
) -> None:
    with pytest.raises(TargetError, match=complaint):
        named_target("orders", write_names(tmp_path, text), Access())


def test_the_password_of_the_environment_is_the_default(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("REDISCLI_AUTH", "secret")
    assert access_from_environment(Access()).password == "secret"
    assert access_from_environment(Access("", "mine")).password == "mine"


def test_a_password_does_not_show_in_messages() -> None:
    assert "secret" not in repr(parse_target("ada:secret@host"))


@pytest.mark.parametrize(
    ("word", "shown"),
    [
        ("redis://ada:s3cret@host:99999", "redis://ada:***@host:99999"),
        ("redis://ada:s3c:r/e@t@host/x", "redis://ada:***@host/x"),
        ("redis://s3cret@host:abc", "redis://***@host:abc"),
        ("http://:s3cret@host", "http://:***@host"),
        ("sftp://ada@host", "sftp://ada@host"),
    ],
)
def test_no_error_about_a_target_reveals_its_password(word: str, shown: str) -> None:
    with pytest.raises(TargetError) as caught:
        parse_target(word)
    assert shown in str(caught.value) and "s3c" not in str(caught.value)


def test_no_error_about_a_file_or_a_store_reveals_a_password(capfd: pytest.CaptureFixture[str]) -> None:
    for words in (
        "rdb ada:s3cret@host:x",
        "backup list redis://ada:s3cret@host",
        "backup list ada:s3cret@host",
    ):
        main(words.split())
        out, err = capfd.readouterr()
        assert "ada:***@host" in out + err and "s3cret" not in out + err, words


@pytest.mark.parametrize(
    "text",
    [
        "redis://h/5",
        "redis://h?db=5",
        "h:1/5",
        "ada:pw@h:1/5",
        "unix:///run/r.sock?db=5",
        "sentinel://a,b:1/orders/5",
    ],
)
def test_no_form_of_a_target_drops_its_database(text):
    target = parse_target(text)
    assert (target.database, target.names_database) == (5, True)


@pytest.mark.parametrize(
    "text", ["", "redis://h/5?db=6", "redis://:12#x@h", "redis://:12/3?@h", "redis://h:0"]
)
def test_an_ambiguous_target_is_not_guessed(text):
    with pytest.raises(TargetError):
        parse_target(text)


@pytest.mark.parametrize(
    "text",
    [
        "ada:p@s3c@h:1",
        ":s3c@h:1",
        "p@s3c@h:1",
        "h:1/s3c",
        "redis://p@s3c@h",
        "redis://h?db=1&sentinel_password=s3c",
    ],
)
def test_a_password_is_hidden_completely_in_every_form(text):
    assert "s3c" not in str(TargetError(f"{text}: failed"))


@pytest.mark.parametrize(
    "line", ['read-only = "true"', "read-only = 1", 'tls = "false"', "password = 1", "db = true"]
)
def test_a_value_of_the_wrong_type_is_an_error_that_names_the_key(tmp_path, line):
    with pytest.raises(TargetError, match=f"{line.split()[0]} must be"):
        named_target("a", write_names(tmp_path, f"[a]\nseeds = ['h']\n{line}"), Access())


@pytest.mark.processes
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize(
    "line", ["password = 'sécret'", "password-file = 'pw'", "password-command = 'cat pw'"]
)
def test_the_file_comes_after_options_and_before_the_environment(tmp_path, monkeypatch, encoding, line):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("GOSSAMER_TARGETS", "names")
    monkeypatch.setenv("REDISCLI_AUTH", "environment")
    Path("pw").write_text("sécret\r\n", encoding, newline="")
    Path("names").write_text(f"[a]\r\nseeds = ['h']\r\n{line}\r\n", encoding, newline="")
    option = Access(password="option")
    targets = [
        parse_target("redis://:url@h", option),
        parse_target("@a", option),
        parse_target("@a"),
        parse_target("h"),
    ]
    assert [target.access.password for target in targets] == ["url", "option", "sécret", "environment"]


@pytest.mark.processes
def test_a_targets_file_of_the_first_release_keeps_its_meaning():
    path = Path(__file__).parents[2] / "data/released/targets.toml"
    orders, sessions = (named_target(name, path, Access()) for name in ("orders", "sessions"))
    assert orders.access == Access(
        "operator", "secret", Tls("ca.crt", "client.crt", "client.key"), "ssh://ada@jump", read_only=True
    )
    assert (sessions.seeds, sessions.sentinel_name) == ((Address("10.0.0.5", 26379),), "mymaster")
    assert sessions.access == Access("", "other", Tls())


@pytest.mark.processes
def test_the_name_of_a_sentinel_system_is_not_masked_in_a_choice_of_systems(tmp_path):
    from support.servers import ServerProcess
    from support.tools.manager import run_tool

    with ServerProcess("gossamer") as server:
        for name in ("10.0.0.5:26379/mymaster", "other"):
            assert (
                run_tool(["backup", f"127.0.0.1:{server.port}", str(tmp_path), "--scan", "--system", name])[0]
                == 0
            )
    status, _, errors = run_tool(["backup", "verify", str(tmp_path)])
    assert status == 1 and "10.0.0.5:26379/mymaster" in errors


def test_several_addresses_need_no_url():
    """`failover` recommends this form."""
    assert parse_target("a:1,[::1]:2,b").seeds == (Address("a", 1), Address("::1", 2), Address("b"))
    with pytest.raises(TargetError, match="empty"):
        parse_target("a:1,")


@pytest.mark.processes
@pytest.mark.skipif(sys.platform == "win32", reason="has no ASCII locale")
def test_commands_and_paths_need_not_be_ascii_in_an_ascii_locale(tmp_path):
    (tmp_path / "clé").write_text("sécret", "utf-8")
    text = "[a]\nseeds = ['h']\npassword-command = 'cat clé'\nsentinel-password-file = 'clé'"
    (tmp_path / "names").write_text(text, "utf-8")
    code = (
        "from gossamer.ops.common.targets import parse_target\n"
        "access = parse_target('@a').access\n"
        "assert access.password == access.sentinel_password == 's\\xe9cret'"
    )
    environment = server_environment() | {"LC_ALL": "C", "PYTHONUTF8": "0", "GOSSAMER_TARGETS": "names"}
    subprocess.run([sys.executable, "-c", code], cwd=tmp_path, env=environment, check=True)
