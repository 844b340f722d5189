"""`gossamer standby run`, `switchover`, `promote` and `rejoin`, also with faults that take a site's records away."""

import math
import re
from collections import Counter
from unittest import mock

from gossamer.ops.common.advice import SITE_PASSWORDS
from gossamer.ops.standby import durability, full_memory, promotion
from gossamer.ops.standby.copying import StandbyCopy, StandbyGuard
from gossamer.ops.standby.keeper import SiteKeeper
from gossamer.ops.standby.protection import WriteProtection
from gossamer.ops.standby.site import Site
from gossamer.ops.standby.stamps import Stamps
from gossamer.ops.standby.upkeep import AUDIT_PAUSE_FACTOR
from sim.simulation import edit
from sim.tools import sites
from sim.tools.faults import RESTART_S, Fault, change_in, is_request
from sim.tools.histories import Case
from sim.tools.incidents import HANDOVER, TAKEOVER
from sim.tools.mutants import Mutant
from sim.tools.scenario import Scenario
from sim.tools.sites import Applications, accepts_writes, name_of
from sim.tools.systems import Cluster, Group, Replicated, Sentinels
from sim.tools.world import HOST, PASSWORD_FILE
from support.tools.operator import shell_words

KEY_FAULTS = ("flush", "evict", "fill", "go-back", "forget", "away")
STEPS = {
    "close": rb'HSETNX.*"is_closing":true',
    "active": rb'HSETNX.*"role":"active"',
    "former": rb'HSETNX.*"role":"former"',
    "standby": rb'HSETNX.*"role":"standby"',
    "fence": rb"\nKILL\r",
    "mark": rb"\nMARK\r|gossamer-standby-role",
    "open": rb"PROTECTION\s+\S+\s+off|DELUSER.*gossamer-standby-saved",
    "protect": rb"PROTECTION\s+\S+\s+on|SETUSER.*gossamer-standby-saved",
    "checkpoint": rb"HSET(\s+\S+){3}\s+saved\r",
    "switched": rb"MULTI.*\nswitched\r",
    "stream": rb"PSYNC(?!.*\nnone\r)",  # not its trial, which changes nothing
    "write": rb"\n(key|first):",
    "snapshot": rb"BGSAVE",
    "announce": rb"HSET(\s+\S+){3}\s+sent\r",
    "increment": rb"\nINCR\r",
    "stamp": rb"HSET(\s+\S+){3}\s+stamp\r",
}
COPYING_STEPS = ("announce", "increment", "stamp")  # see standby_copying.py
REPEATED = ("fence#2", "write#2", "stream#2", "checkpoint#2")  # the same request again

ROUNDS = 10
PROGRESS_S = 3
KILLED = 137
REPAIRED = "another client has written"  # the status shows that for ten minutes
# What the tools say of a site that has lost data or its role, or that applications have changed.
ALARMS = re.compile(
    r"has lost|have lost writes|lacks data|without its data|was flushed|been promoted|was writable|has written"
)


def has_login(line):
    return any(word in line for word in (PASSWORD_FILE, *SITE_PASSWORDS))


