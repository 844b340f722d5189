"""One connection: bytes in, requests to the engine, replies out.

Owns the socket, the request parser and unsent output. Replies accumulate in the client's writer and are sent once
per event loop iteration, for all connections together, after writes have been made durable. With `durability quorum`,
replies are held until the writes are committed, that is, until a majority of servers has them (engine/reply_hold.py).

Output passes through the writer, `gathered`, the reply hold, `owed` (engine/deferring/writes.py), the I/O threads'
batch (io_threads.py) and `unsent`, and skips those that it does not need.

Invariants: `owed` is empty unless `unsent` is; `unsent` is empty unless the socket buffer was full, and then the
poller watches for WRITE; a closed connection never touches its socket again.
"""

import socket
from typing import Final, final

from librt.strings import BytesWriter
from mypy_extensions import i64, mypyc_attr

from gossamer.base.errors import GossamerError, ProtocolError
from gossamer.base.intrinsics import receive, transmit, transmit_pieces
from gossamer.base.limits import Limits
from gossamer.engine.access.enforcing import log_in_by_certificate
from gossamer.engine.client import (
    CLIENT_LARGE_REQUEST,
    CLIENT_MULTI,
    CLIENT_NEEDS_AUTH,
    CLIENT_REPLY_SUPPRESSED,
    REPLY_ON,
    SHARD_LINK_BYTES,
    Client,
    ClientTransport,
    is_blocked,
)
from gossamer.engine.clients.shared_output import (
    SharedMessage,
)
from gossamer.engine.dispatch.prefetching import prefetch_keys
from gossamer.engine.engine import Engine
from gossamer.keyspace.garbage import HUGE_BYTES
from gossamer.resp.parser import RequestParser
from gossamer.resp.writer import LIMIT_STEP_BYTES
from gossamer.server.loop import EARLY_FLUSH_BYTES, Loop
from gossamer.server.network.endpoint import BROKEN, READ_BYTES, ClientEndpoint
from gossamer.server.network.handshakes import is_hello_of_link
from gossamer.server.network.io_threads import BATCH_BYTES, BATCH_PIECES_MAX
from gossamer.server.network.listener import BARE_SOCKET, tcp_address
from gossamer.server.network.poller import READ, WRITE
from gossamer.server.network.send_queue import ITERATION_BYTES, PIECES_MAX, SendQueue


class TlsError(GossamerError):
    """The peer violated the TLS protocol or was rejected, or the TLS settings are unusable."""


@mypyc_attr(allow_interpreted_subclasses=True)
class Transport:
    """Converts between plaintext and ciphertext. The implementation is separate, so that ssl is imported only for
    TLS."""

    ended: bool

    def __init__(self) -> None:
        # The handshake's place in the queues of handshakes.py.
        self.is_queued: bool = False
        self.has_begun: bool = False
        self.is_link: bool = False
        self.held_input: bytes = b""  # ciphertext for its next step

    def begin_step(self) -> bytes:
        """Leave the queue, and return the held input."""
        held = self.held_input
        self.held_input = b""
        self.is_queued = False
        self.has_begun = True
        return held

    def start(self) -> bytes:
        """The first handshake bytes of the connecting side."""
        raise NotImplementedError

    def is_established(self) -> bool:
        """Whether the handshake is complete."""
        raise NotImplementedError

    def peer_names(self, field: bytes) -> list[bytes]:
        """The common names (CN) or the URIs in the peer's verified certificate."""
        raise NotImplementedError

    def receive(self, ciphertext: bytes) -> bytes:
        """Decrypt received bytes; raises TlsError."""
        raise NotImplementedError

    def send(self, plaintext: bytes) -> bytes:
        """Ciphertext to send."""
        raise NotImplementedError

    def output(self) -> bytes:
        """What the protocol itself has to send now."""
        raise NotImplementedError

    def close(self) -> bytes:
        """The close_notify alert to send."""
        raise NotImplementedError


class Relay:
    """Takes a connection's input while its client is forwarded to another server."""

    def accepts_input(self) -> bool:
        """If not, the socket is not read until `Connection.read_again()`."""
        raise NotImplementedError

    def on_input(self, data: bytes) -> None:
        """Plaintext from the client; empty at its end, possibly more than once."""
        raise NotImplementedError

    def on_drained(self) -> None:
        """The socket has accepted all queued output."""
        raise NotImplementedError

    def on_closed(self) -> None:
        raise NotImplementedError


class Tunnel:
    """Takes the place of the socket of a client that another server has forwarded."""

    def send(self, data: bytes) -> i64:
        """Returns the bytes accepted, which may be none."""
        raise NotImplementedError


