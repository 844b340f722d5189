"""A server in this process copes with what the program does: signals, threads, forks and patches."""

import gc
import multiprocessing
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from unittest import mock

import pytest
import redis

import gossamer
from support.servers import wait_until

FOREVER = "while true do end"


@contextmanager
def raising_handler(error):
    def handler(number, frame):
        raise error

    before = signal.signal(signal.SIGVTALRM, handler)
    gc.disable()  # Python discards the exception of a handler that interrupts a finalizer, such as an earlier test's
    try:
        yield
        assert signal.getsignal(signal.SIGVTALRM) is handler
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, before)
        gc.enable()


@pytest.mark.parametrize("error", [KeyboardInterrupt, ZeroDivisionError])
def test_a_handlers_exception_reaches_the_caller_between_commands(error):
    with gossamer.Server() as server, raising_handler(error):
        for _ in range(20):
            with server.connect() as sock, pytest.raises(error):
                signal.setitimer(signal.ITIMER_VIRTUAL, 0.002)
                for _ in range(10_000):
                    sock.sendall(b"MULTI\r\nINCR a\r\nINCR b\r\nEXEC\r\n" * 20)
            assert server.execute("GET", "a") == server.execute("GET", "b")
        assert not [line for line in server.log if "bug" in line]


@pytest.mark.parametrize("script", [FOREVER, "while true do redis.pcall('incr', 'n') end"])
def test_ctrl_c_ends_a_script(script):
    with gossamer.Server() as server, raising_handler(KeyboardInterrupt):
        client = server.client()
        client.script_load(script)
        with pytest.raises(KeyboardInterrupt):
            signal.setitimer(signal.ITIMER_VIRTUAL, 0.05)
            client.eval(script, 0)
        assert client.eval("return 1", 0) == 1


@pytest.mark.parametrize("how", ["in process", "by TCP", "stopped clock"])
def test_another_thread_kills_a_script(how):
    with ThreadPoolExecutor() as pool, gossamer.Server(busy_reply_threshold=10) as server:
        make = (lambda: redis.Redis.from_url(server.url)) if how == "by TCP" else server.client
        if how == "stopped clock":
            server.clock.stop()
        running = pool.submit(make().eval, FOREVER, 0)

        def kill():
            with suppress(redis.ResponseError):
                return make().script_kill()

        wait_until(kill, 60, "SCRIPT KILL")
        assert "killed by user" in str(running.exception(30))


def test_a_reset_ends_another_threads_script():
    with ThreadPoolExecutor() as pool, gossamer.Server() as server:
        running = pool.submit(server.client(retry=None).eval, FOREVER, 0)
        wait_until(server.running().runs_script, 60, "the script")
        server.reset()
        assert isinstance(running.exception(30), redis.RedisError) and server.client().ping()


def run_alone(program):
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=120)
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.processes
@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_scripts_leave_no_signal_handler():
    run_alone("""if True:
        import gossamer, signal
        gossamer.Server().start().execute("EVAL", "for i = 1, 1e6 do end", 0)
        (line,) = [line for line in open("/proc/self/status") if line.startswith("SigCgt")]
        assert not int(line.split()[1], 16) >> signal.SIGURG - 1 & 1
    """)


@pytest.mark.processes
@pytest.mark.parametrize("early", [False, True])
def test_gevent_may_patch_at_any_time(early):
    pytest.importorskip("gevent")
    run_alone(f"""if True:
        import gevent, gevent.monkey
        if {early}: gevent.monkey.patch_all()
        import gossamer
        with gossamer.Server() as server:
            url = server.url
            if not {early}: gevent.monkey.patch_all(ssl=False)
            import redis
            for _ in range(2):
                for client in (redis.Redis.from_url(url), server.client()):
                    waiting = gevent.spawn(client.blpop, "queue", 4)
                    gevent.sleep(0.15)
                    client.rpush("queue", 1)
                    assert waiting.get() == (b"queue", b"1")
                server.reset()
    """)


@pytest.mark.processes
def test_a_server_with_dir_saves_when_the_program_ends(tmp_path):
    run_alone(
        f"import gossamer; gossamer.Server(dir={str(tmp_path)!r}, save=(99, 1)).start().execute('SET', 'a', 1)"
    )
    with gossamer.Server(dir=tmp_path) as server:
        assert server.execute("GET", "a") == b"1"


@pytest.mark.processes
@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
@pytest.mark.parametrize("durable", [False, True])
def test_a_forked_child_leaves_the_parents_server_alone(durable, tmp_path):
    def child():
        assert redis.Redis.from_url(server.url).set("shared", 1)
        if durable:
            with pytest.raises(redis.ConnectionError):
                server.client(retry=None).incr("a")
        else:
            assert server.client().incr("a") == 2
        server.stop()

    with gossamer.Server(appendonly=True, dir=tmp_path if durable else None) as server:
        with redis.Redis.from_url(server.url) as client:
            client.set("a", 1)
            process = multiprocessing.get_context("fork").Process(target=child)
            process.start()
            process.join(60)
            assert process.exitcode == 0 and client.get("a") == b"1"
        server.restart()
        assert server.execute("MGET", "a", "shared") == [b"1", b"1"]


@pytest.mark.slow
@pytest.mark.parametrize(
    "patch",
    [
        mock.patch("builtins.open", mock.mock_open(read_data="x")),
        mock.patch("time.time"),
        mock.patch("time.sleep"),
        mock.patch("socket.socket"),
        mock.patch("redis.Redis"),
    ],
    ids=lambda patch: patch.attribute,
)
def test_the_standard_library_may_be_patched(patch):
    with patch:
        for kind in (
            gossamer.Server,
            lambda: gossamer.Cluster(1, 0),
            lambda: gossamer.SentinelGroup(1, 0),
            gossamer.Group,
        ):
            with kind() as server:
                assert server.client().set("a", 1, ex=60) and server.client().get("a") == b"1"
