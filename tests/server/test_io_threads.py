"""`io-threads`: clients see what they see with one thread, and the threads are used only where they help."""

import contextlib
import os
import resource
import socket
import ssl
import struct
import sys
import time
from pathlib import Path

import pytest

from gossamer.base import build
from gossamer.server.network.io_threads import CALLS_MAX, LEAST_CALLS
from gossamer.system.control_groups import cpu_quota_cores
from gossamer.system.resources import usable_cores
from support.network.certificates import make_certificates
from support.sanitizer import SANITIZED
from support.servers import EVERY_BATCH_SHARED, free_port, start_gossamer, wait_until
from support.systems.groups import GroupOfProcesses
from support.wire import encode, is_readable

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(sys.platform != "linux", reason="reads /proc"),
    pytest.mark.skipif(not build.compiled(), reason="only a compiled install has the threads"),
]
needs_two_cores = pytest.mark.skipif(min(usable_cores(), cpu_quota_cores()) < 2, reason="needs two cores")
CLIENTS = 40


@pytest.fixture
def stack():
    with contextlib.ExitStack() as stack:
        yield stack


@pytest.fixture(
    params=[("--io-threads", "1"), ("--io-threads", "2"), EVERY_BATCH_SHARED], ids=["1", "2", "always"]
)
def server(request):
    with start_gossamer("redis:8.8", *request.param) as server:
        yield server


def connect(stack, server, count=CLIENTS, protocol=2):
    clients = [stack.enter_context(server.client(protocol)) for _ in range(count)]
    for client in clients:
        client.call("CLIENT", "ID")
    return clients


def in_one_batch(server, requests):
    """The server finds all these (client, words) at its next poll, in this order."""
    server.call("PING")  # epoll reports its latest client first
    with server.standing_still():
        for client, words in requests:
            client.send(*words)


def ping_together(server, clients):
    in_one_batch(server, [(client, ["PING"]) for client in clients])
    assert {client.read().raw for client in clients} == {b"+PONG\r\n"}


def threaded_calls(server):
    info = server.info("stats")
    return int(info["io_threaded_reads_processed"]), int(info["io_threaded_writes_processed"])


def io_threads_of(server):
    """The directories of the threads that have the scheduling policy of I/O threads."""
    threads = Path(f"/proc/{server.pid}/task").iterdir()
    return [each for each in threads if os.sched_getscheduler(int(each.name)) == os.SCHED_BATCH]


def status_of(thread):
    return dict(line.split(":\t", 1) for line in (thread / "status").read_text().splitlines())


def value_of(number, size):
    return (b"%d," % number * size)[:size]


# -- nothing else changes ---------------------------------------------------------------------------------


@pytest.mark.parametrize(("count", "size"), [(CALLS_MAX + 44, 10), (100, 30_000), (CLIENTS, 300_000)])
def test_every_client_gets_its_own_replies_in_order(server, stack, count, size):
    clients = connect(stack, server, count)
    for turn in range(3):
        for number, client in enumerate(clients):
            key = f"key:{number}"
            requests = [("SET", key, value_of(number + turn, size)), ("GET", key), ("INCR", f"{key}:n")]
            client.send_raw(b"".join(map(encode, [*requests, ("GET", key)])))
        for number, client in enumerate(clients):
            value = value_of(number + turn, size)
            assert [client.read().plain() for _ in range(4)] == [b"OK", value, turn + 1, value]


def test_more_input_than_the_threads_have_room_for_is_read_whole(server, stack):
    clients = connect(stack, server, 150)
    in_one_batch(
        server, [(client, ["ECHO", value_of(number, 60_000)]) for number, client in enumerate(clients)]
    )
    assert all(client.read().plain() == value_of(number, 60_000) for number, client in enumerate(clients))


