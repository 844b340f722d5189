"""No campaign is left out of the table, and its full size and its former make target are still valid.

The stage `campaigns` of `.ci/run` runs the small sizes.
"""

import os
import re
import shlex
import shutil
import subprocess
import sys

import pytest

from campaigns.catalog import AREAS, CAMPAIGNS, ROOT
from campaigns.start import check_arguments, command_of, slices_of

pytestmark = pytest.mark.sources

needs_make = pytest.mark.skipif(not shutil.which("make"), reason="needs make")


def test_every_program_is_in_a_campaign():
    places = (
        "fuzz/*.py",
        "campaigns/*.py",
        "campaigns/*/run.py",
        "sim/*/*.py",
        "bench/*.py",
        "*/__main__.py",
        "bench/*/__main__.py",
    )
    programs = {
        ".".join(path.relative_to(ROOT / "tests").with_suffix("").parts).removesuffix(".__main__")
        for place in places
        for path in (ROOT / "tests").glob(place)
        if re.search(r"(?m)^if __name__", path.read_text(encoding="utf-8"))
    }
    listed = {word for each in CAMPAIGNS.values() for text in each.programs.values() for word in text.split()}
    runners = {"campaigns.start", "campaigns.proof", "campaigns.parse_only"}
    assert programs - listed - runners == {"sim.quorum.traces"}  # which only writes the expected traces


def test_an_area_and_a_campaign_never_have_the_same_name():
    assert len(CAMPAIGNS) == sum(map(len, AREAS.values()))
    assert not AREAS.keys() & CAMPAIGNS.keys()


def test_every_slice_can_be_replayed_between_double_quotes():
    slices = [
        text for each in CAMPAIGNS.values() for size in ("small", "full") for text in slices_of(each, size, 0)
    ]
    assert [text for text in slices if re.search(r'["$`\\!{}#]', text)] == []


def test_each_slice_has_seeds_of_its_own():
    toolbox = slices_of(CAMPAIGNS["toolbox"], "full", 700_000)
    assert toolbox[:2] == ["--seeds 700000-700099", "--seeds 800000-800099"]


def test_arguments_may_begin_with_variables_and_a_programs_name():
    words, environment = command_of(CAMPAIGNS["fuzz"], ["A_B=1", "json", "--seed", "3"])
    assert (words[1:], environment["A_B"]) == (["-m", "fuzz.json_fuzz", "--seed", "3"], "1")
    assert command_of(CAMPAIGNS["fuzz"], ["--seed", "3"]).words[2] == "fuzz.parser_fuzz"
    assert command_of(CAMPAIGNS["asan"], ["SEED=3", "-k", "a b"]).words == [
        "make",
        "asan",
        "SEED=3",
        "ARGS=-k 'a b'",
    ]


@pytest.mark.processes
@needs_make
@pytest.mark.parametrize("name", [name for name, campaign in CAMPAIGNS.items() if campaign.small])
def test_the_program_accepts_the_arguments_of_the_full_size(name):
    """For a campaign without a small size, this is what the stage does."""
    campaign = CAMPAIGNS[name]
    one_of_each = dict(zip(campaign.full, slices_of(campaign, "full", 1), strict=True))
    assert check_arguments(campaign, list(one_of_each.values())) == 0


@pytest.mark.processes
@needs_make
def test_wrong_arguments_and_a_missing_target_are_detected():
    assert check_arguments(CAMPAIGNS["chaos"], ["--no-such-flag"]) == 1
    assert check_arguments(CAMPAIGNS["chaos"], ["--help"]) == 1
    assert check_arguments(CAMPAIGNS["asan"]._replace(programs={"main": "make no-such-target"}), [""]) == 1


@pytest.fixture
def make(tmp_path):
    """Runs the real Makefile, but its Python only prints its arguments, and nothing is installed."""
    (tmp_path / "python").write_text(
        f"#!{sys.executable} -IS\nimport shlex, sys\nprint(shlex.join(sys.argv[1:]))\n"
    )
    done = " ".join(
        f"-o {each}"
        for each in ("setup", ".venv/.stamps/venv", ".venv/.stamps/test-tools", ".venv/.stamps/dist-tools")
    )
    (tmp_path / "make").write_text(
        f'#!/bin/sh\nexec {shutil.which("make")} {done} BIN={tmp_path} MAKE="$0" "$@"\n'
    )
    for name in ("python", "make"):
        (tmp_path / name).chmod(0o755)

    def run(*words):
        environment = {"PATH": os.environ["PATH"], "NAME": "my-computer"}
        output = subprocess.check_output([tmp_path / "make", *words], cwd=ROOT, env=environment, text=True)
        return [line.removeprefix("-m campaigns.start ") for line in output.splitlines()]

    return run


@pytest.mark.processes
@needs_make
def test_make_passes_on_the_name_the_size_the_seed_and_the_arguments(make):
    assert make("campaign", "NAME=chaos") == ["chaos"]
    assert make("campaign", "NAME=chaos", "SIZE=small", "SEED=7") == ["--size small --seed 7 chaos"]
    assert make("campaign", "NAME=partitions", "ARGS=--fault 'long pause'") == [
        "partitions --fault 'long pause'"
    ]
    assert make("proof", "MINUTES=5", "ARGS=--again") == ["-m campaigns.proof --minutes 5 --again"]


@pytest.mark.processes
@needs_make
def test_former_names_and_variables_keep_their_meaning(make):
    assert make("campaign", "NAME=kill", "CYCLES=3") == ["--once kill server --cycles 3"]
    assert make("campaign", "NAME=packets", "ARGS=--seed 1") == [
        "--once fuzz packets --inputs 1000000 --seed 1"
    ]
    assert make("campaign", "NAME=dist", "ARGS=--plain") == ["-m buildtools.dist --plain"]
    for words in ((), ("NAME=campaign",)):
        (line,) = make("campaign", *words, "ARGS=-k zsets")
        assert re.fullmatch("-m pytest .* tests/conformance .* -k zsets", line)


@pytest.mark.processes
@needs_make
def test_every_former_target_gives_its_program_arguments_that_it_accepts(make):
    text = (ROOT / "tools/former-targets.mk").read_text(encoding="utf-8").replace("\\\n", " ")
    targets = " ".join(re.findall(r"(?m)^(?:MERGED|KEPT) := (.*)", text)).split()
    lines = make(*targets)
    assert len(lines) >= len(targets) > 40
    for line in lines:
        _, name, *arguments = shlex.split(line)
        if arguments and arguments != ["command-page"]:  # which takes none, and has no parser
            assert check_arguments(CAMPAIGNS[name], [shlex.join(arguments)]) == 0, line
        else:
            assert name in CAMPAIGNS
