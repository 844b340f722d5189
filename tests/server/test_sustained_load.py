"""Work that the server defers is never lost, reordered or counted twice, and its producer waits for it."""

import socket
from collections import Counter

import pytest

from gossamer.server.network.handshakes import Step
from gossamer.server.network.listener import Listener
from support.in_process.stepped import SteppedServer
from support.wire import encode

MANY = 1200


@pytest.fixture
def stepped(tmp_path):
    with SteppedServer(tmp_path) as server:
        yield server


def message(text):
    return encode(["message", "c", text])


@pytest.mark.parametrize("closing", ["CLIENT KILL TYPE normal", "ACL DELUSER worker", "SHUTDOWN NOSAVE"])
def test_popped_jobs_arrive_although_their_workers_are_closed(stepped, closing):
    stepped.ask("ACL SETUSER worker on nopass ~* +@all")
    workers = stepped.crowd(MANY, "AUTH worker any", "BLPOP jobs 0")
    stepped.ask("RPUSH jobs " + " ".join(map(str, range(MANY))))
    assert workers[-1].read() == b"", "nothing was deferred"
    stepped.admin.send(closing)
    stepped.settle()
    assert [each.read() for each in workers] == [encode(["jobs", number]) for number in range(MANY)]
    assert all(each.has_ended for each in workers)


@pytest.mark.parametrize(
    "closing", ["CLIENT KILL TYPE pubsub", "ACL SETUSER default resetchannels", "PUBLISH c " + "x" * 40_000],
    ids=["kill", "acl", "output-limit"],
)  # fmt: skip
def test_a_counted_message_arrives_although_its_subscribers_are_closed(stepped, closing):
    stepped.server.config.set([(b"client-output-buffer-limit", b"pubsub 32kb 0 0")])
    subscribers = stepped.crowd(MANY, "SUBSCRIBE c")
    assert stepped.ask("PUBLISH c first") == MANY
    stepped.ask(closing)
    stepped.settle()
    assert all(each.read() == message("first") and each.has_ended for each in subscribers)


@pytest.mark.parametrize("ending", ["unpause", "timeout"])
def test_a_new_request_does_not_overtake_those_that_a_pause_held(stepped, ending):
    stepped.ask("CLIENT PAUSE 5000 WRITE")
    held = stepped.crowd(MANY, "INCR n")
    if ending == "unpause":
        stepped.ask("CLIENT UNPAUSE")
        held[-1].socket.shutdown(socket.SHUT_WR)
        assert stepped.ask("PING") == b"PONG" and held[-1].read() == b""
    else:
        stepped.clock.current_us += 5_000_000
    assert stepped.ask("INCR n") == MANY + 1
    stepped.settle()
    assert [each.read() for each in held] == [b":%d\r\n" % (n + 1) for n in range(MANY)]


@pytest.mark.parametrize("limit", ["maxmemory 20mb maxmemory-policy allkeys-lru", "maxmemory-clients 10mb"])
def test_a_broadcast_counts_once_and_evicts_nothing(stepped, limit):
    stepped.ask("DEBUG POPULATE 100")
    stepped.ask(f"CONFIG SET {limit}")
    subscribers, text = stepped.crowd(MANY, "SUBSCRIBE c"), "x" * 50_000
    for _ in range(2):
        stepped.clock.current_us += 1_000_000  # cron counts the clients in the same iteration
        assert stepped.ask(f"PUBLISH c {text}") == MANY
        stepped.server.cron.each_second(0)
        stepped.ask("SET key:0 value")
    stepped.settle()
    assert stepped.ask("DBSIZE") == 100
    assert all(each.read() == 2 * message(text) for each in subscribers)


def test_slow_subscribers_count_once_meet_their_limits_and_hold_up_nobody(stepped):
    stepped.ask("CONFIG SET maxmemory-clients 8mb")
    slow, text = stepped.crowd(50, "SUBSCRIBE c"), "x" * 50_000
    before = stepped.used_bytes()
    for _ in range(100):
        assert stepped.ask(f"PUBLISH c {text}") == 50
    assert 4_000_000 < stepped.used_bytes() - before < 6_000_000
    (healthy,) = stepped.crowd(1, "SUBSCRIBE c")
    for _ in range(100):
        stepped.ask(f"PUBLISH c {text}")
        stepped.settle()
        assert healthy.read() == message(text)
    assert all(each.client.closed for each in slow) and stepped.used_bytes() <= before


