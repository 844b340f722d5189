"""The API of `gossamer browse` on single servers: large values, exact data, changes, the console and access."""

import json
from urllib.parse import urlencode

import pytest

from support.servers import ServerProcess, wait_until
from support.web.browse import HEADERS, WAIT_S, ApiError, Browse, cell
from support.web.pages import LOGIN, served

pytestmark = pytest.mark.peers
BINARY, BINARY_TEXT = b"\xff\x00\\<b>\r\n", "\\xff\\x00\\\\<b>\\x0d\\x0a"
LARGE = 12 << 20


@pytest.fixture(scope="module", params=["redis-server-8.8", "redis-server", "gossamer"])
def running(request):
    arguments = ["--enable-debug-command", "yes", *["--compat", "redis:8.8"] * (request.param == "gossamer")]
    with (
        ServerProcess(request.param, arguments) as server,
        Browse(f"127.0.0.1:{server.port}", "--allow-actions") as api,
    ):
        yield server, api


@pytest.fixture
def server(running):
    running[0].value("FLUSHALL")
    return running[0]


@pytest.fixture
def api(running, server):
    return running[1]


@pytest.fixture(scope="module")
def read_only():
    arguments = ["--compat", "redis:8.8", "--enable-debug-command", "yes", "--masterauth", "secret"]
    with ServerProcess("gossamer", arguments) as server, Browse(f"127.0.0.1:{server.port}") as api:
        yield server, api


def refused(text, call, *arguments, **values):
    with pytest.raises(ApiError, match=text):
        call(*arguments, **values)


def sent_bytes(server):
    return int(server.info("stats")["total_net_output_bytes"])


@pytest.mark.long
def test_a_scan_covers_all_databases_and_filters_by_pattern_type_and_ttl(server, api):
    server.value("DEBUG", "POPULATE", 2500, "user")
    server.value("CONFIG", "RESETSTAT")
    with server.client() as client:
        for words in (
            ["SELECT", 9],
            ["SADD", BINARY, 1],
            ["SET", "", 1, "EX", 600],
            ["SET", "user:1", 1, "EX", 90_000],
        ):
            client.call(*words)
    assert api.names() == sorted(["", "user:1", *(f"user:{n}" for n in range(2500))]) + [BINARY_TEXT]
    assert api.names(type="set") == api.names(pattern="\\xff*") == [BINARY_TEXT]
    assert (api.names(ttl="hour"), api.names(ttl="expiring", pattern="u*"), len(api.names(db=9))) == (
        [""],
        ["user:1"],
        3,
    )
    folder = api.scan()["folders"][0]["rows"][0]
    (prefix,) = api("memory")["tree"]["below"]
    assert folder["prefix"] == prefix["prefix"] == "user:" and folder["keys"] == prefix["keys"] == 2501
    assert folder["memory_bytes"] == prefix["memory_bytes"] > 2501 * 10
    assert not {"cmdstat_keys", "cmdstat_dump"} & set(server.info("commandstats"))


def test_a_page_that_opens_later_sees_new_keys(server, api):
    api.scan()
    server.value("SET", "new", 1)
    assert api("keys")["scan"]["keys"] == 0
    wait_until(lambda: api("keys", renew=True)["scan"]["keys"] == 1, WAIT_S, "a new scan")


def test_connections_that_the_server_has_closed_are_replaced_before_a_write(server, api):
    for write in (lambda: api.command("SADD set a"), lambda: api("change/ttl", key="set", ttl_ms=600_000)):
        api.command("PING")
        server.value("CLIENT", "KILL", "TYPE", "normal")
        write()
    assert server.value("TTL", "set") > 0


def test_pages_have_every_element_once_even_if_the_encoding_ignores_count(server, api):
    for size in (500, 1300):
        server.value("FLUSHALL")
        numbers = range(size)
        server.value("SADD", "set", *numbers)
        server.value("RPUSH", "list", *numbers)
        for command in ("HSET hash", "ZADD zset"):
            server.value(*command.split(), *(number for number in numbers for _ in range(2)))
        server.value(
            "EVAL", f"for i = 0, {size - 1} do redis.call('XADD', 'stream', i .. '-1', 'f', i) end", 0
        )
        for key in ("set", "list", "hash", "zset", "stream"):
            for descending in (False, True):
                pages = list(api.pages(key, descending=descending))
                names = [int(row["name"]["text"].split("-")[0]) for page in pages for row in page["rows"]]
                assert sorted(names) == list(numbers) and max(len(page["rows"]) for page in pages) <= 250
                assert key in ("set", "hash") or names[0] == (size - 1 if descending else 0)
        for key in ("set", "hash", "zset"):
            assert [
                row["name"]["text"] for page in api.pages(key, search="49[9]") for row in page["rows"]
            ] == ["499"]


