"""A client's session in transit between two members: its settings, its transaction and its unprocessed input.

The encoding is a sequence of requests: field names and values, the queued commands, then the client's own bytes.
Unknown fields are ignored. Watched keys are not carried: the client's next EXEC fails, as if one had changed.
"""

from typing import Final

from librt.strings import BytesWriter
from mypy_extensions import i64

from gossamer.base.errors import CommandError, ProtocolError
from gossamer.base.numbers import is_int64, to_int64
from gossamer.engine.access.enforcing import act_as_default
from gossamer.engine.client import (
    CLIENT_CAPA_REDIRECT,
    CLIENT_MULTI,
    CLIENT_NO_DATA_ACCESS,
    CLIENT_NO_TOUCH,
    REPLY_ON,
    REPLY_SKIPPING,
    Client,
)
from gossamer.engine.engine import Engine
from gossamer.resp.parser import RequestParser
from gossamer.resp.requests import write_request
from gossamer.server.network.connection import Connection

MALFORMED: Final = b"malformed session"


def take_session(connection: Connection) -> bytes:
    """Encode a client's session, and leave the connection without a transaction, a blocked command or input."""
    client = connection.client
    engine = connection.engine
    queued = client.queued
    fields = [b"user", client.user.name if client.has_logged_in else b""]
    fields += [b"name", client.name, b"lib-name", client.library_name, b"lib-ver", client.library_version]
    fields += [b"addr", client.address, b"laddr", client.server_address()]
    for name, value in [
        (b"db", int(client.db.index)),
        (b"protocol", int(client.reply.protocol)),
        (b"reply", int(client.reply_mode)),
        (b"authenticated", int(client.authenticated)),
        (b"unix", int(client.over_unix_socket)),
        (b"readonly", int(client.reads_replica)),
        (b"no-evict", int(client.no_evict)),
        (b"no-touch", int(client.flags & CLIENT_NO_TOUCH != 0)),
        (b"redirect", int(client.flags & CLIENT_CAPA_REDIRECT != 0)),
        (b"import-source", int(client.is_import_source)),
        (b"watches", int(client.watch_dirty or len(client.watches) > 0)),
        (b"queued", -1 if queued is None else len(queued)),
        (b"aborted", int(client.queue_broken)),
    ]:
        fields += [name, b"%d" % value]
    out = BytesWriter()
    for request in [fields, *(queued or [])]:
        write_request(out, request)
    pending = client.blocked_argv
    if pending is not None:
        write_request(out, pending)
    out.write(connection.parser.unparsed())
    connection.parser = RequestParser(engine.limits)
    engine.discard_transaction(client)
    engine.forwarding.waiting.pop(client, None)
    client.blocked_argv = None
    return out.getvalue()


def read_fields(connection: Connection, session: bytes) -> dict[bytes, bytes]:
    """Give a session to a connection's parser, and return its fields. Raises ProtocolError."""
    connection.parser.feed(session)
    words = connection.parser.next()
    if words is None or len(words) % 2:
        raise ProtocolError(MALFORMED)
    return {words[index]: words[index + 1] for index in range(0, len(words), 2)}


def number_in(fields: dict[bytes, bytes], name: bytes, lowest: i64, highest: i64) -> i64:
    text = fields.get(name, b"")
    if not is_int64(text) or not lowest <= to_int64(text) <= highest:
        raise ProtocolError(MALFORMED)
    return to_int64(text)


def restore_session(connection: Connection, fields: dict[bytes, bytes]) -> None:
    """Continue the session that `read_fields` began. Raises ProtocolError, or CommandError for a refusal."""
    client = connection.client
    engine = connection.engine
    restore_user(engine, client, fields)
    database: i64 = number_in(fields, b"db", 0, 1 << 31)
    if database >= i64(len(engine.keyspace.databases)):
        raise CommandError(b"ERR DB index is out of range on another member of the group")
    client.db = engine.keyspace.databases[database]
    client.reply.protocol = number_in(fields, b"protocol", 2, 3)
    client.set_reply_mode(number_in(fields, b"reply", REPLY_ON, REPLY_SKIPPING))
    client.name = fields.get(b"name", b"")
    client.library_name = fields.get(b"lib-name", b"")
    client.library_version = fields.get(b"lib-ver", b"")
    client.reads_replica = fields.get(b"readonly") == b"1"
    client.no_evict = fields.get(b"no-evict") == b"1"
    client.is_import_source = fields.get(b"import-source") == b"1"
    client.set_no_touch(fields.get(b"no-touch") == b"1")
    client.set_flag(CLIENT_CAPA_REDIRECT, fields.get(b"redirect") == b"1")
    client.set_flag(CLIENT_NO_DATA_ACCESS, False)
    client.last_offset = engine.backends.replication.offset()  # WAIT covers what it wrote on a former primary
    restore_transaction(connection, number_in(fields, b"queued", -1, 1 << 31))
    client.queue_broken = client.queue_broken or fields.get(b"aborted") == b"1"
    client.watch_dirty = fields.get(b"watches") == b"1"


def restore_user(engine: Engine, client: Client, fields: dict[bytes, bytes]) -> None:
    """The other member has checked the password. A client that gave none gets what a new one gets here."""
    name = fields.get(b"user", b"")
    if not name or fields.get(b"authenticated") != b"1":
        act_as_default(engine.acl, client)
        return
    user = engine.acl.users.get(name)
    if user is None or not user.enabled:
        raise CommandError(b"WRONGPASS This user is missing or disabled on another member of the group")
    client.log_in_as(user)


def restore_transaction(connection: Connection, count: i64) -> None:
    """Queue the commands again, without replies. EXEC checks the user's permissions for each."""
    if count < 0:
        return
    client = connection.client
    engine = connection.engine
    client.queued = []
    client.set_flag(CLIENT_MULTI, True)
    mark: i64 = len(client.reply.out)
    for _ in range(count):
        request = connection.parser.next()
        if request is None:
            raise ProtocolError(MALFORMED)
        command = engine.commands.find(request)
        if command is None:
            client.queue_broken = True
        else:
            engine.queue(client, command, request)
    client.reply.out.truncate(mark)
