"""Files of old servers, and of Gossamer's first release."""

import ast
import json
import shutil

import pytest

from gossamer.cli.main import main
from rdb.content import DATA, LEGACY, collect, read_data, write_all
from rdb.old_files import CONTENT, FILES, file, old_file
from support.servers import ServerProcess
from support.systems.replicas import data_of

RELEASED = DATA.parent / "released" / "persistence"


@pytest.mark.parametrize("name", FILES)
def test_the_tools_and_the_decoder_find_the_content(name, tmp_path, capfd):
    for data in (FILES[name], write_all(collect(FILES[name]))):
        (tmp_path / "dump.rdb").write_bytes(data)
        assert main(["rdb", "-c", "json", str(tmp_path / "dump.rdb")]) == 0
        assert json.loads(capfd.readouterr().out) == CONTENT[name]


@pytest.mark.peers
@pytest.mark.parametrize("name", LEGACY)
def test_redis_finds_the_same_content(name, tmp_path):
    original = read_data(f"legacy/{name}")
    found = []
    for data in (original, write_all(collect(original))):
        (tmp_path / "dump.rdb").write_bytes(data)
        with ServerProcess("redis-server-7.4", directory=tmp_path) as server:
            found.append(data_of(server))
    assert found[0] == found[1]


def test_expiry_is_read_in_both_units():
    assert collect(FILES["milliseconds"]).expires == {(0, b"session"): 4102444800250}
    assert collect(FILES["seconds"]).expires == {(0, b"session"): 2000000000000}


@pytest.mark.processes
@pytest.mark.parametrize(
    ("name", "warning"), [("early aux", "Opcode"), ("wrong stream length", "another length")]
)
def test_an_irregular_file_loads_with_a_warning(name, warning, tmp_path, capfd):
    assert main(["check-rdb", str(old_file(tmp_path, name))]) == 0
    assert warning in capfd.readouterr().out
    with ServerProcess("gossamer", directory=tmp_path) as server, server.client() as client:
        assert client.call("DBSIZE").value == 1
        assert warning in server.log_tail()


@pytest.mark.processes
@pytest.mark.parametrize("source", ["rdb", "aof-with-preamble", "aof-of-commands"])
def test_files_of_the_first_release_load_whole(source, tmp_path):
    """Commit 2efbb62 wrote the files, and `content.txt` is what it served at that moment."""
    shutil.copytree(RELEASED / source, tmp_path, dirs_exist_ok=True)
    with ServerProcess(
        "gossamer", ["--appendonly", "no" if source == "rdb" else "yes"], directory=tmp_path
    ) as server:
        assert data_of(server) == ast.literal_eval((tmp_path / "content.txt").read_text())


@pytest.mark.parametrize("tool", ["rdb", "check-rdb", "check-aof"])
def test_a_newer_version_is_not_called_damaged(tool, tmp_path, capfd):
    path = tmp_path / "dump.rdb"
    path.write_bytes(file(18))
    assert main([tool, str(path)]) == 1
    output = "".join(capfd.readouterr())
    assert "version 18 is newer" in output and "damage" not in output.lower()