@pytest.mark.parametrize("size", [15_000, 900_000])  # copied into the reply, and sent from the value itself
def test_what_a_full_socket_does_not_take_follows_in_order(server, stack, size):
    clients = connect(stack, server, 2 * LEAST_CALLS)
    rounds = 5_000_000 // size // 10 + 8
    for turn in range(rounds):
        server.call("SET", "value", value_of(turn, size))
        with server.standing_still():
            for client in clients:
                client.send_raw(
                    encode(["GET", "value"]) * (10 if size < 100_000 else 1) + encode(["INCR", "done"])
                )
        wait_until(lambda turn=turn: server.value("GET", "done") == b"%d" % (len(clients) * (turn + 1)))
    assert any(b"omem=0" not in line for line in server.value("CLIENT", "LIST").splitlines())
    for client in clients:
        client.send("QUIT")
        values = [reply.plain() for reply in client.read_to_end() if reply.kind == b"$"]
        assert values == [
            value_of(turn, size) for turn in range(rounds) for _ in range(10 if size < 100_000 else 1)
        ]


def test_a_request_that_was_read_with_an_endless_script_can_kill_it(server, stack):
    server.call("CONFIG", "SET", "busy-reply-threshold", 10)
    looping, *others, killer = connect(stack, server)
    script = (looping, ["EVAL", "while true do end", 0])
    in_one_batch(
        server, [script, *((client, ["INCR", "n"]) for client in others), (killer, ["SCRIPT", "KILL"])]
    )
    assert killer.read().raw == b"+OK\r\n"
    assert all(client.read().raw.startswith(b"-BUSY") for client in others)
    assert b"killed" in looping.read().raw
    ping_together(server, others)
    assert server.value("GET", "n") is None


def test_the_request_of_a_client_that_was_killed_before_its_turn_does_not_run(server, stack):
    killer, *others, victim = connect(stack, server)
    kill = ["CLIENT", "KILL", "ID", victim.call("CLIENT", "ID").plain()]
    pings = [(client, ["PING"]) for client in others]
    in_one_batch(server, [(killer, kill), *pings, (victim, ["SET", "late", 1])])
    assert killer.read().plain() == 1
    assert victim.read_to_end() == []
    assert server.value("EXISTS", "late") == 0


