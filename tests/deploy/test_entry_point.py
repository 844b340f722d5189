"""The drop-in images' entry point, with stand-ins for the servers. `make campaign NAME=drop-in` tries it in
the images."""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(not shutil.which("setpriv") or os.getuid() != 0, reason="needs Linux and root"),
]

ROOT = Path(__file__).resolve().parents[2]
REPORT = '#!/bin/sh\nprintf "%s|" "$(id -u)" "${0##*/}" "$@"; echo\n'
PROGRAMS = ["redis-server", "valkey-server", "redis-sentinel", "redis-cli", "gossamer"]
FEW_CAPABILITIES = ["--bounding-set=-all,+setuid,+setgid,+chown"]


@pytest.fixture
def data():
    """The working directory. Unlike pytest's directories, every user can reach it."""
    with tempfile.TemporaryDirectory() as name:
        top = Path(name)
        top.chmod(0o755)
        for program in PROGRAMS:
            (top / program).write_text(REPORT)
        shutil.copy(ROOT / "deploy/drop-in/entrypoint.sh", top)
        (top / "data").mkdir()
        for path in top.iterdir():
            path.chmod(0o755)
        yield top / "data"


@pytest.fixture
def run(data):
    def lines(*words, directory=data, privileges=(), **variables):
        environment = {"PATH": f"{data.parent}:{os.environ['PATH']}"} | variables
        command = ["setpriv", *privileges, data.parent / "entrypoint.sh", *words]
        output = subprocess.check_output(
            command, env=environment, cwd=directory, umask=0o022, stderr=subprocess.STDOUT
        )
        return output.decode().splitlines()

    return lines


def create(directory, names, owner=0, text=""):
    """Private files and, for names that end in a slash, directories."""
    for name in names.split():
        path = directory / name
        if name.endswith("/"):
            path.mkdir(0o700)
        else:
            path.write_text(text)
            path.chmod(0o600)
        os.chown(path, owner, owner)


def given_away(directory):
    paths = [directory, *directory.rglob("*")]
    return {str(path.relative_to(directory)) for path in paths if path.lstat().st_uid == 999}


@pytest.mark.parametrize(
    ("words", "command"),
    [
        ([], "redis-server|"),
        (["--save", "", "--requirepass", "a b*"], "redis-server|--save||--requirepass|a b*|"),
        (["public.conf", "--port", "1"], "redis-server|public.conf|--port|1|"),
        (["../valkey-server", "public.conf"], "valkey-server|public.conf|"),
        (["gossamer", "serve"], "gossamer|serve|"),
    ],
)
def test_root_repairs_the_directory_and_runs_a_server_as_999(run, data, words, command):
    create(data, "dump.rdb appendonlydir/ appendonlydir/appendonly.aof.manifest nodes.conf")
    data.chmod(0o555)
    assert run(*words) == [f"999|{command}"]
    assert len(given_away(data)) == 5 and data.stat().st_mode & 0o777 == 0o755


@pytest.mark.parametrize("compat", ["redis:7.0", "redis:8.8", "valkey:9.1"])
@pytest.mark.parametrize(("mode", "directory"), [(0o777, set()), (0o755, {"."})])
def test_other_programs_files_keep_their_owner(run, data, compat, mode, directory):
    create(data, "postgres/ postgres/base postgres/dump.rdb postgresql.conf other.rdb", 70)
    create(data, "notes.txt dump.rdb appendonlydir/ appendonlydir/notes.txt")
    (data / "nodes.conf").symlink_to("postgresql.conf")
    data.chmod(mode)
    assert run(GOSSAMER_DEFAULT_COMPAT=compat) == ["999|redis-server|"]
    assert given_away(data) == {"dump.rdb", "appendonlydir", *directory}


def test_a_users_directory_changes_its_owner_only_if_it_has_no_other_files(run, data):
    create(data, "dump.rdb .gitkeep notes.txt", 1000)
    os.chown(data, 1000, 1000)
    warning, _ = run()
    assert "keeps its owner" in warning and "notes.txt" in warning and given_away(data) == {"dump.rdb"}
    (data / "notes.txt").unlink()
    assert run() == ["999|redis-server|"] and given_away(data) == {".", "dump.rdb"}


def test_the_configuration_says_which_files_are_the_servers(run, data):
    create(data, "sub/ sub/my.db sub/dump.rdb sub/users sub/log sub/aofs/ sub/aofs/a.aof.1.incr.aof dump.rdb")
    create(data, "more.conf", text="aclfile users\nlogfile 'log'")
    create(data, "my.conf", text='include more.conf\r\n DIR\t"sub" \r\n# dir .\r\ndbfilename dump.rdb\r\n')
    run("my.conf", "--dbfilename", "my.db", "--appenddirname aofs", "--appendfilename", "a.aof")
    own = "my.conf more.conf sub sub/my.db sub/users sub/log sub/aofs sub/aofs/a.aof.1.incr.aof"
    assert given_away(data) == set(own.split())


@pytest.mark.parametrize(
    ("text", "options"),
    [
        ("include 'my parts/name.conf'", []),
        ('INCLUDE "my parts/*.conf"\n', []),
        ("include nested.conf\n", []),
        ("", ["--include", "my parts/name.conf"]),
    ],
)
def test_an_included_file_overrides_the_lines_before_it(run, data, text, options):
    (data / "my parts").mkdir()
    (data / "my parts/name.conf").write_text("dbfilename mine.rdb")
    (data / "nested.conf").write_text("include 'my parts/name.conf'\ninclude nested.conf\n")
    (data / "my.conf").write_text("dbfilename dump.rdb\n" + text)
    create(data, "mine.rdb")
    create(data, "dump.rdb", 1001)
    run("my.conf", *options)
    assert {name for name in given_away(data) if name.endswith(".rdb")} == {"mine.rdb"}


