"""When thousands of clients need the same work at once, one iteration does a share of it, and the rest follows."""

import socket
import ssl
import sys
from contextlib import ExitStack

import pytest

from gossamer.base.clock import ManualClock
from gossamer.base.compat import REDIS_88
from gossamer.base.errors import ConfigError
from gossamer.base.outgoing import OutgoingHandler
from gossamer.config.config import Config
from gossamer.config.group import member_addresses
from gossamer.engine.client import ClientTransport
from gossamer.engine.cron import Cron
from gossamer.engine.memory import MemoryAccount
from gossamer.engine.waits.reasons import PAUSE
from gossamer.server.assembly import assemble_engine
from gossamer.server.host import Host
from gossamer.server.loop import Loop, LoopHooks
from gossamer.server.network.connection import adopt
from gossamer.server.network.handshakes import Handshakes, Step
from gossamer.server.network.outgoing import OutgoingConnection
from gossamer.server.network.tls import client_context, server_context
from gossamer.server.network.tls_transport import TlsTransport
from gossamer.system.resources import grant_descriptors
from support.in_process.stepped import allow_only_steps
from support.network.certificates import make_certificates
from support.wire import encode

MANY = 1200
SHARE = 512  # the most that one iteration may do


class World:
    """An event loop whose iterations the test runs."""

    def __init__(self, stack):
        self.stack = stack
        self.clock = ManualClock()
        self.config = Config(REDIS_88)
        self.engine = assemble_engine(self.clock, self.config)
        self.loop = Loop(self.engine, LoopHooks(), Host())
        allow_only_steps(self.loop, 128)
        self.connections = []
        stack.callback(self.loop.poller.close)

    def connect(self, host=b"10.0.0.1"):
        ours, theirs = map(self.stack.enter_context, socket.socketpair())
        theirs.setblocking(False)
        self.connections.append(adopt(self.loop, ours, host + b":1", b"local"))
        return theirs

    def crowd(self, request=b""):
        if grant_descriptors(3 * MANY) < 3 * MANY:
            pytest.skip("the limit of open files is too low")
        peers = [self.connect() for _ in range(MANY)]
        if request:
            for peer in peers:
                peer.send(request)
            self.settle()
            answered(peers)
        return peers

    def iterate(self):
        self.loop.add_timer(0, lambda: -1)  # so that the poll does not wait
        self.loop.iterate()

    def settle(self):
        while self.engine.has_unfinished_work() or self.loop.poller.poll(0):
            self.iterate()

    def ask(self, peer, *words):
        peer.sendall(encode([each.encode() if isinstance(each, str) else each for each in words]))
        self.iterate()
        return received(peer)


@pytest.fixture
def world():
    with ExitStack() as stack:
        yield World(stack)


def received(peer):
    """None if nothing has arrived."""
    try:
        return peer.recv(1 << 20)
    except BlockingIOError:
        return None


def answered(peers):
    """The number of peers that have got bytes or the end of the connection."""
    return sum(received(peer) is not None for peer in peers)


@pytest.mark.parametrize(
    ("setup", "trigger"),
    [
        (b"SUBSCRIBE c\r\n", "PUBLISH c m"),
        (b"XREAD BLOCK 0 STREAMS s $\r\n", "XADD s * f v"),
        (b"HELLO 3\r\nCLIENT TRACKING on BCAST\r\n", "SET k v"),
    ],
)
def test_a_message_to_thousands_is_sent_over_several_iterations(world, setup, trigger):
    peers, sender, other = world.crowd(setup), world.connect(), world.connect()
    assert world.ask(sender, *trigger.split())
    first = answered(peers)
    assert 0 < first <= SHARE
    assert world.ask(other, "PING") == b"+PONG\r\n"
    world.settle()
    assert first + answered(peers) == MANY


def test_a_receiver_that_stops_sending_still_gets_its_postponed_output(world):
    peers, sender = world.crowd(b"SUBSCRIBE c\r\n"), world.connect()
    world.ask(sender, "PUBLISH", "c", "m")
    peers[-1].shutdown(socket.SHUT_WR)
    assert received(peers[-1]) is None
    world.settle()
    assert received(peers[-1]) == encode([b"message", b"c", b"m"]) and received(peers[-1]) == b""


