"""The JSON commands, without a peer. json-replies.json holds replies and events recorded from Redis Stack 7.4."""

import json
import random
import tracemalloc
from pathlib import Path

import pytest

from fuzz import json_fuzz
from gossamer.modules.json.parsing import canonical
from support.in_process.engines import EngineClient, new_client
from support.servers import ServerProcess
from support.wire import take_replies

RECORDED = json.loads((Path(__file__).parents[2] / "data/modules/json-replies.json").read_bytes())
LARGE = {"items": [{"n": n, "text": "x" * 60} for n in range(400)], "by": {f"k{n}": n for n in range(400)}}


@pytest.fixture
def client():
    client = new_client()
    for argv in RECORDED["setup"]:
        client.call(*argv)
    return client


def stored(client, key="k"):
    return json.loads(client.answer("JSON.GET", key))


@pytest.mark.parametrize("protocol", [2, 3])
def test_replies_changes_and_events_are_those_recorded(client, protocol):
    client.call("HELLO", protocol)
    client.engine.keyspace.state.notify_mask = -1
    listener = EngineClient(client.engine)
    listener.call("PSUBSCRIBE", "__keyevent@0__:json.*")
    for case in RECORDED["cases"]:
        for argv in RECORDED["setup"]:
            client.call(*argv)
        listener.client.reply.out.truncate(0)
        assert client.call(*case["command"]).raw.decode() == case.get(f"resp{protocol}", case["resp2"]), case
        messages = take_replies(bytearray(listener.client.reply.out.getvalue()))
        assert [each.plain()[2].decode().split(":")[1] for each in messages] == case.get("events", []), case
        text = client.answer("JSON.GET", "k")
        assert (text and text.decode()) == case.get("k", RECORDED["setup"][1][3]), case


def test_a_dump_of_redis_is_restored(client):
    assert client.answer("RESTORE", "copy", 0, bytes.fromhex(RECORDED["dump_of_k"])) == b"OK"
    assert client.answer("TYPE", "copy") == b"ReJSON-RL"
    assert stored(client, "copy") == stored(client)


@pytest.mark.parametrize(
    ("argv", "expected"),
    [
        (["GET", "k", "$.a[-9]"], b"[]"),
        (["GET", "k", "n", "s"], '{"n":1,"s":"é"}'.encode()),
        (["GET", "k", "n", "$.t", "x"], b'{"n":[1],"$.t":[true],"x":[]}'),
        (
            ["GET", "k", "INDENT", ">", "NEWLINE", "/", "SPACE", "_", "o", "e"],
            b'{/>"o":_{/>>"n":_2.5/>},/>"e":_[]/}',
        ),
        (["GET", "k", r'$[?(@ =~ "^\\pL$")]'], '["é"]'.encode()),
        (["DEL", "k", "$.a[0,0,1]"], 2),
        (["DEL", "q", '$["a","a b"]'], 2),
        (["NUMINCRBY", "k", "$[?(@.n>2)].n", 1], b"[3.5]"),
        (["NUMPOWBY", "k", "a[1]", -1], b"0.5"),
    ],
)
def test_results_that_redis_stack_gets_wrong_or_does_not_order(client, argv, expected):
    assert client.answer("JSON." + argv[0], *argv[1:]) == expected


def test_doubles_keep_every_bit(client):
    rng = random.Random(1)
    numbers = [rng.gauss(0, 1) * 10.0 ** rng.randint(-300, 300) for _ in range(2000)]
    client.call("JSON.SET", "k", "$", json.dumps(numbers))
    assert stored(client) == numbers


@pytest.mark.parametrize(
    ("argv", "reason"),
    [
        (["SET", "$", "{} x"], b"trailing characters"),
        (["SET", "$", b'"\xff"'], b"UTF-8"),
        (["SET", "$", "[" * 100_000], b"recursion limit exceeded at line 1 column 128"),
        (["SET", "$", "9" * 100_000], b"number out of range"),
        (["SET", "$.new", "[" * 127 + "]" * 127], b"recursion limit"),
        (["MERGE", "$.by.k1", "[" * 126 + "]" * 126], b"recursion limit"),
        (["ARRAPPEND", "$.items", 1, "[" * 126 + "]" * 126], b"recursion limit"),
        (["SET", "$..*", '"' + "x" * 400_000 + '"'], b"512 MiB"),
        (["SET", "$", 1, "FPHA", "FP16"], b"FPHA is not supported"),
        (["NUMINCRBY", "$..n", 2**63 - 200], b"numeric overflow"),
        (["NUMINCRBY", "$.items[1,1].n", 2**62], b"numeric overflow"),
        (["NUMPOWBY", "$..n", 2**62], b"numeric overflow"),
        (["MSET", "$.by", 1, "k", "$.items[999]", 1], b"out of range"),
        (["DEL", "$" + ".a" * 40_000], b"longer than 65536"),
        (["DEL", "$[?" + "(" * 40], b"more than 32 nested"),
        (["DEL", "$..[?($..[?($..*)])]"], b"too many values"),
        (["DEL", '$..[?(@=~"(")]'], b"invalid regular expression"),
    ],
    ids=lambda value: str(value)[:30],
)
def test_a_refused_write_changes_nothing(client, argv, reason):
    client.call("JSON.SET", "k", "$", json.dumps(LARGE))
    assert reason in client.answer("JSON." + argv[0], "k", *argv[1:])
    assert stored(client) == LARGE


