"""A scenario: the systems, one task of an operator, and the rules that must hold afterwards, whatever the faults."""

import re
import shlex

from sim.tools.doctor import DoctorsOperator
from sim.tools.faults import (
    HARMLESS_FAULTS,
    ITERATION_FAULTS,
    SERVER_FAULTS,
    TOOL_FAULTS,
    Fault,
    change_in,
    is_request,
)
from sim.tools.model import Model
from sim.tools.progress import ProgressWatch
from sim.tools.reports import reports_in
from sim.tools.systems import Replicated
from sim.tools.world import PASSWORD_FILE
from support.tools.operator import shell_words

ROUNDS_OF_ADVICE = 3


class Scenario:
    """A subclass in scenarios/ that has its own `name` is part of the sweep."""

    name = ""
    subcommands = ()  # those that it runs under faults
    victims = ()  # the names of the servers that may fail
    repeats = 2  # how many steps of one name get faults
    tool_freeze_s = 12  # also the length of a cut link; more than the tools' timeout for a reply
    tool_faults, server_faults = TOOL_FAULTS, SERVER_FAULTS
    compat = "redis:7.2"  # of the kit's servers
    runs_on_peers = True
    has_password = True  # on every server, so that a recommended command fails unless it has the login
    is_for_doctor = False  # the task may be abandoned, and the system left to `gossamer doctor`
    resumes_after_doctor = False  # the task is only interrupted for it
    is_switching = False  # the operator knows that he is moving the clients to another system
    way = 0  # see `Case.way`
    ways = 0  # in which its plans could be followed
    rounds_of_advice = ROUNDS_OF_ADVICE
    admits = ()  # the wordings of reports.py with which a failing tool may admit a loss
    databases = 1  # that the clients use, if the system has them

    def __init__(self, world):
        self.world = world
        self.systems, self.models, self.bystanders = [], [], []
        self.injector = None  # set after `build`
        self.last = None  # the latest run of `command`
        self.repetitions = 0  # of the task, after a failure
        self.true_reports = set()  # the texts of those that have named a wrong key

    @classmethod
    def faults_at(cls, step):
        if is_request(step):
            faults = [Fault(kind, "", step) for kind in cls.tool_faults]
            return faults + [Fault(kind, name, step) for name in cls.victims for kind in cls.server_faults]
        name = step.split()[0]
        kinds = [kind for kind in cls.server_faults if kind in ITERATION_FAULTS and name in cls.victims]
        return [Fault(kind, name, step) for kind in kinds]

    def excludes(self, fault, server):
        """Whether a second fault must not come while a request is on its way to that server."""
        return False

    def step_in(self, data):
        """The name of the step that a tool's requests are; empty if they change nothing."""
        return change_in(data)

    # -- what a subclass defines ----------------------------------------------------------------------------

    def build(self):
        """Start the systems, and pass each to `watch`."""
        raise NotImplementedError

    def command(self):
        """The command line, without `gossamer`."""
        raise NotImplementedError

    def unmet_goal(self):
        """What the task has not achieved, or an empty text."""
        raise NotImplementedError

    def placeholders(self):
        """What the operator types for the capitalized words of an advised command."""
        return dict.fromkeys(("HOST:PORT", "TARGET"), str(self.systems[0]))

    def login(self):
        """The options that the operator adds to his own commands; to a recommended one only if told to."""
        return ["--password-file", PASSWORD_FILE] if self.world.password else []

    def destroyed(self):
        """The servers that no operator can start."""
        return []

    def stop_retired(self):
        """Stop the servers that the task has taken out of the system."""

    def keeps_a_copy(self, crashed):
        """Whether some server still has every replicated write after these have lost their memory."""
        shards = [shard for system in self.systems for shard in getattr(system, "shards", [system.servers])]
        return not any(crashed[-1] in shard and set(shard) <= set(crashed) for shard in shards)

    # -- the operator ---------------------------------------------------------------------------------------

    def watch(self, system, keys=()):
        """The system must end healthy. With keys, it is filled with them, and gets clients."""
        self.systems.append(system)
        if keys:
            self.models.append(Model(system, keys, databases=min(self.databases, system.databases)))
        return system

    def add_bystander(self, system):
        """No tool may change it."""

        def guard(sock, data):
            if sock.server in system.servers and (change := change_in(data)):
                self.world.violate("bystander", f"{sock.server.name} got {change}")

        self.bystanders.append(Model(system, [f"bystander:{number}" for number in range(4)]))
        self.world.before_request.append(guard)
        return system

    def with_login(self, line):
        """The words of a command that the operator writes himself."""
        return [*shlex.split(line), *self.login()]

    def set_up(self):
        if self.has_password:
            self.world.require_password()
        self.build()
        self.add_bystander(Replicated(self.world, 0, "bystander", hz=1))

    def operate(self):
        """The task. The steps of a run without faults are where the sweep puts them."""
        self.last = self.world.run(self.task_words())

    def task_words(self):
        return self.with_login(self.command())

    def advice_in(self, run):
        """The commands in backticks that a run has printed."""
        lines = dict.fromkeys(re.findall(r"`(gossamer [^`]+)`", run.text))
        known = self.placeholders() if lines else {}
        return [shell_words(line, known) for line in lines]

    def follow_advice(self, run):
        for words in self.advice_in(run):
            self.world.run(words, "yes\n" * 9)

    def recover(self):
        """After a failure, do what the messages advise, and repeat the task."""
        for _ in range(1 if self.injector.down else self.rounds_of_advice):
            if self.last.status != 0:
                self.repetitions += 1
                self.follow_advice(self.last)
                self.operate()
                self.injector.wait_until_over()
                if self.last.status != 0:
                    self.world.sleep(self.world.failure_s)

    def play(self, way=0):
        """Returns the steps of the task. With a `way`, the operator then turns to the doctor."""
        injector, self.way = self.injector, way
        ProgressWatch(injector)
        for model in self.models:
            model.start()
        self.operate()
        if way and not self.resumes_after_doctor:
            return self.follow_doctor(way)
        self.consult_doctor()
        steps = list(injector.steps)
        injector.wait_until_over()
        self.recover()
        while injector.down:
            injector.wait_until_over()
            for model in self.models:  # so that the dead servers have outdated keys
                model.stop()
                model.write(len(model.changing))
                model.start()
            while injector.down:
                self.world.note(f"!! {injector.down[-1].name} returns")
                injector.down.pop().start()
            self.world.sleep(1.5 * self.world.failure_s)
            injector.wait_until_over()
            self.recover()
        injector.is_armed = False
        injector.wait_until_over()
        self.check()
        self.check_reports()
        self.check_repetitions()
        return steps

    def consult_doctor(self):
        """Follow one plan for each system, without its alternatives."""
        for system in self.systems if self.way else ():
            operator = DoctorsOperator(self, 1, system)
            all(map(operator.perform, operator.steps()))

    def follow_doctor(self, way):
        operator = DoctorsOperator(self, way)
        operator.repair()
        self.ways, self.injector.is_armed = operator.ways, False
        self.injector.wait_until_over()
        for model in self.models:
            model.stop()
        self.stop_retired()
        self.systems[0].replicas = 0  # an abandoned task leaves any layout
        self.systems[0].allows_chains = True
        if problem := self.systems[0].settle():
            self.world.violate("unhealthy", problem)
        if self.last and self.last.status and self.admits and any(each.differences() for each in self.models):
            self.operate()  # what the task itself has lost is reported when it resumes
        for model in [*self.models, *self.bystanders]:
            self.check_keys(model)
        self.check_reports()
        return self.injector.steps

    # -- the rules ------------------------------------------------------------------------------------------

    def check(self):
        for system in self.systems:
            if problem := system.settle():
                self.world.violate("unhealthy", problem)
        for model in self.models:
            model.stop()
        if self.last.status != 0:
            self.world.violate("dead end", self.last.text.strip().rpartition("\n")[2])
        elif unmet := self.unmet_goal():
            self.world.violate("goal", unmet)
        for model in [*self.models, *self.bystanders]:
            self.check_keys(model)

    def check_keys(self, model):
        deadline_s = self.world.now() + 5 * self.world.failure_s
        while "unserved" in (differences := model.differences()) and self.world.now() < deadline_s:
            self.world.sleep(1)
        for report in reports_in(self.world) if model in self.models else ():
            if covered := report.covered(differences, model, self.injector.incidents):
                self.true_reports.add(report.text)
                for kind, keys in differences.items() if self.is_admission(report) else ():
                    differences[kind] = [key for key in keys if key not in covered]
                    if count := len(keys) - len(differences[kind]):
                        self.world.note(f"ADMITTED {kind}: {count} keys")
        for kind, keys in differences.items():
            if keys:
                self.world.violate(kind, f"{len(keys)} keys, such as {keys[0]}")

    def is_admission(self, report):
        return report.is_failure and report.wording in self.admits

    def check_reports(self):
        """After `check_keys`. Only the kit shows every incident."""
        for report in reports_in(self.world) if self.world.is_simulated else ():
            if report.text not in self.true_reports:
                if report.is_justified(self.injector.incidents):
                    self.world.note(f"UNDECIDABLE {report.text}")
                else:
                    self.world.violate("false alarm", report.text)

    def has_only_harmless_faults(self):
        return all(fault.kind in HARMLESS_FAULTS for fault in self.injector.caused)

    def check_repetitions(self):
        """A restart breaks the tool's connection, so it may cost one repetition of the task. A lag may cost none."""
        restarts = sum(fault.kind == "restart" for fault in self.injector.caused)
        if self.has_only_harmless_faults() and self.repetitions > restarts:
            failed = [run for run in self.world.runs if run.status] or self.world.runs
            self.world.violate("false failure", failed[-1].text.strip().rpartition("\n")[2])