class Sites(Scenario):
    """A is active at first, and B its standby. `run` is a service, which is started again when it ends.

    The replicas are down from the first snapshots on, until a failover needs them. So `isolate` would cut no link.
    """

    victims = ("a0", "b0")
    server_faults = ("crash", "kill", "freeze", "failover", "restart")
    is_for_doctor = True
    key_faults = KEY_FAULTS
    steps = tuple(name for name in STEPS if name not in COPYING_STEPS)
    repeats = 2
    was_full = False  # a server, which has then refused the copy's writes

    @classmethod
    def faults_at(cls, step):
        """The usual faults concern the server of the step, and those of the keys either site."""
        name, what = step.split()[:2]
        if step.endswith(REPEATED):
            return []
        if not is_request(step):
            return [Fault("crash", name, step)] if what == "after" else []
        faults = [Fault(kind, "", step) for kind in cls.tool_faults if not what.startswith("later")]
        faults += [Fault(kind, name, step) for kind in cls.server_faults]
        return faults + [
            Fault(kind, victim, step) for victim in cls.victims or [name] for kind in cls.key_faults
        ]

    def step_in(self, data):
        """Heartbeats, reports and logins are left out: nothing depends on their order."""
        if not change_in(data):
            return ""
        return next((name for name in self.steps if re.search(STEPS[name], data, re.DOTALL)), "")

    def pause(self, server, name):
        """A step between two commands. Returns whether a fault has happened there."""
        count = len(self.injector.pending)
        self.injector.record(server, name)
        self.injector.wait_until_over()
        return len(self.injector.pending) < count

    def new_site(self, name):
        return Replicated(self.world, 1, name, **self.settings())

    def settings(self):
        return {"hz": 4, "repl_diskless_sync_delay": 0} if self.world.is_simulated else {}

    def build(self):
        self.a, self.b = self.watch(self.new_site("a")), self.watch(self.new_site("b"))
        self.names = {name_of(site): site for site in self.systems}
        self.both = " ".join(self.names)
        self.applications = Applications(self.a, self.b)
        self.service = None
        self.services = []
        self.runs_before_pairing = []
        self.shutdowns = []  # threads
        self.restarts = Counter()  # the clean ones, by server
        self.failovers = []  # the threads of another operator
        self.advised_from = {}  # by run: how much it had printed at the last promotion
        for server in self.world.servers.values():
            sites.keep_files(server, "original")
        self.a.route([["SET", f"first:{number}", "x"] for number in range(4)])
        self.prepare()

    def prepare(self):
        assert self.serve().wait_for_text("follows"), self.service
        self.keep_snapshots()
        self.applications.write()

    def keep_snapshots(self):
        for site in self.systems:
            site.save()
            for server in site.servers:
                sites.keep_files(server, "old")
            if site.replicas:
                site.servers[1].kill()

    # -- the faults -----------------------------------------------------------------------------------------

    def site_of(self, server):
        return self.a if server in self.a.servers else self.b

    def endanger(self, server, for_s, is_restart=False):
        self.applications.endanger(self.site_of(server), for_s, is_restart)

    def fault_crash(self, server):
        self.endanger(server, 1, is_restart=True)
        self.injector.fault_crash(server)

    def fault_kill(self, server):
        self.endanger(server, 1, is_restart=True)
        self.injector.fault_kill(server)

    def fault_restart(self, server, down_s=RESTART_S):
        """A clean one, which excuses nothing. A primary first waits for its replicas, and so for the tool."""

        def restart():
            server.call("SHUTDOWN", timeout_s=30)
            self.world.until(lambda: not server.is_running, 5, 0.01)
            self.injector.last_for(down_s, server.start)

        self.injector.last_for(down_s)
        self.restarts[server] += 1
        self.shutdowns.append(self.world.spawn(restart))

    def fault_go_back(self, server):
        self.fault_crash(server)
        sites.go_back(server)

    def fault_forget(self, server):
        self.applications.both_open_until_s = math.inf
        self.fault_go_back(server)
        sites.forget(server)
        if self.site_of(server) is self.applications.chosen:
            self.injector.last_for(RESTART_S, lambda: self.reconnect(server))

    def reconnect(self, server):
        """Only the applications' writes tell a site whose files were restored from a standby that has restarted."""
        self.world.until(lambda: server.call("EXISTS", "probe") == 0, 1, 0.002)
        self.applications.is_prompted = True

    def fault_flush(self, server):
        """By an application, so a standby refuses it."""
        if server.call("FLUSHALL") == b"OK":
            self.applications.endanger(self.site_of(server), 0, is_copied=True)

    def fault_evict(self, server):
        site = self.site_of(server)
        self.applications.endanger(site, RESTART_S, is_copied=self.is_source(site))
        self.world.spawn(lambda: sites.evict(server)).join()

    def is_source(self, site):
        return site is self.applications.chosen

    def fault_fill(self, server):
        self.was_full = True
        self.injector.last_for(3, lambda: server.call("CONFIG", "SET", "maxmemory", 0))
        server.call("CONFIG", "SET", "maxmemory", 1)

    def fault_failover(self, server):
        def fail_over():
            if not self.injector.down and (site := self.site_of(server)).primary():
                for each in site.servers:
                    each.start()
                self.world.until(lambda: not site.problem(), 10, 0.1)
                self.injector.fault_failover(server)
                if primary := self.world.until(site.primary, 5, 0.05):
                    for each in site.servers:
                        sites.set_replicaof(
                            each, "" if each is primary else f"replicaof {HOST} {primary.port}\n"
                        )

        if server.kind != "gossamer" and server in self.a.servers:  # its replica does not take over its users
            self.applications.both_open_until_s = math.inf
        self.injector.last_for(1)
        self.failovers.append(self.world.spawn(fail_over))
        self.failovers[-1].join()

    def fault_away(self, server):
        """A failover to a replica that has missed everything since the snapshots."""
        site = self.site_of(server)
        if not self.injector.down and (primary := site.primary()):
            (replica,) = set(site.servers) - {primary}
            self.applications.endanger(site, 1)
            if site is self.a:  # that replica is not protected
                self.applications.both_open_until_s = math.inf
            self.injector.down.append(primary)
            self.injector.last_for(3)
            self.world.spawn(lambda: sites.fail_over_to_absent(primary, replica)).join()

    # -- the operator ---------------------------------------------------------------------------------------

    def serve(self):
        if self.service is None or self.service.has_ended:
            self.service = self.world.start(self.with_login(f"standby run {self.both}"))
            self.services.append(self.service)
        return self.service

    def site_named(self, word):
        return self.site_of(self.world.server_at(int(re.search(r":(\d+)", word)[1])))

    def execute(self, words):
        applications = self.applications
        if words[1] == "promote":
            self.check_advice()
            applications.is_divided &= applications.chosen is self.site_named(words[2])
            applications.choose(self.site_named(words[2]))
        elif words[1] == "switchover":
            self.check_advice()
            applications.is_divided = False
        run = self.world.start(words)
        while (
            not self.world.scheduler.wait(lambda: run.has_ended, 8) and self.injector and self.injector.down
        ):
            self.bring_back()
        if run.wait().status == 0 and words[1] == "promote":
            applications.is_divided = True
            self.advised_from = {each: len(each.text) for each in [self.service, *self.world.runs]}
        if run.status == 0 and words[1] == "switchover":
            if applications.chosen is not self.b and applications.both_open_until_s:
                applications.choose(self.b)
            applications.chosen = self.b
        return run

    def bring_back(self):
        for thread in self.shutdowns:
            thread.join()
        self.injector.wait_until_over()
        while self.injector.down:
            self.world.note(f"!! {self.injector.down[-1].name} returns")
            self.injector.down.pop().start()

    def is_paired(self):
        """Whether A has ever been given its role."""
        return True

    def problems(self):
        lines = [self.service.text.strip().rpartition("\n")[2]] if self.service.has_ended else []
        for name in self.names:
            run = self.world.run(self.with_login(f"standby status {name}"))
            if not self.is_paired():
                self.runs_before_pairing.append(run)
            found = re.findall(r"^problem: +(.*)", run.text, re.MULTILINE) if run.status != 1 else [run.text]
            lines += [line for line in found if REPAIRED not in line]
        if sum("; see `gossamer standby run`" in line for line in lines) == 2:  # both sites say so
            lines += re.findall(r".*`gossamer standby promote.*", self.service.text)[-1:]
        return lines

    def reach_health(self):
        """Follow the advice that two checks in a row have given. Returns the problems that remain."""
        earlier = []
        for number in range(ROUNDS):
            self.bring_back()
            self.serve()
            self.world.sleep(min(0.3 + 0.9 * number, 1.5 * self.world.failure_s))
            if not (problems := self.problems()) and self.injector.over_at_s < self.world.now():
                if not self.injector.down:
                    return []
            chosen = self.applications.chosen
            advice = [re.findall(r"`(gossamer standby (?:promote|rejoin) [^`]+)`", line) for line in problems]
            # Both sites report a problem. One that has no role mark gives no login for the other's address.
            advice.sort(key=lambda lines: not all(map(has_login, lines)))
            lines = next((each for each in advice if each and each in earlier), [])
            earlier = [] if lines else advice
            known = {"SITE": name_of(chosen), "OTHER": name_of(self.applications.other(chosen))}
            known |= dict.fromkeys(SITE_PASSWORDS, self.world.password)
            for line in lines:
                # A status knows only its own site's login, and asks the operator for that of the other.
                is_asked = has_login(line) or any(fault.kind == "forget" for fault in self.injector.caused)
                other_login = self.login() if is_asked and PASSWORD_FILE not in line else []
                self.execute([*shell_words(line, known), *other_login])
        if (
            self.was_full
        ):  # the comparison that repairs that pauses in proportion to the last, which an outage delays
            self.world.until(lambda: not self.problems(), AUDIT_PAUSE_FACTOR * self.injector.outage_s, 5)
            return self.problems()
        return problems

    def operate(self):
        self.last = self.execute(self.task_words())

    def recover(self):
        for _ in range(3):
            if self.last.status != 0:
                problems = self.reach_health()
                if problems and not any("if that was killed, repeat it" in line for line in problems):
                    break
                self.operate()

    def play(self, way=0):
        def prompt(sock, data):
            self.applications.is_prompted |= len(self.injector.steps) > len(known)
            known[:] = self.injector.steps

        known = []
        self.world.before_request.append(prompt)
        self.applications.start()
        self.operate()
        steps, self.way = list(self.injector.steps), way
        self.consult_doctor()
        self.recover()
        problems = self.reach_health()
        self.injector.is_armed = False
        self.applications.stop()
        self.check_advice()
        self.check_alarms()
        if problems or (self.last and self.last.status):
            self.world.violate("dead end", (problems or self.last.text.strip().split("\n")[-1:])[0])
        else:
            self.check()
        return steps

    # -- the rules ------------------------------------------------------------------------------------------

    def check_advice(self):
        wrong = rf'standby rejoin (\S*@)?{self.applications.chosen.servers[0]}[ "]'
        for run in [self.service, *self.world.runs] if self.applications.is_divided else ():
            if found := re.search(wrong, run.text[self.advised_from.get(run, 0) :]):
                self.world.violate("unsafe advice", f"{run.words[1]} advises {found[0]}")

    def new_histories(self, server):
        """Each clean restart of a server begins one, and so does each failover of its shard."""
        incidents = self.injector.incidents.all
        return self.restarts[server] + sum(
            each.kind in (HANDOVER, TAKEOVER) and server in each.shard for each in incidents
        )

    def check_alarms(self):
        """A tool may say only of an endangered site that it has lost something. Otherwise `run` never gives up."""
        applications = self.applications
        endangered = set(self.systems) if applications.both_open_until_s else applications.endangered
        for run in dict.fromkeys([*self.services, *self.world.runs]):
            for line in filter(ALARMS.search, run.text.splitlines()):
                named = re.search(rf"{HOST}:(\d+)", line)
                server = named and self.world.server_at(int(named[1]))
                if self.new_histories(server) > 1 and "may have lost writes" in line:
                    continue  # a server remembers only one earlier replication history
                if run in self.runs_before_pairing and "belongs to no pair" in line:
                    continue
                subjects = [self.site_of(server)] if server else self.systems
                if endangered.isdisjoint(subjects) and not (self.was_full and "has no memory" in line):
                    self.world.violate("false alarm", f"{run.words[1]}: {line}")
            if run in self.services and run.status not in (None, 0, KILLED) and not endangered:
                self.world.violate("false alarm", f"run has exited with {run.status}")

    def check_progress(self):
        """The status is healthy, so new writes must arrive."""
        applications, standby = self.applications, self.applications.other(self.applications.chosen)
        applications.changes.write(applications.chosen)
        if not self.world.until(lambda: applications.changes.has_last_values(standby), PROGRESS_S, 0.1):
            self.world.violate("no progress", f"a write has not arrived after {PROGRESS_S} s")

    def check(self):
        chosen = self.applications.chosen
        for site in self.systems:
            if problem := site.settle():
                self.world.violate("unhealthy", problem)
        if not accepts_writes(chosen) or accepts_writes(self.applications.other(chosen)):
            self.world.violate("reverted", f"{chosen} is not the one site that accepts writes")
        self.applications.check()
        self.check_progress()
        for model in self.bystanders:
            self.check_keys(model)


