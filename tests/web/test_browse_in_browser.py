"""Every view of `gossamer browse` in a real browser: on a Redis cluster, a Valkey Sentinel group and a backup."""

import gzip
import pickle
from contextlib import ExitStack
from types import SimpleNamespace

import pytest

from gossamer.base.crc16 import key_slot
from support.accessibility import AXE, accessibility_faults
from support.browse import WAIT_S, Browse, Tab
from support.browser import Browser, BrowserAbsent
from support.clusters import ClusterOfProcesses
from support.sentinels import NAME, SentinelGroup
from support.servers import ServerProcess, wait_until
from support.tool_runs import succeed

pytestmark = pytest.mark.peers
HTML = "<img src=x onerror=alert(1)>\"'</script>"
BINARY, BINARY_TEXT = b"bin:\xff\x00\\ +%&#\n", "bin:\\xff\\x00\\\\ +%&#\\x0a"
USERS = 300
KEYS = USERS + 7
SETTINGS = ["--repl-diskless-sync-delay", "0"]
SOURCES = ["cluster", "sentinel", "backup"]
LIVE = SOURCES[:2]


def fill(call):
    for number in range(USERS):
        call("SET", f"user:{number}", f"name {number}")
    call("SET", HTML, HTML)
    call("HSET", BINARY, b"\xfe", b"\x00\xff", HTML, HTML)
    call("PEXPIREAT", BINARY, 4_000_000_000_000)
    call("SET", "doc:packed", gzip.compress(b'{"id": 18446744073709551615, "<b>": 0.10}'))
    call("SET", "doc:pickle", pickle.dumps(range(3)))
    call("SET", "large", "x" * 200_000 + "the end")
    call("ZADD", "scores", 2**53 - 1, HTML)
    call("XADD", "events", f"{2**64 - 1}-1", "field", HTML)
    call("XGROUP", "CREATE", "events", "billing", 0)
    call("XREADGROUP", "GROUP", "billing", "worker-1", "STREAMS", "events", ">")


