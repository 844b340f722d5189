"""Every reason to wait behaves as its row in the table says."""

import contextlib
import gc
import re
from pathlib import Path

import pytest

from campaigns import wait_pairs
from gossamer.engine.waits.reasons import BLOCKED, HELD, REASONS, STARTED

KINDS = {HELD: "held", BLOCKED: "blocked", STARTED: "started"}


def test_the_design_notes_show_the_table_of_reasons():
    text = (Path(__file__).parents[3] / "docs/design/waits.md").read_text()
    shown = [
        (name, *cells.split(" | ")) for name, cells in re.findall(r"(?m)^\| `(\S+)` \|[^|]+\| (.*) \|$", text)
    ]
    declared = []
    for each in REASONS:
        properties = (each.can_unblock, each.moves, each.survives_end, each.stops_reading)
        declared.append(
            (each.name.decode(), KINDS[each.kind], *("yes" if has else "no" for has in properties))
        )
    assert shown == declared


@pytest.mark.slow
def test_every_pair_of_reasons_follows_the_table_and_leaves_no_cycle():
    """Each pair meets one event, and each reason every event. `make campaign NAME=states` plays all combinations."""
    events = wait_pairs.EVENTS
    scenarios = [(a, b, events[(a.index + b.index) % len(events)]) for a in REASONS for b in REASONS]
    with contextlib.closing(wait_pairs.Stage()) as stage, contextlib.ExitStack() as stack:
        gc.collect()
        gc.disable()
        stack.callback(gc.enable)
        wait_pairs.play_all(stage, scenarios)
        gc.set_debug(gc.DEBUG_SAVEALL)
        stack.callback(gc.garbage.clear)
        stack.callback(gc.set_debug, 0)
        gc.collect()
        assert {type(each) for each in gc.garbage if type(each).__module__.startswith("gossamer")} == set()