def test_a_large_string_is_read_by_ranges(server, api):
    text = "é€x" * 30_000
    server.value("SET", "text", text)
    assert "".join(page["cell"]["text"] for page in api.pages("text")) == text
    server.value("SETRANGE", BINARY, LARGE, "end")
    before = sent_bytes(server)
    assert api("value", key=BINARY_TEXT)["length"] == LARGE + 3
    assert api("value", key=BINARY_TEXT, position=str(LARGE))["cell"]["text"] == "end"
    refused("cannot be edited", api, "value/editable", key=BINARY_TEXT, type="string")
    refused("428", api.command, r'GET "\xff\x00\\<b>\r\n"')
    assert sent_bytes(server) - before < 2 << 20
    assert api.get(f"/download?{urlencode({'key': BINARY_TEXT})}") == "\0" * LARGE + "end"


def test_a_huge_element_is_not_fetched_without_a_confirmation(server, api):
    huge = b"x" * LARGE
    server.value("HSET", "hash", "huge", huge, *(each for n in range(30) for each in (n, "small")))
    server.value("RPUSH", "list", *["x" * 9000] * 30, huge)
    server.value("SADD", "set", huge, *range(30))
    server.value("ZADD", "zset", 1, huge)
    server.value("XADD", "stream", "*", "field", huge)
    before = sent_bytes(server)
    values = {row["name"]["text"]: row["values"][0] for page in api.pages("hash") for row in page["rows"]}
    assert len(values) == 31 and values["7"]["text"] == "small"
    assert values["huge"] == {"text": "", "escaped": False, "size": LARGE, "partial": True}
    refused("428", api, "value/element", key="hash", type="hash", name=cell("huge"))
    for key in ("list", "set", "zset", "stream"):
        assert "very large elements" in api("value", key=key)["confirm"], key
    for line in (
        "HGETALL hash",
        "HGET hash huge",
        "LRANGE list 0 -1",
        "DUMP set",
        "XRANGE stream - + COUNT 1",
    ):
        refused("428", api.command, line)
    assert api.command("HGET hash 7") == ["string", "small"]
    assert sent_bytes(server) - before < 1 << 20
    for key in ("list", "set", "zset", "stream"):
        text = json.dumps(list(api.pages(key, confirmed=True)))
        assert f'"size": {LARGE}' in text and len(text) < 1 << 20
    assert f"({LARGE} bytes in all)" in api.command("HGET hash huge", confirmed=True)[1]


def test_scores_and_ids_are_exact(server, api):
    last = f"{2**64 - 1}-{2**64 - 2}"
    server.value("ZADD", "zset", 2**53 - 1, "a", "inf", "b")
    server.value("XADD", "stream", last, "f", "v")
    server.value("XGROUP", "CREATE", "stream", BINARY, 0)
    server.value("XREADGROUP", "GROUP", BINARY, "ada", "STREAMS", "stream", ">")
    rows = api("value", key="zset")["rows"]
    assert [row["values"][0]["text"] for row in rows] == [str(2**53 - 1), "inf"]
    edit = {"key": "zset", "type": "zset", "name": cell("a"), "version": rows[0]["version"]}
    refused("cannot hold", api, "change/edit", **edit, value=cell(str(2**53 + 1)))
    stream = api("value", key="stream")
    assert stream["rows"][0]["name"]["text"] == stream["groups"][0]["last-delivered-id"] == last
    assert api("value/group", key="stream", group=stream["groups"][0]["name"])["pending"][0][:2] == [
        last,
        "ada",
    ]
    server.value("SET", "counter", 2**63 - 2)
    assert api.command("INCR counter") == ["number", str(2**63 - 1)]


