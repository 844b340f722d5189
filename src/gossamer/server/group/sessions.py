"""A client's session in transit between two members: its settings, its transaction and its unprocessed input.

The encoding is a sequence of requests: field names and values, the queued commands, then the client's own bytes.
Unknown fields are ignored. Watched keys are not carried: the client's next EXEC fails, as if one had changed.
"""

from typing import Final

from librt.strings import BytesWriter
from mypy_extensions import i64

from gossamer.base.errors import CommandError, ProtocolError
from gossamer.base.numbers import is_int64, to_int64
from gossamer.commands.fieldsets import Fieldsets
from gossamer.engine.access.confirming import accepts_credential
from gossamer.engine.access.enforcing import act_as_default, record_login
from gossamer.engine.access.users import DEFAULT_USER
from gossamer.engine.client import (
    CLIENT_CAPA_REDIRECT,
    CLIENT_MULTI,
    CLIENT_NO_DATA_ACCESS,
    CLIENT_NO_TOUCH,
    REPLY_ON,
    REPLY_SKIPPING,
    Client,
)
from gossamer.engine.commands.connection import WRONG_PASSWORD
from gossamer.engine.engine import Engine
from gossamer.engine.waits.reasons import PRIMARY, SHARED_CHANGE
from gossamer.resp.parser import RequestParser
from gossamer.resp.requests import write_request
from gossamer.server.network.connection import Connection

MALFORMED: Final = b"malformed session"
TIMEOUT_MAX_MS: Final = 1 << 50  # a longer one never ends, so it may start again


def take_input(connection: Connection) -> bytes:
    """Remove the requests that a client has sent after the one that is held."""
    unparsed = connection.parser.unparsed()
    connection.parser = RequestParser(connection.engine.limits)
    return unparsed


