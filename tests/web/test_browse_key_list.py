"""The browser's key list in a real browser: finding, sorting, selecting, grouping and refreshing."""

import json
import uuid
from types import SimpleNamespace

import pytest

from gossamer.ops.browse.text import escape
from support.servers import ServerProcess
from support.web.browse import Browse
from support.web.browse_keys import CONTROL, SHIFT, chromium, keys_tab

pytestmark = pytest.mark.peers


@pytest.fixture(scope="module")
def shared():
    with (
        chromium() as browser,
        ServerProcess("redis-server-8.8") as server,
        Browse(f"127.0.0.1:{server.port}", "--allow-actions") as page,
    ):
        yield SimpleNamespace(browser=browser, server=server, page=page)


@pytest.fixture
def live(shared):
    call = shared.server.value
    call("FLUSHALL")

    def store(*names):
        call("MSET", *(word for name in names for word in (name, 1)))

    def keys():
        return sorted(key.decode("latin-1") for key in call("KEYS", "*"))

    return SimpleNamespace(page=shared.page, call=call, store=store, keys=keys, port=shared.server.port)


@pytest.fixture
def tab(shared):
    with keys_tab(shared.browser) as found:
        yield found


def confirm(tab, action, outcome):
    tab.click("dialog button", action)
    tab.wait("dialog [data-state=complete]", outcome)
    tab.close_dialog()


def test_a_pasted_name_is_found_and_a_deletion_covers_what_is_listed(tab, live):
    names = [
        b"users::SimpleKey []",
        b"a:[1]",
        b"App\\Models\\User\\",
        b"q*[x",
        b" pad ",
        b"bin\xff\\",
        b"two\nlines",
    ]
    live.store(*names, "a:1", "a:2", "pad", "AppModelsUser")
    live.call("COPY", names[0], names[0], "DB", 3)
    tab.listed(live.page, layout="list")
    for name in names:
        expected = [escape(name)] * (2 if name == names[0] else 1) if name != b"a:[1]" else ["a:1", "a:[1]"]
        if b"\n" in name:
            tab.browser.read(
                "{ const data = new DataTransfer(), e = document.querySelector('.search'); e.select();"
                " data.setData('text', 'two\\nlines\\n');"
                " e.dispatchEvent(new ClipboardEvent('paste', {clipboardData: data})); }"
            )
        else:
            tab.type(".search", name.decode() if name.isascii() else escape(name))
        tab.browser.press("Enter")
        tab.until(
            "JSON.stringify([...document.querySelectorAll('[role=treeitem] .name')].map(e => e.title))"
            f" == JSON.stringify({json.dumps(expected)})"
        )
    before = live.keys()
    tab.type(".search", "a:[1]")
    tab.click("button", "Delete matching")
    confirm(tab, "Delete 2 keys", "2 of 2 keys deleted")
    assert sorted(set(before) - set(live.keys())) == ["a:1", "a:[1]"]


def test_sorting_covers_the_whole_scan(tab, live):
    live.store(*(f"k:{number:03}" for number in range(250)))
    for name, size, ttl in (("k:240", 9000, 90_000), ("z", 5000, 5000), ("a:b:c", 2000, 800_000)):
        live.call("SET", name, "x" * size, "EX", ttl)
    tab.listed(live.page)
    for column, first in (
        ("Memory", ["k:240", "z", "a:b:c"]),
        ("Memory", ["k:000", "k:001", "k:002"]),
        ("TTL", ["z", "k:240", "a:b:c", "k:000"]),
        ("TTL", ["a:b:c", "k:240", "z", "k:000"]),
    ):
        tab.click(".heading button", column)
        tab.wait(f"{tab.row(first[0])}:first-child + {tab.row(first[1])}")
        assert tab.names()[: len(first)] == first
    tab.click("[role=treeitem]", "Show more")
    tab.wait(tab.row("k:249"))
    assert sorted(tab.names()) == live.keys()
    pages = [{"prefix": "k:", "limit": 200}, {"prefix": "k:", "start": [True, "", 200]}]
    first, second = live.page("keys", sort="largest", folders=pages)["folders"]
    assert first["next"] == pages[1]["start"] and second["next"] is None
    assert sorted(row["key"] for row in first["rows"] + second["rows"]) == live.keys()[1:-1]


