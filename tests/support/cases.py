"""A pytest plugin for the cases that repeat one check: on each release, or for each mutant, seed or value of a list.

`--size small`, the default, runs every test function, and leaves out these cases:

- one for an older release, if the same case also runs on a current release of that product;
- all but N of a function that is marked `sample(N)`. The choice is the same in every run.

A test that repeats its check in a loop takes the fixture `all_cases`, and shortens the loop if that is false.

Invariant: the size chooses only how many cases, seeds and rounds run, on how much data. variables.py says how they run.
"""

from __future__ import annotations

import argparse
import re
from collections import defaultdict
from collections.abc import Iterable, Sequence

import pytest

from support.variables import SEED

# In a case's name, an emulated release (`redis:7.0`) or a real server's program (`redis-server`, `valkey-server-9`).
RELEASE = re.compile(r"(?<![a-z])(redis|valkey)(?::\d+\.\d+|-server(?:-\d+\.\d+|(?<=valkey-server)-9)?)")
# The default mode, and the newest releases that tools/install-peers has.
CURRENT = {"redis:7.2", "redis-server-7.2", "redis:8.8", "redis-server-8.8", "valkey:9.1", "valkey-server-9"}
# No real server is installed for these, so they repeat no comparison.
NEWER = {"redis:8.10", "redis:8.12"}
REQUIRED = {*CURRENT, "gossamer"}
GOLDEN_RATIO = 0.618034  # its multiples are spread evenly over any list, and follow no period of the list


def releases_in(name: str) -> set[str]:
    return {found[0] for found in RELEASE.finditer(name.partition("[")[2])}


def repeats(names: Iterable[str]) -> set[str]:
    """Those of the tests' names that repeat a case on an older release."""
    older, covered = {}, set()
    for name in names:
        function, _, case = name.partition("[")
        releases = releases_in(name)
        without_releases = (function, RELEASE.sub(r"\1", case))
        if releases <= CURRENT:
            covered.add(without_releases)
        elif not releases & NEWER:
            older[name] = without_releases
    return {name for name, case in older.items() if case in covered}


def sample(cases: Sequence[set[str]], count: int) -> list[int]:
    """The positions of `count` cases that together have as many values as possible. A case is the set of its values.

    More are chosen if Gossamer or a current release would otherwise be missing.
    """
    left = sorted(range(len(cases)), key=lambda position: position * GOLDEN_RATIO % 1)
    missing, chosen = set().union(*cases), []

    def gain(position: int) -> tuple[int, int]:
        new = cases[position] & missing
        return len(new & REQUIRED), len(new)

    while left and (len(chosen) < count or missing & REQUIRED):
        chosen.append(max(left, key=gain))
        left.remove(chosen[-1])
        missing -= cases[chosen[-1]]
    return chosen


def values_of(item: pytest.Function) -> set[str]:
    values = {f"{name}={value!r}" for name, value in item.callspec.params.items() if is_plain(value)}
    return values | releases_in(item.name) | set(re.findall("gossamer", item.callspec.id))


def is_plain(value: object) -> bool:
    """The text of other values may be very long, or differ between runs."""
    return isinstance(value, str | int | None)


def outside_samples(items: Iterable[pytest.Item]) -> set[str]:
    """The names of the cases that the marker `sample` leaves out."""
    functions = defaultdict(list)
    for item in items:
        if item.get_closest_marker("sample"):
            if not hasattr(item, "callspec"):
                raise pytest.UsageError(f"{item.nodeid} is marked `sample`, but has no parameters")
            functions[item.nodeid.partition("[")[0]].append(item)
    left_out = set()
    for cases in functions.values():
        (count,) = cases[0].get_closest_marker("sample").args
        chosen = sample([values_of(item) for item in cases], count)
        left_out.update(item.nodeid for position, item in enumerate(cases) if position not in chosen)
    return left_out


class SetSize(argparse.Action):
    """`--cases`, the former name of `--size`."""

    def __call__(self, parser, namespace, values, option_string=None) -> None:
        namespace.size = "full" if values == "all" else "small"


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--size", choices=("small", "full"), default="small", help="see tests/support/cases.py")
    parser.addoption("--cases", choices=("main", "all"), action=SetSize, help=argparse.SUPPRESS)


class Size:
    """For what a file chooses while it is imported, when it has no fixture."""

    is_full = False


def pytest_configure(config: pytest.Config) -> None:
    Size.is_full = is_full_size(config)


def seeds(small: int, full: int) -> range:
    """So many seeds at each size, from the run's own seed on."""
    return range(SEED, SEED + (full if Size.is_full else small))


def is_full_size(config: pytest.Config) -> bool:
    return config.getoption("size") == "full"


@pytest.fixture(scope="session")
def all_cases(pytestconfig: pytest.Config) -> bool:
    return is_full_size(pytestconfig)


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]):
    result = yield  # after the tier is chosen, so that the cases which stay are in this run
    if not is_full_size(config):
        left_out = repeats(item.nodeid for item in items)
        left_out |= outside_samples(item for item in items if item.nodeid not in left_out)
        config.hook.pytest_deselected(items=[item for item in items if item.nodeid in left_out])
        items[:] = [item for item in items if item.nodeid not in left_out]
    return result
