"""A server that has started keeps running and keeps its data, whatever its sandbox forbids."""

import os
import sys
from ctypes.util import find_library

import pytest

from support.servers import ServerProcess

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(
        sys.platform != "linux" or not find_library("seccomp"), reason="needs Linux and libseccomp"
    ),
]

# Installs filters like systemd's, then runs the rest of its command line.
LAUNCHER = """
import ctypes, os, struct, sys
ALLOW, KILL, EPERM, MASKED_EQUAL, WRITE, EXEC, DROP_CAPABILITY = 0x7FFF0000, 0x80000000, 0x50001, 7, 2, 4, 24
library = ctypes.CDLL("libseccomp.so.2")
library.seccomp_init.restype = ctypes.c_void_p
rules = ctypes.c_void_p(library.seccomp_init(ALLOW))

def add(action, name, protection=0):
    number = library.seccomp_syscall_resolve_name(name.encode())
    condition = struct.pack("IIQQ", 2, MASKED_EQUAL, protection, protection)
    assert library.seccomp_rule_add_array(rules, action, number, int(protection > 0), condition) == 0

add(EPERM, "mprotect", EXEC)
add(EPERM, "mmap", WRITE | EXEC)
for name in sys.argv[1].split():
    add(KILL, name)
assert library.seccomp_load(rules) == 0
ctypes.CDLL(None).prctl(DROP_CAPABILITY, 1, 0, 0, 0)  # without CAP_DAC_OVERRIDE, permissions apply to root too
os.execv(sys.argv[2], sys.argv[2:])
"""
# With mbind, systemd's @resources and @chown, which Debian's redis-server.service forbids.
FORBIDDEN = """ioprio_set migrate_pages move_pages sched_setaffinity sched_setattr sched_setparam sched_setscheduler
    set_mempolicy setpriority setrlimit chown fchown fchownat lchown"""
HOT_SCRIPT = """local sum = 0
    for i = 1, 3000 do sum = sum + cmsgpack.unpack(cmsgpack.pack(cjson.decode(cjson.encode({i}))))[1] end
    return sum"""
VECTOR_INDEX = "FT.CREATE i SCHEMA v VECTOR HNSW 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2"


class Sandboxed(ServerProcess):
    fork_server = None

    def __init__(self, *arguments, forbidden=FORBIDDEN):
        self.forbidden = forbidden
        super().__init__("gossamer", ["--compat", "redis:8.0", *arguments])

    def command_line(self):
        return [sys.executable, "-c", LAUNCHER, self.forbidden, *super().command_line()]


def test_scripts_and_functions_run_without_executable_memory():
    with Sandboxed() as server:
        assert server.value("EVAL", HOT_SCRIPT, 0) == 4_501_500
        server.value(
            "FUNCTION", "LOAD", f"#!lua name=l\nredis.register_function('f', function() {HOT_SCRIPT} end)"
        )
        assert server.value("FCALL", "f", 0) == 4_501_500


def test_vectors_give_an_error_where_mbind_is_fatal():
    with Sandboxed(forbidden=FORBIDDEN + " mbind") as server:
        assert "SystemCallFilter=mbind" in server.log_tail()
        server.value("HSET", "k", "t", "kept")
        for request in ("VADD v VALUES 2 1 0 a", VECTOR_INDEX, "FT.CREATE g SCHEMA s GEOSHAPE"):
            assert b"SystemCallFilter=mbind" in server.call(*request.split()).raw
        assert server.value("HGET", "k", "t") == b"kept"


def test_vectors_work_where_mbind_is_allowed_and_are_not_dropped_where_it_is_not():
    with Sandboxed("--save", "3600 1") as server:
        assert server.value(*"VADD v VALUES 2 1 0 a".split()) == 1
        assert server.value(*VECTOR_INDEX.split()) == b"OK"
        assert server.terminate() == 0
        server.forbidden = "mbind"
        with pytest.raises(RuntimeError, match=r"(?s)ended with 1.*SystemCallFilter=mbind"):
            server.start()
        server.forbidden = FORBIDDEN
        server.start()
        assert server.value("VSIM", "v", "ELE", "a") == [b"a"]


@pytest.fixture
def read_only(tmp_path):
    os.mkdir(path := tmp_path / "data", 0o555)
    return "--dir", str(path)


def test_a_server_that_cannot_save_says_so_at_the_start(read_only):
    with Sandboxed(*read_only, "--save", "60 1") as server:
        assert f"cannot write to {read_only[1]}" in server.log_tail()
        assert server.call("SAVE").raw.startswith(b"-")


def test_the_image_refuses_to_start_only_if_it_depends_on_saving(read_only, monkeypatch):
    monkeypatch.setenv("GOSSAMER_REQUIRE_WRITABLE_DIR", "1")
    with pytest.raises(RuntimeError, match=r"(?s)ended with 1.*cannot write to"):
        Sandboxed(*read_only, "--save", "60 1")
    with Sandboxed(*read_only, "--save", "60 1", "--stop-writes-on-bgsave-error", "no") as server:
        assert "cannot write to" in server.log_tail()
    for arguments in (read_only, ("--save", "60 1")):
        with Sandboxed(*arguments) as server:
            assert "cannot write to" not in server.log_tail()
