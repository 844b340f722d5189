"""`gossamer quorum`, `config` and `keys`."""

import shlex
import shutil

from gossamer.ops.admin import quorum
from sim.simulation import edit
from sim.tools.doctor import DoctorsOperator
from sim.tools.histories import Case
from sim.tools.model import Model
from sim.tools.mutants import Mutant
from sim.tools.scenarios.failover import KEYS, Administration, saved
from sim.tools.systems import Cluster, Group, Replicated, keys_in


class GroupTask(Administration):
    victims = ("g0", "g1")  # g2 is a follower like g1
    runs_on_peers = False

    def build_group(self, members=3):
        """Its primary is g0."""
        group = Group(self.world, members)
        if group.primary() is not group.servers[0]:
            self.world.succeed(self.with_login(f"failover {group} --to {group.servers[0]} --yes"))
        return self.watch(group, KEYS)

    def unmet_goal(self):
        servers = self.system.servers
        for server in servers:
            for listed in (
                server.value("CONFIG", "GET", "group-members")[1].decode(),
                saved(server, "group-members"),
            ):
                if set((listed or "").split(",")) != set(map(str, servers)):
                    return f"{server.name} lists {listed}"

        def is_complete():
            info = self.system.primary().info()
            return info.get("quorum_members") == info.get("quorum_members_online") == str(len(servers))

        return "" if self.world.until(is_complete, 10) else "the members are not those of the list"


class QuorumAdd(GroupTask):
    name = "quorum-add"
    subcommands = ("quorum add",)
    victims = ("g0", "g1", "g3")

    def build(self):
        self.build_group()
        self.new = self.world.add("g3").configure().start()

    def command(self):
        return f"quorum add {self.everyone()} {self.new} --yes --wait 10"

    def check(self):
        self.new.prelude = [["READONLY"]]
        self.system.servers.append(self.new)
        super().check()


class QuorumRemove(GroupTask):
    name = "quorum-remove"
    subcommands = ("quorum remove",)

    def build(self):
        group = self.build_group(4)
        self.gone = group.servers.pop()
        self.gone.kill()
        group.replicas = 2
        assert self.world.until(lambda: group.primary().info()["quorum_members_online"] == "3")

    def command(self):
        return f"quorum remove {self.everyone()} {self.gone} --yes --wait 10"


class QuorumForce(GroupTask):
    """Three of five members have lost their disks. Of the survivors, only g4 has the last writes."""

    name = "quorum-force"
    subcommands = ("quorum force",)
    victims = ("g3", "g4")

    def build(self):
        *self.lost, self.behind, self.ahead = self.build_group(5).servers
        self.behind.kill()
        self.models[0].write(6)
        self.world.sleep(0.2)
        for server in self.lost:
            server.kill()
            shutil.rmtree(server.directory)
            server.directory.mkdir()
            server.configure(**self.system.settings_of(server))
        self.behind.start()
        assert self.world.until(lambda: self.ahead.info()["group_state"] == "seeking")

    def destroyed(self):
        return self.lost

    def command(self):
        return f"quorum force {self.behind},{self.ahead} --yes --wait 10"

    def check(self):
        for server in self.lost:
            server.start()
        super().check()


class ConfigApply(GroupTask):
    name = "config-apply"
    subcommands = ("config apply",)

    def build(self):
        self.build_group().primary().value("ACL", "SETUSER", "former", "on", ">secret")
        lines = ["lfu-log-factor 11", "user app on >secret ~* +get", f"requirepass {self.world.password}"]
        (self.world.directory / "wanted.conf").write_text("\n".join(lines) + "\n")

    def command(self):
        return f"config apply {self.everyone()} wanted.conf --yes --wait 10"

    def unmet_goal(self):
        for server in self.system.servers:
            state = server.value("ACL", "USERS"), server.value("CONFIG", "GET", "lfu-log-factor")[1]
            if state != ([b"app", b"default"], b"11"):
                return f"{server.name} has {state}"
        return ""


