"""socket_calls.c gives the results of the socket module, from any number of threads."""

import os
import signal
import socket
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest

from buildtools.sources import SOCKET_CALLS, source_of
from buildtools.toolchain import compiler_command, reason_not_to_compile
from gossamer.server.network.io_threads import BATCH_PIECES_MAX, CALLS_MAX, load_socket_calls
from gossamer.system.resources import grant_descriptors
from server import socket_call_rounds
from support.sanitizer import SANITIZED

ROUNDS = min(int(os.environ.get("FUZZ_ROUNDS", 60)), 3000)
SEED = int(os.environ.get("FUZZ_SEED", 0))


@pytest.fixture
def calls():
    module = load_socket_calls()
    if module is None:
        pytest.skip("only a compiled install has it")
    yield module
    module.set_threads(1, False)


def test_batches_give_the_results_of_single_calls(calls):
    grant_descriptors(4096)
    socket_call_rounds.play(calls, ROUNDS, SEED)


def test_a_malformed_batch_is_refused_before_any_call(calls):
    ours, theirs = socket.socketpair()
    with ours, theirs:
        one = ours.fileno()
        for descriptors, outputs in (
            ([one] * (CALLS_MAX + 1), [b"x"] * (CALLS_MAX + 1)),
            ([one, one], [b"x", [b"x"] * (BATCH_PIECES_MAX + 1)]),
            ([one, one], [b"x", []]),
            ([one, one], [b"x", "text"]),
            ([one, one], [b"x"]),
            ([one, None], [b"x", b"x"]),
        ):
            with pytest.raises((ValueError, TypeError, IndexError)):
                calls.send_all(descriptors, outputs)
        theirs.setblocking(False)
        with pytest.raises(BlockingIOError):
            theirs.recv(1)
        calls.receive_all([], 1)
        with pytest.raises(IndexError):
            calls.take_received(0)


@pytest.mark.processes
@pytest.mark.filterwarnings("ignore:.*multi-threaded:DeprecationWarning")
def test_a_forked_child_makes_the_calls_itself(calls):
    calls.set_threads(3, True)
    ours, theirs = socket.socketpair()
    with ours, theirs:
        for _ in range(20):
            calls.send_all([ours.fileno()], [b"parent"])  # so that the threads are awake at the fork
            child = os.fork()
            if child == 0:
                signal.alarm(60)
                calls.send_all([ours.fileno()], [b"child"])
                os._exit(calls.count_threads())
            assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 1
            assert theirs.recv(99) == b"parentchild"


@pytest.mark.processes
@pytest.mark.skipif(
    sys.platform != "linux" or reason_not_to_compile() is not None or SANITIZED,
    reason="needs a C compiler on Linux, and no other sanitizer",
)
def test_thread_sanitizer_finds_no_race(tmp_path):
    compiler = compiler_command()
    runtime = subprocess.check_output([*compiler, "-print-file-name=libtsan.so"], text=True).strip()
    if not Path(runtime).is_absolute():
        pytest.skip("this compiler has no libtsan")
    flags = ["-fsanitize=thread", "-O1", "-g", "-shared", "-fPIC", f"-I{sysconfig.get_paths()['include']}"]
    source = source_of(SOCKET_CALLS).with_suffix(".c")
    subprocess.run([*compiler, *flags, source, "-o", tmp_path / "socket_calls.so"], check=True)
    # Older releases of the sanitizer do not start with the address randomization of newer kernels.
    command = [
        "setarch",
        "-R",
        "env",
        f"LD_PRELOAD={runtime}",
        f"PYTHONPATH={tmp_path}",
        sys.executable,
        "-P",
    ]
    done = subprocess.run(
        [*command, socket_call_rounds.__file__, str(ROUNDS), str(SEED)], capture_output=True, text=True
    )
    assert done.returncode == 0 and "ThreadSanitizer" not in done.stderr, done.stderr
