"""DUMP and RESTORE without a server: effects, access fields, errors, and every type there and back."""

import pytest

from gossamer.base.compat import REDIS_70, REDIS_72, VALKEY_80, Compat
from gossamer.base.errors import CommandError
from gossamer.commands import dump, hash_expiry, hashes, lists, sets, strings, zsets
from gossamer.keyspace.state import ACCESS_LFU
from gossamer.rdb.crc64 import crc64
from gossamer.rdb.payload import dump as dump_payload
from rdb.content import collect, read_data, value_content
from support.in_process.caller import Caller

NOW_MS = 1_700_000_000_000
GROUPS = (dump.COMMANDS, strings.COMMANDS, hashes.COMMANDS, lists.COMMANDS, sets.COMMANDS, zsets.COMMANDS)
PAYLOAD = dump_payload(b"value", 10)


def with_sum(body: bytes) -> bytes:
    return body + crc64(body).to_bytes(8, "little")


def dumped(caller: Caller, key: str) -> bytes:
    payload = caller.call("DUMP", key)
    assert isinstance(payload, bytes)
    return payload


@pytest.mark.parametrize(("compat", "version"), [(REDIS_70, 10), (REDIS_72, 11), (VALKEY_80, 11)])
def test_a_payload_has_the_rdb_version_of_the_emulated_server(compat: Compat, version: int) -> None:
    caller = Caller(GROUPS, compat)
    caller.line("SET k v")
    assert dumped(caller, "k")[-10:-8] == bytes([version, 0])
    assert caller.line("DUMP none") is None


@pytest.mark.parametrize(
    "line",
    [
        "SET k 12345",
        "SET k " + "long " * 200,
        "HSET k a 1 b 2",
        "HSET k a " + "x" * 100,
        "RPUSH k a 1 -5 " + "y" * 9000,
        "RPUSH k " + "element-10 " * 3000 + "z",
        "SADD k 1 2 3",
        "SADD k a b c",
        "SADD k " + " ".join(f"m{n}" for n in range(300)),
        "SADD k " + " ".join(str(n) * n for n in range(1, 300)),
        "HSET k " + " ".join(f"{str(n) * n} {str(n) * (300 - n)}" for n in range(1, 300)),
        "ZADD k " + " ".join(f"{n % 7} {str(n) * n}" for n in range(1, 300)),
        "ZADD k -0 a 1 " + "z" * 100,
        "ZADD k 1 a 2.5 b inf c",
        "ZADD k " + " ".join(f"{n / 7} m{n}" for n in range(300)),
    ],
)
@pytest.mark.parametrize("compat", [REDIS_70, VALKEY_80])
def test_every_value_comes_back_from_its_payload(line: str, compat: Compat) -> None:
    caller = Caller(GROUPS, compat)
    caller.call(*line.split(" ") if not line.startswith("SET") else line.split(" ", 2))
    assert caller.call("RESTORE", "copy", "0", dumped(caller, "k")) == b"OK"
    db = caller.session.db
    original, copy = db.peek(b"k"), db.peek(b"copy")
    assert original is not None and copy is not None
    assert value_content(original) == value_content(copy)
    assert db.encoding(b"k") == db.encoding(b"copy")


def test_a_stream_comes_back_with_its_groups() -> None:
    caller = Caller(GROUPS)
    stream = collect(read_data("redis-7.0.rdb")).databases[0][b"stream:1"]
    caller.call("RESTORE", "s", "0", dump_payload(stream, 10))
    caller.call("RESTORE", "t", "0", dumped(caller, "s"))
    restored = caller.session.db.peek(b"t")
    assert restored is not None
    assert value_content(restored) == value_content(stream)


def test_a_relative_expiry_is_propagated_as_an_absolute_time() -> None:
    caller = Caller(GROUPS)
    caller.call("RESTORE", "k", "5000", PAYLOAD, "REPLACE")
    moment = str(NOW_MS + 5000).encode()
    assert caller.propagated == [[b"RESTORE", b"k", moment, PAYLOAD, b"REPLACE", b"ABSTTL"]]
    assert caller.events == [(b"new", b"k"), (b"restore", b"k")]
    assert caller.session.db.expire_time(b"k") == NOW_MS + 5000
    caller.call("RESTORE", "j", str(NOW_MS + 1), PAYLOAD, "ABSTTL")
    assert caller.propagated is None
    assert caller.session.db.expire_time(b"j") == NOW_MS + 1


def test_an_expiry_in_the_past_restores_nothing_but_may_replace() -> None:
    caller = Caller(GROUPS)
    assert caller.call("RESTORE", "k", "1000", PAYLOAD, "ABSTTL") == b"OK"
    assert (caller.events, caller.modified) == ([], [])
    caller.line("SET k old")
    caller.call("RESTORE", "k", "1000", PAYLOAD, "ABSTTL", "REPLACE")
    assert caller.propagated == [[b"DEL", b"k"]]
    assert caller.events == [(b"del", b"k")]
    assert not caller.session.db.exists(b"k")