@pytest.mark.parametrize(
    ("kind", "write", "name", "read"),
    [
        ("string", ["SET"], None, ["GET"]),
        ("hash", ["HSET", BINARY], BINARY_TEXT, ["HGET", BINARY]),
        ("list", ["LPUSH"], "0", ["LINDEX", 0]),
    ],
)
def test_an_edit_keeps_bytes_and_ttl_and_fails_after_another_change(server, api, kind, write, name, read):
    def call(words, *more):
        return server.value(words[0], BINARY, *words[1:], *more)

    call(write, BINARY)
    call(["PEXPIREAT"], 4_000_000_000_123)
    target = {"key": BINARY_TEXT, "type": kind, "name": name and cell(name, True)}
    opened = api("value/editable", **target)
    api("change/edit", **target, version=opened["version"], value=cell(opened["cell"]["text"] + "é", True))
    assert (call(read), call(["PEXPIRETIME"])) == (BINARY + "é".encode(), 4_000_000_000_123)
    opened = api("value/editable", **target)
    call(write, "theirs")
    reason = "409.*changed or deleted" if kind == "list" else "428.*It is now: theirs"
    refused(reason, api, "change/edit", **target, version=opened["version"], value=cell("mine"))
    if name:
        refused(reason, api, "change/remove", **target, version=opened["version"])
    assert call(read) == b"theirs"
    call(["DEL"])
    refused("changed or deleted", api, "change/edit", **target, version=opened["version"], value=cell("mine"))
    assert call(["EXISTS"]) == 0


def test_elements_are_added_replaced_and_removed_without_losing_a_ttl(server, api):
    api("change/add", key="set", type="set", value=cell("only"), creates=True, ttl_ms=600_000)
    refused("already exists", api, "change/add", key="set", type="string", value=cell("x"), creates=True)
    api("change/edit", key="set", type="set", name=cell("only"), value=cell(BINARY_TEXT, True))
    assert server.value("SMEMBERS", "set") == [BINARY] and server.value("TTL", "set") > 0
    server.value("RPUSH", "list", "a", "b", "a")
    row = api("value", key="list")["rows"][2]
    api("change/remove", key="list", type="list", name=row["name"], version=row["version"])
    assert server.value("LRANGE", "list", 0, -1) == [b"a", b"b"]
    server.value("HSET", "hash", "f", "old")
    refused("already exists", api, "change/add", key="hash", type="hash", name=cell("f"), value=cell("new"))
    if server.kind != "redis-server":  # 7.0 has no field TTLs
        server.value("HPEXPIREAT", "hash", 4_000_000_000_123, "FIELDS", 1, "f")
        (row,) = api("value", key="hash")["rows"]
        api(
            "change/edit",
            key="hash",
            type="hash",
            name=row["name"],
            version=row["version"],
            value=cell("new"),
        )
        assert row["ttl_ms"] > 0 and server.value("HGET", "hash", "f") == b"new"
        assert server.value("HPEXPIRETIME", "hash", "FIELDS", 1, "f") == [4_000_000_000_123]
    if server.kind == "gossamer":
        server.value("SADDEX", "timed", "PXAT", 4_000_000_000_123, "MEMBERS", 1, "old")
        assert api("value", key="timed")["rows"][0]["ttl_ms"] > 0
        api("change/edit", key="timed", type="set", name=cell("old"), value=cell("new"))
        assert server.value("SPEXPIRETIME", "timed", "MEMBERS", 2, "old", "new") == [-2, 4_000_000_000_123]