def test_the_deepest_document_can_be_used_and_restored(client):
    text = "[" * 127 + '"' + "x" * 3000 + '"' + "]" * 127
    client.call("JSON.SET", "k", "$", text)
    assert client.answer("JSON.STRAPPEND", "k", "$..*", '"y"')[-1] == 3001
    assert client.answer("JSON.TYPE", "k", "$[?(@==@)]") == [b"array"]
    client.call("RESTORE", "copy", 0, client.answer("DUMP", "k"))
    assert client.answer("JSON.GET", "copy") == text.replace('x"', 'xy"').encode()


@pytest.mark.processes
def test_freeing_a_deep_document_or_its_matches_damages_no_memory(monkeypatch):
    monkeypatch.setenv("PYTHONMALLOC", "debug")  # ends the process after a write outside an object
    with ServerProcess("gossamer") as server, server.client() as client:
        for length in (1, 3000):  # stored as text, and as branches
            text = '[{"a":' * 63 + '"' + "x" * length + '"' + "}]" * 63
            assert client.call("JSON.SET", "k", "$", text).plain() == b"OK"
            assert client.call("JSON.STRAPPEND", "k", "$" + "[*].a" * 63, '"y"').plain() == [length + 1]
            assert client.call("DEL", "k").plain() == 1


def test_a_long_array_behaves_like_a_list(client):
    rng = random.Random(1)
    model = list(range(900))
    client.call("JSON.SET", "k", "$", json.dumps(model))
    for _ in range(400):
        at = rng.choice([0, len(model) - 1, rng.randrange(len(model))])
        new = rng.choice([7, 8, 9, "x" * 300, "y" * 3000, ["z" * 3000]])
        action = rng.randrange(4)
        if action == 0:
            model[at:at] = [new, 1]
            assert client.answer("JSON.ARRINSERT", "k", ".", at, json.dumps(new), 1) == len(model)
        elif action == 1:
            assert json.loads(client.answer("JSON.ARRPOP", "k", ".", at)) == model.pop(at)
        elif action == 2:
            model[at] = new
            client.call("JSON.SET", "k", f"[{at}]", json.dumps(new))
        else:
            model = model[1:-1]
            assert client.answer("JSON.ARRTRIM", "k", ".", 1, -2) == len(model)
    assert stored(client) == model
    assert client.answer("JSON.DEL", "k", "$[::2]") == len(model[::2])
    assert stored(client) == model[1::2]


def test_scripts_and_key_permissions(client):
    assert client.answer("EVAL", "return redis.call('JSON.ARRAPPEND', KEYS[1], '$.a', 4)", 1, "k") == [4]
    client.call("ACL", "SETUSER", "reader", "on", "nopass", "~k", "+@json", "-@write")
    client.call("AUTH", "reader", "")
    assert client.answer("JSON.MGET", "k", "k", "a[3]") == [b"4", b"4"]
    assert len(client.answer("JSON.DEBUG", "HELP")) == 2
    for argv in (["JSON.MGET", "k", "q", "$"], ["JSON.DEBUG", "MEMORY", "q"], ["JSON.DEL", "k"]):
        assert client.answer(*argv).startswith(b"-NOPERM")


def test_stored_text_has_no_uncounted_room():
    text = json.dumps(LARGE, indent=8).encode()
    tracemalloc.start()
    try:
        kept = canonical(text)
        allocated = tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
    assert allocated < 1.1 * len(kept)


def test_dividing_a_document_is_counted_and_is_no_change(client):
    client.call("JSON.GET", "k", "$.by.k1")
    client.call("JSON.SET", "k", "$", json.dumps(LARGE))
    client.call("EXPIRE", "k", 100)
    client.call("WATCH", "k")
    tracemalloc.start()
    try:
        client.call("JSON.GET", "k", "$.by.k1")
        allocated = tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
    assert 0.8 * allocated < client.client.db.values_bytes < 1.5 * allocated
    client.call("MULTI")
    client.call("COPY", "k", "copy")
    client.call("JSON.CLEAR", "k", "$.*")
    client.call("TTL", "k")
    assert client.answer("EXEC") == [1, 2, 100]
    assert stored(client, "copy") == LARGE
    assert client.answer("MEMORY", "USAGE", "k") < 1000


def test_fuzzing_finds_nothing():
    json_fuzz.run(seed=1, inputs=3000)