class FirstRun(Sites):
    name = "standby-run"
    subcommands = ("standby run",)

    def is_paired(self):
        return any(" active#" in step for step in self.injector.steps)

    def prepare(self):
        self.keep_snapshots()
        self.applications.unknown = self.b

    def operate(self):
        self.last = self.serve()
        self.last.wait_for_text("follows", 5 * self.world.failure_s)
        self.world.sleep(0.3)

    def recover(self):
        self.last = None  # a healthy pair is the whole goal


class Outages(Sites):
    """A is silent for a while. Later, `run` is down while A is restarted."""

    name = "standby-outages"
    steps = ()

    def operate(self):
        source, target = self.a.servers[0], self.b.servers[0]
        self.world.sleep(sites.PROVABLE_S + 1.6)
        source.cut_from_tools()
        if self.pause(target, "later-silent") and not self.world.until(lambda: not accepts_writes(self.b), 3):
            kinds = {fault.kind for fault in self.injector.caused if fault.victim == target.name}
            if not (
                "forget" in kinds and kinds & {"flush", "evict"}
            ):  # without any role, it may have been promoted
                self.world.violate("unprotected", "the standby accepts writes")
        source.cut_from_tools(False)
        self.world.sleep(1.2)
        self.service.kill()
        self.pause(source, "later-down")
        for thread in self.failovers:  # it saves the roles last
            thread.join()
        if source.is_running and self.world.until(lambda: source.call("PING") == b"PONG", 5):
            self.restarts[source] += 1
            source.restart()
            self.a.call("DEL", "probe")  # so that its statistics prove no loss

    def recover(self):
        pass