def test_clients_that_leave_cost_the_others_nothing(server, stack):
    clients = connect(stack, server, 60)
    with server.standing_still():
        for number, client in enumerate(clients):
            client.send("ECHO", number)
            if number % 3 == 1:
                client.socket.shutdown(socket.SHUT_WR)
            elif number % 3 == 2:
                client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                client.close()
    for number in range(0, len(clients), 3):
        assert clients[number].read().plain() == b"%d" % number
        assert [reply.plain() for reply in clients[number + 1].read_to_end()] == [b"%d" % (number + 1)]
    server.wait_for_info(connected_clients=len(clients) // 3 + 1)


def test_invalidations_are_sent_before_the_reply_to_the_write(server, stack):
    writer, *readers = connect(stack, server, 14, protocol=3)
    for reader in readers:
        reader.call("CLIENT", "TRACKING", "ON")
    for _ in range(50):
        for reader in readers:
            reader.call("GET", "key")
        writer.call("SET", "key", 1)
        assert all(is_readable(reader.socket, 0) for reader in readers)
        assert all(reader.read().plain() == [b"invalidate", [b"key"]] for reader in readers)


def test_only_the_subscriber_that_does_not_read_exceeds_its_limit(server, stack):
    server.call("CONFIG", "SET", "client-output-buffer-limit", "pubsub 1mb 0 0")
    stuck, *subscribers = connect(stack, server, 2 * LEAST_CALLS)
    for client in (stuck, *subscribers):
        client.call("SUBSCRIBE", "news")
    with server.client() as publisher:
        for number in range(1000):
            message = value_of(number, 50_000)
            receivers = publisher.call("PUBLISH", "news", message).plain()
            assert all(client.read().plain()[2] == message for client in subscribers)
            if receivers == len(subscribers):
                break
    assert server.info("stats")["client_output_buffer_limit_disconnections"] == "1"
    assert [reply.plain()[2] for reply in stuck.read_to_end()][:3] == [value_of(n, 50_000) for n in range(3)]


def test_a_broadcast_to_hundreds_is_shared_and_keeps_its_order(stack):
    server = stack.enter_context(start_gossamer("redis:8.8", *EVERY_BATCH_SHARED))
    subscribers = connect(stack, server, 600)
    for client in subscribers:
        client.call("SUBSCRIBE", "news")
    server.call("CONFIG", "RESETSTAT")
    messages = [value_of(number, 5000 if number % 2 else 10) for number in range(20)]
    with server.client() as publisher:
        for message in messages:
            publisher.call("PUBLISH", "news", message)
    assert all([client.read().plain()[2] for _ in messages] == messages for client in subscribers)
    assert threaded_calls(server)[1] >= len(subscribers)


def test_encrypted_bytes_are_shared(stack, tmp_path):
    files, port = make_certificates(tmp_path), free_port()
    tls = f"--tls-port {port} --tls-auth-clients no"
    tls += f" --tls-cert-file {files}/server.crt --tls-key-file {files}/server.key"
    server = stack.enter_context(start_gossamer("redis:8.8", *tls.split(), *EVERY_BATCH_SHARED))
    context = ssl.create_default_context(cafile=files / "ca.crt")
    context.check_hostname = False
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    plain = [stack.enter_context(socket.create_connection(("127.0.0.1", port), 60)) for _ in range(20)]
    sockets = [stack.enter_context(context.wrap_socket(each)) for each in plain]
    for size in (10, 20_000, 200_000, 3_000_000):
        server.call("CONFIG", "RESETSTAT")
        for number, sock in enumerate(sockets):
            sock.sendall(encode(["ECHO", value_of(number, size)]))
        for number, sock in enumerate(sockets):
            expected = b"$%d\r\n%b\r\n" % (size, value_of(number, size))
            with sock.makefile("rb") as replies:
                assert replies.read(len(expected)) == expected
        assert size > 200_000 or min(threaded_calls(server)) >= len(sockets)


def test_forwarded_clients_and_committed_replies_are_shared_and_survive_a_handover(stack):
    group = stack.enter_context(GroupOfProcesses(arguments=EVERY_BATCH_SHARED))
    primary = group.primary()
    entry, successor = group.followers()
    clients = {member: connect(stack, member, 20) for member in (primary, entry)}
    everyone = [*clients[primary], *clients[entry]]
    for member in clients:
        member.call("CONFIG", "RESETSTAT")
    for turn in range(1, 31):
        for number, client in enumerate(everyone):
            client.send("INCR", f"key:{number}")
        if turn == 20:
            assert all(min(threaded_calls(member)) >= 19 * 20 for member in clients)
            group.hand_over(successor)
        assert [client.read().plain() for client in everyone] == [turn] * len(everyone)


def test_saves_signals_and_a_restart_under_load_lose_nothing(stack):
    settings = ("--appendonly", "yes", "--appendfsync", "always", "--watchdog-period", "200")
    server = stack.enter_context(start_gossamer("redis:8.8", *settings, *EVERY_BATCH_SHARED))
    clients = connect(stack, server)
    for turn in range(30):
        for client in clients:
            client.send("INCR", "n")
        if turn % 10 == 0:
            server.call("BGSAVE" if turn else "BGREWRITEAOF")
        assert not any(client.read().is_error for client in clients)
    for thread in io_threads_of(server):
        assert int(status_of(thread)["SigBlk"], 16) & 0x7FFFFFFF == 0x7FFBFEFF  # all but SIGKILL and SIGSTOP
    for client in clients:
        client.send("INCR", "n")
    assert server.terminate() == 0
    acknowledged = 30 * len(clients) + sum(len(client.read_to_end()) for client in clients)
    server.start()
    assert int(server.value("GET", "n")) == acknowledged


# -- when threads are used --------------------------------------------------------------------------------


def test_by_default_there_is_one_thread(stack):
    server = stack.enter_context(start_gossamer("redis:8.8", "--io-threads", "1"))
    ping_together(server, connect(stack, server))
    assert io_threads_of(server) == [] and threaded_calls(server) == (0, 0)
    assert server.info("server")["io_threads_active"] == "0"
    assert "thread" not in server.log_tail()


@needs_two_cores
def test_small_batches_and_an_idle_server_wake_no_thread(stack):
    server = stack.enter_context(
        start_gossamer("redis:8.8", "--io-threads", "2", "--io-threads-always-active", "no")
    )
    clients = connect(stack, server, LEAST_CALLS - 1)
    [thread] = wait_until(lambda: io_threads_of(server))
    wait_until(lambda: status_of(thread)["State"].startswith("S"))
    before = (thread / "schedstat").read_text()
    for _ in range(100):
        for client in clients:
            client.send("PING")
        assert all(client.read().raw == b"+PONG\r\n" for client in clients)
    time.sleep(0.3)  # several runs of the cron
    assert (thread / "schedstat").read_text() == before
    assert threaded_calls(server) == (0, 0)


def test_info_counts_the_calls_of_each_thread(stack):
    server = stack.enter_context(start_gossamer("redis:8.8", *EVERY_BATCH_SHARED))
    clients = connect(stack, server)
    clients[0].call("CONFIG", "RESETSTAT")
    ping_together(server, clients)
    info = clients[0].info("everything")
    threads = [dict(pair.split("=") for pair in info[f"io_thread_{n}"].split(",")) for n in range(3)]
    assert "io_thread_3" not in info and info["io_threads_active"] == "1"
    for kind in ("reads", "writes"):
        counts = [int(thread[kind]) for thread in threads]
        assert counts[0] == 0
        assert sum(counts) == int(info[f"io_threaded_{kind}_processed"]) > CLIENTS
    for _ in range(200):
        ping_together(server, clients[:2])
    info = server.info("cpu")
    own, whole = (
        float(info[f"used_cpu_sys{of}"]) + float(info[f"used_cpu_user{of}"]) for of in ("_main_thread", "")
    )
    assert 0 < own < whole


def test_valkeys_config_set_changes_the_threads_within_a_batch(stack):
    server = stack.enter_context(
        start_gossamer("valkey:9.1", "--io-threads", "1", "--io-threads-always-active", "yes")
    )
    setter, *clients = connect(stack, server)
    for count in (4, 2, 1, 8, 1, 3):
        echoes = [(client, ["ECHO", f"{count} {number}"]) for number, client in enumerate(clients)]
        in_one_batch(server, [(setter, ["CONFIG", "SET", "io-threads", count]), *echoes])
        assert setter.read().raw == b"+OK\r\n"
        assert all(client.read().plain() == words[1].encode() for client, words in echoes)
        wait_until(lambda count=count: len(io_threads_of(server)) == count - 1)
        assert server.info("server")["io_threads_active"] == str(int(count > 1))


@needs_two_cores
def test_the_threads_follow_the_affinity_mask(stack):
    server = stack.enter_context(
        start_gossamer("redis:8.8", "--io-threads", "128", "--io-threads-always-active", "no")
    )
    clients = connect(stack, server)
    cores = sorted(os.sched_getaffinity(0))

    def has_threads(count):
        ping_together(server, clients)
        return len(io_threads_of(server)) == count - 1

    for count in (2, 1, 2):
        os.sched_setaffinity(server.pid, cores[:count])
        wait_until(lambda count=count: has_threads(count))
        assert f"main thread: {count} of 128" in server.log_tail()


@pytest.mark.skipif(SANITIZED, reason="limits the address space, and AddressSanitizer then aborts")
def test_a_thread_that_cannot_start_is_logged_and_the_others_serve(stack):
    server = stack.enter_context(start_gossamer("valkey:9.1", *EVERY_BATCH_SHARED))
    clients = connect(stack, server)
    size_kb = int(status_of(Path(f"/proc/{server.pid}"))["VmSize"].split()[0])
    resource.prlimit(server.pid, resource.RLIMIT_AS, ((size_kb << 10) + (60 << 20), resource.RLIM_INFINITY))
    assert server.value("CONFIG", "SET", "io-threads", 200) == b"OK"
    resource.prlimit(server.pid, resource.RLIMIT_AS, (resource.RLIM_INFINITY,) * 2)
    server.wait_for_log("Can't start an I/O thread")
    ping_together(server, clients)
    assert 2 <= len(io_threads_of(server)) < 199
    assert server.log_tail().count("Can't start") == 1
