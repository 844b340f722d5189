"""A subcommand that cannot finish exits with 1 before it changes anything, and so does its dry run."""

import pytest

from gossamer.ops.common.read_commands import first_write
from sim.tools.kit import KitWorld
from sim.tools.systems import Replicated
from support.servers import ServerProcess
from support.tools.data_path import tool
from support.tools.standby_pairs import accepts_writes, follow


def check_refused(world, line, reason):
    writes = []
    world.before_request.append(lambda sock, data: writes.append(first_write(data)))
    for options in ("--dry-run", ""):
        run = world.start(f"standby {line} {options}").wait(5)
        assert run.status == 1 and reason in run.errors and not any(writes), run
    world.before_request.pop()


def check_needs(world, line, server, *commands):
    for command in commands:
        server.value("ACL", "SETUSER", "default", f"-{command}")
        check_refused(world, line, command.upper().replace("|", " "))
        server.value("ACL", "SETUSER", "default", "+@all")


@pytest.mark.slow
def test_each_subcommand_tries_what_it_needs_first():
    with KitWorld() as world:
        a = Replicated(world, 0, "a").primary()
        b = Replicated(world, 0, "b", databases=2).primary()
        check_needs(world, f"run {a} {b}", a, "psync", "hsetnx")
        check_needs(world, f"run {a} {b}", b, "client|id")
        a.value("CONFIG", "SET", "min-replicas-to-write", 1)
        check_refused(world, f"run {a} {b}", "min-replicas-to-write")
        a.value("CONFIG", "SET", "min-replicas-to-write", 0)
        a.call_each([["SELECT", 5], ["SET", "k", 1]])
        check_refused(world, f"run {a} {b}", "database 5")
        a.value("FLUSHALL")
        assert a.info("stats")["sync_full"] == "0"

        follow(world, a, b).kill()
        check_needs(world, f"switchover {a} {b}", a, "psync", "replconf")
        check_needs(world, f"switchover {a} {b}", b, "psync", "replconf")
        check_needs(world, f"promote {b}", b, "replconf", "hdel")
        b.value("CONFIG", "SET", "maxmemory", 1)
        check_needs(world, f"promote {b}", b, "eval")

        b.value("ACL", "SETUSER", "default", "-psync", "-acl|dryrun", "-client|kill", "-config")
        world.succeed(f"standby promote {b}")
        check_needs(world, f"rejoin {a} {b}", b, "psync")
        check_needs(world, f"rejoin {a} {b}", a, "dump")
        check_refused(world, f"rejoin {a} {b} --save-removed a0/server.conf/keys", "cannot be saved")
        world.succeed(f"standby rejoin {a} {b}")


@pytest.mark.processes
@pytest.mark.peers
@pytest.mark.parametrize("kind", ["redis-server-6.2", "redis-server-8.8", "valkey-server-9"])
def test_psync_is_tried_without_a_snapshot(kind):
    with ServerProcess(kind, ["--rename-command", "PSYNC", ""]) as managed, ServerProcess(kind) as own:
        for options in (["--dry-run"], []):
            status, output = tool("standby", "run", managed, own, *options)
            assert status == 1 and "refuses PSYNC" in output
        assert accepts_writes(own) and managed.value("DBSIZE") == own.value("DBSIZE") == 0
        assert tool("standby", "run", own, managed, "--dry-run")[0] == 0
        assert own.info()["sync_full"] == "0"
        own.call("ACL", "SETUSER", "default", "-hdel")
        assert "run HDEL" in tool("standby", "run", own, managed, "--dry-run")[1]