class Switchover(Sites):
    name = "standby-switchover"
    subcommands = ("standby switchover",)

    has_copy_from_b = False  # it has begun, so what B evicts is an ordinary deletion

    def build(self):
        save_evicted_keys = StandbyCopy.save_evicted_keys

        def begin_copy(copy, before):
            self.has_copy_from_b |= self.world.server_at(copy.reading.addresses[0].port) in self.b.servers
            save_evicted_keys(copy, before)

        self.world.enter_context(mock.patch.object(StandbyCopy, "save_evicted_keys", begin_copy))
        super().build()

    def command(self):
        return f"standby switchover {self.both} --to {name_of(self.b)}"

    def check(self):
        super().check()
        copies = sum(len(re.findall("keys? copied", run.text)) for run in {self.service, *self.world.runs})
        has_backlogs = not (self.applications.events or self.restarts)  # a restart empties one
        # A server remembers only one earlier replication history, so it refuses a partial resync from any before.
        may_resume = has_backlogs and all(self.new_histories(server) < 2 for server in self.a.servers)
        if self.world.is_simulated and may_resume and copies > len(sites.primaries(self.a)):
            self.world.violate("copied again", "no site has lost anything")

    def fault_evict(self, server):
        """What B evicts after the last check, and before the copy runs the other way, must be in a file."""
        if server in self.b.servers and any(" after switched" in step for step in self.injector.steps):
            for key in self.applications.needed:
                self.applications.lower(key, sites.IN_A_FILE)
        super().fault_evict(server)

    def is_source(self, site):
        return site is self.a or self.has_copy_from_b