def test_json_and_arrays_are_edited_exactly():
    with (
        ServerProcess("gossamer", ["--compat", "redis:8.8"]) as server,
        Browse(f"127.0.0.1:{server.port}", "--allow-actions") as api,
    ):
        document = {"key": "json", "type": "ReJSON-RL"}
        api(
            "change/add",
            **document,
            value=cell('{"id": 9007199254740993, "a": [1]}'),
            creates=True,
            ttl_ms=600_000,
        )
        root, part = (api("value/editable", **document, name=cell(path)) for path in ("$", "$.a"))
        assert (root["cell"]["text"], part["cell"]["text"]) == ('{"id":9007199254740993,"a":[1]}', "[1]")
        edit = {**document, "name": cell("$.a"), "version": part["version"]}
        refused("Not valid JSON", api, "change/edit", **edit, value=cell("[2"))
        api("change/edit", **edit, value=cell("[2]"))
        refused(
            "428.*has changed",
            api,
            "change/edit",
            **document,
            name=cell("$"),
            version=root["version"],
            value=cell("{}"),
        )
        assert (
            server.value("JSON.GET", "json") == b'{"id":9007199254740993,"a":[2]}'
            and server.value("TTL", "json") > 0
        )
        api("value", key="json", path="$..id")
        server.value("JSON.SET", "json", "$.more", '{"id": 1}')
        refused("matches 2 values", api, "value/editable", **document, name=cell("$..id"))
        server.value("VADD", "vectors", "VALUES", 2, 1, 0, "east")
        (row,) = api("value", key="vectors")["rows"]
        server.value("VSETATTR", "vectors", "east", '{"new": 1}')
        refused("428", api, "change/remove", key="vectors", type="vectorset", **row)
        assert server.value("VCARD", "vectors") == 1
        api("change/remove", key="vectors", type="vectorset", **api("value", key="vectors")["rows"][0])
        for key, write in (("bloom", ["BF.ADD"]), ("series", ["TS.ADD", "*"])):
            server.value(write[0], key, *write[1:], 1)
            version = api("value", key=key)["version"]
            api("change/ttl", key=key, version=version, ttl_ms=0)
            server.value(write[0], key, *[2**50] * (key == "series"), 2)
            refused("428", api, "change/delete", key=key, version=version)
        assert [server.value("EXISTS", key) for key in ("vectors", "bloom", "series")] == [0, 1, 1]
        server.value("ARSET", "array", 7, "a", "b")
        first, second = (
            {"key": "array", "type": "array", **row} for row in api("value", key="array")["rows"]
        )
        api("change/edit", **first, value=cell("c"))
        api("change/remove", **second)
        assert server.value("ARMGET", "array", 7, 8) == [b"c", None]


def test_rename_ttl_and_delete_update_the_tree_and_never_overwrite(server, api):
    server.value("MSET", "a", 1, "b", 2)
    api.scan()
    api("change/ttl", key="a", ttl_ms=600_000)
    refused("not overwritten", api, "change/rename", key="a", to="b")
    api("change/rename", key="a", to=BINARY_TEXT)
    assert server.value("MGET", "a", "b", BINARY) == [None, b"2", b"1"] and server.value("TTL", BINARY) > 0
    api("change/ttl", key=BINARY_TEXT, ttl_ms=0)
    api("change/delete", key="b")
    api.command("SET c 3")
    assert [(row["key"], row["ttl_ms"]) for row in api("keys")["folders"][0]["rows"]] == [
        ("c", None),
        (BINARY_TEXT, None),
    ]


@pytest.mark.parametrize(
    ("route", "more"), [("delete", {}), ("rename", {"to": "new"}), ("ttl", {"ttl_ms": 9000})]
)
def test_a_change_of_a_key_checks_that_it_is_as_shown(server, api, route, more):
    def change(**values):
        api(f"change/{route}", key=BINARY_TEXT, type="hash", version=version, **more, **values)

    server.value("HSET", BINARY, "f", "mine")
    version = api("value", key=BINARY_TEXT)["version"]
    server.value("HSET", BINARY, "f", "your")
    refused("428.*has changed", change)
    server.value("SET", BINARY, "retyped")
    refused("409.*type string", change, confirmed=True)
    assert (server.value("GET", BINARY), server.value("TTL", BINARY)) == (b"retyped", -1)
    server.value("DEL", BINARY)
    server.value("HSET", BINARY, "f", "mine")
    change()
    assert server.value("TTL", BINARY) != -1 and server.value("EXISTS", "new") == (route == "rename")


def test_reading_a_key_does_not_count_as_a_change(server, api):
    server.value("SADD", "set", *(f"m{n}" for n in range(1030)))  # the hash table is still being resized
    version = api("value", key="set")["version"]
    server.value("SMISMEMBER", "set", *(f"m{n}" for n in range(1030)))
    api("change/delete", key="set", type="set", version=version)
    assert server.value("EXISTS", "set") == 0


