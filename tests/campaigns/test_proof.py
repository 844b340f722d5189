"""`make proof` and the release step, in a clone whose campaigns do what the test tells them."""

import csv
import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from campaigns import record
from campaigns.catalog import ROOT

pytestmark = [pytest.mark.sources, pytest.mark.processes]

CATALOG = """
from pathlib import Path
from types import SimpleNamespace

ROOT = Path(__file__).resolve().parents[2]

def Campaign(name, slices=1, minutes=1):
    full = [f"{name} {number} {{seed}}" for number in range(slices)]
    return SimpleNamespace(
        purpose=f"Checks {name}", programs={"main": "program"}, small=[], full=full, size=f"{slices} slices",
        minutes=minutes, needs_peers=False, preparation="",
    )

AREAS = {"one": {"suite": Campaign("suite")}, "two": {"disks": Campaign("disks", 3), "wine": Campaign("wine", 2)}}
CAMPAIGNS = PROOF = AREAS["one"] | AREAS["two"]
"""
PROGRAM = """
import os, pathlib, signal, sys, time
from campaigns.not_run import not_run

name, number, seed = sys.argv[1:]
with open("build/ran", "a") as file:
    print(name, number, seed, file=file)
behavior = pathlib.Path(f"build/{name}-{number}")
if behavior.exists():
    exec(behavior.read_text())
"""


class Clone:
    def __init__(self, root):
        self.root = root
        copied = [f"tests/campaigns/{name}.py" for name in ("start", "proof", "record", "not_run")]
        for name in (*copied, "buildtools/release.py"):
            self.write(name, (ROOT / name).read_text())
        self.write("tests/campaigns/catalog.py", CATALOG)
        self.write("tests/program.py", PROGRAM)
        self.write("src/gossamer/__init__.py", '__version__ = "1.0.0"\n')
        self.write("docs/limitations.md", "Before.\n<!-- proof -->\n<!-- /proof -->\nAfter.\n")
        for name in ("docs/proof.csv", "README.md", "pyproject.toml", "build/ran"):
            self.write(name, "")
        self.write(".gitignore", "build/\n__pycache__/\n")
        self.git("init")
        self.commit()

    def write(self, name, text):
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).write_text(text)

    def git(self, *words):
        author = ["-c", "user.name=Test", "-c", "user.email=test@example.org", "-c", "commit.gpgsign=false"]
        return subprocess.check_output(["git", *author, *words], cwd=self.root, text=True).strip()

    def commit(self):
        self.git("add", "--all")
        self.git("commit", "--message", "A change")
        return self.git("rev-parse", "--short=8", "HEAD")

    def edit(self, name, old, new):
        self.write(name, (self.root / name).read_text().replace(old, new))
        return self.commit()

    def python(self, module, *words):
        environment = {**os.environ, "PYTHONPATH": "tests"}
        command = [sys.executable, "-m", module, *words]
        done = subprocess.run(command, cwd=self.root, env=environment, capture_output=True, text=True)
        return done.returncode, done.stdout + done.stderr

    def proof(self, *words):
        """The exit status, and the slices that ran."""
        self.write("build/ran", "")
        status, self.output = self.python("campaigns.proof", *words)
        return status, (self.root / "build/ran").read_text().splitlines()

    def release(self, version="1.0.0"):
        status, output = self.python("buildtools.release", "https://example.org", f"v{version}")
        self.git("checkout", "README.md", "pyproject.toml")
        return status, output

    def rows(self):
        with (self.root / "docs/proof.csv").open() as file:
            return {row["campaign"]: row for row in csv.DictReader(file)}

    def page(self):
        return (self.root / "docs/limitations.md").read_text()


@pytest.fixture
def clone(tmp_path):
    if not shutil.which("git"):
        pytest.skip("git is not installed")
    return Clone(tmp_path)


def without_seeds(ran):
    return [line.rpartition(" ")[0] for line in ran]


def test_a_release_needs_every_campaign_and_none_runs_twice(clone):
    status, output = clone.release()
    assert status != 0 and "disks: not started" in output
    status, ran = clone.proof("--only", "two")
    assert (status, without_seeds(ran)) == (0, ["disks 0", "disks 1", "disks 2", "wine 0", "wine 1"])
    assert len({line.split()[2] for line in ran[:3]}) == 3
    assert "suite: not started" in clone.release()[1]
    status, ran = clone.proof()
    assert (status, without_seeds(ran)) == (0, ["suite 0"])
    assert clone.release()[0] == 0
    commit = clone.git("rev-parse", "--short=8", "HEAD")
    assert f"| `disks` | Checks disks | 3 slices | passed | {commit} |" in clone.page()
    assert re.fullmatch(r"(?s)Before.*3 of 3 campaigns have passed.*After.\n", clone.page())


def test_a_failure_is_stored_with_its_replay_and_stays_until_its_seed_passes(clone):
    clone.write("build/disks-1", "sys.exit(1)")
    status, ran = clone.proof()
    assert (status, without_seeds(ran)) == (1, ["suite 0", "disks 0", "disks 1", "wine 0", "wine 1"])
    row = clone.rows()["disks"]
    assert (row["result"], row["note"]) == ("failed", f'make campaign NAME=disks ARGS="{ran[2]}"')
    arguments = shlex.split(shlex.split(row["note"])[-1].removeprefix("ARGS="))
    assert clone.python("campaigns.start", "disks", *arguments)[0] == 1
    assert row["note"] in clone.release()[1]
    clone.write("build/disks-1", "")
    assert clone.proof() == (1, [])
    fix = clone.edit("src/gossamer/__init__.py", "\n", "\nfixed = True\n")
    status, again = clone.proof("--again", "--only", "disks")
    assert (status, again[:2], len(again)) == (0, ran[1:3], 3)
    assert (clone.rows()["disks"]["result"], clone.rows()["disks"]["commit"]) == ("passed", fix)
    assert "suite: the source has changed" in clone.release()[1]
    assert clone.proof("--again", "--only", "suite")[1] != ran[:1]  # what has passed gets a new seed
    assert clone.release()[0] == 0


