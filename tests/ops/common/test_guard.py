"""The guard holds for code that knows nothing about it."""

import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from gossamer.ops.common.client import Connection, encode
from gossamer.ops.common.guard import DryRunStop, ReadOnlyError, dry_run
from gossamer.ops.common.read_commands import first_write, is_read
from gossamer.ops.common.targets import Access, Address
from gossamer.ops.common.whole_file import WholeFile
from support.servers import PACKAGE_ROOT, ServerProcess


@pytest.fixture(scope="module")
def address():
    with ServerProcess("gossamer") as server:
        yield Address("127.0.0.1", server.port)


@pytest.mark.processes
@pytest.mark.parametrize(
    "data",
    [
        encode(["GET", "a"]) + encode(["set", "a", 1]),
        b"SET a 1\r\n",
        encode(["SET", "a", 1])[:-4],
        encode(["ACL", "LOG", "RESET"]),
        encode(["MEMORY", "USAGE", "a"]) + encode(["MEMORY", "PURGE"]),
        encode(["SHUTDOWN"]),
        encode(["REPLCONF", "Quorum", "FORCE"]),
        encode(["NOSUCH"]),
    ],
)
def test_a_read_only_connection_sends_no_part_of_a_write(address, data):
    with Connection(address, Access(read_only=True)) as connection:
        with pytest.raises(ReadOnlyError):
            connection.send_bytes(data)
        assert connection.call_each([["EXISTS", encode(["DEL", "a"])], ["DBSIZE"]]) == [0, 0]


@pytest.mark.processes
def test_a_dry_run_covers_threads_and_files_but_not_scratch_servers(address, tmp_path):
    with Connection(address) as connection, ThreadPoolExecutor() as pool:
        with dry_run(), Connection(address, Access(is_scratch=True)) as scratch:
            assert isinstance(pool.submit(connection.call, "SET", "a", 1).exception(), DryRunStop)
            assert isinstance(pool.submit(WholeFile, tmp_path / "new").exception(), DryRunStop)
            assert scratch.call("DEL", "a") == 0
        assert connection.call("DEL", "a") == 0 and not list(tmp_path.iterdir())


@pytest.mark.processes
def test_the_allowlist_agrees_with_the_command_table(address):
    with Connection(address) as connection:
        table = connection.call("COMMAND")
    for name, _, flags, *_ in [entry for command in table for entry in command[9] or [command]]:
        if b"write" in flags or b"readonly" in flags:
            assert is_read(name.split(b"|")) == (b"readonly" in flags), name


CHANGES = re.compile(
    r"""open\(.*"(w|a|x|r\+)b?"|O_WRONLY|path\.write_(text|bytes)\(|\.mkdir\(|\.unlink\(|rmtree\("""
    r"|subprocess\.(run|Popen)\(|os\.(fork|kill|remove|rename|replace|makedirs)\("
    r"|\b(fork|start_connected|link_program|make_private_directory|files\.replace)\("
)
EXEMPT = {
    "ops/backup/scratch_watchdog.py": "removes the directory of a temporary server",
    "ops/backup/scratch.py": "a temporary server",
    "ops/common/console.py": "/dev/null",
    "ops/common/targets.py": "the password command",
    "ops/common/tls.py": "a temporary file for OpenSSL",
    "ops/common/tunnel.py": "ssh as a transport",
    "ops/restore/growing_snapshot.py": "appends to a file that WholeFile has created",
    "ops/restore/saved_keys.py": "merges and removes its own files, which WholeFile has created",
    "ops/stores/sftp.py": "ssh as a transport",
    "ops/shell/terminal.py": "the history",
    "ops/shell/terminal_shell.py": "the pager",
    "ops/screens/stat_screen.py": "a shell that inherits the guards",
}


def test_modules_that_write_files_or_start_processes_use_the_guard():
    root = PACKAGE_ROOT / "gossamer"
    sources = {
        path.relative_to(root).as_posix(): path.read_text()
        for part in ("cli", "ops", "web")
        for path in (root / part).rglob("*.py")
    }
    unguarded = {
        name
        for name, text in sources.items()
        if CHANGES.search(text) and not re.search(r"(check_change|is_dry_run)\(", text)
    }
    assert unguarded == set(EXEMPT)


@pytest.mark.parametrize(
    ("data", "found"),
    [
        (b"\n" + encode(["PING"]) + b"\n", None),
        (b"\n" + encode(["DEL", "a"]), "DEL"),
        (b"*0\r\n" + encode(["FLUSHALL"]), "FLUSHALL"),
        (encode(["INFO", "everything"])[:-4], "raw protocol data"),  # the rest could be any command
    ],
)
def test_a_write_is_found_behind_keepalives_and_empty_requests(data, found):
    assert first_write(data) == found