READ_MAX_BYTES: Final = 1 << 20  # read size for an argument longer than one read
READS_PER_ITERATION: Final = 4
# After an argument of up to this size that took several reads, the next LONG_READS reads have room for all of another.
WHOLE_MAX_BYTES: Final = 256 << 10
LONG_READS: Final = 16
HAS_SENDMSG: Final[bool] = hasattr(BARE_SOCKET, "sendmsg")
# a longer request runs at once, while still in the CPU cache, instead of joining a prefetch group (server/loop.py)
SINGLE_REQUEST_MAX_BYTES: Final = 4096
ENCRYPTED_BYTES: Final = 256 << 10  # at a time, and only when the socket has taken the rest
DISCARDED_BYTES: Final = 1 << 50  # what a broken socket counts as having taken, until it is closed
FREE_REPLY_BYTES: Final = 16384  # exempt from output limits, like Redis's static reply buffer


def is_closed(connection: Connection) -> bool:
    """Whether the connection is closed. A function, since mypyc would optimize a repeated inline test away."""
    return connection.closed


def stops_reading(client: Client) -> bool:
    """Whether a request waits only for this server. It and those read with it run even if their client has gone."""
    return client.wait is not None and client.wait.stops_reading()


@final
class ConnectionTransport(ClientTransport):
    """The ClientTransport of a socket connection."""

    def __init__(self, connection: Connection) -> None:
        self.connection: Connection = connection

    def close(self) -> None:
        self.connection.client.is_closed_by_server = True
        self.connection.close()

    def kill(self) -> None:
        connection = self.connection
        client = connection.client
        if client.uncommitted_bytes == 0 or connection.processing:
            self.close()
        else:
            client.close_soon()
            connection.engine.free_client(client)

    def flush(self) -> None:
        self.connection.flush_output(False)

    def flush_or_defer(self) -> None:
        self.connection.flush_or_defer()

    def send_owed(self) -> None:
        connection = self.connection
        try:
            connection.send_owed()
            connection.after_write()
        except Exception as bug:
            connection.loop.survive("sending a reply", bug, connection)

    def send_released(self, pieces: list[bytes]) -> None:
        self.connection.send_released(pieces)

    def share(self, message: SharedMessage) -> bool:
        connection = self.connection
        if connection.processing or connection.client.reply.is_discarding:
            return False  # the running command may know positions in the writer
        connection.share(message)
        return True

    def prefer(self) -> None:
        self.connection.prefer_if_peer()

    def gathered_bytes(self) -> i64:
        return self.connection.gathered_bytes + self.connection.client.reply.attached_bytes

    def resume(self) -> None:
        self.connection.resume()

    def unsent_bytes(self) -> i64:
        connection = self.connection
        return connection.queued_bytes() + connection.gathered_bytes + connection.client.uncommitted_bytes

    def input_bytes(self) -> i64:
        connection = self.connection
        taken: i64 = connection.parser.position if connection.processing else i64(0)
        return connection.parser.buffered_bytes() + taken

    def announced_bytes(self) -> i64:
        return self.connection.parser.announced_bytes()

    def inline_bytes(self, argv: list[bytes]) -> i64:
        parser = self.connection.parser
        return parser.inline_bytes if parser.inline_words is argv else i64(0)

    def accept_long_arguments(self) -> None:
        limits = Limits()
        limits.compat = self.connection.engine.limits.compat
        limits.proto_max_bulk_len_bytes = SHARD_LINK_BYTES
        self.connection.parser.limits = limits

    def is_encrypted(self) -> bool:
        return self.connection.tls is not None

    def local_address(self) -> bytes:
        if self.connection.direct < 0:
            return b""
        try:
            return tcp_address(self.connection.socket.getsockname())
        except OSError:
            return b"?:0"  # as in Redis; some systems forget the address when the peer resets the connection