def test_committed_output_is_written_over_several_iterations_and_before_a_close(world):
    hold, peers = world.engine.reply_hold, world.crowd()
    for connection in world.connections:
        hold.add(connection.client, [b"x"], 1)
    hold.release(1 << 62, 1 << 62)
    first = answered(peers)
    assert 0 < first <= SHARE
    for connection in world.connections:
        connection.close()
    assert [received(peer) for peer in peers[first:]] == [b"x"] * (MANY - first)


def test_thousands_time_out_over_several_iterations(world):
    peers = world.crowd(b"BLPOP l 1\r\n")
    assert world.engine.waits.timed == MANY
    world.clock.advance_ms(2000)
    world.iterate()
    first = answered(peers)
    world.settle()
    assert 0 < first <= SHARE and first + answered(peers) == MANY
    assert world.engine.waits.timed == 0


def test_thousands_resume_after_a_pause_over_several_iterations_in_order(world):
    admin = world.connect()
    world.ask(admin, "CLIENT", "PAUSE", "100000", "WRITE")
    peers = world.crowd(b"INCR n\r\n")
    by_client = {each.client: peer for each, peer in zip(world.connections[1:], peers, strict=True)}
    held = [client for client, _ in world.engine.waits.waiting_for(PAUSE)]
    world.ask(admin, "CLIENT", "UNPAUSE")
    assert world.ask(admin, "PING") == b"+PONG\r\n"
    assert 0 < sum(client.wait is None for client in held) <= SHARE
    world.settle()
    assert [received(by_client[client]) for client in held] == [b":%d\r\n" % (n + 1) for n in range(MANY)]


def test_killed_clients_are_gone_at_once_and_their_sockets_follow(world):
    peers, admin = world.crowd(), world.connect()
    assert world.ask(admin, "CLIENT", "KILL", "TYPE", "normal") == b":%d\r\n" % MANY
    assert len(world.engine.clients) == 1 and 0 < answered(peers) <= SHARE
    world.settle()
    assert answered(peers) == MANY


def test_idle_clients_are_closed_over_several_iterations(world):
    peers = world.crowd()
    cron = Cron(world.engine, world.config, MemoryAccount(world.engine))
    world.config.set([(b"timeout", b"1")])
    world.clock.advance_ms(2000)
    world.engine.begin_iteration()
    cron.tick()
    assert 0 < MANY - len(world.engine.clients) <= SHARE
    world.settle()
    assert answered(peers) == MANY


def test_an_exception_does_not_end_crons_visits_for_good(world):
    class Failing(ClientTransport):
        def close(self):
            raise RuntimeError("a bug")

    world.engine.new_client().transport = Failing()
    idle = world.connect()
    cron = Cron(world.engine, world.config, MemoryAccount(world.engine))
    world.config.set([(b"timeout", b"1")])
    world.clock.advance_ms(2000)
    world.engine.begin_iteration()
    with pytest.raises(RuntimeError):
        cron.each_second(0)
    cron.each_second(0)
    assert received(idle) == b""


class Visited(ClientTransport):
    visits = 0

    def unsent_bytes(self):
        Visited.visits += 1
        return 0


def test_measuring_memory_does_not_visit_thousands_of_clients_but_cron_counts_them(world):
    engine = world.engine
    for _ in range(5000):
        engine.new_client().transport = Visited()
    memory = MemoryAccount(engine)
    Visited.visits = 0
    memory.measure()
    assert Visited.visits == 0
    Cron(engine, world.config, memory).tick()
    assert 0 < Visited.visits < 2500
    world.settle()
    assert Visited.visits == engine.client_memory.count_active() == 5000
    assert memory.used_bytes() > 5000 * 2000


