"""Newer writes reach a replica of the other implementation, in both directions, and leave equal data."""

import pytest
from hypothesis import HealthCheck, Phase, given, settings

from conformance.catalog import EXAMPLES, load
from conformance.differential import ProcessTarget, content_of
from conformance.propagation import Recorder
from support.in_process.engines import EngineClient, new_engine
from support.servers import start_gossamer, start_peer, wait_until

pytestmark = pytest.mark.peers

AT_ONCE = ("--repl-diskless-sync-delay", "0")
FIELDS = """HSET h a 1 b 2 c 3 | HEXPIRE h 100 FIELDS 2 a b | HINCRBYFLOAT h a 1.5 | HSETEX h EX 200 FIELDS 1 d 4
    | HSETEX h KEEPTTL FIELDS 2 b 5 c 6 | HGETEX h EX 300 FIELDS 1 c | HGETDEL h FIELDS 1 d"""
STRINGS = """SET s hello | SET s 1 IFDEQ 9555e8555c62dcfd | SET s 2 IFDNE 9555e8555c62dcfd | SET s 3 IFEQ 2
    | INCREX s BYINT 4 EX 100 | MSETEX 2 t 1 u 2 EX 100 | BITOP ONE b t u | DELEX t | DELEX u IFNE 1"""
REDIS_8 = f"""{FIELDS} | {STRINGS} | HEXPIRE h 500 FIELDS 1 a XX | HSETEX h FIELDS 1 a 5 EX 100 | SET s 8 IFEQ 7 XX
    | ZADD z 5 a | ZUNIONSTORE y 2 z z AGGREGATE COUNT"""
VALKEY_9 = f"""{FIELDS} | HPEXPIREAT h 90000000000000 XX GT FIELDS 1 a | HPEXPIREAT h 9223372036854775807 FIELDS 1 b
    | GEOADD g 1 1 in 5 5 out | GEOSEARCHSTORE d g BYPOLYGON 3 0 0 4 0 0 4 STOREDIST"""
WRONGLY_PROPAGATED = [
    ("redis:8.8", "MSETEX 1 key value EX 100 EX 200"),
    ("valkey:9.1", "MSETEX 1 key value EX 100 EX 200"),
    ("valkey:9.1", "HSETEX key EX 100 EX 200 FIELDS 1 field value"),
]