class ConfigSet(Administration):
    name = "config-set"
    subcommands = ("config set",)
    victims = ("s0", "s1")
    replicas = 1
    options = ""

    def build(self):
        self.watch(Replicated(self.world, self.replicas), KEYS)

    def wanted(self):
        return {"appendonly": "yes", "maxmemory-samples": "7"}

    def command(self):
        pairs = " ".join(f"{name} {value}" for name, value in self.wanted().items())
        return f"config set {self.everyone()} {pairs} --yes --wait {5 * self.world.failure_s} {self.options}"

    def check(self):
        if self.has_undone_failover():
            DoctorsOperator(self, 1).repair()
        super().check()

    def has_undone_failover(self):
        """Someone else's FAILOVER changes no file. So its new primary restarts as a replica, with or without a tool."""
        is_planned = any(fault.kind == "failover" for fault in self.injector.caused)
        return is_planned and self.injector.crashed == self.system.servers[1:] and not self.system.primary()

    def recover(self):
        super().recover()
        if "again when it is back" in self.last.text and not self.injector.down:
            self.world.until(lambda: all(server.info() for server in self.system.answering()))
            self.operate()
            self.injector.wait_until_over()
            super().recover()

    def unmet_goal(self):
        for server in self.system.servers:
            for name, value in self.wanted().items():
                in_file = saved(server, name.replace("master", "(?:master|primary)"))
                if (server.value("CONFIG", "GET", name)[1].decode(), in_file) != (value, value):
                    return f"{server.name} lacks {name}"
        return ""


class WithPassword(Replicated):
    def settings_of(self, server):
        server.prelude = [["AUTH", "app", "own"]]
        return super().settings_of(server) | {
            "requirepass": "old",
            "masterauth": "old",
            "user": "app on >own ~* &* +@all",
        }


class PasswordChange(ConfigSet):
    name = "config-password"
    options = "--password-file old-password"
    has_password = False  # it has its own

    def build(self):
        (self.world.directory / "old-password").write_text("old")
        (self.world.directory / "app-password").write_text("own")
        self.watch(WithPassword(self.world), KEYS)

    def placeholders(self):
        def password_of(server):
            return "old" if server.call("CONFIG", "GET", "requirepass") == [b"requirepass", b"old"] else "new"

        first = self.systems[0].servers[0]
        primary = self.systems[0].primary() or first
        return super().placeholders() | {
            "PASSWORD": password_of(first),
            "PRIMARY_PASSWORD": password_of(primary),
        }

    def login(self):
        return ["--user", "app", "--password-file", "app-password"]

    def task_words(self):
        return shlex.split(self.command())

    def wanted(self):
        return {"requirepass": "new", "masterauth": "new"}


class DurabilityChange(ConfigSet):
    name = "config-durability"
    victims = ("s0", "s1", "s2")
    replicas = 2
    runs_on_peers = False

    def wanted(self):
        return {"appendonly": "yes", "durability": "quorum"}


class KeysDelete(Administration):
    name = "keys-delete"
    subcommands = ("keys delete",)
    victims = ("a0", "a1", "b0", "b1", "c0")
    options = ""

    def build(self):
        self.matching = [f"old:{key}" for key in keys_in([0, 6000], 3)]
        self.watch(Cluster(self.world), keys_in([0, 6000], 4))
        Model(self.system, self.matching)  # writes, replicates and saves them

    def command(self):
        return f"{self.subcommands[0]} {self.system.shards[2][0]} old:* --yes {self.options}"

    def is_changed(self, ttl):
        return ttl == -2

    def unmet_goal(self):
        unchanged = [key for key in self.matching if not self.is_changed(self.system.call("TTL", key))]
        return f"unchanged: {unchanged}" if unchanged else ""


class KeysExpire(KeysDelete):
    name = "keys-expire"
    subcommands = ("keys expire",)
    options = "--in 1h"

    def is_changed(self, ttl):
        return 0 < ttl <= 3600


MUTANTS = [
    Mutant(
        "quorum force is repeated without the longest log",
        edit(quorum, "already_forced", "if not holder and", "if False and"),
        Case("quorum-force", ("kill:g4@g4 REPLCONF QUORUM#1",)),
        "unhealthy",
    ),
]