def test_a_replaced_stream_entry_or_unread_field_is_not_removed(server, api):
    def shown(key):
        return {"key": key, "type": key, **api("value", key=key, confirmed=True)["rows"][0]}

    server.value("XADD", "stream", "1-1", "f", "mine")
    server.value("HSET", "hash", "f", "x" * 1_100_000)
    entry, field = shown("stream"), shown("hash")
    server.value("DEL", "stream")
    server.value("XADD", "stream", "1-1", "f", "your")
    server.value("HSET", "hash", "f", "your")
    refused("409.*changed", api, "change/remove", **entry, confirmed=True)
    refused("428", api, "change/remove", **field)
    assert (server.value("XLEN", "stream"), server.value("HGET", "hash", "f")) == (1, b"your")
    server.value("HSET", "hash", "f", "x" * 1_100_000)
    for key in ("stream", "hash"):
        api("change/remove", **shown(key))
    assert (server.value("XLEN", "stream"), server.value("EXISTS", "hash")) == (0, 0)


def test_a_full_server_can_be_emptied(server, api):
    server.value("HSET", "hash", "a", 1, "b", 2)
    server.value("MSET", "one", 1, "old:1", 1, "brief", 1)
    server.value("CONFIG", "SET", "maxmemory", 1)
    try:
        api("change/remove", key="hash", type="hash", **api("value", key="hash")["rows"][0])
        api("change/delete", key="one", type="string", version=api("value", key="one")["version"])
        api("change/ttl", key="brief", type="string", ttl_ms=600_000)
        preview = api.until_done("change/preview", pattern="old:*")["scan"]
        assert api.change("delete-previewed", id=preview["id"], keys=1)["deleted"] == 1
    finally:
        server.value("CONFIG", "SET", "maxmemory", 0)
    assert sorted(server.value("KEYS", "*")) == [b"brief", b"hash"] and server.value("HLEN", "hash") == 1


def test_a_confirmation_names_server_database_and_count(server, api):
    server.value("MSET", "a", 1, "b", 2)
    server.value("COPY", "a", "a", "DB", 3)
    name = f"127.0.0.1:{server.port}"
    for line, text in (
        ("FLUSHALL", f"deletes 3 keys in all databases of {name}"),
        ("FLUSHDB", f"deletes 1 key in database 3 of {name}"),
        ("SWAPDB 0 3", rf"database 0 \(2 keys\) and database 3 \(1 key\) of {name}"),
        ("FUNCTION FLUSH", f"functions of {name}, for all databases"),
        ("EVAL 'return 1' 2 a b", f"names 2 keys, and is sent to database 3 of {name}"),
    ):
        refused(f"428.*{text}", api.command, line, db=3)
    if server.kind == "gossamer":
        server.value(*"FT.CREATE docs PREFIX 1 doc: SCHEMA title TEXT".split())
        server.value("HSET", "doc:1", "title", "lamp")
        refused(f"deletes its 1 key, in database 0 of {name}", api.command, "FT.DROPINDEX docs DD", db=3)
    assert server.value("MGET", "a", "b") == [b"1", b"2"]


def test_a_deletion_removes_only_the_previewed_keys(server, api):
    server.value("DEBUG", "POPULATE", 700, "old")
    server.value("SET", "other", 1)
    preview = api.until_done("change/preview", pattern="old:*")["scan"]
    api.command("SET old:later 1")
    refused("has changed", api, "change/delete-previewed", id=preview["id"], keys=7)
    assert api.change("delete-previewed", id=preview["id"], keys=700)["deleted"] == 700
    assert sorted(server.value("KEYS", "*")) == [b"old:later", b"other"]


@pytest.mark.parametrize(
    "line",
    [
        "FLUSHALL",
        "FUNCTION RESTORE payload FLUSH",
        "EVAL 'return 1' 0",
        "SCAN 0 COUNT 99999999",
        "SRANDMEMBER s -99999999",
    ],
)
def test_a_dangerous_command_needs_a_confirmation(api, line):
    refused("428", api.command, line)