def test_exactly_the_selected_keys_are_changed(tab, live):
    live.store(*"abcdefgh", "aa", "*")
    live.call("COPY", "b", "b", "DB", 2)
    tab.listed(live.page, db=0)
    tab.mouse(f"{tab.row('b')} .check")
    tab.mouse(tab.row("e"), modifiers=SHIFT)
    tab.mouse(f"{tab.row('c')} .check")
    assert tab.names("[aria-checked=true]") == ["b", "d", "e"] and "key=" not in tab.browser.read(
        "location.search"
    )
    tab.click(".selection button", "Set TTL")
    tab.type("dialog input", "2h")
    tab.wait("dialog", f"3 selected keys, in database 0 of 127.0.0.1:{live.port}")
    confirm(tab, "Set the TTL of 3 keys", "3 of 3 keys changed")
    assert [key for key in live.keys() if live.call("TTL", key) > 0] == ["b", "d", "e"]
    tab.wait(f"{tab.row('e')} .ttl", "h")

    tab.browser.read(f"{tab.element(tab.row('a'))}.focus()")
    tab.key("a", CONTROL)
    tab.wait(".selection", "10 keys selected")
    for key, modifiers in (
        ("Escape", 0),
        ("Home", 0),
        (" ", 0),
        ("End", 0),
        *[("ArrowUp", SHIFT)] * 2,
        ("Delete", 0),
    ):
        tab.key(key, modifiers)
    tab.wait("dialog button", "Delete 4 keys")
    live.call("DEL", "g")
    live.call("SADD", "g", "retyped")
    confirm(tab, "Delete 4 keys", "3 of 4 keys deleted")
    assert live.keys() == ["a", "aa", "b", "c", "d", "e", "g"]
    tab.wait_gone(tab.row("h"))
    assert tab.names() == live.keys() and live.page("memory", db=0)["tree"]["keys"] == 7
    assert b"db2:keys=1,expires=0" in live.call("INFO", "keyspace")


def test_a_folder_is_deleted_as_far_as_the_filter_lists_it(tab, live):
    live.store("t[1]:a", "t[1]:b:c", "t1:a", "t1:b", "t[1]", "top")
    live.call("SADD", "t[1]:set", 1)
    tab.browser.look_like(390, 760, "dark")
    tab.listed(live.page, type="string")
    tab.mouse("[aria-expanded]:nth-child(2) .check")
    tab.mouse(f"{tab.row('top')} .check")
    tab.mouse(".selection button", "Delete")
    tab.wait("dialog", "1 selected key and the folder t[1]:")
    confirm(tab, "Delete 3 keys", "3 of 3 keys deleted")
    assert live.keys() == ["t1:a", "t1:b", "t[1]", "t[1]:set"]


def test_a_phone_shows_whole_names(tab, live):
    live.store(f"celery-task-meta-{uuid.UUID(int=7)}")
    tab.browser.look_like(390, 760, "dark")
    tab.listed(live.page)
    tab.until(
        "(e => e?.scrollWidth <= e?.clientWidth && e.clientWidth > 250)(document.querySelector('a.row .name'))"
    )
    assert tab.browser.read("document.documentElement.scrollWidth") <= 390


def test_the_list_ages_counts_down_and_refreshes_in_place(tab, live):
    live.store(*(f"k{number:02}" for number in range(80)))
    live.call("EXPIRE", "k41", 600)
    tab.listed(live.page, key="k00")
    tab.wait(f"{tab.row('k41')} .ttl", "m")
    tab.browser.read("{ const now = Date.now; Date.now = () => now() + 3600_000; }")
    tab.wait(f"{tab.row('k41')} .ttl", "expired")
    tab.wait(".scan-age", "Scanned 1h ago")
    live.call("SET", "k00", "newer")
    tab.click("button", "Scan again")
    tab.wait("#value pre", "newer")
    tab.wait(f"{tab.row('k41')} .ttl", "m")
    live.call("SET", "k00", "newest")
    tab.click(tab.row("k00"))
    tab.wait("#value pre", "newest")

    tab.choose(".scan-age select", "2")
    tab.mouse(f"{tab.row('k50')} .check")
    place = "[document.activeElement.querySelector('.name').title, document.querySelector('.panes > *').scrollTop]"
    before = tab.browser.read(place)
    live.call("RENAME", "k79", "k78x")
    tab.wait(tab.row("k78x"))
    assert tab.browser.read(place) == before and before[0] == "k50" and before[1] > 0
    assert tab.names("[aria-checked=true]") == ["k50"] and tab.names() == live.keys()


