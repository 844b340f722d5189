"""The report's page in a real browser: click a prefix, sort a table, read the number; names of keys do nothing."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from gossamer.cli.main import main
from rdb.framing import frame, text
from support.web.browser import Browser, BrowserAbsent

pytestmark = pytest.mark.peers

SCRIPT = b"<img src=x onerror=document.title='bad'><script>document.title='bad'</script>"


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    try:
        with Browser() as found:
            yield found
    except BrowserAbsent as absent:
        pytest.skip(str(absent))


@pytest.fixture
def page(tmp_path: Path) -> Path:
    names = [b"user:%d:name" % n for n in range(30)] + [b"user:%d:cart" % n for n in range(10)]
    names += [b"job:%d" % n for n in range(5)] + [SCRIPT + b":1", SCRIPT]
    values = [b"x" * (60 if name.endswith(b"cart") else 10) for name in names]
    body = b"".join(b"\x00" + text(n) + text(v) for n, v in zip(names, values, strict=True) if len(n) < 64)
    body += b"".join(b"\x00\x40" + text(n) + text(b"x") for n in names if len(n) >= 64)
    (tmp_path / "dump.rdb").write_bytes(frame(body))
    made = tmp_path / "page.html"
    assert main(["rdb", "--html", str(made), str(tmp_path / "dump.rdb")]) == 0
    return made


def column(browser: Browser, place: str, number: int) -> list[str]:
    found = browser.read(
        f"[...document.querySelectorAll('#{place} tbody tr')].map(r => r.cells[{number}].textContent)"
    )
    assert isinstance(found, list)
    return found


def test_a_click_on_a_prefix_goes_into_it_and_back(browser: Browser, page: Path) -> None:
    browser.open(page)
    assert column(browser, "prefixes", 0)[:2] == ["user:", "job:"] or "user:" in column(
        browser, "prefixes", 0
    )
    browser.click("[...document.querySelectorAll('.tile')].find(t => t.textContent.startsWith('user:'))")
    assert column(browser, "prefixes", 0) == ["user:*:"]
    assert column(browser, "prefixes", 1) == ["40"]
    browser.click("document.querySelector('#path button')")
    assert "job:" in column(browser, "prefixes", 0)


def test_a_click_on_a_title_sorts_and_another_reverses_the_order(browser: Browser, page: Path) -> None:
    browser.open(page)
    title = (
        "[...document.querySelectorAll('#prefixes th button')].find(b => b.textContent.startsWith('keys'))"
    )
    browser.click(title)
    down = column(browser, "prefixes", 1)
    assert down[0] == "40" and down == sorted(down, key=int, reverse=True)
    browser.click(title)
    assert column(browser, "prefixes", 1) == down[::-1]


def test_a_name_that_is_markup_stays_a_name(browser: Browser, page: Path) -> None:
    browser.open(page)
    assert SCRIPT.decode() in column(browser, "largest", 0)
    assert browser.read("document.title") == "What fills the memory"
    assert browser.read("document.images.length") == 0
    assert browser.messages == []


def test_keys_without_a_prefix_have_a_tile(browser: Browser, page: Path) -> None:
    browser.open(page)
    assert browser.read(
        "[...document.querySelectorAll('.tile')].some(t => t.title.startsWith('(no prefix)'))"
    )
    assert sum(map(int, column(browser, "prefixes", 1))) == 47
