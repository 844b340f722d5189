"""Vector, shape and phonetic fields, suggestions and dictionaries in RDB files."""

import shlex
import shutil
from pathlib import Path

import pytest

from support.servers import ServerProcess
from support.stack import StackProcess

pytestmark = pytest.mark.processes

WRITTEN_BY_REDIS = Path(__file__).parents[2] / "data/modules/stack74-vectors.rdb"
KNN = "'*=>[KNN 1 @v $q AS d]' RETURN 1 d DIALECT 2 PARAMS 2 q"
EXPECTED = {
    f"FT.SEARCH i {KNN} AAAABBBB": [1, b"a", [b"d", b"0"]],
    f"FT.SEARCH j {KNN} AAAA": [1, b"b", [b"d", b"-17.388671875"]],
    "FT.SEARCH i jon NOCONTENT": [1, b"a"],
    "FT.SEARCH i '@g:[WITHIN $s]' NOCONTENT DIALECT 2 PARAMS 2 s 'POLYGON((0 0,0 9,9 0,0 0))'": [1, b"a"],
    "FT.SUGGET s h WITHPAYLOADS": [b"hi", None, "Héllo".encode(), b"p"],
    "FT.DICTDUMP d": [b"x", b"y"],
}


def check_and_save(server):
    with server, server.client(timeout_s=60) as client:
        assert {line: client.call(*shlex.split(line)).plain() for line in EXPECTED} == EXPECTED
        assert b"+M\r\n:5\r\n" in client.call("FT.INFO", "i").raw
        assert client.call("SAVE").plain() == b"OK"


def test_a_dump_of_redis_is_loaded_and_saved_completely(tmp_path):
    shutil.copy(WRITTEN_BY_REDIS, tmp_path / "dump.rdb")
    for _ in range(2):
        check_and_save(ServerProcess("gossamer", ["--dir", str(tmp_path)]))


def test_redis_loads_our_dump(tmp_path):
    shutil.copy(WRITTEN_BY_REDIS, tmp_path / "dump.rdb")
    check_and_save(ServerProcess("gossamer", ["--dir", str(tmp_path)]))
    check_and_save(StackProcess(["--dir", str(tmp_path)]))
