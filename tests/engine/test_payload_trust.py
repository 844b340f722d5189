"""`sanitize-dump-payload`: whose packed values are checked for duplicate members."""

from __future__ import annotations

import random

import pytest

from fuzz.payload_fuzz import doubled_bodies, sealed
from gossamer.base.limits import SANITIZE_ALWAYS, SANITIZE_CLIENTS, SANITIZE_NOBODY
from gossamer.datatypes import listpack
from gossamer.rdb.output import Output
from gossamer.rdb.packed.plain import write_as_ziplist
from support.in_process.engines import EngineClient, new_engine

DOUBLED = next(body for body in doubled_bodies(random.Random(5)) if body[0] == 20 and b"x" * 70 not in body)


def restored(client: EngineClient) -> bool:
    reply = client.call("RESTORE", "k", "0", sealed(DOUBLED, 11), "REPLACE")
    assert reply.raw in (b"+OK\r\n", b"-ERR Bad data format\r\n")
    return not reply.is_error


@pytest.mark.parametrize(
    ("mode", "words", "own_data", "taken"),
    [
        (SANITIZE_NOBODY, [], False, True),
        (SANITIZE_ALWAYS, ["skip-sanitize-payload"], True, False),
        (SANITIZE_CLIENTS, [], False, False),
        (SANITIZE_CLIENTS, ["skip-sanitize-payload"], False, True),
        (SANITIZE_CLIENTS, ["skip-sanitize-payload", "sanitize-payload"], False, False),
        (SANITIZE_CLIENTS, [], True, True),
    ],
)
def test_the_setting_and_the_user_decide(mode: int, words: list[str], own_data: bool, taken: bool) -> None:
    client = EngineClient(new_engine())
    client.engine.limits.sanitize_dump_payload = mode
    client.call("ACL", "SETUSER", "bob", "on", "nopass", "+@all", "~*", *words)
    client.call("AUTH", "bob", "x")
    client.client.is_replay_source = own_data
    assert restored(client) == taken


def packed_twice(kind: int, words: list[bytes], as_ziplist: bool) -> bytes:
    """A payload of one packed string."""
    output = Output(11, None)
    output.byte(kind)
    if as_ziplist:
        write_as_ziplist(output, listpack.encode(words))
    else:
        output.string(listpack.encode(words))
    return sealed(output.drain(), 11)


@pytest.mark.parametrize(("kind", "name"), [(12, "sorted set"), (13, "hash")])
def test_a_ziplist_with_a_duplicate_member_is_rejected_even_from_a_trusted_user(kind: int, name: str) -> None:
    client = EngineClient(new_engine())
    client.engine.limits.sanitize_dump_payload = SANITIZE_NOBODY
    payload = packed_twice(kind, [b"a", b"1", b"a", b"2"], True)
    assert client.answer("RESTORE", "k", "0", payload) == b"-ERR Bad data format\r\n", name


@pytest.mark.parametrize(("kind", "stride"), [(16, 2), (17, 2), (20, 1)])
def test_an_oversized_listpack_may_not_have_a_duplicate_member(kind: int, stride: int) -> None:
    client = EngineClient(new_engine())
    client.engine.limits.sanitize_dump_payload = SANITIZE_NOBODY
    members = [b"m%03d" % number for number in range(513)]
    words = [word for member in [*members, b"m512"] for word in (member, b"1")[:stride]]
    assert client.answer("RESTORE", "k", "0", packed_twice(kind, words, False)) == b"-ERR Bad data format\r\n"
    whole = packed_twice(kind, words[:-stride], False)
    assert client.answer("RESTORE", "k", "0", whole) == b"OK"


def test_a_script_gets_no_extra_trust() -> None:
    client = EngineClient(new_engine())
    client.engine.limits.sanitize_dump_payload = SANITIZE_CLIENTS
    script = "return redis.call('RESTORE', 'k', '0', ARGV[1])"
    assert b"Bad data format" in client.call("EVAL", script, "0", sealed(DOUBLED, 11)).raw


def test_deep_checks_are_counted() -> None:
    client = EngineClient(new_engine())
    client.call("SADD", "s", "a", "b")
    payload = client.call("DUMP", "s").plain()
    client.call("RESTORE", "t", "0", payload)
    client.engine.limits.sanitize_dump_payload = SANITIZE_NOBODY
    client.call("RESTORE", "u", "0", payload)
    assert client.engine.state.payloads_sanitized == 1
