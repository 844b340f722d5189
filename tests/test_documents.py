"""The documents agree with the code: the tests and files that they name exist, and their lists are complete."""

import ast
import doctest
import re
from pathlib import Path

import pytest

from gossamer import __version__
from gossamer.cli.tools import all_subcommands
from gossamer.config.directives import DIRECTIVES

pytestmark = pytest.mark.sources

ROOT = Path(__file__).resolve().parent.parent
FOLDERS = ["src", "tests", *[path.name for path in (ROOT / "src" / "gossamer").iterdir() if path.is_dir()]]
CITED = re.compile(r"`(tests/[\w/]+\.py)(?:::(\w+))?`")
# A file in a folder of the package or of the tests. The history may name what is gone.
PATHS = re.compile(rf"(?<![\w./-])((?:{'|'.join(FOLDERS)})/[a-z0-9_/]+\.(?:py|lua|json))\b")
SOURCES = sorted([*ROOT.glob("src/gossamer/**/*.py")])
DOCUMENTS = sorted([*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md")])
MANUAL = {
    path.name: path.read_text(encoding="utf-8")
    for path in (*ROOT.glob("docs/*.md"), *ROOT.glob("docs/reference/*.md"))
}

SHOWN = re.compile(r"^```python\n(>>> .*?)^```$", re.MULTILINE | re.DOTALL)


def names_in(path: Path) -> set[str]:
    tree = ast.parse(path.read_text(encoding="utf-8"))
    return {node.name for node in tree.body if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)}


def missing(text: str) -> list[str]:
    found = []
    for path, name in CITED.findall(text):
        file = ROOT / path
        if not file.is_file():
            found.append(path)
        elif name and name not in names_in(file):
            found.append(f"{path}::{name}")
    return found


def missing_paths(text: str) -> list[str]:
    """The project files that a text names and that do not exist: by their path in the repository or in the
    package.
    """
    places = (ROOT, ROOT / "src" / "gossamer", ROOT / "tests")
    return [path for path in PATHS.findall(text) if not any((place / path).exists() for place in places)]


@pytest.mark.slow
def test_every_file_that_a_document_or_a_source_names_is_there() -> None:
    found = {str(path): missing_paths(path.read_text(encoding="utf-8")) for path in [*DOCUMENTS, *SOURCES]}
    assert {path: gone for path, gone in found.items() if gone} == {}


def test_a_file_that_is_gone_is_detected() -> None:
    assert missing_paths("`engine/engine.py`, server/gone.py, tests/gone/test_it.py") == [
        "server/gone.py",
        "tests/gone/test_it.py",
    ]


@pytest.mark.parametrize("document", DOCUMENTS, ids=lambda path: path.name)
def test_every_test_that_a_document_names_exists(document: Path) -> None:
    assert missing(document.read_text(encoding="utf-8")) == []


def test_a_test_that_does_not_exist_is_detected() -> None:
    here = "tests/test_documents.py"
    assert missing(f"`{here}::missing` `{here}`") == []
    assert missing(f"`{here}::nothing` `tests/absent.py::name`") == [f"{here}::nothing", "tests/absent.py"]


def test_a_server_runs_in_a_process_in_the_lines_that_the_architecture_shows() -> None:
    (shown,) = SHOWN.findall((ROOT / "ARCHITECTURE.md").read_text(encoding="utf-8"))
    example = doctest.DocTestParser().get_doctest(shown, {}, "ARCHITECTURE.md", None, 0)
    wrong: list[str] = []
    doctest.DocTestRunner().run(example, out=wrong.append)
    assert wrong == []


def mentions(text: str, word: str) -> bool:
    word = re.escape(word)  # a pattern that begins with text is fast
    return re.search(rf"{word}(?<![\w-]{word})(?![\w-])", text) is not None


def undocumented_flags(name: str, pages: list[str]) -> list[str]:
    """The flags of a subcommand that no page about its tool has. None if a page points to the tool's `--help`."""
    tool = name.split()[0]
    text = "\n".join(page for page in pages if mentions(page, f"gossamer {tool}"))
    text += MANUAL["connecting.md"]  # what all tools have in common
    if re.search(rf"gossamer {tool}( [\w-]+)? --help", text):
        return []
    options = [option for option in all_subcommands()[name].own_options() if not option.is_positional]
    return [option.name for option in options if not any(mentions(text, flag) for flag in option.flags)]


@pytest.mark.slow
def test_every_flag_is_in_the_manual_or_the_manual_points_to_the_help() -> None:
    found = {name: undocumented_flags(name, list(MANUAL.values())) for name in all_subcommands()}
    assert {name: flags for name, flags in found.items() if flags} == {}


def test_an_undocumented_flag_is_detected() -> None:
    pages = ["`gossamer config diff --all-databases --json`", "`gossamer keys --all`"]
    assert undocumented_flags("config diff", pages) == ["--all"]
    assert undocumented_flags("config diff", [*pages, "See `gossamer config diff --help`."]) == []


@pytest.mark.parametrize("name", ["compat", "durability", "log-format", "log-timestamp-format"])
def test_the_manual_lists_the_values_of_a_directive(name: str) -> None:
    (directive,) = [each for each in DIRECTIVES if each.name == name]
    (row,) = [line for line in MANUAL["configuration.md"].splitlines() if line.startswith(f"| `{name}` |")]
    assert [value for value, _ in directive.choices if f"`{value.decode()}`" not in row] == []


# Every release of Gossamer has the form 0.N.0. Without the last number, only a word before it tells it from a figure.
RELEASE = re.compile(
    r"(?<![\w.])0\.\d+\.0(?!\.?\d)|\b(?:Gossamer|[Rr]eleases?|[Vv]ersions?)\s+0\.\d+(?!\.?\d)"
)
HISTORY = {"CHANGELOG.md", "docs/upgrade-notes.md", "docs/stability.md"}
MEASURED_WITH = re.compile(r"^\d{4}-\d\d-\d\d; Gossamer [\d.]+(?:;| \()", re.MULTILINE)


def earlier_releases(page, text):
    if page == "docs/benchmarks.md":
        text = MEASURED_WITH.sub("", text)
    return [name for name in RELEASE.findall(text) if name != __version__]


def test_only_the_upgrade_notes_describe_earlier_releases():
    pages = {path.relative_to(ROOT).as_posix(): path for path in [*DOCUMENTS, *ROOT.glob("deploy/**/*.md")]}
    found = {page: earlier_releases(page, pages[page].read_text("utf-8")) for page in pages.keys() - HISTORY}
    assert {page: names for page, names in found.items() if names} == {}


def test_an_earlier_release_is_told_from_other_numbers():
    others = f"0.5 ms, 10.0.0.0/8, 0.0.0.0, redisvl 0.30, Redis 8.8.0, gossamer:{__version__}. "
    assert earlier_releases("a.md", others + "In 0.4.0. Release\n0.3 did.") == ["0.4.0", "Release\n0.3"]


def links_in(page: str) -> set[str]:
    return set(re.findall(r"\]\(([^)]+)\)", (ROOT / page).read_text(encoding="utf-8")))


def test_the_readme_leads_to_recovery_and_to_the_manual() -> None:
    files = {link.partition("#")[0] for link in links_in("README.md")}
    assert {"docs/recovery.md", "docs/index.md"} <= files
    assert [file for file in files if not (ROOT / file).exists()] == []


def test_the_first_page_of_the_manual_links_to_every_guide_and_to_the_recovery_from_a_flush() -> None:
    guides = {f"guides/{path.name}" for path in ROOT.glob("docs/guides/*.md")}
    assert guides and guides | {"recovery.md#keys-were-flushed-or-deleted"} <= links_in("docs/index.md")


def test_the_navigation_of_the_site_lists_every_page() -> None:
    listed = re.findall(r"(?m): (\S+\.md)$", (ROOT / "mkdocs.yml").read_text(encoding="utf-8"))
    assert {ROOT / "docs" / page for page in listed} == set(ROOT.glob("docs/**/*.md"))
