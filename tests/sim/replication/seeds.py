"""Which kind of run a seed selects."""

from sim.replication.guarded import GuardedRun
from sim.replication.lagging import LaggingRun
from sim.replication.run import Run

KINDS = (Run, LaggingRun, Run, Run, GuardedRun)


def run_of(seed: int) -> Run:
    return KINDS[seed % len(KINDS)](seed)
