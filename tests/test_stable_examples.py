"""The examples of the manual, the help and deploy/ read only the output that docs/stability.md calls stable."""

import re
from pathlib import Path

import pytest

from gossamer.cli.tools import all_subcommands

ROOT = Path(__file__).parents[1]
PHRASES = re.findall(r"^\| `([a-z ]+)` \| `.*\|.*\|$", (ROOT / "docs/stability.md").read_text("utf-8"), re.M)
FILTER = r"\b(?:grep|awk|sed|cut|head|tail|wc|read|jq)\b"
PIPED = re.compile(rf"\bgossamer ([^`\n]*?)(?<!\|)\| *({FILTER}.*)")
LOG_SEARCH = re.compile(r"\b(?:grep|awk|sed) (?:-\w+ )*([^;|`\n]+?) \S+\.log\b")
CLI_REPORTS = re.compile(r"2>&1|--(?:\w+keys|keystats|stat|latency|pipe|cluster)\b")


def is_stable(arguments, reader):
    if arguments.startswith("cli "):
        return not CLI_REPORTS.search(arguments)
    if arguments.startswith("--version"):
        return "compiled:" in reader
    return reader.startswith("jq") if "--json" in arguments else bool(re.search("--metrics|--csv", arguments))


def unstable_uses(text):
    text = text.replace("\\\n", " ")
    piped = [each[0] for each in PIPED.finditer(text) if not is_stable(*each.groups())]
    return piped + [each[0] for each in LOG_SEARCH.finditer(text) if each[1].strip("'\"") not in PHRASES]


def test_no_example_reads_a_sentence():
    patterns = ("README.md", "docs/**/*.md", "deploy/**/*", "src/gossamer/cli/help/texts/*")
    paths = [path for pattern in patterns for path in ROOT.glob(pattern) if path.is_file()]
    texts = {str(path): path.read_text("utf-8", "replace") for path in paths}
    texts |= {name: "\n".join(each.examples) for name, each in all_subcommands().items()}
    assert [(place, use) for place, text in texts.items() for use in unstable_uses(text)] == []


@pytest.mark.parametrize(
    "line",
    [
        "gossamer keys count HOST '*' | grep '1 key matches'",
        "(gossamer config diff HOST || test $? = 3) | grep user:reports",
        "gossamer doctor HOST --json \\\n | grep 'is down'",
        "gossamer cli set a 1 2>&1 | grep 'read-only target'",
        "until grep -q 'has begun' copy.log; do sleep 1; done",
    ],
)
def test_an_example_that_reads_a_sentence_is_noticed(line):
    assert unstable_uses(line)
