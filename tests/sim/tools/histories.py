"""The histories of the sweep: which there are, and how one is run."""

import importlib
import random
import shlex
import time
import traceback
from functools import cache
from pathlib import Path
from typing import NamedTuple

from sim.tools.faults import KIT_FAULTS, Fault, Injector, is_request
from sim.tools.kit import KitWorld
from sim.tools.peers import PeerWorld
from sim.tools.scenario import Scenario


def scenario_modules():
    paths = sorted(Path(__file__).with_name("scenarios").glob("*.py"))
    return [importlib.import_module(f"sim.tools.scenarios.{path.stem}") for path in paths]


@cache
def scenarios():
    return {
        each.name: each
        for module in scenario_modules()
        for each in vars(module).values()
        if isinstance(each, type) and issubclass(each, Scenario) and vars(each).get("name")
    }


class Case(NamedTuple):
    scenario: str
    faults: tuple = ()  # as texts
    seed: int = 0
    peer: str = ""  # the kind of real servers; empty for the kit
    way: int = 0  # of following the doctor's plan; with 0, the operator follows the tool's own advice

    def __str__(self):
        """The arguments of the campaign that replay it."""
        words = ["one", self.scenario, *self.faults]
        words += ["--seed", str(self.seed)] if self.seed else []
        words += ["--doctor", str(self.way)] if self.way else []
        return shlex.join(words + (["--peer", self.peer] if self.peer else []))


class Result(NamedTuple):
    case: Case
    violations: list
    is_complete: bool  # every fault has happened
    steps: list
    commands: list
    transcript: str
    digest: str
    cpu_s: float
    remainder: tuple  # the numbers of changing requests and of iterations after the last fault
    ways: int


def play(case, logs=(), new_injector=Injector):
    """Run one history. `logs` names the servers whose logs the transcript should have."""
    kind, started_s, steps = scenarios()[case.scenario], time.process_time(), []
    with PeerWorld(case.peer, case.seed) if case.peer else KitWorld(case.seed, kind.compat) as world:
        scenario = kind(world)
        try:
            scenario.set_up()
            world.note(", ".join(map(repr, world.servers.values())))
            world.runs.clear()
            scenario.injector = new_injector(scenario, map(Fault.parse, case.faults))
            steps = scenario.play(case.way)
        except Exception as error:
            world.note(traceback.format_exc())
            world.violate("error", repr(error)[:300])
        violations, world.violations = world.violations, []
        transcript = [*world.transcript, *(f"--- {name}\n{world.servers[name].log()}" for name in logs)]
        digest = world.digest.hexdigest()[:16]
        is_complete = scenario.injector is not None and not scenario.injector.pending
        commands, cpu_s = [" ".join(run.words) for run in world.runs], time.process_time() - started_s
        remainder = tuple(
            scenario.injector.seen[each] if is_complete else 0 for each in ("request", "iteration")
        )
        text = "\n".join(transcript)
        result = Result(
            case, violations, is_complete, steps, commands, text, digest, cpu_s, remainder, scenario.ways
        )
        if scenario.injector:
            scenario.injector.finish(result)
    return result


def check(scenario, *faults, seed=0, peer="", way=0):
    """For tests: the history has all its faults, and breaks no rule."""
    result = play(Case(scenario, faults, seed, peer, way))
    assert not result.violations, f"{result.transcript}\n{result.case}"
    assert result.is_complete, f"{result.transcript}\n{result.case}: a fault's step was not reached"
    return result


@cache
def without_faults(name, peer=""):
    return check(name, peer=peer)


@cache
def single_faults(name, peer=""):
    """Every fault at every step."""
    faults = [
        fault for step in without_faults(name, peer).steps for fault in scenarios()[name].faults_at(step)
    ]
    return [
        Case(name, (str(fault),), 0, peer) for fault in faults if not peer or fault.kind not in KIT_FAULTS
    ]


def two_faults(name, seed, peer="", remainders=None):
    """One of the single faults, and a second some requests or iterations later. The seed also orders the threads.

    With the `remainders` of the single faults, by case, the second can come at any point up to the end of the repair.
    """
    chance = random.Random(f"{name} {seed}")
    cases = single_faults(name, peer)
    singles = [Fault.parse(case.faults[0]) for case in cases]
    for _ in range(10):
        first = chance.choice(cases)
        second = chance.choice([each for each in singles if is_request(each.step)])
        requests, iterations = (remainders or {}).get(first, (11, 1999))
        is_between = second.victim and not peer and chance.random() < 0.5
        unit, limit = ("iteration", iterations) if is_between else ("request", requests)
        if limit:
            break
    step = f"{unit}#{int((limit + 1) ** chance.random())}"
    return Case(name, (*first.faults, str(second._replace(step=step))), seed, peer)
