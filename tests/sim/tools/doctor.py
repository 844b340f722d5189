"""An operator who knows only `gossamer doctor`, and follows its plans until it has none."""

import glob
import json
import re
import shutil

from sim.tools.model import REPLICATED
from sim.tools.systems import SERVICE, Cluster, Sentinels
from sim.tools.world import CONFIG_FILE, HOST
from support.tools.operator import UNUSUAL, Operator, shell_words

DENIALS_SHOWN_S = 30  # a denied login is a warning for this long
ROUNDS = 6
# The model's clients deserve these findings: they begin at a random node, and send it WAIT.
OF_CLIENTS = {"redirects", "errors", "wait"}
GIVING_UP = ("gone", "data-gone")  # the conditions under which a plan does without a server
# These have no reason to fail, other than a fault or a wrong plan.
NEVER_REFUSED = "cluster (forget|del-node|add-node)|quorum (force|remove|clone)"


def condition_of(step):
    return step["condition"]["name"] if step["condition"] else ""


class DoctorsOperator(Operator):
    """With `way` 1 it takes no alternative, with 2 the first that is printed, and so on."""

    def __init__(self, scenario, way, system=None):
        self.system = system or scenario.systems[0]
        self.scenario, self.world, self.way = scenario, scenario.world, way
        self.ways = 1
        self.step = None  # the one that is being performed
        self.restored = {}
        self.gone = list(scenario.destroyed())  # and the servers that a chosen alternative has given up
        self.is_disturbed = False  # a fault lasted, or was yet to come, when the plan was made

    def targets(self):
        system = self.system
        if isinstance(system, Sentinels):
            return [f"sentinel://{','.join(map(str, system.sentinels))}/{SERVICE}"]
        return [system] if isinstance(system, Cluster) else [s for s in system.servers if s not in self.gone]

    def steps(self):
        """Those for what is happening, without the ones for the risks of the settings."""
        lines = len(self.world.transcript)
        self.is_disturbed = bool(self.scenario.injector.pending) or any(
            each.is_frozen or each.held is not None or getattr(each, "is_isolated", False)
            for each in self.world.servers.values()
        )
        run = self.world.run(["doctor", "--json", *self.targets(), *self.scenario.login()])
        notes = [line for line in self.world.transcript[lines:] if re.match(r" *\S+ \S", line)]
        self.world.transcript[lines:] = notes
        document = json.JSONDecoder().raw_decode(run.text, re.search("(?m)^{", run.text).start())[0]
        findings = [
            each for each in document.get("findings", ()) if each["since"] and each["kind"] not in OF_CLIENTS
        ]
        for each in findings:
            self.world.note("    {severity} [{kind}] {where}: {text}. {why}".format(**each))
        kinds, chosen = {each["kind"] for each in findings}, {}
        for plan in document.get("plans", ()):
            for step in plan["steps"]:
                if kinds.intersection(step["kinds"]) and not (
                    step["is_alternative"] and condition_of(step) in UNUSUAL
                ):
                    self.ways += step["is_alternative"]
                    if not step["is_alternative"] or self.ways == self.way or self.is_decided(step):
                        chosen[plan["system"], step["number"]] = step
        return list(chosen.values())

    def is_decided(self, step):
        """Whether the step gives up only servers that are gone already. One that can restart needs a new choice."""
        if not self.gone or condition_of(step) not in GIVING_UP:
            return False
        return all(self.server_at(address) in self.gone for address in step["condition"]["servers"])

    def repair(self):
        """The first plan is made while the faults last. After a step that fails, the doctor runs again."""
        injector = self.scenario.injector
        for _ in range(ROUNDS):
            is_over = injector.over_at_s <= self.world.now()
            steps = self.steps()
            if is_over and not steps:
                if not injector.down:
                    return
                self.start_server(injector.down[-1])  # no other server knows of it, and its host comes back
            for step in steps:
                if not self.perform(step):
                    break
            injector.wait_until_over()
            self.world.sleep(2 * self.world.failure_s)
        self.system.settle()
        self.world.sleep(DENIALS_SHOWN_S)
        if steps := self.steps():
            self.world.violate("dead end", f"the plan still begins with: {steps[0]['text']}")

    def perform(self, step):
        loses = f"; loses {step['loses']}" if step["loses"] else ""
        self.world.note(f"  {step['number']}. {step['text']}{loses}")
        self.step = step
        if step["is_alternative"] and condition_of(step) in GIVING_UP:
            if self.scenario.injector.down and " quorum force " in step["command"]:
                for model in self.scenario.models:  # the step names the writes that a survivor lacks
                    model.allow_loss(REPLICATED, self.world.now())
            self.gone += self.scenario.injector.down
            self.scenario.injector.down.clear()
        if step["is_alternative"] and condition_of(step) in ("data-gone", "replicas-stay-away"):
            for model in self.scenario.models:
                model.stop()
            self.scenario.models.clear()  # the step says that it loses the keys
        if step["loses"] and "two-primaries" in step["kinds"] and " REPLICAOF " in step["command"]:
            for model in self.scenario.models:
                model.allow_loss(REPLICATED, self.world.now() + 1)  # two histories cannot be merged
        if condition_of(step) == "primary-moved" and (step["action"] or {}).get("task") == "read-manual":
            return self.follow_new_address(*step["condition"]["servers"])
        return super().perform(step)

    def follow_new_address(self, former, primary, *_):
        """As the manual says. No simulated server moves, but an interrupted failover may have promoted this one."""
        port = str(self.server_at(former).port)
        for replica in self.system.servers:
            if replica.info().get("master_port") == port:
                for request in (
                    ["SAVE"],
                    ["REPLICAOF", HOST, self.server_at(primary).port],
                    ["CONFIG", "REWRITE"],
                ):
                    replica.call(*request)
        return True

    def type(self, command):
        if self.has_restored_later_copy(command) and self.step["condition"]:
            return True
        known = {"SERVER_PASSWORD": self.world.password} | self.scenario.placeholders()
        if "NEW_NODE" in command:
            known["NEW_NODE"] = str(self.system.add_spare(f"new{len(self.world.servers)}"))
        words = shell_words(command, known)
        # With -e, the exit status tells an error reply, which a person would read.
        run = self.world.run(["cli", "-e", *words[1:]] if words[0] == "cli" else words, "yes\n" * 9)
        if run.status and re.match(NEVER_REFUSED, " ".join(words)) and not self.is_disturbed:
            self.world.violate("refused", run.text.strip().rpartition("\n")[2])
        if run.status and words[0] == "cluster":
            self.scenario.follow_advice(run)
        is_report = words[:2] == ["standby", "status"]  # it fails until the task has been resumed
        return run.status == 0 or is_report or "in conflict" in run.text

    def has_restored_later_copy(self, command):
        """The name of a saved file ends with its replication ID and its offset."""
        if found := re.match(r"gossamer restore \S+-(\w{6})-(\d+)\.rdb", command):
            latest = self.restored[found[1]] = max(self.restored.get(found[1], 0), int(found[2]))
            return latest > int(found[2])
        return False

    def server_at(self, address):
        return self.world.server_at(int(address.rpartition(":")[2]))

    # -- conditions -----------------------------------------------------------------------------------------

    def holds_gone(self, *_):
        """The operator gives servers up only by choosing an alternative."""
        return self.step["is_alternative"]

    holds_data_gone = holds_gone

    def holds_lost_keys(self, *_):
        """As the application's owner would tell."""
        are_missing = False
        for model in self.scenario.models:
            was_stopped = model.is_stopped
            model.stop()
            are_missing |= "lost" in model.differences()
            if not was_stopped:
                model.start()
        return are_missing

    def holds_all_nodes_met(self):
        """Not on a node that has yet to join the members, which have the slots."""
        members = self.system.tables()
        seed = self.server_at(shell_words(self.step["command"])[2])
        return seed in members or not any(row.ranges for rows in members.values() for row in rows)

    def holds_no_switch(self, *_):
        return not self.scenario.is_switching

    def holds_unreplicated_writes(self, *_):
        return False  # no scenario has a save between the loss of a link and that of the primary

    def holds_still_down(self, server):
        return not self.server_at(server).is_running

    def holds_primary_runs(self, server):
        return self.server_at(server).is_running

    def holds_ran_last(self, server, *others):
        """As the ends of their logs would tell. The injector lists the servers in the order in which they went down."""
        named = [each for each in self.scenario.injector.down if str(each) in (server, *others)]
        return named[-1:] == [self.server_at(server)]

    def holds_started(self, server):
        return self.server_at(server).is_running

    def holds_has_primary(self):
        return any(each.info().get("role") == "master" for each in self.system.servers)

    def holds_start_fails(self, *_):
        return False

    def holds_running_elsewhere(self, *_):
        return False  # it gives the doctor the present addresses of all nodes

    def holds_stopped(self, *servers):
        return self.scenario.injector.held_down.issuperset(map(self.server_at, servers))

    def holds_unseen_replica(self, *_):
        return any(server.is_frozen or server.held is not None for server in self.world.servers.values())

    def holds_has_backup(self, *_):
        """There is none. But an earlier plan may have left files, and these are restored in its place."""
        if " BACKUP " in self.step["command"]:  # only for a hijacked server, and none is simulated
            return False
        for history, offset in self.restored.items():
            for name in sorted(glob.glob(f"saved-*-{history}-{offset}.rdb")):
                self.type(re.sub(r"(?<= restore )\S+", name, self.step["command"]))
        return False

    # -- actions --------------------------------------------------------------------------------------------

    def task(self, task, server, **_):
        """A repair of the host or the network. No client causes a simulated fault."""
        if task not in ("stop-busiest-clients", "await-requests", "check-address"):
            self.scenario.injector.wait_until_over()

    def run_doctor(self):
        return False

    def stop(self, servers):
        injector = self.scenario.injector
        for server in map(self.server_at, servers):
            injector.held_down.add(server)
            if server.is_running:
                injector.lose_memory(server, False)
            if server not in injector.down:
                injector.down.append(server)

    def start(self, servers, replica_of="", is_empty=False):
        for server in map(self.server_at, servers):
            if is_empty and not server.is_running:
                self.replace_directory(server)
            self.start_server(server, replica_of)

    def add_replicas(self, server):
        """They take the addresses of the servers that are gone."""
        self.start([str(each) for each in self.gone], server, is_empty=True)

    def add_sentinels(self):
        """The missing ones return when their fault ends."""
        self.scenario.injector.wait_until_over()

    def assign_slots(self, first, last):
        """It cannot choose an owner. A dispute that outlasts the faults is a dead end."""
        self.scenario.injector.wait_until_over()

    def replace_directory(self, server):
        configuration = (server.directory / CONFIG_FILE).read_text()
        shutil.rmtree(server.directory)
        server.directory.mkdir()
        (server.directory / CONFIG_FILE).write_text(configuration)
        self.gone = [each for each in self.gone if each is not server]

    def start_server(self, server, replica_of=""):
        injector = self.scenario.injector
        if server.is_running or server in self.gone:
            return
        if replica_of:
            self.edit_configuration(str(server), "replicaof", f"{HOST} {self.server_at(replica_of).port}")
        if server in injector.down:
            injector.down.remove(server)
        injector.held_down.discard(server)
        self.world.note(f"!! {server.name} returns")
        server.start()

    def edit_configuration(self, server, directive, value):
        with (self.server_at(server).directory / CONFIG_FILE).open("a") as file:
            file.write(f"{directive} {value}\n")

    def keep_changes(self, servers, directives):
        for server in filter(lambda each: each.is_running, map(self.server_at, servers)):
            server.call("CONFIG", "REWRITE")

    def copy_directory(self, server):
        shutil.copytree(self.server_at(server).directory, f"copy-{len(self.world.transcript)}")

    def copy_snapshot(self, server, file):
        shutil.copy(self.server_at(server).directory / "dump.rdb", file)

    def await_failover(self, server):
        port = str(self.server_at(server).port)

        def is_replaced():
            return all(each.info().get("master_port") != port for each in self.world.servers.values())

        self.world.until(is_replaced, 15 * self.world.failure_s, 1)

    def await_sync(self, server):
        replica = self.server_at(server)
        self.world.until(lambda: replica.info().get("master_link_status") == "up", 15 * self.world.failure_s)
