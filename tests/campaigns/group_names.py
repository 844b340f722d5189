"""A group of real processes whose members are listed by name, on networks where names mislead.

    python -m campaigns.group_names SCENARIO...

Each member has a network namespace and a hosts file of its own. Every scenario ends by killing the primary, and checks
that another serves all acknowledged writes.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path

from support.network.machines import OPEN_TO_ALL, SERVER_PORT, HostedServer
from support.network.namespaces import Machine, Network, enter, run_tool
from support.servers import server_environment, wait_until
from support.wire import WireClient

NAMES = ("a.test", "b.test", "c.test")
HOSTS_BYTES = 1024
STALE_S = 3.0


class Member(HostedServer):
    checks_cycles = False

    def __init__(self, name: str, machine: Machine) -> None:
        listed = ",".join(f"{each}:{SERVER_PORT}" for each in NAMES)
        super().__init__("gossamer", machine, [*OPEN_TO_ALL, "--group-members", listed])
        self.name, self.entry = name, f"{name}:{SERVER_PORT}"
        self.hosts = self.directory / "hosts"
        self.hosts.touch()

    def resolve(self, names: dict[str, list[str]]) -> None:
        """One write in place, because the file is mounted and may be read at any moment."""
        with self.hosts.open("r+") as file:
            file.write(
                "".join(f"{ip} {name}\n" for name, ips in names.items() for ip in ips).ljust(
                    HOSTS_BYTES, "\n"
                )
            )

    def with_hosts(self, *command: str) -> list[str]:
        return [
            "unshare",
            "--mount",
            "sh",
            "-c",
            'mount --bind "$0" /etc/hosts && exec "$@"',
            str(self.hosts),
            *command,
        ]

    def command_line(self) -> list[str]:
        return self.with_hosts(*super().command_line())

    def tool(self, *words: str) -> tuple[int, dict]:
        """Run a tool on this member's host, with this member as its target."""
        command = self.with_hosts(
            sys.executable, "-m", "gossamer", *words, f"127.0.0.1:{SERVER_PORT}", "--json"
        )
        with self.machine.inside():
            done = subprocess.run(
                command, capture_output=True, text=True, env=server_environment(), timeout=120
            )
        assert done.stdout, done.stderr
        return done.returncode, json.loads(done.stdout)

    def restart(self) -> None:
        self.terminate()
        self.start()

    def state(self) -> dict[str, str]:
        with suppress(OSError):
            return self.info("replication")
        return {}