class SwitchoverOfClusters(Switchover):
    """The shards of the two sites differ."""

    name = "standby-clusters"
    victims = ()  # only the server of the step
    tool_faults = ("kill-tool", "lose-reply")
    server_faults = ("crash", "isolate")
    key_faults = ("flush", "evict", "fill", "forget")
    steps = ("close", "protect", "switched", "standby", "active", "open")
    repeats = 1

    def new_site(self, name):
        return Cluster(self.world, (8192, 8192) if name == "a" else (4384, 12000), 0, name, **self.settings())


class SwitchoverToSentinel(SwitchoverOfClusters):
    """From a group to a site with Sentinels. Their replicas run, and both fail over by themselves."""

    name = "standby-sentinel-group"
    runs_on_peers = False
    tool_faults = ("kill-tool",)
    server_faults = ("crash", "kill", "isolate", "failover")
    key_faults = ()

    @classmethod
    def faults_at(cls, step):
        return super().faults_at(step) if step.split()[0] in ("a0", "a2", "b0") else []  # a2 is elected

    def new_site(self, name):
        kind, count = (Group, 3) if name == "a" else (Sentinels, 1)
        return kind(self.world, count, name, repl_diskless_sync_delay=0)

    def keep_snapshots(self):
        self.b.save()

    def fault_isolate(self, server):
        if server in self.b.servers:
            self.applications.endanger(self.b, self.injector.outage_s)
        self.injector.fault_isolate(server)

    def fault_failover(self, server):
        if server in self.b.servers:  # the Sentinels do not stop the old primary's writes
            self.applications.endanger(self.b, self.injector.outage_s)
        self.injector.fault_failover(server)


class Promotion(Sites):
    """The tools cannot reach A, whose applications go on. It returns after the promotion."""

    name = "standby-promote"
    subcommands = ("standby promote",)

    def prepare(self):
        super().prepare()
        self.cut_off(True)

    def cut_off(self, is_cut):
        for server in self.a.servers:
            server.cut_from_tools(is_cut)

    def command(self):
        is_advised = self.last is not None and "--allow-loss" in self.last.text
        return f"standby promote {name_of(self.b)}{' --allow-loss' if is_advised else ''}"

    def operate(self):
        for _ in range(4):
            super().operate()
            if self.last.status == 0:
                break
            if "OOM" in self.last.text:
                self.world.violate("full", "the standby cannot be promoted")
            self.bring_back()
        self.world.sleep(0.1)
        if (
            self.pause(self.b.servers[0], "later")
            and not self.injector.pending
            and not self.service.has_ended
        ):
            if self.b.primary() and not self.world.until(lambda: accepts_writes(self.b), 15):
                self.world.violate("closed", "the promoted site refuses writes")
        self.cut_off(False)
        self.service.wait_for_text("has no standby", 2)  # `run` closes A