def test_a_sentinel_leaves_the_data_of_the_server_beside_it(run, data):
    create(data, "dump.rdb nodes.conf appendonlydir/ appendonlydir/appendonly.aof.manifest", 1001)
    create(data, "s.conf")
    assert run("s.conf", "--sentinel") == ["999|redis-server|s.conf|--sentinel|"]
    assert given_away(data) == {".", "s.conf"}


def test_an_aof_with_a_longer_name_is_another_servers(run, data):
    (data / "appendonlydir").mkdir()
    create(data, "appendonlydir/node1.manifest appendonlydir/node10.manifest", 1001)
    run("--appendfilename", "node1")
    assert given_away(data) == {".", "appendonlydir", "appendonlydir/node1.manifest"}


def test_a_key_is_taken_only_from_root_and_a_log_gets_its_directory(run, data):
    create(data, "own.key logs/")
    create(data, "shared.key", 70)
    run("--tls-key-file", "own.key", "--tls-client-key-file", "shared.key", "--logfile", "logs/redis.log")
    assert given_away(data) == {".", "own.key", "logs"}


def test_nothing_outside_the_working_directory_is_repaired(run, data):
    create(data.parent, "other/ other/dump.rdb other/log other/appendonly.aof")
    (data / "appendonlydir").symlink_to("../other")
    (data / "my.conf").symlink_to("../other/log")
    run("my.conf")
    run("--logfile", "../other/log")
    run("--dir", str(data.parent / "other"))
    assert given_away(data.parent / "other") == set()


@pytest.mark.parametrize(
    "words", [["redis-cli", "ping"], ["gossamer", "backup"], ["redis-sentinel", "s.conf"]]
)
def test_other_commands_keep_their_user(run, data, words):
    create(data, "s.conf")
    assert run(*words) == ["|".join(["0", *words, ""])] and not given_away(data)


@pytest.mark.parametrize("words", [["valkey-server", "s.conf", "--sentinel"], ["redis-sentinel", "s.conf"]])
def test_a_sentinel_with_few_capabilities_can_use_the_file_that_the_original_left(run, data, words):
    create(data, "s.conf", 999)
    os.chown(data, 999, 999)
    assert run(*words, privileges=FEW_CAPABILITIES) == ["|".join(["999", *words, ""])]


def test_a_sentinel_stays_root_only_if_user_999_could_not_replace_its_file(run, data):
    create(data, "s.conf")
    create(data.parent, "s.conf")
    assert run("../s.conf", "--sentinel") == ["0|redis-server|../s.conf|--sentinel|"]
    assert (data.parent / "s.conf").stat().st_uid == 0
    assert run("s.conf", "--sentinel") == ["999|redis-server|s.conf|--sentinel|"]


def test_a_private_configuration_file_is_made_readable(run, data):
    create(data.parent, "private.conf")
    assert run("../private.conf") == ["999|redis-server|../private.conf|"]
    assert (data.parent / "private.conf").stat().st_uid == 999


def test_a_failed_repair_leaves_the_decision_to_the_server(run, data):
    *warnings, server = run(privileges=["--bounding-set=-chown"])
    assert server == "999|redis-server|" and any("could not give" in line for line in warnings)


@pytest.mark.parametrize(
    ("options", "user"),
    [
        ({"privileges": ["--reuid=1000"]}, "1000"),
        ({"privileges": ["--bounding-set=-all"]}, "0"),
        ({"SKIP_DROP_PRIVS": "1"}, "0"),
        ({"SKIP_FIX_PERMS": "1"}, "999"),
    ],
)
def test_when_nothing_is_repaired(run, data, options, user):
    create(data, "dump.rdb")
    assert run(**options) == [f"{user}|redis-server|"] and not given_away(data)


def test_the_root_directory_is_no_volume(run, data):
    assert run("--dir", str(data), directory="/") == [f"999|redis-server|--dir|{data}|"]
    assert not given_away(data)


def test_extra_flags_are_for_a_valkey_server_only(run):
    flags = {"VALKEY_EXTRA_FLAGS": "--bind *", "privileges": ["--reuid=1"]}
    assert run("--port", "1", GOSSAMER_DEFAULT_COMPAT="valkey:9.1", **flags) == [
        "1|redis-server|--port|1|--bind|*|"
    ]
    assert run("redis-cli", GOSSAMER_DEFAULT_COMPAT="valkey:9.1", **flags) == ["1|redis-cli|"]
    assert run(GOSSAMER_DEFAULT_COMPAT="redis:8.8", **flags) == ["1|redis-server|"]


def test_a_shell_gives_its_process_to_its_command(run):
    """So that the server gets SIGTERM."""
    assert run("/bin/sh", "-ec", "sh -c 'test $$ = $0 && echo same' $$") == ["same"]


def test_a_shell_command_keeps_its_meaning_and_makes_private_files(run):
    assert run("sh", "-c", r'echo "a\nb" {1,2} $0 $P; umask', "name", P="x") == [
        "a",
        "b {1,2} name x",
        "0077",
    ]