class NamedGroup:
    def __init__(self) -> None:
        self.network = Network()
        self.members = [Member(name, self.network.machine(name)) for name in NAMES]
        self.written: list[str] = []
        self.publish(self.names())

    def names(self) -> dict[str, list[str]]:
        return {each.name: [each.machine.address] for each in self.members}

    def publish(self, names: dict[str, list[str]]) -> None:
        for member in self.members:
            member.resolve(names)

    def start(self) -> list[Member]:
        for member in self.members:
            member.start()
        return self.complete()

    def primary(self, online: int = 2) -> Member:
        def serves(member: Member) -> bool:
            state = member.state()
            return state.get("quorum_state") == "serving" and int(state["quorum_members_online"]) >= online

        return wait_until(
            lambda: next(filter(serves, self.members), None), what=f"{online} members", pause_s=0.05
        )

    def complete(self) -> list[Member]:
        """Wait for all members, and write. Returns them, the primary first."""
        self.written.append(key := f"key:{len(self.written)}")
        wait_until(lambda: self.primary(3).value("SET", key, key) == b"OK", what="a write")
        wait_until(
            lambda: all(each.value("PING") == b"PONG" for each in self.members), what="PONG", pause_s=0.05
        )
        primary = self.primary(3)
        return sorted(self.members, key=lambda each: each is not primary)

    def check_failover(self) -> float:
        """Returns how long there was no primary."""
        old = self.complete()[0]
        old.crash()
        began = time.monotonic()
        self.primary()
        took_s = time.monotonic() - began
        old.start()
        self.complete()
        wanted = [key.encode() for key in self.written]
        wait_until(lambda: self.primary().value("MGET", *self.written) == wanted, what="the written keys")
        return took_s

    def check_reports(self) -> None:
        """On a member's own host, the tools find three healthy members, and clients get the primary's listed name."""

        def is_healthy(member: Member) -> bool:
            status, report = member.tool("quorum", "status")
            findings = member.tool("doctor")[1]["findings"]
            assert "twin" not in [each["kind"] for each in findings], findings
            kinds = ("down", "unreachable", "misaddressed", "announced", "group-", "quorum-")
            faults = [each for each in findings if each["kind"].startswith(kinds)]
            print(report, faults, file=sys.stderr)
            return status == 0 and report["shards"][0]["survives_failure"] and not faults

        def is_primary_named(member: Member) -> bool:
            named = member.value("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
            primary = self.primary()
            return bool(named) and named[0].decode() in (primary.name, primary.machine.address)

        for member in self.complete()[:2]:
            wait_until(lambda: is_healthy(member), what="healthy reports", pause_s=1)  # noqa: B023
            wait_until(lambda: is_primary_named(member), what="the primary's address")  # noqa: B023

    def move(self, moves: dict[Member, Machine], knows_itself: bool) -> None:
        """Restart members on other machines. The names follow later."""
        stale = self.names()
        for member, machine in moves.items():
            member.terminate()
            member.machine = machine
        for member in moves:
            member.resolve(stale | ({member.name: [member.machine.address]} if knows_itself else {}))
            member.start()
        time.sleep(STALE_S)
        self.publish(self.names())

    def add_ipv6(self, drops: bool) -> None:
        """Each name gets a first address at which no server listens."""
        names = self.names()
        for number, member in enumerate(self.members, 1):
            member.machine.run("ip", "address", "add", f"2001:db8::{number}/64", "dev", "eth0", "nodad")
            names[member.name].insert(0, f"2001:db8::{number}")
            if drops:
                member.machine.run(
                    "nft", f"add rule inet faults incoming meta nfproto ipv6 tcp dport {SERVER_PORT} drop"
                )
        self.publish(names)


def exchanged_addresses(group: NamedGroup) -> None:
    _, a, b = group.start()
    group.move({a: b.machine, b: a.machine}, knows_itself=False)


def reused_address(group: NamedGroup) -> None:
    _, a, b = group.start()
    group.move({b: a.machine, a: group.network.machine("new")}, knows_itself=True)
    members = {f"address={each.entry}" for each in group.members}

    def logged() -> set[str]:
        state = group.primary().state()
        return {part for index in range(3) for part in state.get(f"quorum_member{index}", "").split(",")}

    wait_until(lambda: members <= logged(), what="each name in the log", pause_s=0.1)


def restart_without_dns(group: NamedGroup) -> None:
    _, follower, _ = group.start()
    group.publish({})
    follower.restart()
    for _ in range(20):
        assert follower.value("PING") != b"PONG", "a member that reaches nobody answers PONG"
        time.sleep(0.1)
    assert follower.tool("quorum", "status")[0] != 0
    group.publish(group.names())


def refusing_address(group: NamedGroup) -> None:
    group.start()
    group.add_ipv6(drops=False)


def silent_address(group: NamedGroup) -> None:
    group.start()
    group.add_ipv6(drops=True)


def failover_without_dns(group: NamedGroup) -> None:
    """The command may be refused or succeed, but must leave a primary."""
    primary, *_ = group.start()
    group.publish({})
    time.sleep(STALE_S)
    if primary.value("FAILOVER") == b"OK":
        primary.wait_for_info(master_failover_state="no-failover")
    group.primary()
    group.publish(group.names())


def firewall_between_followers(group: NamedGroup) -> None:
    """Open connections stay, so only new ones show the fault."""
    primary, a, b = group.start()
    for source, target in ((a, b), (b, a)):
        rule = f"ip saddr {source.machine.address} tcp flags == syn drop"
        target.machine.run("nft", f"add rule inet faults incoming {rule}")

    def is_reported() -> bool:
        status, report = primary.tool("quorum", "status")
        (shard,) = report["shards"]
        errors = {(each["source"], each["target"]): each["error"] for each in shard.get("broken_links", ())}
        is_named = b.machine.address in errors.get((a.entry, b.entry), "")
        return status == 3 and shard["survives_failure"] is False and is_named

    wait_until(
        lambda: group.primary().state().get("group_survives_failure") == "0", what="a warning", pause_s=0.1
    )
    wait_until(is_reported, what="the pair in the status", pause_s=1)
    assert ("group-unreachable", a.entry) in [
        (each["kind"], each["where"]) for each in primary.tool("doctor")[1]["findings"]
    ]
    for member in (a, b):
        member.machine.run("nft", "flush chain inet faults incoming")


def own_name_on_loopback(group: NamedGroup) -> None:
    """Debian's hosts file, with the security guide's `bind`."""
    for member in group.members:
        member.resolve(group.names() | {member.name: ["127.0.1.1"]})
        member.arguments += ["--bind", "127.0.0.1", member.machine.address]
    group.start()
    group.check_reports()
    follower = group.complete()[1]
    status, report = follower.tool("failover", "--yes", "--to", f"127.0.0.1:{SERVER_PORT}")
    assert status == 0 and group.primary() is follower, report


def mapping_without_hairpin(group: NamedGroup) -> None:
    """Each name is a public address, which is translated only for packets from other machines."""
    public = {member.name: [f"192.0.2.{number}"] for number, member in enumerate(group.members, 1)}
    for member in group.members:
        (address,) = public[member.name]
        rule = f"type nat hook prerouting priority -100; ip daddr {address} dnat to {member.machine.address};"
        member.machine.run("nft", "-f", "-", text=f"table ip mapping {{\nchain incoming {{ {rule} }}\n}}\n")
        for other in group.members:
            route = ("dev", "eth0") if other is member else ("via", member.machine.address)
            other.machine.run("ip", "route", "add", address, *route)
    group.publish(public)
    group.start()
    group.check_reports()


def listed_as_loopback(group: NamedGroup) -> None:
    """Each member lists itself as 127.0.0.1, which is of no use to a client on another machine."""
    for member in group.members:
        member.arguments[-1] = member.arguments[-1].replace(member.name, "127.0.0.1")
    group.start()
    client = group.network.machine("client")

    def named_by(member: Member) -> list[bytes] | None:
        with (
            suppress(OSError),
            client.inside(),
            WireClient(SERVER_PORT, host=member.machine.address) as connection,
        ):
            return connection.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster").plain()
        return None

    for member in group.members:
        named = wait_until(lambda: named_by(member), what="the primary's address")  # noqa: B023
        assert not named[0].startswith(b"127."), f"a remote client is sent to {named}"


SCENARIOS = {
    each.__name__: each
    for each in (
        exchanged_addresses, reused_address, restart_without_dns, refusing_address, silent_address,
        failover_without_dns, firewall_between_followers, own_name_on_loopback, mapping_without_hairpin,
        listed_as_loopback,
    )
}  # fmt: skip


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("scenarios", nargs="*", help=f"by default all: {', '.join(SCENARIOS)}")
    names = parser.parse_args().scenarios or list(SCENARIOS)
    if unknown := [name for name in names if name not in SCENARIOS]:
        parser.error(f"unknown: {', '.join(unknown)}")
    enter("campaigns.group_names")
    sources = Path(tempfile.mkdtemp()) / "nsswitch.conf"
    sources.write_text("passwd: files\nhosts: files\n")  # so that a missing name is "no such name"
    run_tool("mount", "--bind", str(sources), "/etc/nsswitch.conf")
    for name in names:
        group = NamedGroup()
        try:
            SCENARIOS[name](group)
            print(f"{name}: failover in {group.check_failover():.1f} s", flush=True)
        except AssertionError:
            for member in group.members:
                print(member.name, member.state(), member.log_tail(1500), sep="\n", file=sys.stderr)
            raise
        finally:
            for member in group.members:
                member.crash()
            group.network.close()


if __name__ == "__main__":
    main()
