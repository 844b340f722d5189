"""Runs every campaign except the benchmarks at full size, and keeps the results in docs/proof.csv: `make proof`.

It runs one slice at a time, and records each, so it resumes where it stopped. Each campaign gets a new seed, and
keeps it until it has passed. The slices' output is in build/proof/. Several proofs can run at once with different
values of --only.
"""

from __future__ import annotations

import argparse
import contextlib
import fcntl
import os
import shlex
import signal
import subprocess
import sys
import time
from dataclasses import replace
from pathlib import Path
from typing import Final

from campaigns import not_run, record
from campaigns.catalog import AREAS, PROOF, ROOT
from campaigns.record import FAILED, NOT_RUN, PASSED, SOURCE, UNFINISHED, Row
from campaigns.start import new_seed, replay_command, slices_of

OUTPUT: Final = ROOT / "build" / "proof"
CHECKERS: Final = ("Makefile", "tests", "tools")
# A slice may take this many times its usual time, which allows for a slower machine that does other work too.
TIMEOUT_FACTOR: Final = 4
CLEAN_UP_S: Final = 30


def git(*words: str) -> str:
    return subprocess.run(
        ["git", *words], cwd=ROOT, capture_output=True, text=True, check=True
    ).stdout.strip()


def require_commit(commit: str) -> None:
    """A result says something about a commit only if the checkout had that commit's files all the time."""
    paths = (*SOURCE, *CHECKERS)
    changed = git("diff", "--name-only", commit, "--", *paths)
    changed = changed or git("ls-files", "--others", "--exclude-standard", "--", *paths)
    if changed:
        sys.exit(f"proof: these files differ from {commit}; commit them, and start again:\n{changed}")


def end_group(process: subprocess.Popen[bytes]) -> None:
    """SIGINT comes first, because it lets a campaign stop its servers and remove its files."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGINT)
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(CLEAN_UP_S)
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


def run_slice(name: str, arguments: str, log: Path) -> tuple[str, str]:
    """The result, and the note for the record."""
    timeout_min = PROOF[name].minutes * TIMEOUT_FACTOR
    replay = replay_command(name, arguments)
    reason = log.with_suffix(".reason")
    reason.write_text("it gave no reason", encoding="utf-8")
    with log.open("wb") as output:
        process = subprocess.Popen(
            [sys.executable, "-m", "campaigns.start", "--once", name, *shlex.split(arguments)],
            cwd=ROOT, stdin=subprocess.DEVNULL, stdout=output, stderr=subprocess.STDOUT, start_new_session=True,
            env={**os.environ, not_run.REASON_FILE: str(reason), "GOSSAMER_BENCH_BOUNDS": "1"},
            # A shell starts a background job with SIGINT ignored, and children inherit that.
            preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),
        )  # fmt: skip
        try:
            status = process.wait(timeout_min * 60)
        except subprocess.TimeoutExpired:
            return FAILED, f"{replay}  # did not end within {timeout_min:g} minutes"
        finally:
            end_group(process)
    if status == not_run.NOT_RUN:
        return NOT_RUN, reason.read_text(encoding="utf-8")
    return (FAILED, replay) if status else (PASSED, "")


def save(row: Row | None) -> dict[str, Row]:
    """Reads the record again, because another proof may have written it meanwhile."""
    with (OUTPUT / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        rows = record.read() | ({row.campaign: row} if row else {})
        record.write(rows)
    return rows


def row_to_continue(name: str, old: Row | None, commit: str, again: bool) -> Row | None:
    """None if there is nothing to run. A failure stays until --again, so that no lucky second run hides it."""
    if old and old.result in (PASSED, FAILED) and not again:
        return None
    if old and old.slices_left and not record.differs_from(old.commit, SOURCE):
        return replace(old, commit=commit)
    campaign = PROOF[name]
    seed = old.seed if old and old.result != PASSED else new_seed()  # a fix must pass the seed that failed
    count = len(campaign.full)
    result, note = (FAILED, old.note) if old and old.result == FAILED else (UNFINISHED, "")
    release = record.release_of(ROOT)
    return Row(name, release, commit, campaign.size, seed, result, count, [*range(count)], 0, note)


def advance(row: Row, deadline_s: float) -> None:
    """Runs the campaign's remaining slices, until one fails or the next would probably end after the deadline."""
    campaign = PROOF[row.campaign]
    slices, reasons = slices_of(campaign, "full", row.seed), []
    to_run = list(row.slices_left)
    while to_run and time.monotonic() + campaign.minutes * 60 <= deadline_s:
        number, began_s = to_run.pop(0), time.monotonic()
        log = OUTPUT / f"{row.campaign}-{number}.log"
        result, note = run_slice(row.campaign, slices[number], log)
        require_commit(row.commit)
        minutes = (time.monotonic() - began_s) / 60
        print(
            f"{result:8} {row.campaign} {number + 1}/{row.slices}, {minutes:.1f} min  {note}".rstrip(),
            flush=True,
        )
        row.minutes += minutes
        if result == FAILED:
            print(f"         its output is in {log.relative_to(ROOT)}", flush=True)
            save(replace(row, result=FAILED, note=note))
            return
        if result == PASSED:
            row.slices_left.remove(number)
        elif note not in reasons:
            reasons.append(note)
        if row.result != FAILED or not row.slices_left:  # only a pass replaces a failure; a skip must not
            row.result = UNFINISHED if to_run else NOT_RUN if reasons else PASSED
            row.note = "; ".join(reasons)
        save(row)


def chosen_names(text: str) -> list[str]:
    names = []
    for word in text.split(","):
        found = [word] if word in PROOF else [name for name in AREAS.get(word, ()) if name in PROOF]
        if not found:
            raise argparse.ArgumentTypeError(f"{word} is not in the proof; see `make campaign NAME=list`")
        names += found
    return list(dict.fromkeys(names))


def main() -> int:
    parser = argparse.ArgumentParser(prog="make proof ARGS=...", description=__doc__)
    parser.add_argument(
        "--minutes", type=float, default=float("inf"), help="start no slice that would end later"
    )
    parser.add_argument("--only", type=chosen_names, default=[*PROOF], help="campaigns or areas, with commas")
    parser.add_argument("--again", action="store_true", help="also those that have passed or failed")
    parser.add_argument(
        "--check", action="store_true", help="run nothing, and fail if the record forbids a release"
    )
    chosen = parser.parse_args()
    if chosen.check:
        obstacles = record.obstacles(record.read())
        sys.exit("\n  ".join(["the proof of this release is incomplete:", *obstacles]) if obstacles else 0)
    deadline_s = time.monotonic() + chosen.minutes * 60
    # An exception, so that the running slice is ended too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("proof: ended by SIGTERM"))
    OUTPUT.mkdir(parents=True, exist_ok=True)
    commit = git("rev-parse", "--short=8", "HEAD")
    for name in chosen.only if chosen.minutes else ():
        require_commit(commit)
        if row := row_to_continue(name, record.read().get(name), commit, chosen.again):
            advance(row, deadline_s)
    rows = save(None)
    open_names = [name for name in chosen.only if name not in rows or rows[name].result != PASSED]
    for name in open_names:
        print(record.status_line(name, rows.get(name)))
    print(f"{record.totals(rows)}. Commit {record.RECORD} and {record.PAGE}.")
    return 1 if open_names else 0


if __name__ == "__main__":
    sys.exit(main())