class Rejoin(Sites):
    """The disaster has also ended `run`."""

    name = "standby-rejoin"
    subcommands = ("standby rejoin",)

    def prepare(self):
        super().prepare()
        self.service.kill()
        assert self.execute(self.with_login(f"standby promote {name_of(self.b)}")).status == 0
        self.applications.write()

    def command(self):
        return f"standby rejoin {self.both}"

    def operate(self):
        if self.pause(self.b.servers[0], "later"):  # a new `run` comes first
            self.serve().wait_for_text("follows", 1)
        else:
            super().operate()
            if self.last.status == 0:  # the steps that replace the data
                self.injector.wait_until_over()
                self.serve().wait_for_text("follows", 1)

    def recover(self):
        self.last = None  # `status` advises the command again


WITHOUT_STAMPS = edit(Stamps, "has_gone_back", "if slot in slots", "if False")
WITHOUT_SAVING = edit(StandbyCopy, "before_snapshot", "self.findings.needs_audit", "False")
MUTANTS = [
    Mutant(
        "standby-copies-evictions-unsaved",
        edit(StandbyCopy, "save_evicted_keys", "if before else", "if False else"),
        Case("standby-switchover", ("evict:b0@b0 open#1",)),
        "lost",
    ),
    Mutant(
        "standby-replaces-foreign-writes-unsaved",
        WITHOUT_SAVING,
        Case("standby-rejoin", ("away:a0@b0 mark#1", "kill-tool@a1 former#1")),
        "lost",
    ),
    Mutant(
        "standby-role-only-in-the-keys",
        edit(WriteProtection, "run_step", "mark_in(reading)", "''"),
        Case("standby-rejoin", ("go-back:b0@b0 later#1",)),
        "overwritten",
    ),
    Mutant(
        "standby-believes-a-snapshot",
        edit(durability, "would_know_of_promotion", "if mark_in(reading)", "if True"),
        Case("standby-rejoin", ("forget:b0@b0 later#1",)),
        "overwritten",
    ),
    Mutant(
        "standby-believes-an-absent-replica",
        edit(durability, "would_know_of_promotion", "if saved.primaries and", "if False and"),
        Case("standby-rejoin", ("away:b0@b0 later#1",)),
        "overwritten",
    ),
    Mutant(
        "standby-stores-nothing-when-full",
        edit(full_memory, "despite_limit", '("HSET", "HSETNX")', "()"),
        Case("standby-promote", ("fill:b0@b0 active#1",)),
        "full",
    ),
    Mutant(
        "standby-opens-only-during-a-copy",
        edit(SiteKeeper, "look_after", "=state.is_promoted", "=False"),
        Case("standby-promote", ("away:b0@b0 later#1",)),
        "closed",
    ),
    Mutant(
        "standby-protects-only-during-a-copy",
        edit(SiteKeeper, "look_after", "elif not is_doubtful:", "elif copy and not copy.stop.is_set():"),
        Case("standby-outages", ("forget:b0@b0 later-silent#1",)),
        "unprotected",
    ),
    Mutant(
        "standby-forgets-a-refusal",
        [*WITHOUT_STAMPS, *edit(StandbyGuard, "remember_refusal", "True", "False")],
        Case("standby-outages", ("crash:a0@b0 later-silent#1",)),
        "lost",
    ),
    Mutant(
        "standby-misses-two-restarts",
        WITHOUT_STAMPS,
        Case("standby-outages", ("crash:a0@a0 later-down#1",)),
        "lost",
    ),
    Mutant(
        "standby-rejoins-a-restarted-site",
        [
            *WITHOUT_SAVING,
            *edit(Site, "set_admitted", "if processes and", "if False and"),
            *edit(promotion, "rejoin", "node.is_protected is None", "False"),
        ],
        Case("standby-rejoin", ("kill:a0@a0 protect#1",)),
        "lost",
    ),
]