def live_system(stack, tmp_path_factory, target, primary_of, **more):
    """Fill a system, back it up, and serve both."""

    def call(*words):
        key = words[{"XGROUP": 2, "XREADGROUP": 5}.get(words[0], 1)]
        reply = primary_of(key if isinstance(key, bytes) else key.encode()).call(*words)
        assert not reply.is_error, reply.raw
        return reply.plain()

    fill(call)
    store = tmp_path_factory.mktemp("store")
    succeed(f"backup {target} {store}")
    page = stack.enter_context(Browse(target, "--backup", store, "--allow-actions"))
    return SimpleNamespace(page=page, call=call, target=target, primary_of=primary_of, **more)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    arguments = [*SETTINGS, "--cluster-node-timeout", "60000"]  # failovers happen only when a test asks
    with ExitStack() as stack:
        nodes = stack.enter_context(ClusterOfProcesses(["redis-server-8.8"], 2, 1, arguments))
        primaries = nodes.nodes[:2]

        def fail_over():
            old, primaries[0] = primaries[0], nodes.nodes[2]
            wait_until(lambda: primaries[0].value("DBSIZE") == old.value("DBSIZE"), WAIT_S, "the replica")
            old.crash()
            primaries[0].value("CLUSTER", "FAILOVER", "TAKEOVER")

        target = f"127.0.0.1:{primaries[0].port}"
        yield live_system(
            stack,
            tmp_path_factory,
            target,
            lambda key: primaries[key_slot(key) // 8192],
            fail_over=fail_over,
            servers=nodes.nodes,
        )


@pytest.fixture(scope="module")
def sentinel(tmp_path_factory):
    with ExitStack() as stack:
        group = stack.enter_context(
            SentinelGroup(["valkey-server"], ["valkey-server"] * 2, 1, 60_000, server_arguments=SETTINGS)
        )
        group.wait_ready(WAIT_S)
        group.tolerate_pauses()
        primary = group.servers[:1]

        def fail_over():
            old, primary[0] = primary[0], group.servers[1]
            wait_until(lambda: primary[0].value("DBSIZE") == old.value("DBSIZE"), WAIT_S, "the replica")
            old.crash()
            wait_until(
                lambda: group.sentinels[0].value("SENTINEL", "FAILOVER", NAME) == b"OK", WAIT_S, "a failover"
            )
            group.wait_switch(old.port)  # the promotion closes the connections of all clients

        target = f"sentinel://127.0.0.1:{group.sentinels[0].port}/{NAME}"
        yield live_system(
            stack, tmp_path_factory, target, lambda _: primary[0], fail_over=fail_over, servers=group.servers
        )


@pytest.fixture(scope="module")
def backup(tmp_path_factory):
    store = tmp_path_factory.mktemp("store")
    with ServerProcess("gossamer", ["--compat", "redis:8.8", *SETTINGS]) as server, server.client() as client:
        fill(client.call)
        client.call("DEL", "user:0", "user:1")
        client.call("JSON.SET", "json", "$", '{"title": "<b>lamp", "n": 9007199254740993}')
        client.call(*"FT.CREATE docs ON JSON SCHEMA $.title AS title TEXT".split())
        for number in range(1, 4):
            client.call("TS.ADD", "series", number * 1000, number * 1.5)
        succeed(f"backup 127.0.0.1:{server.port} {store}")
    with Browse(store) as page:
        yield SimpleNamespace(page=page)


@pytest.fixture
def system(request):
    return request.getfixturevalue(request.param)


@pytest.fixture(scope="module")
def browser():
    try:
        with Browser() as found:
            yield found
    except BrowserAbsent as absent:
        pytest.skip(str(absent))


@pytest.fixture
def tab(browser):
    browser.look_like(1280, 800, "light")
    browser.messages.clear()
    yield Tab(browser)
    assert browser.read("document.images.length") == 0
    assert [each for each in browser.messages if "status of 409" not in each] == []
    browser.open("about:blank")


def on(sources):
    return pytest.mark.parametrize("system", sources, indirect=True)


@on(SOURCES)
def test_keys_and_values(tab, system):
    tab.open(system.page, "")
    tab.wait("[data-state=complete]", f"{KEYS} keys")
    tab.click("[role=treeitem]", "bin:")
    tab.wait("#value td", "\\x00\\xff")
    assert tab.text(".key-name") == BINARY_TEXT and HTML in tab.text("#value table")
    tab.browser.read("window.isPrevious = true; location.reload()")
    tab.until("!window.isPrevious")
    tab.wait("#value td", "\\xfe")
    tab.wait("[data-state=complete]", f"{KEYS} keys")  # a reload may scan again
    tab.click("[role=treeitem]", HTML)
    tab.wait("#value pre", HTML)
    tab.click("[role=treeitem]", "doc:")
    tab.click("[role=treeitem]", "packed")
    tab.wait(".tree", "id: 18446744073709551615<b>: 0.10")
    tab.click("[role=treeitem]", "pickle")
    tab.wait(".tree", "builtins.range")
    tab.click("[role=treeitem]", "scores")
    tab.wait("#value td", str(2**53 - 1))
    tab.click("[role=treeitem]", "large")
    tab.type("#value [type=number]", "199990")
    tab.browser.press("Enter")
    tab.wait("#value pre", "xthe end")
    tab.click("[role=treeitem]", "events")
    tab.click("#value button", "billing")
    tab.wait("dialog tr", f"{2**64 - 1}-1worker-1")
    tab.browser.press("Escape")
    tab.click("[role=treeitem]", "user:")
    tab.click("[role=treeitem]", "Show more")
    tab.wait("[role=treeitem] [title='user:99']")
    tab.type(".search", "er:29")
    tab.wait("[data-state=complete]", "11 keys")


@on(SOURCES)
def test_memory_leads_to_the_keys(tab, system):
    tab.open(system.page, "memory")
    tab.wait("[data-state=complete]", f"{KEYS} keys")
    assert "large" in tab.text("[aria-label='Biggest keys'] tbody tr") and HTML in tab.text(
        "[aria-label='Biggest keys']"
    )
    tab.click(".tile", "user:")
    tab.wait("[role=treeitem]", "user:10")
    tab.browser.read("history.back()")
    tab.click("td a", "Over 1 year")
    tab.wait("[data-state=complete]", "1 key,")
    tab.wait("[role=treeitem]", BINARY_TEXT)


@on(SOURCES)
def test_the_console_completes_explains_and_runs(tab, system):
    tab.open(system.page, "console")
    tab.type("#command[data-ready]", "zrevrangebys")
    tab.browser.press("Tab")
    tab.wait("#help", "ZREVRANGEBYSCORE key max min")
    tab.browser.call("Input.insertText", text="scores +inf 0")
    tab.browser.press("Enter")
    tab.wait(".reply-item", HTML)
    tab.run("KEYS *")
    tab.wait(".is-error", "would block")
    tab.browser.press("ArrowUp")
    assert tab.browser.read("document.activeElement.value") == "KEYS *"


def test_a_backup_has_json_series_and_search_and_no_way_to_change_it(tab, backup):
    tab.open(backup.page, "keys", key="series")
    tab.wait(".chart svg", "between 1.5 and 4.5")
    assert not {"Delete", "Rename", "New"} & set(tab.text("main").split())
    tab.click("#views a", "Console")
    tab.run("DEL json")
    tab.wait(".is-error", "read-only")
    tab.run("FT.SEARCH docs lamp RETURN 1 title")
    tab.wait(".result td", "<b>lamp")
    tab.click(".result td a", "json")
    tab.wait(".tree", "n: 9007199254740993")


@on(LIVE)
def test_channels_and_servers(tab, system):
    tab.open(system.page, "channels")
    tab.type(".search", "news.*")
    tab.browser.press("Enter")
    tab.wait("[data-state=subscribed]")
    system.call("PUBLISH", b"news.\xff", HTML)
    tab.wait("tr", f"news.\\xff{HTML}")
    tab.click("#views a", "Servers")
    tab.wait("#rows tr.replica")


@on(LIVE)
def test_changes_and_their_recovery(tab, system):
    call = system.call
    tab.open(system.page, "keys", key=BINARY_TEXT)
    tab.click("#value button", "Edit \\xfe")
    tab.type("dialog textarea", "\\x01mine")
    call("HSET", BINARY, b"\xfe", b"\x02theirs")
    tab.click("dialog button", "Save")
    tab.wait("dialog [role=alert]", "changed or deleted")
    tab.click("dialog button", "Cancel")
    tab.click("#value button", "Edit \\xfe")
    tab.type("dialog textarea", "\\x01mine")
    tab.click("dialog button", "Save")
    tab.wait("#value td", "\\x01mine")
    assert (call("HGET", BINARY, b"\xfe"), call("PEXPIRETIME", BINARY)) == (b"\x01mine", 4_000_000_000_000)

    tab.open(system.page, "keys", key="user:7", match="user:1?")
    tab.click("#value button", "Set TTL")
    tab.type("dialog input", "1h 30m")
    tab.browser.press("Enter")
    tab.wait("#value dd", "1h ")
    tab.click("#value button", "Rename")
    tab.type("dialog input", "user:8")
    tab.browser.press("Enter")
    tab.wait(
        "dialog [role=alert]", "not overwritten" if "sentinel" in system.target else "only within a slot"
    )
    tab.type("dialog input", "{user:7}x")
    tab.browser.press("Enter")
    tab.wait(".key-name", "{user:7}x")
    assert call("GET", "user:8") == b"name 8" and 3600 < call("TTL", "{user:7}x") <= 5400
    tab.click("#value button", "Delete")
    tab.click("dialog button", "Delete")
    tab.wait("#value", "Select a key")
    tab.click("button", "Delete matching")
    tab.wait("dialog td", "user:19")
    tab.click("dialog button", "Delete 10 keys")
    tab.wait("dialog [data-state=complete]", "10 of 10 keys deleted")
    assert [call("EXISTS", key) for key in ("user:19", "{user:7}x", "user:1", "user:100")] == [0, 0, 1, 1]

    tab.open(system.page, "recovery", match="*")
    tab.wait("[data-state=complete]", f"12 keys differ, {KEYS - 12} equal")
    tab.click("button", "Restore…")
    tab.click("dialog button", "Restore")
    tab.wait("dialog [data-state=complete]", "11 of 11 keys restored")
    assert (call("GET", "user:19"), call("HGET", BINARY, b"\xfe")) == (b"name 19", b"\x01mine")
    tab.browser.press("Escape")
    tab.wait("[data-state=complete]", "1 key differs")
    tab.click("td a", BINARY_TEXT)
    tab.wait("#difference tr", "\\xfe\\x00\\xff\\x01mine")
    tab.click("button", "Restore this key")
    tab.click("dialog button", "Restore")
    tab.wait("[data-state=complete]", f"0 keys differ, {KEYS} equal")
    assert call("HGET", BINARY, b"\xfe") == b"\x00\xff" and call("PEXPIRETIME", BINARY) >= 4_000_000_000_000


@pytest.mark.parametrize(
    ("system", "rules"), [("cluster", "+@all -@dangerous"), ("sentinel", "+@read")], indirect=["system"]
)
def test_a_user_who_may_read_one_prefix(tab, system, rules):
    for server in system.servers:
        assert server.value("ACL", "SETUSER", "ada", "on", ">secret", "%R~doc:*", *rules.split()) == b"OK"
    with Browse(system.target, "--user", "ada", "--pass", "secret") as page:
        tab.open(page, "keys", key=HTML)
        tab.wait("[data-state=complete]", f"{KEYS - 2} keys are hidden")
        tab.wait("#value [role=alert]", "NOPERM")
        tab.wait("[role=treeitem]", "pickle")
        assert "user:" not in tab.text("#keys")
        tab.click("[role=treeitem]", "packed")
        tab.wait(".tree", "18446744073709551615")
        tab.click("#views a", "Memory")
        tab.wait(".tile", "doc:")
        tab.click("#views a", "Console")
        tab.run("STRLEN doc:packed")
        tab.wait(".is-number")
        tab.run("GET user:1")
        tab.wait(".is-error", "NOPERM")
        tab.open(page, "channels", match="*")
        tab.wait("[role=alert]", "NOPERM")
        tab.browser.open("about:blank")


@pytest.fixture(scope="module")
def single(tmp_path_factory):
    with ExitStack() as stack:
        server = stack.enter_context(ServerProcess("redis-server-8.8", SETTINGS))
        yield live_system(stack, tmp_path_factory, f"127.0.0.1:{server.port}", lambda _: server)


def test_the_console_keeps_its_database_and_names_it(tab, single):
    single.call("COPY", "user:5", "user:5", "DB", 5)
    tab.open(single.page, "console")
    tab.run("SELECT 5")
    tab.click("#views a", "Keys")
    tab.click("#views a", "Console")
    tab.run("DEL user:5")
    tab.wait(".is-number", "1")
    assert single.call("GET", "user:5") == b"name 5" and b"db5" not in single.call("INFO", "keyspace")
    tab.run("FLUSHDB")
    tab.wait(".notice", f"database 5 of {single.target}")
    tab.browser.messages[:] = [each for each in tab.browser.messages if "status of 428" not in each]


def test_delete_matching_uses_the_text_just_typed_and_checks_the_filter_again(tab, single):
    for name in ("job:1", "job:2", "lease"):
        single.call("SET", name, 1, "EX", 5000)
    tab.open(single.page, "keys", ttl="expiring")
    tab.wait("[data-state=complete]")
    tab.browser.read(
        "document.querySelector('.search').value = 'job:*'; document.querySelector('form .danger').click()"
    )
    tab.wait("dialog [data-state=complete]")
    single.call("PERSIST", "job:2")
    tab.click("dialog button", "Delete")
    tab.wait("dialog [data-state=complete]", "deleted")
    assert single.call("MGET", "job:1", "job:2", "lease") == [None, b"1", b"1"]
    assert f"all databases of {single.target}" in tab.text("dialog")


def test_restoring_a_ttl_keeps_a_newer_value(tab, single):
    single.call("PERSIST", BINARY)
    single.call("EXPIRE", "user:1", 5000)
    tab.open(single.page, "recovery", match="*")
    tab.wait("[data-state=complete]")
    single.call("HSET", BINARY, "newer", 1)
    single.call("APPEND", "user:1", "!")
    tab.click("button", "Restore…")
    tab.click("dialog [value=ttl]")
    tab.click("dialog button", "Restore")
    tab.wait("dialog [data-state=complete]", "2 of 2 keys restored")
    assert (single.call("HGET", BINARY, "newer"), single.call("GET", "user:1")) == (b"1", b"name 1!")
    assert single.call("TTL", BINARY) > 0 and single.call("TTL", "user:1") == -1


def test_a_list_element_that_has_moved_is_not_edited_or_removed(tab, single):
    single.call("RPUSH", "queue", "job-A", "job-B")
    tab.open(single.page, "keys", key="queue")
    tab.wait("#value td", "job-B")
    single.call("LPUSH", "queue", "job-0")
    tab.click("#value button", "Edit 1")
    tab.wait("dialog")
    assert "Another element" in tab.text("dialog")
    tab.click("dialog button", "Close")
    tab.click("#value button", "Remove 1")
    tab.wait("dialog", "job-B")
    tab.click("dialog button", "Remove")
    tab.wait("dialog [role=alert]", "changed or deleted")
    assert single.call("LRANGE", "queue", 0, -1) == [b"job-0", b"job-A", b"job-B"]


def test_a_filtered_member_with_a_fractional_score_can_be_removed(tab, single):
    single.call("ZADD", "retries", *(each for n in range(300) for each in (f"{n}.3", f"m{n}.")))
    tab.open(single.page, "keys", key="retries")
    tab.type("#value [type=search]", "m13.")
    tab.browser.press("Enter")
    tab.wait("#value", "1 match")
    tab.click("#value button", "Remove m13.")
    tab.click("dialog button", "Remove")
    tab.until("!document.querySelector('dialog') || !!document.querySelector('dialog [role=alert]')")
    assert (single.call("ZSCORE", "retries", "m13."), single.call("ZCARD", "retries")) == (None, 299)


def test_the_keyboard_is_enough(tab, cluster):
    tab.open(cluster.page, "keys", match="doc:*")
    tab.wait("[data-state=complete]")
    tab.wait("[role=treeitem]", "pickle")
    for _ in range(25):
        tab.browser.press("Tab")
        if tab.browser.read("document.activeElement.role") == "treeitem":
            break
    for key in ("ArrowDown", "ArrowDown", "Enter"):
        tab.browser.press(key)
    tab.wait(".tree", "builtins.range")
    tab.browser.press("Tab")
    assert tab.browser.read("document.activeElement.textContent") == "Reload"
    tab.browser.read("document.querySelector('[aria-selected=true]').focus()")
    for key in ("ArrowLeft", "ArrowLeft"):
        tab.browser.press(key)
    tab.wait("[aria-expanded=false]:focus", "doc:")


@pytest.mark.skipif(not AXE.is_file(), reason="axe-core is not installed")
@pytest.mark.parametrize(("scheme", "width"), [("light", 1280), ("dark", 390)])
def test_axe_finds_no_fault_and_every_view_fits(tab, cluster, backup, scheme, width):
    faults = {}

    def check(name):
        faults[name] = accessibility_faults(tab.browser)
        if tab.browser.read(f"document.documentElement.scrollWidth > {width}"):
            faults[name].append("too wide")

    tab.browser.look_like(width, 800, scheme)
    for page, view, query, ready in (
        (backup.page, "keys", {}, "[data-state=complete]"),
        (backup.page, "keys", {"key": "series"}, ".chart"),
        (backup.page, "keys", {"key": "doc:packed"}, ".tree"),
        (cluster.page, "memory", {}, "[data-state=complete]"),
        (cluster.page, "channels", {"match": "*"}, "[data-state=subscribed]"),
        (cluster.page, "recovery", {"match": "doc:*", "key": "scores"}, "#difference table"),
        (cluster.page, "servers", {}, "#rows tr"),
        (cluster.page, "keys", {"key": "events"}, "#value table"),
    ):
        tab.open(page, view, **query)
        tab.wait(ready)
        # The audit takes a while, and the end of a scan would redraw the view meanwhile.
        tab.until("!document.querySelector('.progress:not([data-state=complete])')")
        check(f"{view} {query}")
    tab.click("#value button", "Add")
    tab.wait("dialog textarea")
    check("dialog")
    tab.open(backup.page, "console")
    tab.run("FT.SEARCH docs *")
    tab.wait(".result table")
    tab.type("#command", "HG")
    check("console")
    assert {name: found for name, found in faults.items() if found} == {}


@on(LIVE)
@pytest.mark.slow
def test_a_failover_while_browsing_hides_no_key(tab, system):
    """Last, because it leaves the systems without a replica. The low rate keeps the scan running meanwhile."""
    first = system.servers[0]
    key = next(f"user:{n}" for n in range(USERS) if system.primary_of(b"user:%d" % n) is first)
    with Browse(system.target, "--scan-rate", 100) as page:
        tab.open(page, "keys", key=key)
        tab.wait("#value pre", "name")
        tab.wait("[role=treeitem]")
        system.fail_over()
        tab.wait("[data-state=complete]", f"{KEYS} keys")
        wait_until(
            lambda: not system.primary_of(key.encode()).call("SET", key, "after").is_error,
            WAIT_S,
            "a primary",
        )
        tab.click("#value button", "Reload")
        tab.wait("#value pre", "after")
        tab.browser.open("about:blank")