def test_idle_time_and_frequency_are_applied_according_to_the_policy() -> None:
    caller = Caller(GROUPS)
    caller.call("RESTORE", "k", "0", PAYLOAD, "IDLETIME", "50")
    assert caller.session.db.access_field(b"k") == (NOW_MS // 1000 - 50) & 0xFFFFFF
    caller.state.access_mode = ACCESS_LFU
    caller.state.set_time(NOW_MS)
    caller.call("RESTORE", "k", "0", PAYLOAD, "FREQ", "200", "REPLACE")
    assert caller.session.db.access_field(b"k") & 0xFF == 200


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        (["k", "0", PAYLOAD], b"BUSYKEY Target key name already exists."),
        (["k", "x", PAYLOAD], b"BUSYKEY Target key name already exists."),
        (["n", "x", PAYLOAD], b"ERR value is not an integer or out of range"),
        (["n", "-1", PAYLOAD], b"ERR Invalid TTL value, must be >= 0"),
        (["n", "0", PAYLOAD[:-1]], b"ERR DUMP payload version or checksum are wrong"),
        (["n", "0", PAYLOAD[:-8] + bytes(8)], b"ERR DUMP payload version or checksum are wrong"),
        (["n", "0", PAYLOAD, "IDLETIME", "-1"], b"ERR Invalid IDLETIME value, must be >= 0"),
        (["n", "0", PAYLOAD, "FREQ", "256"], b"ERR Invalid FREQ value, must be >= 0 and <= 255"),
        (["n", "0", PAYLOAD, "FREQ", "1", "IDLETIME", "1"], b"ERR syntax error"),
        (["n", "0", PAYLOAD, "REPLACED"], b"ERR syntax error"),
        (["n", "0", with_sum(b"\x05\x01m\x0b\x00")], b"ERR Bad data format"),
    ],
)
def test_a_failed_restore_gives_the_reason(arguments: list[bytes | str], error: bytes) -> None:
    caller = Caller(GROUPS)
    caller.line("SET k v")
    with pytest.raises(CommandError) as caught:
        caller.call("RESTORE", *arguments)
    assert caught.value.message == error


def test_a_payload_of_another_implementation_is_accepted() -> None:
    """Valkey 9 writes version 80; a hash with expiring fields keeps its fields."""
    caller = Caller(GROUPS)
    body = b"\x16\x01\x01f\x01v" + b"\xff" * 8 + b"\x50\x00"
    caller.call("RESTORE", "h", "0", with_sum(body))
    assert caller.line("HGETALL h") == [b"f", b"v"]


@pytest.mark.parametrize(
    ("compat", "version", "kind"), [(REDIS_70, 12, 24), (REDIS_72, 12, 24), (VALKEY_80, 80, 22)]
)
def test_expiring_fields_use_a_payload_version_that_supports_them(
    compat: Compat, version: int, kind: int
) -> None:
    caller = Caller((*GROUPS, hash_expiry.COMMANDS), compat)
    caller.line("HSET k a 1 b 2")
    caller.line("HPEXPIRE k 500 FIELDS 1 a")
    payload = dumped(caller, "k")
    assert (payload[0], payload[-10:-8]) == (kind, bytes([version, 0]))
    assert caller.call("RESTORE", "copy", "0", payload) == b"OK"
    assert caller.line("HPTTL copy FIELDS 2 a b") == [500, -1]
    assert caller.session.db.timed_hashes.count() == 2
    caller.state.set_time(NOW_MS + 501)
    assert caller.line("HGETALL copy") == [b"b", b"2"]


@pytest.mark.parametrize(
    ("compat", "lazily", "told"), [(REDIS_70, 1, b"DEL"), (VALKEY_80, 1, b"UNLINK"), (VALKEY_80, 0, b"DEL")]
)
def test_an_expired_payload_deletes_the_key_that_it_replaces(
    compat: Compat, lazily: int, told: bytes
) -> None:
    caller = Caller(GROUPS, compat)
    caller.limits.lazyfree_lazy_server_del = lazily
    caller.line("SET k v")
    assert caller.call("RESTORE", "k", "1", PAYLOAD, "ABSTTL", "REPLACE") == b"OK"
    assert caller.propagated == [[told, b"k"]]


VALUES = ("SET k 7", f"SET k {'s' * 200}", "HSET k a 1", f"RPUSH k {'e' * 9000}", "ZADD k 1 a")


@pytest.mark.parametrize("old", VALUES)
@pytest.mark.parametrize("new", VALUES)
@pytest.mark.parametrize("ttl_ms", ["0", "9000"])
def test_replacing_a_key_is_like_deleting_and_restoring_it(old: str, new: str, ttl_ms: str) -> None:
    source = Caller(GROUPS)
    source.line(new)
    outcomes = []
    for deletes in (False, True):
        caller = Caller(GROUPS)
        caller.state.access_mode = ACCESS_LFU
        db = caller.session.db
        caller.line(old)
        caller.call("RESTORE", "k", "5000", dumped(caller, "k"), "REPLACE", "FREQ", "99")
        if deletes:
            db.delete_any(b"k")
        caller.call("RESTORE", "k", ttl_ms, dumped(source, "k"), "REPLACE")
        assert db.locate(b"k")
        outcomes.append(
            (db.table.at_extra, db.table.at_expire, db.expiring(), db.values_bytes, dumped(caller, "k"))
        )
    assert outcomes[0] == outcomes[1]
