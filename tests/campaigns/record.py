"""The record of the current release's proof, docs/proof.csv, and the section of the manual that is generated from it.

It has one row for each campaign of the proof that has begun. Rows of another release, or of another size than the
catalog's, are dropped when it is read. This module needs only the standard library, because the release step uses it.
"""

from __future__ import annotations

import csv
import re
import subprocess
from collections import Counter
from dataclasses import asdict, dataclass, fields
from pathlib import Path
from typing import Final

from campaigns.catalog import PROOF, ROOT

RECORD: Final = "docs/proof.csv"
PAGE: Final = "docs/limitations.md"
SECTION: Final = re.compile(r"(?s)(?<=<!-- proof -->\n).*(?=<!-- /proof -->)")
PASSED, FAILED, NOT_RUN, UNFINISHED, MISSING = "passed", "failed", "not run", "unfinished", "not started"
# After a fix, only the campaigns of its area are repeated. This one covers every area, so it must have seen the fix.
OF_FINAL_SOURCE: Final = "suite"
SOURCE: Final = ("src", "setup.py", "buildtools", "pyproject.toml", "deploy")


@dataclass
class Row:
    campaign: str
    release: str
    commit: str
    size: str
    seed: int  # `make campaign NAME=... SEED=...` repeats the whole run
    result: str
    slices: int
    slices_left: list[int]  # the numbers of those that have not passed, from 0
    minutes: float
    note: str  # why it was not run, or the command that replays its failure


def release_of(root: Path) -> str:
    source = (root / "src/gossamer/__init__.py").read_text(encoding="utf-8")
    (version,) = re.findall(r'^__version__.* = "(.+)"$', source, re.MULTILINE)
    return version


def read(root: Path = ROOT) -> dict[str, Row]:
    rows, release = {}, release_of(root)
    with (root / RECORD).open(encoding="utf-8", newline="") as file:
        for cells in csv.DictReader(file):
            numbers = {"seed": int(cells["seed"]), "slices": int(cells["slices"])}
            left = [int(number) for number in cells["slices_left"].split()]
            row = Row(**{**cells, **numbers, "slices_left": left, "minutes": float(cells["minutes"])})
            campaign = PROOF.get(row.campaign)
            if campaign and (row.release, row.size, row.slices) == (
                release,
                campaign.size,
                len(campaign.full),
            ):
                rows[row.campaign] = row
    return rows


def write(rows: dict[str, Row], root: Path = ROOT) -> None:
    """Writes the record and the manual's section."""
    temporary = (root / RECORD).with_suffix(".tmp")
    with temporary.open("w", encoding="utf-8", newline="") as file:
        writer = csv.DictWriter(file, [field.name for field in fields(Row)], lineterminator="\n")
        writer.writeheader()
        for row in (rows[name] for name in PROOF if name in rows):
            left = " ".join(map(str, row.slices_left))
            writer.writerow({**asdict(row), "slices_left": left, "minutes": f"{row.minutes:.1f}"})
    temporary.replace(root / RECORD)
    page = (root / PAGE).read_text(encoding="utf-8")
    (root / PAGE).write_text(SECTION.sub(lambda _: section(rows, release_of(root)), page), encoding="utf-8")


def totals(rows: dict[str, Row]) -> str:
    counts = Counter(rows[name].result if name in rows else MISSING for name in PROOF)
    others = [
        f"{counts[result]} {result}" for result in (FAILED, NOT_RUN, UNFINISHED, MISSING) if counts[result]
    ]
    return f"{counts[PASSED]} of {len(PROOF)} campaigns have passed" + (
        f" ({', '.join(others)})" if others else ""
    )


def result_of(row: Row | None) -> str:
    if row is None:
        return MISSING
    if row.result == UNFINISHED:
        return f"{UNFINISHED}: {row.slices - len(row.slices_left)} of {row.slices} slices have passed"
    return f"{row.result}: {row.note}" if row.result == NOT_RUN else row.result


def status_line(name: str, row: Row | None) -> str:
    """For the terminal. Unlike the manual's table, it has the command that replays a failure."""
    return f"{name}: {result_of(row)}" + (f": {row.note}" if row and row.result == FAILED else "")


def section(rows: dict[str, Row], release: str) -> str:
    lines = [f"**For Gossamer {release}, {totals(rows)}.**", ""]
    lines += ["| Campaign | What it checks | Size | Result | Commit |", "|---|---|---|---|---|"]
    for name, campaign in PROOF.items():
        row = rows.get(name)
        cells = [f"`{name}`", campaign.purpose, campaign.size, result_of(row), row.commit if row else ""]
        lines.append("| " + " | ".join(re.sub(r"([|<])", r"\\\1", cell) for cell in cells) + " |")
    return "\n".join([*lines, ""])


def differs_from(commit: str, paths: tuple[str, ...], root: Path = ROOT) -> bool:
    """Whether the checkout has other files there. An unknown commit differs."""
    compared = subprocess.run(["git", "diff", "--quiet", commit, "--", *paths], cwd=root, capture_output=True)
    return compared.returncode != 0


def obstacles(rows: dict[str, Row], root: Path = ROOT) -> list[str]:
    """What forbids a release. A campaign that cannot run here does not; the manual lists it with its reason."""
    found = []
    for name in PROOF:
        row = rows.get(name)
        accepted = (PASSED,) if name == OF_FINAL_SOURCE else (PASSED, NOT_RUN)
        if row is None or row.result not in accepted:
            found.append(status_line(name, row))
        elif name == OF_FINAL_SOURCE and differs_from(row.commit, SOURCE, root):
            found.append(f"{name}: the source has changed since it passed on {row.commit}")
    return found
