"""Rules and kinds are declared once, where they stand, and everything else follows from that."""

import ast
import importlib
import re
import sys
from collections import Counter
from pathlib import Path
from unittest import mock

import pytest

from gossamer.ops import diagnosis
from gossamer.ops.diagnosis import evaluator, registry, rules
from gossamer.ops.diagnosis.recovery import absent_primary, situation
from gossamer.ops.diagnosis.registry import KINDS, RETIRED_KINDS, RULES
from support.tools import finding_page

ROOT = Path(__file__).resolve().parents[3]
SOURCES = sorted(Path(diagnosis.__file__).parent.rglob("*.py"))


def calls_in(path):
    return [node for node in ast.walk(ast.parse(path.read_text("utf-8"))) if isinstance(node, ast.Call)]


def test_each_kind_is_declared_once():
    declared = [
        call.args[0].value for path in SOURCES for call in calls_in(path) if ast.unparse(call.func) == "Kind"
    ]
    assert [name for name, count in Counter(declared).items() if count > 1] == []
    assert sorted(declared) == KINDS and set(KINDS).isdisjoint(RETIRED_KINDS)


def test_every_kind_of_the_last_release_is_declared_or_retired():
    released = (ROOT / "tests/data/released/finding-kinds-0.8.0.txt").read_text().split()
    assert len(released) > 100 and set(released) - {*KINDS, *RETIRED_KINDS} == set()


def test_no_kind_is_compared_with_a_text():
    """The type check rejects a text that is passed as a kind, but not one that is compared with a kind."""
    topologies = {"single", "replication", "sentinel", "cluster"}  # a system has a `kind` too
    compared = {
        node.value
        for path in [*SOURCES, *Path(diagnosis.__file__).parent.with_name("doctor").glob("*.py")]
        for comparison in ast.walk(ast.parse(path.read_text("utf-8")))
        if isinstance(comparison, ast.Compare) and ast.unparse(comparison.left).endswith(".kind")
        for node in ast.walk(comparison)
        if isinstance(node, ast.Constant) and isinstance(node.value, str)
    }
    assert compared == topologies


def test_the_planner_and_the_consequences_name_kinds_by_value():
    named = [*absent_primary.NO_AUTOMATIC_FAILOVER, *situation.UNLINKED]
    named += [replaced for kind in KINDS for replaced in kind.replaces]
    assert {type(kind) for kind in named} == {type(KINDS[0])}


def test_nothing_edits_the_words_of_a_finding_or_a_step():
    edits = [
        f"{path.name}:{call.lineno}"
        for package in ("diagnosis", "doctor", "screens")
        for path in Path(diagnosis.__file__).parent.with_name(package).rglob("*.py")
        for call in calls_in(path)
        if ast.unparse(call.func) == "replace"
        and {keyword.arg for keyword in call.keywords} & {"kind", "text", "why", "who", "loses"}
    ]
    assert edits == []


def test_the_manual_has_the_list_of_kinds():
    assert finding_page.PAGE.read_text(encoding="utf-8") == finding_page.page(), finding_page.__doc__


@pytest.fixture
def with_new_file(tmp_path):
    """Adds a source file to the package of rules, and has the evaluator use what the registry finds then."""

    def add(name, source):
        (tmp_path / f"{name}.py").write_text(source)
        importlib.invalidate_caches()
        return mock.patch.object(evaluator, "RULES", registry.rules_among(registry.declared_values()))

    with mock.patch.object(rules, "__path__", [*rules.__path__, str(tmp_path)]), mock.patch.dict(sys.modules):
        yield add


def test_the_rule_that_contributing_shows_needs_one_file_and_passes_its_test(with_new_file):
    section = (ROOT / "CONTRIBUTING.md").read_text("utf-8").split("## Adding a rule")[1].split("\n## ")[0]
    source, test = re.findall(r"(?ms)^```python\n(.*?)^```", section)
    exec(test, names := {})
    (check,) = [function for name, function in names.items() if name.startswith("test_")]
    with pytest.raises((AssertionError, KeyError)):
        check()
    with with_new_file("idle_databases", source):
        assert len(evaluator.RULES) == len(RULES) + 1
        check()
