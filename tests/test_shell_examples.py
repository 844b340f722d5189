"""The manual's shell examples work: the `bash` blocks of a page run top to bottom in an empty directory.

Each page has a network and process namespace with nothing but loopback, so it can use the usual ports and leaves no
process behind. Blocks marked `sh` need more, and do not run.

The command `gossamer` usually forks a process that has done the imports (support/forked_python.py).

A page runs on the installation that the manual describes for it: the libraries of all other extras are hidden.

A page may have a script in tests/manual/, for what its reader must not find in a block: the accident from which a
recipe recovers, the reader's variables, and checks of the data. Each part of the script begins with a line
`#> TEXT`, and runs when the page reaches that text. A page without a script gets a server on port 6379.
"""

import os
import re
import shlex
import subprocess
import sys
from contextlib import ExitStack
from functools import cache, partial
from pathlib import Path

import pytest

from support.extras import search_path
from support.forked_python import SERVER, SHELL, TOOLS, forked_python, write_program
from support.network import namespaces
from support.programs import OPTIONAL, require

pytestmark = pytest.mark.processes

ROOT = Path(__file__).resolve().parents[1]
BLOCK = re.compile(r"^```bash\n(.*?)^```$", re.MULTILINE | re.DOTALL)
PAGES = [
    page for page in (ROOT / "README.md", *sorted(ROOT.glob("docs/**/*.md")))
    if BLOCK.search(page.read_text(encoding="utf-8"))
]  # fmt: skip
SCRIPTS = ROOT / "tests/manual"
PART = re.compile(r"^#> (.*)\n((?:(?!#> ).*\n)*)", re.MULTILINE)
# `set -e` overlooks a failure in the middle of `a && b`.
BLOCK_SUCCEEDED = 'test $? = 0 || { echo "failed: the block above"; exit 1; }\n'
ENVIRONMENT = {"PATH": os.environ["PATH"], "LANG": "C.UTF-8"}
USUAL_EXTRAS = "ops"  # as in reference/deployment.md
OTHER_EXTRAS = {
    "ops search hnsw phonetic": "aggregation json modules search search-aids vector-sets",
    "ops testing": "README high-availability sentinel tutorial",
}
GOSSAMER = """#!/bin/sh
{pause}
case $1 in
    serve | sentinel) exec {server} -m gossamer "$@" ;;
    cli) exec {shell} -m gossamer "$@" ;;
    *) exec {tools} -m gossamer "$@" ;;
esac
"""
START_S = 0.15  # of a new interpreter. The pages are not written for commands that follow each other faster.


@pytest.fixture(scope="module")
def run_examples(tmp_path_factory):
    unshare = namespaces.unshare_command()
    if unshare is None:
        pytest.skip("network namespaces are not available here")
    with ExitStack() as templates:
        installed = cache(lambda extras: install(extras, tmp_path_factory.mktemp("bin"), templates))
        yield partial(run_script, unshare, installed)


def install(extras, programs, templates):
    """Writes the commands into the directory `programs`, and returns the environment in which they run."""
    environment = {**ENVIRONMENT, "PYTHONPATH": search_path(programs / "site", extras.split())}
    write_program(programs / "python", [sys.executable])
    write_program(programs / "pytest", [sys.executable, "-m", "pytest"])

    def python_with(*preloaded):
        return templates.enter_context(forked_python(*preloaded, environment=environment))

    server, tools = python_with(SERVER), [sys.executable]
    if server != tools:  # `cluster up` starts its nodes with sys.executable
        for_nodes = write_program(programs / "python-for-nodes", server)
        tools = python_with(TOOLS, f"import sys; sys.executable = {for_nodes!r}")
    (programs / "gossamer").write_text(
        GOSSAMER.format(
            pause="" if server == tools else f"sleep {START_S}",
            server=shlex.join(server), shell=shlex.join(python_with(SHELL)), tools=shlex.join(tools),
        )
    )  # fmt: skip
    (programs / "gossamer").chmod(0o755)
    return {**environment, "PATH": f"{programs}:{os.environ['PATH']}"}


def run_script(unshare, installed, script, directory, extras=USUAL_EXTRAS):
    for name in ("home", "work"):
        (directory / name).mkdir()
    environment = {**installed(extras), "HOME": str(directory / "home")}
    return subprocess.run(
        [*unshare, "bash", "-c", f". {SCRIPTS}/common.sh || exit\n{script}\ntrue"],
        cwd=directory / "work", env=environment, timeout=400,
        stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace",
    )  # fmt: skip


def script_beside(page):
    return SCRIPTS / page.relative_to(ROOT).with_suffix(".sh").as_posix().removeprefix("docs/")


def script_of(page):
    text = page.read_text(encoding="utf-8")
    blocks = [(block.start(), block[1]) for block in BLOCK.finditer(text)]
    script = script_beside(page)
    if not script.exists():
        return "default_server\n" + "".join(block for _, block in blocks)
    steps = [(position, block + BLOCK_SUCCEEDED) for position, block in blocks]
    for place, part in PART.findall(script.read_text(encoding="utf-8")):
        assert place in text, f"{page} no longer has the text {place!r}, which {script} names"
        steps.append((text.index(place), part))
    return f"PAGE={shlex.quote(str(page))}\n" + "".join(step for _, step in sorted(steps))


def case(page):
    """Examples keep the timeouts that users get, which are short for a group."""
    blocks = "".join(BLOCK.findall(page.read_text(encoding="utf-8")))
    has_short_timeout = re.search(r"group-members|down-after-milliseconds|node-timeout", blocks)
    marks = [pytest.mark.timing] if has_short_timeout else []
    return pytest.param(page, id=str(page.relative_to(ROOT)), marks=marks)


@pytest.mark.parametrize("page", [case(page) for page in PAGES])
@pytest.mark.long
def test_every_command_of_a_page_succeeds(run_examples, page, tmp_path):
    script = script_of(page)
    require(*re.findall(rf"(?:^|\|) *({OPTIONAL.replace('.*', '[a-z-]*')}) ", script, re.MULTILINE))
    extras = next((key for key, pages in OTHER_EXTRAS.items() if page.stem in pages.split()), USUAL_EXTRAS)
    done = run_examples(script, tmp_path, extras)
    assert done.returncode == 0, done.stdout[-5000:]


def test_every_script_belongs_to_a_page_with_examples():
    assert set(SCRIPTS.rglob("*.sh")) - set(map(script_beside, PAGES)) == {SCRIPTS / "common.sh"}


def test_a_failing_command_is_noticed(run_examples, tmp_path):
    done = run_examples("gossamer no-such-tool\necho later\n", tmp_path)
    assert done.returncode and "failed: gossamer no-such-tool" in done.stdout and "\nlater" not in done.stdout


def test_wrong_data_is_noticed(run_examples, tmp_path):
    done = run_examples("expect paid echo paid\nexpect paid echo open\n", tmp_path)
    assert done.returncode and "printed 'open', not 'paid'" in done.stdout


def test_the_usual_installation_lacks_the_libraries_of_search(run_examples, tmp_path):
    done = run_examples("default_server\ngossamer cli -e FT._LIST\n", tmp_path)
    assert done.returncode and "install the extra search" in done.stdout
