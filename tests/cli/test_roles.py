"""Started under the name of one of Redis's programs, the command does what that program does."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from gossamer.cli.main import main
from rdb.old_files import old_file
from support.servers import PACKAGE_ROOT, free_port, wait_until
from support.wire import WireClient

# As pip writes it, for the package that is tested.
SCRIPT = f"""#!{sys.executable}
import sys
sys.path.insert(0, {str(PACKAGE_ROOT)!r})
from gossamer.cli.main import main
sys.exit(main())
"""


@pytest.fixture
def links(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A directory with all links."""
    program = tmp_path / "bin/gossamer"
    program.parent.mkdir()
    program.write_text(SCRIPT)
    program.chmod(0o755)
    # As after `pip install --user`: the command is not beside the interpreter.
    record = tmp_path / "site-packages/gossamer-0.dist-info/RECORD"
    record.parent.mkdir(parents=True)
    record.write_text("gossamer/__init__.py,,\n../bin/gossamer,,\n")
    record.with_name("METADATA").write_text("Name: gossamer\nVersion: 0\n")
    monkeypatch.syspath_prepend(record.parents[1])
    directory = tmp_path / "links"
    assert main(["link", "--legacy", str(directory)]) == main(["link", "--valkey", str(directory)]) == 0
    return directory


def said(program: Path, *words: str) -> str:
    return subprocess.run([program, *words], capture_output=True, text=True, check=True).stdout


@pytest.mark.processes
def test_the_version_is_one_that_other_programs_can_read(links: Path) -> None:
    form = r"(\w+) server v=([\d.]+) sha=[0-9a-f]+:\d malloc=\S+ bits=(32|64) build=\S+\n"
    for name, words, expected in (
        ("redis-server", ["--version"], ("Redis", "7.2.4")),
        ("redis-sentinel", ["-v"], ("Redis", "7.2.4")),
        ("redis-server", ["--version", "--compat", "redis:7.4"], ("Redis", "7.4.0")),
        ("valkey-server", ["-v"], ("Valkey", "8.0.1")),
    ):
        match = re.fullmatch(form, said(links / name, *words))
        assert match is not None and match.groups()[:2] == expected, name
    assert said(links / "redis-check-rdb", "--version").startswith("redis-check-rdb v=7.2.4 ")
    assert said(links / "valkey-cli", "--version").startswith("valkey-cli 8.0.1 ")


@pytest.mark.processes
@pytest.mark.parametrize(("name", "server"), [("redis-server", b"redis"), ("valkey-server", b"valkey")])
def test_a_symlink_starts_the_server_that_its_name_selects(
    links: Path, tmp_path: Path, name: str, server: bytes
) -> None:
    port = free_port()
    words = ["--port", str(port), "--dir", str(tmp_path), "--logfile", "log"]
    with subprocess.Popen([links / name, *words]) as process:
        try:
            wait_until(lambda: (tmp_path / "log").exists() and "Ready" in (tmp_path / "log").read_text())
            with WireClient(port) as client:
                assert client.call("HELLO").plain()[1] == server
            if sys.platform == "linux":
                title = Path(f"/proc/{process.pid}/cmdline").read_bytes().rstrip(b"\0")
                assert title == f"{links / name} *:{port}".encode()  # as redis-server shows itself
        finally:
            process.terminate()


def test_links_point_to_where_the_installer_has_put_the_command(links: Path) -> None:
    assert os.readlink(links / "redis-server") == str(links.parent / "bin/gossamer")


@pytest.mark.parametrize("missing", ["site-packages/gossamer-0.dist-info/RECORD", "bin/gossamer"])
def test_without_a_usable_record_the_command_is_beside_the_interpreter(links: Path, missing: str) -> None:
    (links.parent / missing).unlink()
    assert main(["link", str(links.parent / "other")]) == 0
    assert os.readlink(links.parent / "other/redis-server") == str(Path(sys.executable).parent / "gossamer")


def test_symlinks_are_recreated_but_nothing_else_is_replaced(
    links: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["link", str(links)]) == 0
    os.unlink(links / "redis-server")
    (links / "redis-server").write_text("something else")
    assert main(["link", str(links)]) == 1
    assert "redis-server" in capsys.readouterr().err
    assert (links / "redis-server").read_text() == "something else"
    assert main(["link"]) == 2


def test_legacy_links_are_made_only_on_request_and_replace_no_program(links: Path) -> None:
    other = links.parent / "other"
    assert main(["link", str(other)]) == 0 and len(os.listdir(other)) == 5
    (other / "redis-trib.rb").write_text("the original")
    (other / "redis-stat").symlink_to("unmounted")
    assert main(["link", "--legacy", str(other)]) == 1
    assert (other / "redis-trib.rb").read_text() == "the original"
    assert os.readlink(other / "redis-stat") == "unmounted"
    assert (other / "rdb").samefile(links / "rdb")


@pytest.mark.processes
def test_a_link_named_rdb_is_the_program_of_rdbtools(links: Path) -> None:
    dump = old_file(links, "databases")
    assert said(links / "rdb", "-c", "justkeys", "-n", "2", str(dump)) == "third\n"


@pytest.mark.processes
def test_gossamer_server_reports_its_version_as_redis_server_does(links: Path) -> None:
    (links / "gossamer-server").symlink_to(links.parent / "bin/gossamer")
    assert said(links / "gossamer-server", "--version") == said(links / "redis-server", "--version")