@pytest.mark.parametrize("publish", ["PUBLISH c {}", "EVAL redis.call('publish','c',ARGV[1]) 0 {}"])
def test_producers_wait_for_the_delivery_and_take_turns_while_others_are_served(stepped, publish):
    subscribers = stepped.crowd(MANY, "SUBSCRIBE c")
    texts, producers = ["a" * 4000, "b" * 4000], [stepped.connect(), stepped.connect()]
    for producer, text in zip(producers, texts, strict=True):
        producer.send(*[publish.format(text)] * 30)
    accepted, last = 0, b""
    while stepped.is_busy():
        stepped.admin.send("GET k")
        stepped.loop.iterate()
        assert stepped.admin.read() == b"$-1\r\n"
        accepted += sum(each.read().count(b"\n") for each in producers)
        last += subscribers[-1].read()
        assert accepted - last.count(b"message") <= 16
    assert [last.count(message(text)) for text in texts] == [30, 30]
    assert last.index(b"bbb") < last.rindex(b"aaa") and last.index(b"aaa") < last.rindex(b"bbb")


@pytest.mark.parametrize("unread_bytes", [0, 900_000])
def test_a_producer_that_leaves_while_it_waits_loses_no_request(stepped, unread_bytes):
    subscribers, producer = stepped.crowd(MANY, "SUBSCRIBE c"), stepped.connect()
    stepped.ask(f"SETRANGE long {unread_bytes} x")
    producer.send("GET long", *["PUBLISH c x"] * 500, "INCR n")
    stepped.loop.iterate()
    assert producer.client.wait is not None
    producer.socket.close()
    stepped.settle()
    assert stepped.ask("GET n") == b"1" and producer.client.closed
    assert subscribers[-1].read() == message("x") * 500


def test_messages_of_a_producer_that_cannot_wait_do_not_pile_up(stepped):
    subscribers, text = stepped.crowd(MANY, "SUBSCRIBE c"), b"x" * 30_000
    stepped.clock.tick_us = 200
    received = 0
    for published in range(1, 7):
        stepped.engine.pubsub.publish(b"c", text)
        stepped.loop.iterate()
        received += subscribers[-1].read().count(b"message")
        assert published - received < 4


def test_cron_does_not_count_a_dropped_subscriber_again(stepped):
    stepped.server.config.set([(b"client-output-buffer-limit", b"pubsub 64kb 20kb 60")])
    stepped.crowd(1, "SUBSCRIBE c")
    for _ in range(2):
        stepped.engine.pubsub.publish(b"c", bytes(40_000))
    stepped.server.cron.each_second(0)
    assert stepped.engine.statistics.output_buffer_limit_disconnections == 1


class TlsClient:
    """Its handshake takes the server two steps of a millisecond. It gives up after two seconds."""

    def __init__(self, stepped, host, served):
        self.stepped, self.host, self.served = stepped, host, served
        self.deadline_us = stepped.clock.current_us + 2_000_000
        self.queue(False)

    def queue(self, has_begun):
        self.has_begun = has_begun
        step = Step(self.step, lambda: self.stepped.clock.current_us > self.deadline_us)
        step.queued_us = self.stepped.clock.current_us
        self.stepped.loop.handshakes.add(step, self.host, False, has_begun)

    def step(self):
        self.stepped.clock.current_us += 1000
        if self.has_begun:
            self.served[self.stepped.clock.current_us // 1_000_000] += 1
        else:
            self.stepped.loop.add_timer(50, lambda: self.queue(True) or -1)


@pytest.mark.parametrize("hosts", [1, 100_000])
@pytest.mark.parametrize(("offered", "admitted"), [(100, 90), (1000, 200)])
def test_a_busy_server_admits_tls_clients_at_a_steady_rate(stepped, hosts, offered, admitted):
    served, arrived, clock = Counter(), 0, stepped.clock
    began_us = clock.current_us
    while (elapsed_us := clock.current_us - began_us) < 8_000_000:
        while arrived < elapsed_us * offered / 1e6:
            TlsClient(stepped, b"%d" % (arrived % hosts), served)
            arrived += 1
        stepped.loop.iterate()
        clock.current_us += 40_000  # the other clients' requests
    assert min(served[began_us // 1_000_000 + second] for second in range(1, 7)) >= admitted


def test_a_long_iteration_accepts_more_connections_than_a_short_one(stepped):
    listening, accepted = stepped.enter_context(socket.create_server(("127.0.0.1", 0))), []
    listening.setblocking(False)
    listener = Listener(listening, False, lambda sock, *_: accepted.append(sock.close()))
    listener.accepts_max = 10
    stepped.loop.add(listening.fileno(), listener)
    stepped.loop.iterate()
    for _ in range(60):
        stepped.enter_context(socket.create_connection(listening.getsockname()))
    stepped.loop.iterate()
    assert len(accepted) == 10
    stepped.clock.current_us += 40_000
    stepped.loop.iterate()
    assert len(accepted) == 60


def test_a_long_iteration_runs_more_handshakes_than_a_short_one(stepped):
    steps = []
    stepped.loop.iterate()
    for _ in range(8):
        stepped.loop.handshakes.add(Step(lambda: steps.append(1), bool), b"host", False, False)
    stepped.loop.iterate()
    assert len(steps) == 1
    stepped.clock.current_us += 40_000
    stepped.loop.iterate()
    assert len(steps) == 8
