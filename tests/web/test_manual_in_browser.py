"""The built manual in a real browser, on a desktop and a phone: nothing is cut off, or loaded from another host."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from support.web.browse_keys import chromium

pytestmark = pytest.mark.peers

ROOT = Path(__file__).resolve().parents[2]
PAGES = sorted(path.relative_to(ROOT / "docs").as_posix() for path in ROOT.glob("docs/**/*.md"))
MAIN_PAGES = ["recovery.md", "reference/acl.md", "reference/kubernetes.md"]
DESKTOP, PHONE = 1400, 390
# The theme lets a wide table scroll sideways, which counts as cut off.
CUT_OFF_TABLES = """[...document.querySelectorAll('article table')].filter(table =>
  table.getBoundingClientRect().left + table.scrollWidth > table.closest('article').getBoundingClientRect().right + 2
).map(table => table.rows[0].textContent)"""
PAGE_WIDTH = "document.documentElement.scrollWidth"
REMOTE_FILES = """[...document.querySelectorAll('[src], link[href]'), ...performance.getEntriesByType('resource')]
  .map(each => each.src || each.href || each.name).filter(address => address.startsWith('http'))"""


@pytest.fixture(scope="module")
def site(tmp_path_factory, all_cases):
    """The built file of each page. The small size builds only a few pages."""
    pytest.importorskip("zensical")
    root = tmp_path_factory.mktemp("manual")
    pages = PAGES if all_cases else MAIN_PAGES
    shutil.copy(ROOT / "mkdocs.yml", root)
    shutil.copytree(ROOT / "docs", root / "docs", ignore=shutil.ignore_patterns("*.md"))
    for page in pages:
        shutil.copy(ROOT / "docs" / page, root / "docs" / page)
    subprocess.run([sys.executable, "-m", "zensical", "build"], cwd=root, check=True)
    return {page: (root / "build/site" / page).with_suffix(".html") for page in pages}


@pytest.fixture(scope="module")
def browser():
    with chromium() as found:
        found.call("Network.enable")
        found.call("Network.setBlockedURLs", urls=["http://*", "https://*"])
        yield found


@pytest.mark.parametrize("width", [DESKTOP, PHONE])
def test_every_page_fits_the_window_and_needs_no_other_host(site, browser, width):
    browser.look_like(width, 900, "light")
    tables, cut_off, too_wide, remote = 0, [], [], []
    for page, file in site.items():
        browser.open(file)
        tables += browser.read("document.querySelectorAll('article table').length")
        cut_off += [(page, headings) for headings in browser.read(CUT_OFF_TABLES)]
        remote += browser.read(REMOTE_FILES)
        if browser.read(PAGE_WIDTH) > width:
            too_wide.append(page)
    print(f"{len(cut_off)} of {tables} tables are cut off, {len(too_wide)} of {len(site)} pages are too wide")
    assert tables > 0 and (cut_off, too_wide, remote) == ([], [], [])


def test_cells_and_paragraphs_that_do_not_wrap_are_detected(site, browser):
    browser.look_like(DESKTOP, 900, "light")
    browser.open(site["reference/acl.md"])
    assert not browser.read("document.querySelector('article table').hasAttribute('data-stacked')")
    browser.read("document.querySelector('article').style.whiteSpace = 'nowrap'")
    assert browser.read(CUT_OFF_TABLES) and browser.read(PAGE_WIDTH) > DESKTOP


def test_an_acl_rule_in_a_table_is_shown_as_it_must_be_typed(site, browser):
    browser.open(site["reference/acl.md"])
    assert "+config|rewrite" in browser.read("document.querySelector('article').textContent")
