"""One use of every library that an install can have, except Textual, which test_stat_screen.py covers.

`make lower-bounds` runs both files on the oldest allowed versions.
"""

import socket
import struct
import threading
import tomllib
from pathlib import Path
from types import SimpleNamespace

import pytest

import gossamer
from gossamer.ops.browse.decoders.decoding import decode
from gossamer.ops.cluster.dns_lookup import Lookup
from support.servers import ServerProcess
from support.tools.object_store import seaweedfs_server, use_s3
from support.tools.tool_runs import succeed


@pytest.fixture
def server():
    with ServerProcess("gossamer", ["--compat", "redis:8.8", "--repl-diskless-sync-delay", "0"]) as process:
        yield process


@pytest.fixture
def call(server):
    with server.client() as client:

        def call(line, *more):
            reply = client.call(*line.split(), *more)
            assert not reply.raw.startswith(b"-"), reply.raw
            return reply.plain()

        yield call


@pytest.mark.processes
def test_the_server_itself(call):
    assert call("EVAL", "return redis.call('INCRBY', 'n', cjson.decode('[7]')[1])", 0) == 7
    call("RESTORE copy 0", call("DUMP n"))
    assert call("DIGEST copy") == call("DIGEST n")


def test_extra_ops_decodes_browsed_values():
    zstd_frame = b"\x28\xb5\x2f\xfd\x20\x02\x11\x00\x00"
    assert decode(zstd_frame + b"\x91\x07", True)["tree"] == ["array", [["number", "7"]]]


@pytest.mark.processes
def test_extra_regex(call):
    call("ARSET array 0 apple pear")
    assert call("ARGREP array - + RE ^p.*r$") == [1]


@pytest.mark.processes
def test_extra_json(call):
    call("JSON.SET doc $", '[{"a":"apple","n":1.5},{"a":"pear","n":2}]')
    assert call("JSON.GET doc", '$[?(@.a =~ "^ap")].n') == b"[1.5]"


@pytest.mark.processes
def test_extra_vectorsets(call):
    call("VADD v VALUES 2 1 0 east")
    call("VADD v VALUES 2 0 1 north")
    assert call("VSIM v VALUES 2 0.1 0.9 COUNT 1") == [b"north"]


@pytest.mark.processes
def test_extra_search_with_extra_hnsw_and_extra_phonetic(call):
    vector = "VECTOR HNSW 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2"
    call(f"FT.CREATE i SCHEMA text TEXT name TEXT PHONETIC dm:en shape GEOSHAPE FLAT v {vector}")
    call("HSET a text running name John", "shape", "POINT(1 1)", "v", struct.pack("2f", 1, 0))
    call("HSET b text walking name Mary", "shape", "POINT(9 9)", "v", struct.pack("2f", 0, 1))
    for query, value in (
        ("runs", ""),
        ("@name:jon", ""),
        ("@shape:[WITHIN $p]", "POLYGON((0 0, 0 2, 2 2, 2 0, 0 0))"),
        ("*=>[KNN 1 @v $p]", struct.pack("2f", 0.9, 0)),
    ):
        assert call("FT.SEARCH i", query, "NOCONTENT", "PARAMS", 2, "p", value, "DIALECT", 2) == [1, b"a"]


def test_extra_testing():
    with gossamer.Server() as server:
        client = server.client()
        assert client.set("a", 1) and client.get("a") == b"1"


@pytest.mark.processes
def test_extra_embedded(tmp_path):
    with gossamer.open(tmp_path / "store") as client:
        assert client.incr("n") == 1


@pytest.mark.peers
def test_extra_ops_makes_an_encrypted_backup_in_s3(server, call, tmp_path, monkeypatch):
    (tmp_path / "key").write_text("ab" * 32)
    with seaweedfs_server() as endpoint:
        use_s3(monkeypatch, endpoint)
        for value in ("old", "new"):
            call("SET a", value)
            succeed(f"backup {server_address(server)} s3://backups/a --key-file {tmp_path}/key --keep last=1")
        call("FLUSHALL")
        succeed(f"restore s3://backups/a {server_address(server)} --key-file {tmp_path}/key")
    assert call("GET a") == b"new"


def server_address(server):
    return f"127.0.0.1:{server.port}"


@pytest.mark.processes
def test_extra_ops_edits_a_line(server, tmp_path):
    from cli.terminal import at_terminal

    person = at_terminal(SimpleNamespace(address=SimpleNamespace(port=server.port)), tmp_path / "history")
    person.wait_for(f"{server_address(server)}> ")
    person.type("cho edited\x01e\r")  # Ctrl-A goes to the start of the line
    person.wait_for('"edited"')
    person.wait_for(f":{server.port}>")
    person.type("\x04")
    assert person.status() == 0


def test_extra_ops_asks_a_name_server():
    import dns.message
    import dns.rrset

    with socket.socket(type=socket.SOCK_DGRAM) as listener:
        listener.bind(("127.0.0.1", 0))

        def answer():
            for _ in ("A", "AAAA"):
                data, peer = listener.recvfrom(512)
                reply = dns.message.make_response(dns.message.from_wire(data))
                reply.answer.append(dns.rrset.from_text("nodes.test.", 1, "IN", "A", "127.0.0.2"))
                listener.sendto(reply.to_wire(), peer)

        threading.Thread(target=answer, daemon=True).start()
        lookup = Lookup("nodes.test.:7000", f"127.0.0.1:{listener.getsockname()[1]}")
        assert [str(address) for address in lookup.addresses()] == ["127.0.0.2:7000"]


def test_every_python_gets_all_required_libraries():
    project = tomllib.loads((Path(__file__).parents[1] / "pyproject.toml").read_text("utf-8"))["project"]
    assert [each for each in project["dependencies"] if "python_version" in each] == []