def test_a_skip_is_not_run_with_its_reason_and_is_tried_again(clone):
    clone.write("build/wine-0", "not_run('wine is not installed')")
    assert clone.proof()[0] == 1
    assert "2 of 3 campaigns have passed (1 not run)" in clone.page()
    assert "| not run: wine is not installed |" in clone.page()
    assert clone.release()[0] == 0
    clone.write("build/wine-0", "")
    status, ran = clone.proof()
    assert (status, without_seeds(ran), clone.rows()["wine"]["note"]) == (0, ["wine 0"], "")


@pytest.mark.parametrize("source_changes", [False, True])
def test_a_skip_does_not_replace_a_failure(clone, source_changes):
    clone.write("build/wine-1", "sys.exit(1)")
    clone.proof("--only", "wine")
    failure = clone.rows()["wine"]["note"]
    if source_changes:
        clone.edit("src/gossamer/__init__.py", "\n", "\nchanged = True\n")
    clone.write("build/wine-1", "not_run('wine is not installed')")
    assert clone.proof("--again", "--only", "wine")[0] == 1
    assert f"wine: failed: {failure}" in clone.release()[1]


def test_a_preparation_that_fails_is_a_failure(clone):
    clone.edit("tests/campaigns/catalog.py", 'preparation=""', 'preparation="false"')
    assert clone.proof("--only", "wine") == (1, [])
    assert clone.rows()["wine"]["result"] == "failed"


def test_a_slice_that_does_not_end_fails_and_its_processes_are_ended(clone):
    clone.edit("tests/campaigns/catalog.py", 'Campaign("suite")', 'Campaign("suite", minutes=0.02)')
    os.mkfifo(clone.root / "build/held")
    held = os.open(clone.root / "build/held", os.O_RDONLY | os.O_NONBLOCK)
    stubborn_child = "os.fork() or signal.signal(signal.SIGINT, signal.SIG_IGN)"
    clone.write("build/suite-0", f"held = open('build/held', 'w'); {stubborn_child}; time.sleep(600)")
    assert clone.proof("--only", "suite")[0] == 1
    assert clone.rows()["suite"]["result"] == "failed" and "did not end" in clone.rows()["suite"]["note"]
    os.set_blocking(held, True)
    assert os.read(held, 1) == b""  # it has no writer left
    os.close(held)


def test_an_interrupted_proof_resumes_at_its_slice_unless_the_source_has_changed(clone):
    proof_id = "int(pathlib.Path(f'/proc/{os.getppid()}/stat').read_text().split()[3])"
    if not Path("/proc/self/stat").exists():
        pytest.skip("the campaign finds the proof's process through /proc")
    interruption = f"os.kill({proof_id}, signal.SIGTERM); time.sleep(600)"
    clean_up = "time.sleep(0.5); pathlib.Path('build/cleaned').touch()"
    clone.write("build/disks-1", f"try: {interruption}\nfinally: {clean_up}")
    status, first = clone.proof("--only", "disks")
    assert (clone.root / "build/cleaned").exists()
    assert status != 0 and "unfinished: 1 of 3 slices have passed" in clone.page()
    assert "disks: unfinished" in clone.release()[1]
    clone.edit("README.md", "", "Not the source.")
    assert clone.proof("--only", "disks")[1] == first[1:]
    clone.edit("src/gossamer/__init__.py", "\n", "\nchanged = True\n")
    assert clone.proof("--only", "disks")[1] == first


def test_no_slice_starts_that_would_end_after_the_time_limit(clone):
    clone.edit("tests/campaigns/catalog.py", 'Campaign("disks", 3)', 'Campaign("disks", 3, minutes=30)')
    status, ran = clone.proof("--minutes", "20")
    assert (status, without_seeds(ran)) == (1, ["suite 0", "wine 0", "wine 1"])


def test_rows_of_another_release_or_size_do_not_count(clone):
    assert clone.proof()[0] == 0
    clone.edit("tests/campaigns/catalog.py", 'Campaign("wine", 2)', 'Campaign("wine", 1)')
    assert "wine: not started" in clone.release()[1]
    clone.edit("src/gossamer/__init__.py", "1.0.0", "1.1.0")
    assert clone.proof("--minutes", "0") == (1, [])
    assert clone.rows() == {} and "For Gossamer 1.1.0, 0 of 3 campaigns" in clone.page()


def test_no_result_is_recorded_for_files_that_no_commit_has(clone):
    clone.write("build/suite-0", "pathlib.Path('src/gossamer/new.py').touch()")
    assert clone.proof()[0] == 1
    assert clone.rows() == {} and "src/gossamer/new.py" in clone.output
    assert clone.proof() == (1, [])


def test_the_manual_shows_the_record():
    (shown,) = record.SECTION.findall((ROOT / record.PAGE).read_text(encoding="utf-8"))
    assert shown == record.section(record.read(), record.release_of(ROOT)), "run `make proof MINUTES=0`"