@final
class Connection(ClientEndpoint):
    """A client's socket. That of a forwarded client is a stream of a link (server/group/), without a descriptor."""

    def __init__(self, loop: Loop, engine: Engine, sock: socket.socket, client: Client) -> None:
        super().__init__(client)
        self.loop: Loop = loop
        self.engine: Engine = engine
        self.socket: socket.socket = sock
        self.descriptor: int = sock.fileno()
        # The descriptor for direct system calls; -1 for the test kit's sockets.
        self.direct: i64 = self.descriptor if type(sock) is BARE_SOCKET or type(sock) is socket.socket else -1
        self.has_sendmsg: bool = self.direct >= 0 and HAS_SENDMSG
        endpoint: object = sock
        self.tunnel: Tunnel | None = (
            endpoint if self.descriptor < 0 and isinstance(endpoint, Tunnel) else None
        )
        self.parser: RequestParser = RequestParser(engine.limits)
        self.unsent: SendQueue = SendQueue()
        self.gathered: list[bytes] = []  # replies with long strings; sent before the writer's buffer
        self.gathered_bytes: i64 = 0
        self.owed: list[bytes] = []  # final output whose write is deferred
        self.owed_bytes: i64 = 0
        self.batched_bytes: i64 = 0  # of its write in the I/O threads' batch
        self.tls: Transport | None = None
        self.unencrypted: SendQueue | None = None  # with TLS: plaintext that follows `unsent`
        self.relay: Relay | None = None
        self.closed: bool = False
        self.processing: bool = False
        self.read_was_full: bool = False
        self.long_read_bytes: i64 = 0
        self.long_reads_left: i64 = 0
        self.is_unwatched: bool = False  # its input has ended, and its output waits for a commit
        self.is_input_deferred: bool = False  # until the next flush, which follows its held request
        client.transport = ConnectionTransport(self)
        client.reply.set_limit(self.may_buffer)

    def on_readable(self) -> None:
        if self.read_input():
            self.run_input()

    def run_input(self) -> None:
        """Run the requests read, and read the rest of a long argument while its start is still in the CPU cache."""
        self.resume()
        reads: i64 = 1
        while self.parser.missing > 0 and self.read_was_full and reads < READS_PER_ITERATION:
            replies: i64 = i64(len(self.client.reply.out)) + self.gathered_bytes
            if replies > self.loop.reply_watch_bytes // READS_PER_ITERATION or not self.read_more(False):
                return
            self.resume()
            reads += 1

    def read_input(self) -> bool:
        return self.read_more(True)

    def read_more(self, is_first: bool) -> bool:
        """Read more input. EOF closes the connection only on an iteration's first read, because after a later read
        replies may be pending."""
        if is_closed(self):  # closed by on_writable() in this event; the descriptor may be reused
            return False
        relay = self.relay
        if self.read_index < 0:
            if relay is not None and not relay.accepts_input():
                self.unwatch()
                return False
            if stops_reading(self.client):
                self.defer_input()
                return False
        asked = self.next_read_bytes()
        try:
            data = receive(self.socket, self.direct, asked) if self.read_index < 0 else self.take_read_ahead()
        except BlockingIOError, InterruptedError:
            return False
        except OSError:
            self.close()
            return False
        if not data:
            if relay is not None:
                relay.on_input(data)
                self.unwatch()
            elif self.tls is not None and self.tls.is_queued and self.tls.has_begun:
                self.unwatch()  # requests may follow the handshake in the held input
            elif self.processing:  # its own slow script runs the event loop
                self.defer_input()
            elif self.client.wait is not None and self.client.wait.reason.survives_end:
                self.defer_input()
            elif is_first and self.owes_replies():
                self.client.close_soon()  # it may have closed only its sending side
                self.unwatch()
            elif is_first:
                self.close()
            return False
        if len(data) > READ_BYTES and self.long_reads_left > 0:
            self.long_reads_left = LONG_READS
        self.read_was_full = len(data) == asked and asked <= max(i64(READ_BYTES), self.long_read_bytes)
        if self.tls is not None:
            data = self.receive_tls(self.tls, data)
            if not data:
                return False
        if relay is not None:
            self.client.last_interaction_us = self.engine.loop_state.now_us
            relay.on_input(data)
            return False
        return self.take_input(data)

    def may_read_ahead(self) -> bool:
        if self.direct < 0 or self.parser.missing > 0 or self.long_reads_left > 0:
            return False
        return self.client.wait is None if self.relay is None else self.relay.accepts_input()

    def take_read_ahead(self) -> bytes:
        """Raises OSError."""
        index = self.read_index
        self.read_index = -1
        data: bytes | None = self.loop.io_threads.take_received(index)
        return receive(self.socket, self.direct, READ_BYTES) if data is None else data

    def owes_replies(self) -> bool:
        """Whether replies wait for a commit or for their flush. A blocked client must go before it is served."""
        client = self.client
        if client.uncommitted_bytes != 0:
            return True
        return client.pending and client.wait is None and len(client.reply.out) + self.gathered_bytes > 0

    def next_read_bytes(self) -> i64:
        """The size of the next read. One of more than READ_BYTES is not copied, but allocates all that it asks for."""
        parser = self.parser
        if parser.missing > 0 and READ_BYTES // 2 < parser.bulk_bytes <= WHOLE_MAX_BYTES:
            self.long_read_bytes = parser.bulk_bytes + READ_BYTES
            self.long_reads_left = LONG_READS
        elif self.long_reads_left > 0:
            self.long_reads_left -= 1
        else:
            return max(i64(READ_BYTES), min(parser.missing, i64(READ_MAX_BYTES)))
        return max(self.long_read_bytes, min(parser.missing, i64(READ_MAX_BYTES)))

    def take_input(self, data: bytes) -> bool:
        """Give received plaintext to the parser; False if that has closed the connection."""
        engine = self.engine
        client = self.client
        client.last_interaction_us = engine.loop_state.now_us
        size: i64 = len(data)
        client.input_total_bytes += size
        client.read_events += 1
        client.has_new_input = True
        engine.statistics.input_bytes += size
        engine.statistics.reads_processed += 1
        argument_bytes: i64 = self.parser.pieces_bytes + size
        self.parser.feed(data)
        buffered: i64 = self.parser.buffered_bytes()
        if buffered > engine.statistics.input_buffer_peak:
            engine.statistics.input_buffer_peak = buffered
        if buffered + client.queued_bytes > engine.limits.client_query_buffer_limit_bytes:
            if self.close_over_input_limit(argument_bytes):
                return False
        if buffered >= engine.logs.large_requests.watch_above:
            client.flags |= CLIENT_LARGE_REQUEST
        elif client.flags & CLIENT_LARGE_REQUEST:
            client.flags &= ~CLIENT_LARGE_REQUEST
        if engine.client_memory.is_counting:
            engine.client_memory.update(client)
            engine.client_memory.evict()
        return not self.closed

    def single_request(self) -> list[bytes] | None:
        parser = self.parser
        if self.processing or len(parser.buffer) > SINGLE_REQUEST_MAX_BYTES or not self.client.authenticated:
            return None
        return parser.single_request()

    def process_input(self) -> None:
        """Run the requests that are complete, until the client is blocked, paused or closing."""
        client = self.client
        if self.processing or is_blocked(client) or client.close_after_reply:
            return
        self.processing = True
        engine = self.engine
        parser = self.parser
        parser.authenticated = client.authenticated
        reply = client.reply
        try:
            while True:
                argv = parser.next()
                if argv is None:
                    break
                if parser.batch.taken == 1 and parser.batch.count > 1:
                    prefetch_keys(client.db, argv, parser.batch.requests)
                reply.may_attach = (
                    self.has_sendmsg
                    and self.tls is None
                    and not client.flags & (CLIENT_MULTI | CLIENT_REPLY_SUPPRESSED)
                )
                engine.execute(client, argv)
                reply.may_attach = False
                if reply.attached_bytes != 0:
                    self.gather()
                    if self.gathered_bytes > self.loop.gather_bytes:
                        engine.backends.hooks.before_flush()
                        self.flush()
                if client.flags != 0 or is_blocked(client) or is_closed(self):
                    if is_closed(self) or client.close_after_reply or is_blocked(client):
                        break
                parser.authenticated = client.authenticated
                if i64(len(reply.out)) > self.loop.reply_watch_bytes:
                    if self.is_over_output_limit(len(reply.out)):
                        self.drop_over_limit()
                        break
                    if i64(len(reply.out)) > EARLY_FLUSH_BYTES:
                        # Make writes durable before their replies are sent.
                        engine.backends.hooks.before_flush()
                        self.flush()
                    if is_closed(self):
                        break
        except ProtocolError as error:
            reply.error(b"ERR Protocol error: " + error.reason)
            client.close_soon()
        self.processing = False
        if self.closed:
            return
        if engine.client_memory.is_counting:
            engine.client_memory.update(client)
        if not client.pending:
            client.pending = True
            engine.loop_state.pending.append(client)

    def close_over_input_limit(self, argument_bytes: i64) -> bool:
        """Close a client that exceeds client-query-buffer-limit; returns whether it did.

        The MULTI queue counts. Arguments that are already complete do not, so MSET may exceed the limit.
        `argument_bytes`: the size so far of the long argument being received, which the last read may have
        completed.
        """
        waiting: i64 = max(self.parser.buffered_bytes() - self.parser.argv_bytes, argument_bytes)
        if waiting + self.client.queued_bytes <= self.engine.limits.client_query_buffer_limit_bytes:
            return False
        if self.client.is_shard_link() and waiting <= SHARD_LINK_BYTES:
            return False
        self.engine.statistics.query_buffer_limit_disconnections += 1
        self.loop.record_closing(self.client, "Closing client that reached max query buffer length")
        self.close()
        return True

    def resume(self) -> None:
        """Resume processing after a block or a pause."""
        if not self.closed:
            self.process_input()

    def flush(self) -> None:
        """Send the contents of the client's writer."""
        self.flush_output(False)

    def flush_or_defer(self) -> None:
        budget = self.engine.writes.direct_budget
        if self.owed_bytes == 0 and budget.start_step():
            self.flush_output(False)
            budget.stop()
        else:
            self.flush_output(self.may_defer(len(self.client.reply.out) + self.gathered_bytes))

    def may_defer(self, size: i64) -> bool:
        """Whether the write of so many more bytes may wait. Deferred output must not add up to a client's limit."""
        if (
            self.descriptor < 0
            or self.unsent.size > 0
            or self.batched_bytes != 0
            or self.client.close_after_reply
            or self.client.is_link()
        ):
            return False
        return self.owed_bytes == 0 or self.owed_bytes + size <= self.loop.reply_watch_bytes

    def defer(self, pieces: list[bytes], size: i64) -> None:
        if self.owed_bytes == 0:
            self.engine.writes.add(self.client)
        self.owed += pieces
        self.owed_bytes += size

    def send_owed(self) -> None:
        if self.owed_bytes != 0:
            pieces = self.owed
            self.owed = []
            self.owed_bytes = 0
            self.send_pieces(pieces)

    def after_write(self) -> None:
        """Continue whatever has waited for the socket to take all output."""
        if self.unsent.size > 0 or self.owed_bytes != 0 or self.closed:
            return
        relay = self.relay
        if relay is not None:
            relay.on_drained()
        client = self.client
        if client.close_after_reply and client.uncommitted_bytes == 0 and not client.pending:
            self.close()

    def flush_output(self, defers: bool) -> None:
        if self.owed_bytes != 0 and not defers:
            self.send_owed()
        if self.closed:
            return
        if self.is_input_deferred:
            self.is_input_deferred = False
            self.read_again()
        client = self.client
        out = client.reply.out
        if client.reply.attached_bytes != 0:
            self.gather()
        size: i64 = len(out) + self.gathered_bytes
        if client.reply.is_discarding:
            self.close()
            return
        if size > self.loop.reply_watch_bytes and self.is_over_output_limit(len(out)):
            self.close_over_limit()
            return
        if size > 0:
            if size > self.engine.statistics.output_buffer_peak:
                self.engine.statistics.output_buffer_peak = size
            client.output_total_bytes += size
            self.engine.statistics.output_bytes += size
            if client.is_replica:
                self.engine.statistics.replication_output_bytes += size
            if self.engine.reply_hold.is_on and self.engine.reply_hold.must_hold(client):
                self.hold_output(size)
                return
            rest = b""
            sent: i64 = 0
            if defers:
                self.defer(self.take_output(), size)
                client.reply.renew()  # or thousands of clients would each keep two copies
            elif self.gathered_bytes != 0:
                self.send_pieces(self.take_output())
            elif self.tls is None:
                sent = self.send_now(out)
                if sent < size:
                    rest = out.getvalue()
            elif self.unsent.size == 0 and size <= ENCRYPTED_BYTES:
                rest = self.tls.send(out.getvalue())
                sent = self.send_now(rest)
            else:
                self.send_encrypted(self.tls, [out.getvalue()])
            out.truncate(0)
            client.reply.unchecked_bytes = LIMIT_STEP_BYTES
            if size > 4 * EARLY_FLUSH_BYTES:
                client.reply.renew()
            self.keep_rest(rest, sent)
        if client.close_after_reply and self.unsent.size == 0 and client.uncommitted_bytes == 0:
            self.close()

    def take_output(self) -> list[bytes]:
        """Remove the output from `gathered` and the writer."""
        reply = self.client.reply
        pieces = self.gathered
        self.gathered = []
        self.gathered_bytes = 0
        size: i64 = len(reply.out)
        if size > 0:
            pieces.append(reply.out.getvalue())
            reply.out.truncate(0)
            if size > 4 * EARLY_FLUSH_BYTES:
                reply.renew()
        reply.unchecked_bytes = LIMIT_STEP_BYTES
        return pieces

    def hold_output(self, size: i64) -> None:
        """Hand `size` bytes of output to the engine, which holds them until the writes that they reveal are
        committed."""
        client = self.client
        self.engine.reply_hold.add(client, self.take_output(), size)
        if client.uncommitted_bytes > self.loop.reply_watch_bytes:
            self.check_output_limit()

    def unwatch(self) -> None:
        """Stop polling for input after EOF. The socket stays readable, so the loop would spin until the commit."""
        if self.unsent.size > 0:
            self.loop.poller.set(self.descriptor, WRITE, True)
        elif not self.is_unwatched:
            self.is_unwatched = True
            self.loop.poller.remove(self.descriptor)

    def defer_input(self) -> None:
        """Leave the input, or its end, in the socket while a request waits."""
        self.is_input_deferred = True
        self.unwatch()

    def watch_again(self) -> None:
        if self.is_unwatched:
            self.is_unwatched = False
            self.loop.poller.set(self.descriptor, READ, False)
            self.prefer_if_peer()

    def prefer_if_peer(self) -> None:
        if self.client.is_peer and self.descriptor >= 0 and not self.is_unwatched:
            self.loop.poller.prefer(self.descriptor)

    def read_again(self) -> None:
        """Undo unwatch()."""
        self.watch_again()
        if self.unsent.size > 0:
            self.watch(READ | WRITE)

    def watch(self, mask: int) -> None:
        if self.descriptor >= 0:
            self.loop.poller.set(self.descriptor, mask, True)

    def send_released(self, pieces: list[bytes]) -> None:
        """Send output that is final: committed here, or by the primary to which the client is forwarded."""
        budget = self.engine.writes.direct_budget
        if self.owed_bytes == 0 and budget.start_step():
            self.send_pieces(pieces)
            budget.stop()
        else:
            self.send_later(pieces)
        client = self.client
        if client.closed and client.uncommitted_bytes == 0:
            self.close()  # it was killed, so a full socket does not keep it open
        elif client.close_after_reply or self.engine.client_memory.is_counting:
            client.mark_pending()  # the next flush closes it, or counts its memory again

    def send_later(self, pieces: list[bytes]) -> None:
        """Defer the write of final output, if that is possible."""
        size: i64 = 0
        for piece in pieces:
            size += len(piece)
        if self.may_defer(size):
            self.defer(pieces, size)
        else:
            self.owed += pieces
            self.owed_bytes += size
            self.send_owed()

    def share(self, message: SharedMessage) -> None:
        """Append a message to the replies without copying it. It counts in full towards the output limit."""
        client = self.client
        if len(client.reply.out) > 0:
            self.gather()
            client.reply.unchecked_bytes = LIMIT_STEP_BYTES
        self.gathered.append(message.data)
        self.gathered_bytes += len(message.data)
        if (
            self.gathered_bytes + self.queued_bytes() > self.loop.reply_watch_bytes
            and self.is_over_output_limit(0)
        ):
            self.drop_over_limit()
        else:
            self.engine.client_memory.share(client, message, client.output_total_bytes + self.gathered_bytes)

    def release_shared(self) -> None:
        client = self.client
        if client.shared is not None:
            waiting: i64 = self.batched_bytes + self.owed_bytes + client.uncommitted_bytes
            unsent: i64 = self.queued_bytes() + waiting
            client.shared.release_until(client.output_total_bytes - unsent)

    def may_buffer(self, length: int) -> bool:
        """The writer's limit callback: whether its buffer may grow to `length`. If not, the client is dropped."""
        client = self.client
        is_over = self.is_over_output_limit(length)
        if client.reply_mode != REPLY_ON and self.engine.loop_state.served() is client:
            limit: i64 = self.engine.client_memory.limit_bytes
            return not (is_over or 0 < limit < length)  # CLIENT REPLY discards it anyway
        if is_over:
            self.drop_over_limit()
        else:
            self.engine.client_memory.record_growth(client, max(length - len(client.reply.out), 0))
        return not client.is_dropped

    def is_over_output_limit(self, writer_bytes: i64) -> bool:
        """Whether the pending replies exceed the limit, with `writer_bytes` in the writer.

        Replies to an unauthenticated client count only once the socket buffer is full.
        """
        pending: i64 = writer_bytes + self.gathered_bytes
        if pending <= FREE_REPLY_BYTES or self.client.flags & CLIENT_NEEDS_AUTH:
            return False
        return self.loop.hooks.output_limit_reached(
            self.client, pending + self.queued_bytes() + self.client.uncommitted_bytes
        )

    def check_output_limit(self) -> None:
        """Close a connection whose replies exceed client-output-buffer-limit."""
        pending: i64 = self.queued_bytes() + i64(len(self.client.reply.out)) + self.client.uncommitted_bytes
        if not self.closed and self.loop.hooks.output_limit_reached(self.client, pending):
            self.close_over_limit()
        elif self.engine.client_memory.is_counting:
            self.engine.client_memory.update(self.client)

    def close_over_limit(self) -> None:
        self.drop_over_limit()
        self.close()

    def drop_over_limit(self) -> None:
        """Discard the client's pending replies; the next flush() closes the connection."""
        if self.client.is_dropped:
            return
        self.engine.statistics.output_buffer_limit_disconnections += 1
        self.loop.record_closing(
            self.client, "scheduled to be closed ASAP for overcoming of output buffer limits."
        )
        self.client.drop()
        self.engine.client_memory.forget(self.client)

    def send(self, data: bytes) -> None:
        """Write to the socket, and queue whatever it does not accept."""
        self.keep_rest(data, self.send_now(data))

    def queued_bytes(self) -> i64:
        unencrypted = self.unencrypted
        return self.unsent.size if unencrypted is None else self.unsent.size + unencrypted.size

    def send_encrypted(self, tls: Transport, pieces: list[bytes]) -> None:
        """Queue plaintext until the socket has room. It is not copied, so many clients can share it."""
        unencrypted = self.unencrypted or SendQueue()
        self.unencrypted = unencrypted
        for piece in pieces:
            unencrypted.put(piece, 0)
        self.encrypt_queued(tls, unencrypted)
        if self.unsent.size > 0:
            self.check_output_limit()

    def encrypt_queued(self, tls: Transport, unencrypted: SendQueue) -> None:
        """Send one iteration's share. If plaintext remains, so does ciphertext, and on_writable() continues."""
        until: i64 = unencrypted.size - ITERATION_BYTES
        while unencrypted.size > 0 and self.unsent.size == 0 and not self.closed:
            data = tls.send(unencrypted.take(ENCRYPTED_BYTES))
            self.keep_rest(data, self.send_now(data) if unencrypted.size >= until else i64(0))
        if unencrypted.size == 0:
            self.unencrypted = None

    def gather(self) -> None:
        """Move the writer's contents, including its attached (uncopied) string, to `gathered`."""
        for piece in self.client.reply.pop_pieces():
            if piece:
                self.gathered.append(piece)
                self.gathered_bytes += len(piece)

    def send_pieces(self, pieces: list[bytes]) -> None:
        """Write to the socket, and queue whatever it does not accept, without copying it."""
        if self.closed:
            return
        tls = self.tls
        if tls is None:
            self.send_plain(pieces)
        elif len(pieces) == 1 and self.unsent.size == 0 and len(pieces[0]) <= ENCRYPTED_BYTES:
            self.send(tls.send(pieces[0]))
        else:
            self.send_encrypted(tls, pieces)
        self.release_shared()

    def send_plain(self, pieces: list[bytes]) -> None:
        sent: i64 = 0
        if self.descriptor < 0:
            gathers: bool = self.client.shared is not None  # a stream's sendmsg() recognizes shared messages
        else:
            gathers = self.has_sendmsg and len(pieces) > 1
        for index in range(len(pieces)):
            piece = pieces[index]
            if not gathers:
                sent = self.send_now(piece)
            elif index % PIECES_MAX == 0:
                sent = self.send_now(pieces if index == 0 else pieces[index : index + PIECES_MAX])
            self.queue_rest(piece, sent)
            sent = max(sent - len(piece), i64(0))
        if self.unsent.size > 0:
            self.check_output_limit()

    def send_now(self, data: bytes | BytesWriter | list[bytes]) -> i64:
        """Write to the socket and return the bytes accepted; 0 while older data is queued."""
        if self.loop.io_threads.is_open and self.add_to_batch(data):
            return self.batched_bytes
        if self.unsent.size > 0 or self.closed:
            return 0
        sent: i64 = 0
        try:
            if not isinstance(data, list):
                if self.tunnel is None:
                    sent = transmit(self.socket, self.direct, data)
                else:
                    sent = self.tunnel.send(data if isinstance(data, bytes) else data.getvalue())
            elif self.has_sendmsg:
                sent = transmit_pieces(self.socket, self.direct, data)
            else:
                sent = self.socket.sendmsg(data[:PIECES_MAX])  # type: ignore[attr-defined,unused-ignore]
        except BlockingIOError, InterruptedError:
            pass
        except OSError:
            if stops_reading(self.client):
                return DISCARDED_BYTES
            self.close()
            return 0
        self.engine.statistics.writes_processed += 1
        return sent

    def add_to_batch(self, data: bytes | BytesWriter | list[bytes]) -> bool:
        """Leave a write to the I/O threads, if nothing depends on its result before the batch ends."""
        batch = self.loop.io_threads
        if self.batched_bytes != 0 or batch.is_full():
            batch.send()
        client = self.client
        if (
            self.direct < 0
            or self.unsent.size > 0
            or self.closed
            or client.close_after_reply
            or client.is_link()
        ):
            return False
        size: i64 = 0
        if isinstance(data, list):
            if len(data) > BATCH_PIECES_MAX:
                return False
            for piece in data:
                size += len(piece)
        else:
            size = len(data)
        if size == 0 or size > BATCH_BYTES:
            return False
        batch.add(self, self.descriptor, data.getvalue() if isinstance(data, BytesWriter) else data, size)
        self.batched_bytes = size
        return True

    def record_write(self, output: bytes | list[bytes], sent: i64) -> bool:
        is_complete: bool = sent == self.batched_bytes
        self.batched_bytes = 0
        if sent == BROKEN:
            return stops_reading(self.client)
        self.engine.statistics.writes_processed += 1
        if not is_complete:
            for piece in [output] if isinstance(output, bytes) else output:
                self.queue_rest(piece, sent)
                sent = max(sent - len(piece), i64(0))
        self.release_shared()
        return is_complete

    def after_short_write(self, sent: i64) -> None:
        if sent == BROKEN:
            self.close()
        else:
            self.check_output_limit()

    def keep_rest(self, data: bytes, sent: i64) -> None:
        if sent < len(data):
            self.queue_rest(data, sent)
            self.check_output_limit()

    def queue_rest(self, data: bytes, sent: i64) -> None:
        """Queue the part of `data` after the first `sent` bytes, and poll for writability."""
        if sent >= len(data) or self.closed:
            return
        if self.unsent.size == 0:
            self.watch_again()
            self.watch(READ | WRITE)
        self.unsent.put(data, sent)

    def on_writable(self) -> None:
        before: i64 = self.unsent.size
        try:
            if self.has_sendmsg or self.descriptor < 0:
                self.unsent.write_gathered(self.socket.sendmsg)  # type: ignore[attr-defined,unused-ignore]
            else:
                self.unsent.write(self.socket.send)
        except BlockingIOError, InterruptedError:
            pass
        except OSError:
            if not stops_reading(self.client):
                self.close()
                return
            self.unsent.clear()
        has_written: bool = self.unsent.size < before
        if self.tls is not None and self.unencrypted is not None:
            self.encrypt_queued(self.tls, self.unencrypted)
        if has_written:
            self.client.last_interaction_us = self.engine.loop_state.now_us
            self.release_shared()
            if self.engine.client_memory.is_counting:
                self.engine.client_memory.update(self.client)
        if self.unsent.size == 0 and not self.closed:
            self.watch(READ)
            self.after_write()

    def receive_tls(self, tls: Transport, data: bytes) -> bytes:
        """Decrypt received bytes or, during the handshake, hold them until its turn."""
        if tls.is_established():
            return self.decrypt(tls, data, True)
        tls.held_input += data
        if len(tls.held_input) > READ_BYTES:
            self.unwatch()
        if not tls.is_queued:
            tls.is_queued = True
            tls.is_link = tls.is_link if tls.has_begun else is_hello_of_link(data)
            host = self.client.address.rpartition(b":")[0]
            self.loop.queue_handshake(self, host, tls.is_link, tls.has_begun)
        return b""

    def continue_handshake(self) -> None:
        tls = self.tls
        if tls is None or self.closed:
            return
        self.read_again()
        self.client.last_interaction_us = self.engine.loop_state.now_us
        data = self.decrypt(tls, tls.begin_step(), False)
        if data and not is_closed(self) and self.take_input(data):
            self.engine.loop_state.begin()  # do not charge the handshake to the first command
            self.resume()

    def is_closed(self) -> bool:
        return self.closed

    def decrypt(self, tls: Transport, data: bytes, was_established: bool) -> bytes:
        """Returns the plaintext, and sends any output of the protocol."""
        try:
            plaintext = tls.receive(data)
        except TlsError as error:
            self.loop.record_closing(self.client, f"TLS error: {error}")
            self.send(tls.output())  # the alert that tells the peer why
            self.close()
            return b""
        if not was_established and tls.is_established():
            engine = self.loop.engine
            names = tls.peer_names(engine.config.settings.tls_auth_clients_user)
            log_in_by_certificate(engine.acl_of(self.client), self.client, names)
        answer = tls.output()
        if answer:
            self.send(answer)
        if tls.ended and not plaintext:
            self.close()
        return plaintext

    def on_bug(self) -> None:
        self.close()

    def close(self) -> None:
        """Close the socket and free the client. The socket still gets the output that was only deferred."""
        self.send_owed()
        if self.batched_bytes != 0:
            self.loop.io_threads.send()
        if self.closed:
            return
        tls = self.tls if self.unsent.size == 0 else None
        sock = self.detach()
        if self.descriptor < 0:
            sock.close()
        else:
            self.loop.closing.close(sock, None if tls is None else tls.close)

    def detach(self) -> socket.socket:
        """Free the client, and return its open socket."""
        self.closed = True
        relay = self.relay
        if relay is not None:
            relay.on_closed()
        self.watch_again()
        if self.descriptor >= 0:
            self.loop.remove(self.descriptor)
        self.engine.free_client(self.client)
        if self.unsent.size >= HUGE_BYTES:
            self.engine.state.lazyfree.free_later(self.unsent.pieces)
        self.unsent.clear()
        self.unencrypted = None
        self.client.reply.set_limit(None)
        self.client.reply.start_discarding()
        self.client.transport = ClientTransport()  # break the cycle: the garbage collector is off
        return self.socket


def connection_of(client: Client) -> Connection | None:
    transport = client.transport
    return transport.connection if isinstance(transport, ConnectionTransport) else None


def adopt(loop: Loop, sock: socket.socket, address: bytes, local_address: bytes) -> Connection:
    """Create a client for an accepted socket."""
    sock.setblocking(False)
    client = loop.engine.new_client()
    client.address = address
    client.local_address = local_address
    connection = Connection(loop, loop.engine, sock, client)
    client.descriptor = connection.descriptor
    loop.add(connection.descriptor, connection)
    return connection