@pytest.mark.skipif(sys.platform != "linux", reason="only epoll returns a part of the ready descriptors")
@pytest.mark.interpreted
def test_peers_and_links_do_not_wait_for_thousands_of_busy_clients(world):
    handler, heard = OutgoingHandler(), bytearray()
    handler.on_connected, handler.on_data = lambda: None, heard.extend
    sentinel = world.connect()
    world.ask(sentinel, "CLIENT", "SETNAME", "sentinel-1-cmd")
    ours, link = map(world.stack.enter_context, socket.socketpair())
    ours.setblocking(False)
    OutgoingConnection(world.loop, handler).begin(ours, None)
    world.iterate()
    for peer in world.crowd():
        peer.send(b"PING\r\n")
    link.send(b"heartbeat")
    assert world.ask(sentinel, "PING") == b"+PONG\r\n" and heard == b"heartbeat"


def test_a_long_list_of_members_is_refused_by_its_length():
    addresses = [b"10.0.0.1:%d" % port for port in range(1, 11)] + [b"unread"] * 99_990
    with pytest.raises(ConfigError, match="3 to 9 members, not 100000"):
        member_addresses(b",".join(addresses))


# -- TLS ------------------------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    return make_certificates(tmp_path_factory.mktemp("certificates"))


class Tls:
    """TLS clients of a World, whose handshakes the test moves."""

    def __init__(self, world, directory):
        self.world = world
        self.directory = directory
        for name, file in (("cert", "server.crt"), ("key", "server.key"), ("ca-cert", "ca.crt")):
            world.config.set([(b"tls-%b-file" % name.encode(), bytes(directory / file))])
        world.config.set([(b"tls-auth-clients", b"no")])
        self.accepting = server_context(world.config)
        self.ordinary = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.ordinary.check_hostname = False
        self.ordinary.verify_mode = ssl.CERT_NONE
        self.transports = {}

    def connect(self, host=b"10.0.0.1", context=None):
        peer = self.world.connect(host)
        self.world.connections[-1].tls = TlsTransport(self.accepting)
        transport = self.transports[peer] = TlsTransport(context or self.ordinary, False)
        peer.send(transport.start())
        return peer

    def read(self, peer):
        """The plaintext that has arrived; None if no ciphertext has."""
        data = received(peer)
        if data is None:
            return None
        plaintext = self.transports[peer].receive(data)
        peer.send(self.transports[peer].output())
        return plaintext

    def established(self):
        return sum(each.tls is not None and each.tls.is_established() for each in self.world.connections)


@pytest.fixture
def tls(world, certificates):
    return Tls(world, certificates)


