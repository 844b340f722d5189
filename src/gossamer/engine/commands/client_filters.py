"""The filters of CLIENT KILL and CLIENT LIST. A client must pass all; a repeated filter replaces the earlier one."""

from typing import Final, final

from gossamer.base.errors import CommandError
from gossamer.base.numbers import is_int64
from gossamer.commands.arguments import bounded_argument
from gossamer.engine.client import Client
from gossamer.engine.clients.listing import client_capabilities, client_flags, client_type
from gossamer.engine.engine import Caller
from gossamer.resp.errors import SYNTAX, quoted

_TYPES: Final = frozenset(b"normal master slave pubsub".split())
_CLASSIC: Final = frozenset(b"id type addr laddr user skipme".split())
_NEGATABLE: Final = frozenset(b"id type addr laddr user name lib-name lib-ver db ip flags capa".split())
_LETTERS: Final = {b"flags": b"OSMPxbtRBdcuAUreTIiEN", b"capa": b"r"}


@final
class ClientFilter:
    """The parsed filters: each lower-case name, such as `user` or `not-db`, with the values that it accepts."""

    def __init__(self, caller: Caller, skip_me: bool) -> None:
        self.caller: Caller = caller
        self.skip_me: bool = skip_me
        self.values: dict[bytes, set[bytes]] = {}

    def parse(self, argv: list[bytes]) -> None:
        """Read the filters from argv[2] on; raises CommandError."""
        index = 2
        while index < len(argv):
            name = argv[index].lower()
            index += 1
            if index >= len(argv) or not self.knows(name):
                raise CommandError(SYNTAX)
            if name in (b"id", b"not-id") and self.caller.limits.compat.client_filters:
                ids = self.values.setdefault(name, set())
                while index < len(argv) and is_int64(argv[index]):
                    ids.add(self.checked(name, argv[index]))
                    index += 1
                continue
            if name != b"skipme":
                self.values[name] = {self.checked(name, argv[index])}
            elif argv[index].lower() in (b"yes", b"no"):
                self.skip_me = argv[index].lower() == b"yes"
            else:
                raise CommandError(SYNTAX)
            index += 1

    def knows(self, name: bytes) -> bool:
        compat = self.caller.limits.compat
        if name in _CLASSIC or (name == b"maxage" and compat.client_kill_maxage):
            return True
        return compat.client_filters and (name == b"idle" or name.removeprefix(b"not-") in _NEGATABLE)

    def checked(self, name: bytes, value: bytes) -> bytes:
        """Validate a filter's value and normalize it to the form of property_of(); raises CommandError."""
        caller = self.caller
        kind = name.removeprefix(b"not-")
        if kind == b"id" and not (is_int64(value) and int(value) > 0):
            raise CommandError(b"ERR client-id should be greater than 0")
        if kind in (b"maxage", b"idle") and integer_filter(name, value) < 1:
            raise CommandError(b"ERR " + name + b" should be greater than 0")
        last_db = len(caller.keyspace.databases) - 1
        if kind == b"db" and not 0 <= integer_filter(name.upper(), value, 32) <= last_db:
            raise CommandError(b"ERR " + name.upper() + b" number should be between 0 and %d" % last_db)
        if kind == b"user" and value not in caller.engine.acl.users:
            raise CommandError(b"ERR No such user '" + quoted(value) + b"'")
        if kind in _LETTERS and value.strip(_LETTERS[kind]):
            which = b"provided" if kind == name else name.upper()
            raise CommandError(
                b"ERR Unknown " + kind + b" found in the " + which + b" filter: " + quoted(value)
            )
        if kind != b"type":
            return value
        wanted = value.lower().replace(b"replica", b"slave")
        if wanted == b"primary" and caller.limits.compat.valkey_wording:
            return b"master"
        if wanted not in _TYPES:
            raise CommandError(b"ERR Unknown client type '" + quoted(value) + b"'")
        return wanted

    def select(self) -> list[Client]:
        by_id = self.caller.engine.clients
        ids = self.values.get(b"id")
        if ids is None:
            clients = list(by_id.values())
        else:
            clients = [by_id[each] for each in sorted([int(word) for word in ids]) if each in by_id]
        if self.skip_me:
            clients = [each for each in clients if each is not self.caller]
        for name, values in self.values.items():
            kind = name.removeprefix(b"not-")
            clients = [each for each in clients if matches(each, kind, values) == (kind == name)]
        return clients


def integer_filter(name: bytes, value: bytes, bits: int = 64) -> int:
    """A signed integer that fits into `bits`; raises CommandError."""
    limit = 1 << (bits - 1)
    return bounded_argument(value, -limit, limit - 1, b"ERR " + name + b" is not an integer or out of range")


def matches(client: Client, kind: bytes, values: set[bytes]) -> bool:
    if kind in (b"maxage", b"idle"):
        since_us = client.created_us if kind == b"maxage" else client.last_interaction_us
        return (client.loop_state.now_us - since_us) // 1_000_000 >= int(min(values))
    if kind in _LETTERS:
        return not min(values).strip(
            client_flags(client) if kind == b"flags" else client_capabilities(client)
        )
    found = property_of(client, kind)
    return len(found) > 0 and found in values


def property_of(client: Client, kind: bytes) -> bytes:
    if kind == b"id":
        return b"%d" % client.client_id
    if kind == b"db":
        return b"%d" % client.db.index
    if kind == b"type":
        return client_type(client)
    if kind == b"ip":
        return client.address.rpartition(b":")[0].strip(b"[]")
    if kind == b"addr":
        return client.address
    if kind == b"laddr":
        return client.server_address()
    if kind == b"user":
        return client.user.name
    if kind == b"name":
        return client.name
    return client.library_name if kind == b"lib-name" else client.library_version