def data_of(server):
    """Values and expiry times, without encodings."""
    data = {}
    target = ProcessTarget(server, "")
    with target.control() as client:
        content = content_of(target)
        for key in client.call("KEYS", "*").plain():
            kind, _, _, value = content[f"db0 {key!r}"]
            if kind == b"hash":
                flat = client.call("HGETALL", key).plain()
                times = client.call("HPEXPIRETIME", key, "FIELDS", len(flat) // 2, *flat[::2])
                # Redis 7.2 has no such command, and no field that expires.
                expiry = [-1] * (len(flat) // 2) if times.is_error else times.plain()
                value = zip(flat[::2], flat[1::2], expiry, strict=True)
            data[key] = (
                sorted(value) if kind in (b"hash", b"set") else value,
                client.call("PEXPIRETIME", key),
            )
    return data


def repeats_an_expiry(argv):
    """Whether the primary propagates it in a form that even its own replicas refuse: see WRONGLY_PROPAGATED."""
    words = [word.upper() for word in argv]
    is_repeated = any(words.count(unit) > 1 for unit in (b"EX", b"PX", b"EXAT"))
    return is_repeated and words[0] in (b"MSETEX", b"HSETEX")


def check(primary, replica, script, group, all_cases, is_left_out=lambda argv: False):
    with primary.client(timeout_s=60) as client, replica.client() as follower:
        follower.call("REPLICAOF", "127.0.0.1", primary.port)
        wait_until(lambda: b"master_link_status:up" in follower.call("INFO").raw, 60, "the link")

        def compare(what):
            assert client.call("WAIT", 1, 30_000).value == 1, what
            assert data_of(replica) == data_of(primary), what

        for line in script.split("|"):
            assert not client.call(*line.split()).is_error, line
            compare(line)
        assert follower.call("DEBUG", "RELOAD").value == b"OK"
        compare("after saving and loading")

        @settings(
            max_examples=(4 if all_cases else 2) * EXAMPLES,
            database=None,
            deadline=None,
            suppress_health_check=list(HealthCheck),
            phases=[Phase.generate],
        )
        @given(load(group).sequences())
        def run(snippets):
            requests = [step.argv for part in snippets for step in part.steps if step.client == 0]
            requests = [argv for argv in requests if not is_left_out(argv)]
            client.pipeline(requests)
            compare(requests)

        run()
        assert b"unexpected_error_replies:0" in follower.call("INFO", "stats").raw, replica.log_tail()


@pytest.mark.parametrize(
    ("compat", "peer", "script", "group"),
    [
        pytest.param("redis:7.2", "redis:7.2", STRINGS, "strings", id="7.2"),
        pytest.param("redis:7.2", "redis:7.4", FIELDS, "expiring_writes", id="default to 7.4"),
        pytest.param("redis:7.4", "redis:7.4", f"{FIELDS} | {STRINGS}", "redis_8", id="7.4"),
        pytest.param("redis:8.8", "redis:8.8", REDIS_8, "redis_8", id="8.8"),
        pytest.param("valkey:9.1", "valkey:9.1", f"{VALKEY_9} | {STRINGS}", "redis_8", id="9.1"),
    ],
)
def test_a_primary_sends_only_what_its_release_has(compat, peer, script, group, all_cases):
    with start_peer(peer) as replica, start_gossamer(compat, *AT_ONCE) as primary:
        check(primary, replica, script, group, all_cases)


@pytest.mark.parametrize(
    ("peer", "script", "group"),
    [("redis:8.8", REDIS_8, "redis_8"), ("valkey:9.1", VALKEY_9, "expiring_writes")],
    ids=["8.8", "9.1"],
)
def test_a_replica_with_default_settings_applies_the_writes_of_any_release(peer, script, group, all_cases):
    with start_peer(peer, *AT_ONCE) as primary, start_gossamer("redis:7.2") as replica:
        check(primary, replica, script, group, all_cases, repeats_an_expiry)


@pytest.mark.parametrize(("peer", "write"), WRONGLY_PROPAGATED)
def test_a_replica_syncs_again_after_a_write_that_its_primary_has_propagated_wrongly(peer, write):
    with (
        start_peer(peer, *AT_ONCE) as primary,
        start_peer(peer) as own_replica,
        start_gossamer("redis:7.2") as replica,
    ):
        primary.call("SET", "first", 1)
        for each in (own_replica, replica):
            each.call("REPLICAOF", "127.0.0.1", primary.port)
            wait_until(lambda each=each: each.call("GET", "first").plain() == b"1")
        assert primary.call(*write.split()).plain() == 1
        wait_until(lambda: replica.call("EXISTS", "key").plain() == 1)
        assert data_of(replica) == data_of(primary)
        # Once a release applies its own write, the test above must draw it again.
        wait_until(lambda: b"unexpected_error_replies:1" in own_replica.call("INFO", "stats").raw)


def test_a_newer_payload_is_propagated_in_the_version_of_the_release(servers):
    with servers.get("peer", "redis:8.8").client() as source:
        payload = source.pipeline([("DEL", "k"), ("RPUSH", "k", "a"), ("DUMP", "k")])[2].value
    engine = new_engine()
    engine.effects.feeds.append(feed := Recorder())
    assert EngineClient(engine).answer("RESTORE", "k", 0, payload, "REPLACE") == b"OK"
    with servers.get("peer", "redis:7.2").client() as replica:
        assert replica.call(*feed.pop_effects()[0].argv).value == b"OK"
        assert replica.call("LRANGE", "k", 0, -1).plain() == [b"a"]