@pytest.mark.processes
@pytest.mark.parametrize("budget", [1, 4])
def test_each_iteration_runs_its_share_of_the_handshakes_until_all_are_done(world, tls, budget):
    world.config.set([(b"max-new-tls-connections-per-cycle", b"%d" % budget)])
    other = world.connect()
    peers = [tls.connect() for _ in range(24)]
    world.iterate()  # reads the hellos
    world.iterate()  # no step: more may be arriving
    for step in range(1, 24 // budget + 1):
        assert world.ask(other, "PING") == b"+PONG\r\n"
        assert sum(each.tls.has_begun for each in world.connections[1:]) == step * budget
    for peer in peers:  # now all of them finish at once, with a request, and stop sending
        tls.read(peer)
        peer.send(tls.transports[peer].send(b"INCR n\r\n"))
        peer.shutdown(socket.SHUT_WR)
    world.iterate()
    world.iterate()
    for step in range(1, 24 // budget + 1):
        world.iterate()
        assert tls.established() == step * budget
    assert world.ask(other, "GET", "n") == b"$2\r\n24\r\n"
    world.settle()
    assert len(world.engine.clients) == 1
    assert sorted(int(tls.transports[peer].receive(received(peer))[1:]) for peer in peers) == [*range(1, 25)]


@pytest.mark.parametrize(("iteration_us", "steps"), [(100, 2), (10_000, 16)])
def test_steady_arrivals_postpone_handshakes_only_briefly(iteration_us, steps):
    handshakes, taken = Handshakes(), []
    for iteration in range(32):
        for _ in range(20):
            handshakes.add(Step(bool, bool), b"host", False, False)
        taken += handshakes.next_steps(1, iteration * iteration_us)
    assert len(taken) == steps


def test_a_request_that_arrives_during_a_handshake_step_is_answered_before_the_next(world):
    other = world.connect()
    arrived = []
    for _ in range(4):
        step = Step(lambda: (arrived.append(received(other)), other.send(b"PING\r\n")), bool)
        world.loop.handshakes.add(step, b"host", False, False)
    for _ in range(4):
        world.iterate()
    assert arrived == [None] + [b"+PONG\r\n"] * 3


@pytest.mark.processes
def test_links_and_other_hosts_do_not_wait_for_a_crowds_handshakes(world, tls):
    for _ in range(30):
        tls.connect()
    link, other_host = tls.connect(context=client_context(world.config)), tls.connect(b"10.0.0.2")
    world.iterate()  # reads the hellos
    world.iterate()
    assert tls.read(link) is not None
    world.iterate()
    world.iterate()
    assert world.connections[-2].tls.is_established()
    assert tls.read(other_host) is not None


@pytest.mark.processes
def test_clients_that_have_given_up_cost_no_handshake(world, tls):
    for peer in [tls.connect() for _ in range(30)]:
        peer.close()
    patient = tls.connect()
    for _ in range(3):  # reading the hellos, reading the ends, and a step
        world.iterate()
    assert tls.read(patient) is not None
    assert sum(each.tls.has_begun for each in world.connections) == 1


@pytest.mark.processes
def test_outgoing_handshakes_have_a_budget_and_share_a_context(world, tls):
    context = client_context(world.config)
    assert client_context(world.config) is context
    listening = world.stack.enter_context(socket.create_server(("127.0.0.1", 0)))
    peers = []
    for _ in range(20):
        connection = OutgoingConnection(world.loop, OutgoingHandler())
        connection.connect(b"127.0.0.1", listening.getsockname()[1], context)
        world.stack.callback(connection.close)
        peers.append(world.stack.enter_context(listening.accept()[0]))
        peers[-1].setblocking(False)
    world.iterate()
    world.iterate()
    first = answered(peers)
    world.settle()
    assert 0 < first <= 2 and first + answered(peers) == 20
    authority = tls.directory / "ca.crt"
    authority.write_bytes(authority.read_bytes() + b"\n")
    assert client_context(world.config) is not context


@pytest.mark.processes
@pytest.mark.parametrize("subscription", [b"SUBSCRIBE c", b"PSUBSCRIBE c*"])
def test_slow_subscribers_share_one_copy_of_a_long_message(world, tls, subscription):
    plain = [world.connect() for _ in range(5)]
    encrypted = [tls.connect() for _ in range(5)]
    world.settle()
    for peer in encrypted:
        tls.read(peer)
        peer.send(tls.transports[peer].send(subscription + b"\r\n"))
    for peer in plain:
        peer.send(subscription + b"\r\n")
    world.settle()
    assert answered(plain) == 5 and all(b"subscribe" in tls.read(peer) for peer in encrypted)
    message = bytes(range(256)) * 8192
    publisher = world.engine.new_client()
    for each in (message, b"short"):
        world.engine.execute(publisher, [b"PUBLISH", b"c", each])
        world.iterate()
    queues = [queue for each in world.connections for queue in (each.unsent, each.unencrypted) if queue]
    held = {id(piece): len(piece) for queue in queues for piece in queue.pieces}
    assert len(message) < sum(held.values()) < 2 * len(message)
    assert all(each.client.transport.unsent_bytes() > len(message) // 2 for each in world.connections)
    head = [b"message"] if subscription.startswith(b"S") else [b"pmessage", b"c*"]
    expected = encode([*head, b"c", message]) + encode([*head, b"c", b"short"])
    for peer, read in ((plain[0], received), (encrypted[0], tls.read)):
        data = b""
        while len(data) < len(expected):
            data += read(peer) or b""
            world.iterate()
        assert data == expected
