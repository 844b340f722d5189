"""What goes wrong with one shard. Each fault returns while it is still in force."""

from __future__ import annotations

import contextlib
import random
import shutil
import time
from collections.abc import Callable, Sequence
from typing import Final

from campaigns.quorum.topologies import Member, SelfElecting, Topology, call, info
from support.network.namespaces import Machine
from support.samples.damage import DAMAGES
from support.servers import wait_until

Fault = Callable[[Topology, Sequence[Member], random.Random], None]


def hold(rng: random.Random) -> None:
    """Mostly long enough for a failover, and sometimes ending in the middle of one."""
    time.sleep(rng.uniform(0.8, 4.0))


def others(topology: Topology, some: Sequence[Machine]) -> list[Machine]:
    return [machine for machine in topology.network.machines if machine not in some]


def kill_primary(topology: Topology, shard: Sequence[Member], rng: random.Random) -> None:
    topology.primary(shard).crash()
    if rng.random() < 0.7:
        hold(rng)


def kill_some(topology: Topology, shard: Sequence[Member], rng: random.Random) -> None:
    for server in rng.sample(shard, rng.randrange(1, len(shard))):
        server.crash()
        time.sleep(rng.uniform(0, 1.5))


def kill_all(topology: Topology, shard: Sequence[Member], rng: random.Random) -> None:
    """A power failure, except that unsynced bytes survive: only the simulator drops those."""
    for process in topology.processes():
        process.suspend()
    for process in topology.processes():
        process.crash()