def test_memory_groups_by_stem_and_each_link_lists_its_count(tab, live):
    tasks = [f"celery-task-meta-{uuid.UUID(int=number * 3**70)}" for number in range(1, 41)]
    groups = {
        "celery-task-meta-*": tasks,
        "session_*": ["session_1", "session_12345"],
        "user.*": ["user.42.cart", "user.7.name"],
        "app:job-*": ["app:job-1", "app:job-2"],
        "*": ["9f86d081884c7d65", "01ARZ3NDEKTSV4RRFFQ69G5FAV"],
        "Other keys": ["celery-task-meta-index", "session_config", "top-10"],
    }
    live.store(*(key for keys in groups.values() for key in keys))
    live.call("EXPIRE", "top-10", 600)
    live.page.scan()
    tab.open(live.page, "memory")
    tab.wait("[data-state=complete]")
    rows = tab.browser.read(
        "[...document.querySelectorAll('[aria-label=Prefixes] tbody tr')]"
        ".map(e => [e.cells[0].innerText, Number(e.cells[1].innerText), e.querySelector('a').href])"
    )
    assert {name: keys for name, keys, _ in rows} == {name: len(keys) for name, keys in groups.items()}
    tab.choose(".scan-age select", "2")
    live.call("SET", "large", "x" * 9000, "EX", 900)
    tab.wait("[aria-label='Biggest keys'] tr:first-child:has(.ticking)", "large")
    live.call("DEL", "large")
    for name, _, address in rows:
        tab.visit(f"{address}&layout=list")
        tab.wait("[data-state=complete]")
        assert tab.names() == sorted(groups[name])
    tab.visit(rows[0][2])
    tab.click("button", "Delete matching")
    confirm(tab, "Delete 40 keys", "40 of 40 keys deleted")
    assert live.keys() == sorted(key for keys in groups.values() for key in keys if key not in tasks)


def test_a_scan_leaves_the_idle_times(live):
    live.call("SET", "model", 1)
    live.call("RESTORE", "idle", 0, live.call("DUMP", "model"), "IDLETIME", 5000)
    assert live.page.names(search="idle") == ["idle"] and live.call("OBJECT", "IDLETIME", "idle") >= 5000


def test_ttls_are_removed_only_by_the_button_that_says_so(tab, live):
    live.call("SET", "a", 1, "EX", 5000)
    tab.listed(live.page)
    tab.mouse(f"{tab.row('a')} .check")
    tab.click(".selection button", "Set TTL")
    tab.wait("dialog button", "Remove the TTL of 1 key")
    tab.type("dialog input", " ")
    tab.browser.press("Enter")
    tab.key("Enter", CONTROL)
    tab.type("dialog input", "9h")
    tab.wait("dialog button", "Set the TTL of 1 key")
    assert 0 < live.call("TTL", "a") <= 5000
    tab.browser.press("Enter")
    tab.wait("dialog [data-state=complete]", "1 of 1 key changed")
    assert live.call("TTL", "a") > 5000
    tab.listed(live.page)
    tab.mouse(f"{tab.row('a')} .check")
    tab.click(".selection button", "Set TTL")
    confirm(tab, "Remove the TTL of 1 key", "1 of 1 key changed")
    assert live.call("TTL", "a") == -1


@pytest.mark.parametrize("action", ["Delete", "Set TTL", "Export"])
def test_a_selection_does_not_outlast_a_filter_that_was_just_typed(tab, live, action):
    live.store("f:old", "f:new", "top")
    tab.listed(live.page)
    tab.mouse("[role=treeitem][aria-expanded] .check")
    tab.browser.read(
        "{ const e = document.querySelector('.search'); e.value = 'old'; e.dispatchEvent(new Event('input'));"
        f" {tab.element('.selection button', action)}.click(); }}"
    )
    assert tab.browser.read("document.querySelector('dialog') === null")
    tab.wait(tab.row("f:old"))
    tab.wait_gone(".selection")
    assert live.keys() == ["f:new", "f:old", "top"]


def test_the_controls_take_one_row_and_a_filter_stays_visible(tab, live):
    live.store("a")
    live.call("COPY", "a", "a", "DB", 1)
    height = "document.querySelector('[role=search]').offsetHeight"
    tab.listed(live.page, db=1)
    tab.wait("select", "Database 1")
    assert tab.browser.read(height) < 50 and "db 1" not in tab.text("#keys")
    tab.browser.look_like(390, 760, "light")
    tab.wait("select", "Database 1")
    tab.listed(live.page)
    assert tab.browser.read(height) < 50 and "db 1" in tab.text("#keys")
    tab.mouse("button", "Options")
    tab.wait("button", "Delete matching")


def test_a_stem_is_a_folder_that_reveals_its_key_and_is_deleted_as_listed(tab, live):
    inside = [f"celery-task-meta-{uuid.UUID(int=number << 100 | 5)}" for number in range(30)]
    inside += ["celery-task-meta-index", "celery-task-meta-x:y"]
    outside = ["celery", "celery-task", "session_1", "session_2"]
    live.store(*inside, *outside)
    tab.listed(live.page, key=inside[7], keydb=0)
    tab.wait("[role=treeitem][aria-selected=true]", inside[7][-36:])
    tab.click("[aria-expanded=true]", "celery-task-meta-32")
    tab.wait_gone("[role=treeitem]", inside[7][-36:])
    assert tab.browser.read("document.querySelectorAll('[role=treeitem]').length") == 1 + len(outside)
    tab.click("[aria-expanded] .check")
    tab.click(".selection button", "Delete")
    confirm(tab, "Delete 32 keys", "32 of 32 keys deleted")
    assert live.keys() == outside