NEVER = """KEYS *|MULTI|WATCH k|SELECT 1|HELLO 3|AUTH a|RESET|QUIT|MONITOR|SUBSCRIBE a|SYNC|BLPOP q 0|WAIT 9 0|
XREAD BLOCK 0 STREAMS s $|CLIENT REPLY OFF|CLIENT PAUSE 9999|CLIENT TRACKING ON|CONFIG SET hz 5|CONFIG RESETSTAT|
DEBUG SLEEP 9|SHUTDOWN|REPLICAOF NO ONE|ACL LIST|SCRIPT DEBUG YES|MEMORY PURGE|SLOWLOG RESET|kEyS *""".replace(
    "\n", ""
).split("|")
WRITES = r"""SET k 2|"\x53ET" k 2|GETDEL k|GETEX k EX 5|SORT l STORE k|BITFIELD k SET u8 0 1|PUBLISH a b|FLUSHALL|
EVAL "redis.call('del','k')" 0|EVAL_RO "while true do end" 0|FCALL_RO f 0|FUNCTION FLUSH|SCRIPT FLUSH|PFADD h 1|
GEORADIUS g 0 0 1 m STORE k|JSON.SET j $ 1|FT.DROPINDEX i|XREADGROUP GROUP g c STREAMS s >|NOSUCH k""".replace(
    "\n", ""
).split("|")


def test_nothing_gets_round_read_only_mode(read_only):
    server, api = read_only
    server.value("SET", "k", 1)
    before = server.value("DEBUG", "DIGEST")
    server.value("CONFIG", "RESETSTAT")
    for line in NEVER + WRITES:
        refused("409", api.command, line, confirmed=True)
    assert set(server.info("commandstats")) <= {"cmdstat_config|resetstat", "cmdstat_info"}
    assert api.command("GET k\r\nDEL k")[0] == api.command("SORT_RO l STORE k")[0] == "error"
    assert api.command("CONFIG GET masterauth")[1][1] == ["string", "(hidden)"]
    for route in "edit add remove rename ttl delete preview publish".split():
        refused("read-only", api, f"change/{route}", key="k", to="x", type="string", ttl_ms=5, channel="c")
    assert api.command("GET k") == ["string", "1"] and server.value("DEBUG", "DIGEST") == before


def test_actions_do_not_allow_what_would_block_or_change_the_connection(api):
    for line in NEVER:
        refused("409", api.command, line, confirmed=True)


def test_pfcount_does_not_store_its_result(server, api):
    server.value("PFADD", "visitors", 1, 2, 3)
    before = server.value("GET", "visitors")
    assert api.command("PFCOUNT visitors") == ["number", "3"] and server.value("GET", "visitors") == before


def test_a_group_may_be_named_like_an_option(server, api):
    refused("BLOCK waits", api.command, "XREADGROUP GROUP streams c BLOCK 0 STREAMS s >")
    server.value("XGROUP", "CREATE", "s", "block", "$", "MKSTREAM")
    assert api.command("XREADGROUP GROUP block c STREAMS s >") == ["literal", "(nil)"]


def test_the_key_with_the_empty_name_leaves_the_tree(server, api):
    server.value("SET", "", 1)
    assert api.names() == [""]
    api("change/delete", key="")
    assert api("keys")["folders"][0]["rows"] == []


def test_every_route_needs_the_password_and_our_origin(read_only):
    _, api = read_only
    for path in ("/", "/keys", "/static/app.js", "/download?key=k", "/servers", "/metrics"):
        assert api.ask("GET", path, {})[0] == 401
    assert api.ask("POST", "/api/keys", {"X-Gossamer-Action": "yes"}, "{}")[0] == 401
    for headers in (
        LOGIN,
        {**HEADERS, "Origin": "http://other.example"},
        {**HEADERS, "Sec-Fetch-Site": "cross-site"},
    ):
        assert api.ask("POST", "/api/keys", headers, "{}")[0] == 403
    assert api.ask("GET", "/download?key=k", {**LOGIN, "Sec-Fetch-Site": "cross-site"})[0] == 409
    assert api.ask("GET", "/static/../page.py", LOGIN)[0] == 404
    assert "default-src 'none'" in api.ask("GET", "/memory", LOGIN)[1]["Content-Security-Policy"]


def test_the_monitor_alone_has_no_route_to_data(read_only):
    with served(read_only[0]) as page:
        for path in ("/keys", "/static/app.js", "/download?key=k"):
            assert page.ask("GET", path, LOGIN)[0] == 404
        for route in ("keys", "value", "console"):
            assert page.ask("POST", f"/api/{route}", HEADERS, '{"key": "k"}')[0] == 404


