"""An operator who knows only `gossamer doctor`, and follows its plans until it has none."""

import glob
import json
import re
import shlex
import shutil

from sim.tools.model import REPLICATED
from sim.tools.systems import SERVICE, Cluster, Sentinels
from sim.tools.world import CONFIG_FILE, HOST

DENIALS_SHOWN_S = 30  # a denied login is a warning for this long
ROUNDS = 6
# The model's clients deserve these findings: they begin at a random node, and send it WAIT.
OF_CLIENTS = {"redirects", "errors", "wait"}
IF_GONE = "If .* gone"
PORT = r"[\d.]+:(\d+)"
ADDRESSES = r"((?:[\d.]+:\d+(?:, )?)+)"
# These have no reason to fail, other than a fault or a wrong plan.
NEVER_REFUSED = "cluster (forget|del-node|add-node)|quorum (force|remove|clone)"


class DoctorsOperator:
    """With `way` 1 it takes no alternative, with 2 the first that is printed, and so on."""

    def __init__(self, scenario, way, system=None):
        self.system = system or scenario.systems[0]
        self.scenario, self.world, self.way = scenario, scenario.world, way
        self.ways = 1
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
                if kinds.intersection(step["kinds"]):
                    self.ways += step["is_alternative"]
                    is_decided = self.gone and re.match(IF_GONE, step["text"])
                    if not step["is_alternative"] or self.ways == self.way or is_decided:
                        chosen[plan["system"], step["number"]] = step
        return list(chosen.values())

    def repair(self):
        """The first plan is made while the faults last. After a step that fails, the doctor runs again."""
        injector = self.scenario.injector
        for _ in range(ROUNDS):
            is_over = injector.over_at_s <= self.world.now()
            steps = self.steps()
            if is_over and not steps:
                if not injector.down:
                    return
                self.start(injector.down[-1])  # no other server knows of it, and its host comes back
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
        """Returns whether the plan continues."""
        text = step["text"]
        self.world.note(f"  {step['number']}. {text}{step['loses'] and '; loses '}{step['loses']}")
        if re.match(IF_GONE, text):
            if not step["is_alternative"]:
                return True
            self.give_up(self.scenario.injector.down)
        if step["is_alternative"] and re.match("all |what only they", step["loses"]):
            for model in self.scenario.models:
                model.stop()
            self.scenario.models.clear()  # the step says that it loses the keys
        if re.match(f"If {PORT} has lost keys", text) and not self.are_keys_missing():
            return True
        if re.match("Unless .* a switch to another system", text) and self.scenario.is_switching:
            return True
        if "still wrote data to its files" in text:  # no scenario has a save between those two failures
            return True
        if self.has_restored_later_copy(step):
            return True
        if text.startswith("Make") and step["loses"].startswith("the writes that only"):
            for model in self.scenario.models if "two-primaries" in step["kinds"] else ():
                model.allow_loss(REPLICATED, self.world.now() + 1)  # two histories cannot be merged
        if step["command"]:
            return self.type(step["command"])
        if self.perform_on_members(text):
            return True
        for pattern, action in {
            f"Stop {PORT}": self.stop,
            f"Start {PORT}(?: as a replica of {PORT})?": self.start,
            f"Copy the data directory of {PORT}": self.copy_directory,
            rf"Copy the RDB file of {PORT} to (\S+\.rdb)": self.copy_snapshot,
            f"Wait until {PORT} is replaced": self.wait_until_replaced,
            f"Wait until {PORT} is in sync": self.wait_until_linked,
            f"Make that change in the configuration files of {PORT}": lambda each: each.call(
                "CONFIG", "REWRITE"
            ),
            f"If a backup, .* has the keys of {PORT}.* gossamer restore (.*)": self.restore_saved,
        }.items():
            if found := re.match(pattern, text):
                action(self.world.server_at(int(found[1])), *found.groups()[1:])
                return True
        if text.startswith(
            "Stop the busiest clients"
        ):  # no client causes a simulated hang, so the plan goes on
            return True
        if re.match("Run the doctor|If .* has a running replica", text):
            is_unseen = any(
                server.is_frozen or server.held is not None for server in self.world.servers.values()
            )
            return text.startswith("If") and not is_unseen
        if re.search(r"(?i)\b(promote|restart|start|stop|delete|flush)\b", text):
            self.world.violate("prose", f"no program can follow this step: {text}")
        self.scenario.injector.wait_until_over()  # a repair of the host or the network
        return True

    def perform_on_members(self, text):
        """Returns whether it is one of the steps that only the plans for a quorum have."""
        if found := re.match(rf"Start {ADDRESSES} with \w+ former data", text):
            for server in self.servers_in(found[1]):
                self.start(server)
        elif found := re.search(f"[Ss]tart an empty server at {PORT}(?: as a replica of {PORT})?", text):
            self.start_empty(self.world.server_at(int(found[1])), found[2])
        elif found := re.search(f"stop {ADDRESSES}and then start .* empty director", text):
            for action in (self.stop, self.start_empty):
                for server in self.servers_in(found[1]):
                    action(server)
        elif found := re.match(f"Start replicas of {PORT} with durability quorum", text):
            for server in list(self.gone):
                self.start_empty(server, found[1])
        elif found := re.search(rf"set (group-members) to (\S+) in the configuration of {PORT}", text):
            with (self.world.server_at(int(found[3])).directory / CONFIG_FILE).open("a") as file:
                file.write(f"{found[1]} {found[2]}\n")
        return bool(found)

    def servers_in(self, text):
        return [self.world.server_at(int(port)) for port in re.findall(PORT, text)]

    def start_empty(self, server, primary_port=None):
        if server.is_running:
            return
        configuration = (server.directory / CONFIG_FILE).read_text()
        shutil.rmtree(server.directory)
        server.directory.mkdir()
        (server.directory / CONFIG_FILE).write_text(configuration)
        self.gone = [each for each in self.gone if each is not server]
        self.start(server, primary_port)

    def are_keys_missing(self):
        """As the application's owner would tell."""
        are_missing = False
        for model in self.scenario.models:
            was_stopped = model.is_stopped
            model.stop()
            are_missing |= "lost" in model.differences()
            if not was_stopped:
                model.start()
        return are_missing

    def has_restored_later_copy(self, step):
        """The name of a saved file ends with its replication ID and its offset."""
        if found := re.match(r"gossamer restore \S+-(\w{6})-(\d+)\.rdb", step["command"]):
            latest = self.restored[found[1]] = max(self.restored.get(found[1], 0), int(found[2]))
            return step["text"].startswith(("Unless", "If")) and latest > int(found[2])
        return False

    def type(self, command):
        known = self.scenario.placeholders()
        if "NEW_NODE" in command:
            known["NEW_NODE"] = str(self.system.add_spare(f"new{len(self.world.servers)}"))
        words = [known.get(word, word) for word in shlex.split(command)[1:]]
        login = self.scenario.login()
        words = ["cli", "-e", *login, *words[1:]] if words[0] == "cli" else [*words, *login]
        run = self.world.run(words, "yes\n" * 9)
        if run.status and re.match(NEVER_REFUSED, " ".join(words)) and not self.is_disturbed:
            self.world.violate("refused", run.text.strip().rpartition("\n")[2])
        if run.status and words[0] == "cluster":
            self.scenario.follow_advice(run)
        is_report = words[:2] == ["standby", "status"]  # it fails until the task has been resumed
        return run.status == 0 or is_report or "in conflict" in run.text

    def give_up(self, servers):
        self.gone += servers
        servers.clear()

    def stop(self, server):
        injector = self.scenario.injector
        injector.held_down.add(server)
        if server.is_running:
            injector.lose_memory(server, False)
        if server not in injector.down:
            injector.down.append(server)

    def start(self, server, primary_port=None):
        injector = self.scenario.injector
        if server.is_running or server in self.gone:
            return
        if primary_port:
            with (server.directory / CONFIG_FILE).open("a") as file:
                file.write(f"replicaof {HOST} {primary_port}\n")
        if server in injector.down:
            injector.down.remove(server)
        injector.held_down.discard(server)
        self.world.note(f"!! {server.name} returns")
        server.start()

    def copy_directory(self, server):
        shutil.copytree(server.directory, f"copy-{len(self.world.transcript)}")

    def copy_snapshot(self, server, name):
        shutil.copy(server.directory / "dump.rdb", name)

    def restore_saved(self, server, options):
        """An earlier plan may have left a file."""
        for history, offset in self.restored.items():
            for name in sorted(glob.glob(f"saved-*-{history}-{offset}.rdb")):
                self.type(f"gossamer restore {name} {server} {options}")

    def wait_until_replaced(self, old):
        def is_replaced():
            return all(
                each.info().get("master_port") != str(old.port) for each in self.world.servers.values()
            )

        self.world.until(is_replaced, 15 * self.world.failure_s, 1)

    def wait_until_linked(self, server):
        self.world.until(lambda: server.info().get("master_link_status") == "up", 15 * self.world.failure_s)