def wipe(topology: Topology, shard: Sequence[Member], rng: random.Random) -> None:
    """A minority, and only of a whole shard."""
    topology.settle()
    primary = topology.primary(shard)
    victims = [primary] if rng.random() < 0.6 else rng.sample(shard, (len(shard) - 1) // 2)
    for server in victims:
        topology.lose_disk(server, rng)
    if rng.random() < 0.5:
        hold(rng)


def damage(topology: Topology, shard: Sequence[Member], rng: random.Random) -> None:
    """One file of a member, which then runs only with one that has missed writes."""
    topology.settle()
    primary = topology.primary(shard)
    stale = rng.choice([server for server in shard if server is not primary])
    victim = rng.choice([server for server in shard if server is not stale])
    stale.crash()
    time.sleep(rng.uniform(0.4, 1))
    for server in shard:
        server.crash()
    paths = [*victim.directory.glob("appendonlydir/appendonly.*"), *victim.directory.glob("*.quorum")]
    path = rng.choice(sorted(each for each in paths if each.stat().st_size))
    content = rng.choice(DAMAGES)(path.read_bytes(), rng)
    if content is None:
        path.unlink()
    else:
        path.write_bytes(content)
    victim.start()
    stale.start()
    hold(rng)


def copy_directory(topology: Topology, shard: Sequence[Member], rng: random.Random) -> None:
    """A replica is given the files of the primary, and is cut off from it together with the other replicas."""
    topology.settle()
    primary = topology.primary(shard)
    twin = rng.choice([server for server in shard if server is not primary])
    twin.crash()
    twin.wipe()
    primary.suspend()
    shutil.copytree(primary.directory / "appendonlydir", twin.directory / "appendonlydir")
    for path in primary.directory.glob("*.quorum*"):
        shutil.copy(path, twin.directory)
    primary.resume()
    twin.start()
    isolate_primary(topology, shard, rng)


def pause_primary(topology: Topology, shard: Sequence[Member], rng: random.Random) -> None:
    primary = topology.primary(shard)
    primary.suspend()
    topology.paused.append(primary)
    hold(rng)


def isolate_primary(topology: Topology, shard: Sequence[Member], rng: random.Random) -> None:
    """With half of the clients."""
    alone = [topology.primary(shard).machine, topology.near]
    topology.network.separate(alone, others(topology, alone))
    time.sleep(rng.uniform(2.5, 4.5))


def cut_one_way(topology: Topology, shard: Sequence[Member], rng: random.Random) -> None:
    """All clients still reach the primary."""
    primary = [topology.primary(shard).machine]
    rest = others(topology, [*primary, topology.near, topology.far])
    topology.network.cut(*rng.choice([(primary, rest), (rest, primary)]))
    hold(rng)


def promote_stale_replica(topology: Topology, shard: Sequence[Member], rng: random.Random) -> None:
    """One replica misses writes, and is then the only server that runs, until the other replicas return."""
    primary = topology.primary(shard)
    stale, *rest = rng.sample([server for server in shard if server is not primary], len(shard) - 1)
    topology.network.separate([stale.machine], [primary.machine])
    time.sleep(rng.uniform(0.4, 1.5))
    for server in (primary, *rest):
        server.crash()
    time.sleep(rng.uniform(1, 2.5))
    for server in rest:
        server.start()
    time.sleep(rng.uniform(0.5, 2))


def forced_failover(topology: Topology, shard: Sequence[Member], rng: random.Random) -> None:
    topology.settle()

    def is_accepted() -> bool:
        with contextlib.suppress(OSError):
            topology.fail_over(shard, rng)
            return True
        return False

    wait_until(is_accepted, 30, "a forced failover to be accepted", 0.5)
    time.sleep(rng.uniform(0.5, 2))


def random_cuts(topology: Topology, shard: Sequence[Member], rng: random.Random) -> None:
    machines = topology.network.machines
    for _ in range(3):
        some = [rng.choice(shard).machine, *rng.sample(machines, rng.randrange(3))]
        rest = rng.sample(others(topology, some), len(others(topology, some)) * 3 // 4)
        rng.choice((topology.network.separate, topology.network.cut))(some, rest)
        time.sleep(rng.uniform(0.5, 1.5))
        if rng.random() < 0.4:
            topology.network.heal()


# -- only for a self-electing group -------------------------------------------------------------------------


def expect_primary(topology: Topology, primary: Member, cause: str) -> None:
    time.sleep(0.5)
    if info(primary).get("role") != "master":
        topology.problems.append(f"{cause} deposed {primary.machine.name}")


def planned_stop(topology: Topology, shard: Sequence[Member], rng: random.Random) -> None:
    """SIGTERM for the primary of a whole group, and its restart."""
    topology.settle()
    primary = topology.primary(shard)
    status = primary.terminate()
    assert status == 0, f"{primary.machine.name} ended with {status} after SIGTERM"
    hold(rng)
    primary.start()


def slow_command(topology: Topology, shard: Sequence[Member], rng: random.Random) -> None:
    """Longer than the election timeout. The primary must stay."""
    topology.settle()
    primary = topology.primary(shard)
    call(primary, "DEBUG", "SLEEP", f"{rng.uniform(1.5, 4):.1f}", timeout_s=30)
    expect_primary(topology, primary, "a slow command")


def busy_loop(topology: Topology, shard: Sequence[Member], rng: random.Random) -> None:
    """Every iteration of the event loop outlasts the read lease, as under a long pipeline. The primary must stay."""
    topology.settle()
    primary = topology.primary(shard)
    with primary.client(timeout_s=30) as client:
        for _ in range(24):
            client.send("DEBUG", "SLEEP", "0.5")
            time.sleep(0.5)
        for _ in range(24):
            client.read()
    expect_primary(topology, primary, "a series of slow commands")


def endless_script(topology: Topology, shard: Sequence[Member], rng: random.Random) -> None:
    """Until SCRIPT KILL, which is accepted after five seconds. The primary must stay."""
    topology.settle()
    primary = topology.primary(shard)
    with primary.client(timeout_s=30) as client:
        client.send("EVAL", "while true do end", 0)
        time.sleep(rng.uniform(5.5, 7))
        call(primary, "SCRIPT", "KILL", timeout_s=30)
        assert b"killed" in client.read().raw
    expect_primary(topology, primary, "a script")


def break_link(topology: Topology, shard: Sequence[Member], rng: random.Random) -> None:
    """Between the primary of a whole group and one follower, in one direction or both."""
    topology.settle()
    primary = topology.primary(shard)
    follower = rng.choice([server for server in shard if server is not primary])
    ends = rng.sample([[primary.machine], [follower.machine]], 2)
    rng.choice((topology.network.separate, topology.network.cut))(*ends)
    time.sleep(rng.uniform(2.5, 4.5))
    expect_primary(topology, primary, f"a broken link to {follower.machine.name}")


def new_address(topology: Topology, shard: Sequence[Member], rng: random.Random) -> None:
    """A machine vanishes without closing its connections. Its member returns elsewhere under the same name."""
    assert isinstance(topology, SelfElecting)
    server = topology.primary(shard) if rng.random() < 0.6 else rng.choice(shard)
    topology.network.unplug(server.machine)
    server.crash()
    hold(rng)
    topology.move(server)


def by_name(*faults: Fault) -> dict[str, Fault]:
    return {fault.__name__.replace("_", "-"): fault for fault in faults}


GROUP_FAULTS: Final = by_name(planned_stop, slow_command, busy_loop, endless_script, break_link, new_address)
FAULTS: Final = by_name(
    kill_primary, kill_some, kill_all, wipe, pause_primary, isolate_primary, cut_one_way,
    promote_stale_replica, forced_failover, random_cuts, damage, copy_directory, *GROUP_FAULTS.values(),
)  # fmt: skip