def test_bad_parameters_get_a_clear_error(read_only):
    _, api = read_only
    for body in (
        "[",
        "[]",
        '{"db": "x"}',
        '{"db": -5}',
        '{"folders": [7]}',
        '{"folders": [{"prefix": "", "start": [1]}]}',
        '{"ttl": "x"}',
    ):
        assert api.ask("POST", "/api/keys", HEADERS, body)[0] == 409, body
    refused("database 99", api, "value", key="k", db=99)
    refused("quote", api.command, 'GET "k')
    refused("--backup", api, "recovery")


def test_subscribers_and_their_messages_are_limited(read_only):
    server, api = read_only
    first, *others = [api("channels", pattern="n*")["id"] for _ in range(32)]
    refused("close one of them", api, "channels", pattern="n*")
    for each in others:
        api("channels/stop", id=each)

    def update():
        return api("channels", pattern="n*", id=first)

    wait_until(
        lambda: update()["link"] == "subscribed" and server.info("clients")["pubsub_clients"] == "1",
        WAIT_S,
        "one",
    )
    script = "for i = 1, 2000 do redis.call('PUBLISH', 'n', i) end redis.call('PUBLISH', 'n', string.rep('x', 3e6))"
    server.value("EVAL", script, 0)
    wait_until(lambda: update()["received"] == 2001, WAIT_S, "the messages")
    messages = update()["messages"]
    assert [each["number"] for each in messages] == list(range(1502, 2002))
    assert messages[-1]["cell"]["size"] == 3_000_000 and len(messages[-1]["cell"]["text"]) == 2048
    api("channels/stop", id=first)


def test_module_types_arrays_and_search(read_only):
    server, api = read_only
    for line in (
        'JSON.SET json $ {"n":18446744073709551615,"a":[1]}', "TS.ADD series 9007199254740993 0.1", "BF.ADD bloom a",
        "CF.ADD cuckoo a",
        "CMS.INITBYDIM cms 9 2", "TOPK.RESERVE top 2", "TOPK.ADD top a", "TDIGEST.CREATE digest",
        "TDIGEST.ADD digest 4", "FT.SUGADD trie a 1",
        "VADD vectors VALUES 2 1 0 east", "ARSET array 18446744073709551610 far",
        "HSET doc:1 title lamp", "PFADD hll a",
        "FT.CREATE docs PREFIX 1 doc: SCHEMA title TEXT",
    ):  # fmt: skip
        assert not server.call(*line.split()).is_error, line
    assert api("value", key="json")["decoded"]["tree"][1][0] == ["n", ["number", "18446744073709551615"]]
    assert api("value", key="json", path="$.a")["decoded"]["tree"] == ["array", [["number", "1"]]]
    assert api("value", key="series")["samples"] == [["9007199254740993", "0.1"]]
    assert all(
        api("value", key=key)["properties"] for key in "bloom cuckoo cms top digest vectors hll".split()
    )
    assert api("value", key="top")["table"][1] == ["a", "1"] and api("value", key="digest")["table"][-1] == [
        "1",
        "4",
    ]
    assert api("value", key="trie")["length"] == 1
    assert api("value", key="array")["rows"][0]["name"]["text"] == "18446744073709551610"
    assert (
        len(api("value/vector", key="vectors", name=api("value", key="vectors")["rows"][0]["name"])["vector"])
        == 2
    )
    for options, columns in (
        ("", ["key", "title"]),
        ("NOCONTENT", ["key"]),
        ("WITHSCORES", ["key", "score", "title"]),
    ):
        table = api("console", line=f"FT.SEARCH docs lamp {options}")["replies"][0]["table"]
        assert table["columns"] == columns and table["rows"][0][0] == "doc:1" and len(table["rows"]) == 1
    assert api("console", line="FT.AGGREGATE docs * LOAD 1 @title")["replies"][0]["table"]["rows"] == [
        ["lamp"]
    ]
    server.value("JSON.SET", "large", "$", json.dumps({'a"b': ["x" * 600_000] * 8}))
    assert "level by level" in api("value", key="large")["confirm"]
    path = "$"
    for _ in range(2):
        path = api("value", key="large", path=path, confirmed=True)["children"][-1]["path"]
    assert api("value", key="large", path=path, confirmed=True)["decoded"]["tree"] == [
        "string",
        "x" * 600_000,
    ]
