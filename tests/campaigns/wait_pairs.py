"""Every reason to wait after every other, with each event that can meet a wait. The oracle is the table of reasons.

Most reasons exist in no real server, and some never meet in one deployment. So one server runs in this process, and
each cause is switched on where its module would do that. A reason without a cause here is asked for by a command.
"""

import itertools
import socket

from conformance.in_process import InProcessTarget
from gossamer.commands.table import Command
from gossamer.engine.dispatch.shared_changes import ChangeListener
from gossamer.engine.server_flags import SERVER_FORWARDING, SERVER_NO_QUORUM
from gossamer.engine.waits.reasons import REASON_BY_NAME, REASONS
from gossamer.modules.shards.holds import MigrationHolds
from support.wire import encode, parse_one

EVENTS = ("nothing", "unblock", "end of input", "more input", "kill")
TURNS = 4


class Listener(ChangeListener):
    def on_changed(self, client, keys):
        pass


class Stage:
    """Each cause is a generator: it switches itself on, yields a request and its reply, and switches itself off."""

    def __init__(self):
        self.target = InProcessTarget("redis:8.8")
        self.server = self.target.server
        self.server.log.path = f"{self.target.directory.name}/log".encode()
        self.engine = self.server.engine
        self.loop = self.server.loop
        self.loop.add_timer(0, lambda: 0)  # so that the loop never sleeps
        self.actor = self.engine.new_hidden_client()
        self.holds = MigrationHolds(self.engine, lambda *_: None)
        self.causes_on = set()
        self.loop.resolver.is_pending = lambda host, limit_s: host in self.causes_on
        self.engine.add_commands((Command(b"await", self.await_command, -2, "", "connection"),))

    def close(self):
        self.server.close()
        self.target.directory.cleanup()

    def await_command(self, client, argv):
        """Stands for MIGRATE, CLUSTER SETSLOT and the other commands that need a second server."""
        name = argv[1]
        if name == b"host-name":
            waits = self.engine.backends.waits_for_names(client, argv[2:], 60.0)
        elif name == b"queries":
            waits = self.holds.delays(client)
        elif name == b"slot-change":
            waits = not self.engine.acknowledgements.was_replicated(
                client
            )  # raises, since there is no replica
            self.engine.acknowledgements.replicate_first(client, argv, 1, 0)
        else:
            waits = argv[2] in self.causes_on and client.wait_for(REASON_BY_NAME[name], 0)
        if not waits:
            client.reply.ok()

    def do(self, line):
        """Run a command without admission, which the causes would not let it pass."""
        argv = line.encode().split()
        self.actor.reply.out.truncate(0)
        self.engine.calls.call(self.actor, self.engine.commands.find(argv), argv)
        return parse_one(self.actor.reply.out.getvalue()).plain()

    def turn(self):
        for _ in range(TURNS):
            for timer in self.loop.timers:
                self.loop.make_due(timer.call)
            self.loop.iterate()

    def cause(self, reason, key):
        own = getattr(self, reason.name.decode().replace("-", "_"), None)
        return own(key) if own else self.asked(reason, key)

    def asked(self, reason, key):
        self.causes_on.add(key.encode())
        yield f"AWAIT {reason.name.decode()} {key}", b"+OK"
        self.causes_on.remove(key.encode())
        for client, _ in self.engine.waits.waiting_for(reason):
            self.engine.waits.wake(client)

    def unblock_all(self, name):
        for client, _ in self.engine.waits.waiting_for(REASON_BY_NAME[name]):
            self.engine.waits.unblock(client, None)

    def keys(self, key):
        yield f"BLMOVE {key} moved LEFT LEFT 1000", b"$3\r\njob"
        self.do(f"RPUSH {key} job")

    def poll(self, key):
        self.do(f"XGROUP CREATE {key} g $ MKSTREAM")
        yield f"XREADGROUP GROUP g c BLOCK 0 CLAIM 1000000 STREAMS {key} >", b"*1\r\n"
        self.do(f"XADD {key} * f v")

    def acknowledgements(self, key):
        yield "WAIT 1 0", b":0"
        self.unblock_all(b"acknowledgements")

    def slot_change(self, key):
        yield "AWAIT slot-change", b"-NOREPLICAS"
        self.unblock_all(b"slot-change")

    def shutdown(self, key):
        shutdown = self.server.shutdown
        shutdown.hand_over = lambda: True
        yield "SHUTDOWN", b"-ERR Errors trying to SHUTDOWN"
        shutdown.abort()

    def pause(self, key):
        self.do("CLIENT PAUSE 1000000 WRITE")
        yield f"INCR {key}", b":1"
        self.do("CLIENT UNPAUSE")

    def quorum(self, key, is_congested=False):
        hold = self.engine.reply_hold
        hold.is_on, hold.is_congested = True, is_congested
        self.engine.server_flags.set(SERVER_NO_QUORUM, True)
        yield f"INCR {key}", b":1"
        hold.is_on = False
        self.engine.server_flags.set(SERVER_NO_QUORUM, False)
        self.engine.waits.readmit()

    def congestion(self, key):
        return self.quorum(key, True)

    def snapshot(self, key):
        self.engine.guard.enter()
        self.engine.guard.hold_writes(False, True)
        yield f"INCR {key}", b":1"
        self.engine.guard.hold_writes(False, False)
        self.engine.guard.leave()

    def host_name(self, key):
        name = key.encode()
        self.causes_on.add(name)
        yield f"AWAIT host-name {key}", b"+OK"
        self.causes_on.remove(name)

    def queries(self, key):
        self.holds.take(hash(key))
        yield "AWAIT queries", b"+OK"
        self.holds.release(hash(key))

    def primary(self, key):
        self.engine.forwarding.is_on = True
        self.engine.server_flags.set(SERVER_FORWARDING, True)
        yield f"INCR {key}", b":1"
        self.engine.forwarding.is_on = False
        self.engine.server_flags.set(SERVER_FORWARDING, False)
        self.engine.forwarding.run_here()

    def shared_change(self, key):
        changes = self.engine.shared_changes
        changes.listener, changes.needs_primary = Listener(), True
        yield "ACL DELUSER nobody", b":0"
        changes.listener, changes.needs_primary = None, False
        self.engine.forwarding.run_here()

    def play(self, first, second, event):
        """The first reason ends as the second begins, so the first request may have to wait for that one too."""
        with self.target.connect() as wire:
            (client,) = self.engine.clients.values()
            causes = [self.cause(first, "first"), self.cause(second, "second")]
            request, reply = next(causes[0])
            wire.send(*request.split())
            self.turn()
            assert client.wait is not None and client.wait.reason is first and not wire.available()
            next(causes[0], None)
            next_request, next_reply = next(causes[1])
            wire.send_raw(encode(next_request.split()) + encode(["INCR", "last"]))
            self.turn()
            self.turn()
            assert client.wait is not None and client.wait.reason is second
            wanted = [reply, next_reply, b":1"]
            runs = self.meet(event, second, wire, client, wanted)
            next(causes[1], None)
            self.turn()
            self.turn()
            assert self.do("GET last") == (b"1" if runs else None)
            if runs:
                replies = [each.raw for each in wire.available()]
                assert len(replies) == len(wanted) and all(
                    map(bytes.startswith, replies, wanted, strict=True)
                ), replies
        self.turn()
        self.do("FLUSHALL")
        waits = self.engine.waits
        assert client.wait is None and not (self.engine.clients or waits.queued or waits.woken)
        assert not (waits.next_deadline_ms() or self.engine.blocking.blocked_keys.waiting_keys)

    def meet(self, event, reason, wire, client, wanted):
        """Check what an event does to a wait. Returns whether the client's requests will still run."""
        if event == "unblock":
            assert self.do(f"CLIENT UNBLOCK {client.client_id} ERROR") == int(reason.can_unblock)
            if reason.can_unblock:
                wanted[1] = b"-UNBLOCKED"
        elif event == "more input":
            before = client.input_total_bytes
            wire.send("PING")
            self.turn()
            assert (client.input_total_bytes == before) == reason.stops_reading
            wanted.append(b"+PONG")
        elif event == "end of input":
            wire.socket.shutdown(socket.SHUT_WR)
            self.turn()
            assert client.closed != reason.survives_end
            return reason.survives_end
        elif event == "kill":
            assert self.do(f"CLIENT KILL ID {client.client_id}") == 1
            return False
        return True


def all_scenarios():
    return list(itertools.product(REASONS, REASONS, EVENTS))


def play_all(stage, scenarios):
    for first, second, event in scenarios:
        try:
            stage.play(first, second, event)
        except AssertionError as error:
            raise AssertionError(
                f"{first.name.decode()} / {second.name.decode()} / {event}: {error}"
            ) from error