def take_session(connection: Connection, push_fields: list[bytes]) -> bytes:
    """Encode a client's session, and leave the connection without a transaction, a wait or input."""
    client = connection.client
    engine = connection.engine
    queued = client.queued
    fields = [b"user", client.user.name if client.has_logged_in else b""]
    fields += [b"name", client.name, b"lib-name", client.library_name, b"lib-ver", client.library_version]
    fields += [b"addr", client.address, b"laddr", client.server_address()]
    fields += [b"credential", client.credential, b"confirmed", client.confirmed_generation]
    wait = client.wait
    if wait is not None and wait.carried is not None:
        fields += [b"acl-file", wait.carried]
    if wait is not None and 0 < wait.deadline_ms <= TIMEOUT_MAX_MS:
        fields += [b"timeout", b"%d" % max(wait.deadline_ms - engine.loop_state.now_us // 1000, 1)]
    fields += fieldset_fields(client) + push_fields
    for name, value in [
        (b"id", int(client.client_id)),
        (b"knows-id", int(client.knows_its_id)),
        (b"scripts", int(client.uses_scripts)),
        (b"once", int(client.waits_for(SHARED_CHANGE))),
        (b"stoppable", 1),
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
        (b"standby-writer", int(client.writes_to_standby)),
        (b"watches", int(client.watch_dirty or len(client.watches) > 0)),
        (b"queued", -1 if queued is None else len(queued)),
        (b"aborted", int(client.queue_broken)),
    ]:
        fields += [name, b"%d" % value]
    out = BytesWriter()
    for request in [fields, *(queued or [])]:
        write_request(out, request)
    if wait is not None:
        write_request(out, wait.argv)
    out.write(take_input(connection))
    engine.discard_transaction(client)
    engine.waits.end(client)
    return out.getvalue()


def list_fields(name: bytes, values: list[bytes]) -> list[bytes]:
    """A list as the fields `name-0`, `name-1` and so on."""
    fields: list[bytes] = []
    for number, value in enumerate(values):
        fields += [b"%b-%d" % (name, number), value]
    return fields


def list_in(fields: dict[bytes, bytes], name: bytes) -> list[bytes]:
    values: list[bytes] = []
    while b"%b-%d" % (name, len(values)) in fields:
        values.append(fields[b"%b-%d" % (name, len(values))])
    return values


def fieldset_fields(client: Client) -> list[bytes]:
    """The fieldsets of HIMPORT: `fieldset-N` is the name of one, and `fieldset-N-M` one of its fields."""
    fields: list[bytes] = []
    if client.fieldsets is not None:
        for number, (name, fieldset) in enumerate(client.fieldsets.by_name.items()):
            fields += [b"fieldset-%d" % number, name]
            fields += list_fields(b"fieldset-%d" % number, fieldset.fields)
    return fields


def fieldsets_in(fields: dict[bytes, bytes]) -> Fieldsets | None:
    fieldsets = Fieldsets()
    number = 0
    while b"fieldset-%d" % number in fields:
        names = list_in(fields, b"fieldset-%d" % number)
        if not names or len(set(names)) != len(names):
            raise ProtocolError(MALFORMED)
        fieldsets.prepare(fields[b"fieldset-%d" % number], names)
        number += 1
    return fieldsets if number > 0 else None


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
    client.knows_its_id = fields.get(b"knows-id") == b"1"
    client.uses_scripts = fields.get(b"scripts") == b"1"
    client.no_evict = fields.get(b"no-evict") == b"1"
    client.fieldsets = fieldsets_in(fields)
    client.is_import_source = fields.get(b"import-source") == b"1"
    client.writes_to_standby = fields.get(b"standby-writer") == b"1"
    client.set_no_touch(fields.get(b"no-touch") == b"1")
    client.set_flag(CLIENT_CAPA_REDIRECT, fields.get(b"redirect") == b"1")
    client.set_flag(CLIENT_NO_DATA_ACCESS, False)
    client.last_offset = engine.backends.replication.offset()  # WAIT covers what it wrote on a former primary
    restore_transaction(connection, number_in(fields, b"queued", -1, 1 << 31))
    client.queue_broken = client.queue_broken or fields.get(b"aborted") == b"1"
    client.watch_dirty = fields.get(b"watches") == b"1"
    if b"acl-file" in fields or b"timeout" in fields:
        restore_wait(connection, fields)


def restore_wait(connection: Connection, fields: dict[bytes, bytes]) -> None:
    """Give the session's first request the data that it carries, and the rest of its timeout.

    A client gives up soon after that timeout, and would lose an element that is popped for it then.
    """
    request = connection.parser.next()
    if request is None:
        raise ProtocolError(MALFORMED)
    engine = connection.engine
    wait = engine.waits.hold(connection.client, PRIMARY, engine.commands.find(request), request)
    wait.carried = fields.get(b"acl-file")
    if b"timeout" in fields:
        wait.deadline_ms = engine.loop_state.now_us // 1000 + number_in(fields, b"timeout", 1, TIMEOUT_MAX_MS)
    engine.waits.wake(connection.client)


def restore_user(engine: Engine, client: Client, fields: dict[bytes, bytes]) -> None:
    """Judge the login by this server's users, unless it is confirmed (engine/access/confirming.py).

    A client that gave no password and is not confirmed gets what a new one gets here.
    """
    acl = engine.acl
    name = fields.get(b"user", b"")
    user = acl.users.get(name or DEFAULT_USER)
    confirmed = fields.get(b"confirmed", b"")
    is_confirmed: bool = user is not None and confirmed != b"" and confirmed == user.generation
    if fields.get(b"authenticated") != b"1":
        act_as_default(acl, client)
        client.act_as(acl.default, False)  # as on one server, it needs a password as soon as there is one
        return
    if not (name or is_confirmed):
        act_as_default(acl, client)
        return
    credential = fields.get(b"credential")
    if user is None:
        raise CommandError(WRONG_PASSWORD)
    if credential is None:  # release 0.4.0 sends only the name
        is_accepted = user.enabled
        credential = client.credential if client.user is user else b""
    else:
        is_accepted = is_confirmed or accepts_credential(engine, user, credential)
    if not is_accepted:
        raise CommandError(WRONG_PASSWORD)
    record_login(acl, client, user, credential)
    client.has_logged_in = name != b""
    if is_confirmed:
        client.confirmed_generation = confirmed


def restore_id(engine: Engine, client: Client, fields: dict[bytes, bytes]) -> None:
    """Give a new client the ID that it has on its own member. Only IDs from before `group-members` can be taken."""
    if b"id" in fields:
        client_id: i64 = number_in(fields, b"id", 1, 1 << 60)
        if client_id not in engine.clients:
            del engine.clients[client.client_id]
            client.client_id = client_id
            engine.clients[client_id] = client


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
