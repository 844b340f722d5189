"""REPLCONF WRITE-PROTECTION: who is refused, and how the state reaches restarted servers and replicas."""

import shutil

import pytest

from support.servers import ServerProcess, wait_until
from support.systems.groups import GroupOfProcesses
from support.systems.replicas import attach, catch_up
from support.tools.tool_runs import succeed

pytestmark = pytest.mark.processes

PROTECTION = ("REPLCONF", "WRITE-PROTECTION")


def is_refusal(reply):
    return reply.is_error and b"READONLY You can't write against a standby" in reply.raw


def refuses(server):
    reply = server.call("SET", "key", "1")
    assert is_refusal(reply) or not reply.is_error, reply
    return is_refusal(reply)


@pytest.fixture(scope="module")
def shared_server():
    with ServerProcess("gossamer") as server:
        yield server


@pytest.fixture
def server(shared_server):
    yield shared_server
    shared_server.call(*PROTECTION, "OFF")
    shared_server.call("FLUSHALL")


def test_only_admitted_connections_write(server):
    script = "return redis.call('set', 'key', 2)"
    with server.client() as application, server.client() as tool, server.client() as queuing:
        application.call(
            "FUNCTION", "LOAD", f"#!lua name=a\nredis.register_function('f', function() {script} end)"
        )
        queuing.pipeline([["MULTI"], ["SET", "key", "queued"]])
        tool.pipeline([[*PROTECTION, "ADMIT"], [*PROTECTION, "ON"]])
        assert server.info()["gossamer_write_protection"] == "on" and is_refusal(queuing.call("EXEC"))
        for write in (
            ["SET", "key", 1], ["EVAL", script, 0], ["FCALL", "f", 0], ["JSON.SET", "json", "$", 1],
            ["FT.CREATE", "index", "SCHEMA", "a", "TAG"], ["FUNCTION", "FLUSH"], ["FLUSHALL"],
        ):  # fmt: skip
            assert is_refusal(server.call(*write)) and not tool.call(*write).is_error, write
        for read in (["GET", "key"], ["PUBLISH", "a", "b"], ["EVAL", "return redis.call('get', 'key')", 0]):
            assert not application.call(*read).is_error
        assert is_refusal(tool.pipeline([["RESET"], ["SET", "key", 1]])[1])


def test_blocked_writers_are_released_and_keys_expire(server):
    with server.client() as popping, server.client() as reading, server.client() as tool:
        popping.send("BLPOP", "list", 0)
        reading.send("XREAD", "BLOCK", 0, "STREAMS", "stream", "$")
        server.wait_for_info(blocked_clients=2)
        tool.pipeline([[*PROTECTION, "ADMIT"], [*PROTECTION, "ON"], ["SET", "key", 1, "PX", 1]])
        assert is_refusal(popping.read())
        wait_until(lambda: server.value("DBSIZE") == 0)
        tool.call("XADD", "stream", "*", "a", "b")
        assert not reading.read().is_error


def test_it_needs_the_right_to_change_users_and_a_moment_between_commands(server):
    server.call("ACL", "SETUSER", "backup", "on", ">pw", "~*", "+@all", "-acl")
    with server.client() as backup, server.client() as admin:
        backup.call("AUTH", "backup", "pw")
        assert all(
            backup.call(*PROTECTION, each).raw.startswith(b"-NOPERM") for each in ("ON", "OFF", "ADMIT")
        )
        assert admin.call(*PROTECTION, "perhaps").is_error
        assert b"TRYAGAIN" in admin.pipeline([["MULTI"], [*PROTECTION, "ON"], ["EXEC"]])[2].raw
    assert not refuses(server)


def test_both_states_survive_a_crash_and_neither_is_in_a_snapshot(server, tmp_path):
    server.call("SET", "key", 1)
    server.call(*PROTECTION, "ON")
    (tmp_path / "restored").mkdir()
    succeed(f"cli -p {server.port} --rdb {tmp_path / 'restored' / 'dump.rdb'}")
    server.crash()
    server.start()
    assert refuses(server)
    server.call(*PROTECTION, "OFF")
    server.crash()
    shutil.copy(tmp_path / "restored" / "dump.rdb", server.directory)
    server.start()
    assert server.value("GET", "key") == b"1" and not refuses(server)


def test_the_role_mark_survives_a_crash_and_a_failure_to_store_it_is_an_error(server):
    def mark_after_crash():
        server.crash()
        server.start()
        return server.info()["gossamer_role_mark"]

    assert server.value(*PROTECTION, "MARK", "active/2") == b"OK"
    assert all(server.call(*PROTECTION, "MARK", bad).is_error for bad in ("", "a\r\nb", "a" * 5000))
    (server.directory / "dump.rdb.standby-role.tmp").mkdir()
    assert server.value(*PROTECTION, "MARK", "active/3").startswith(b"-MISCONF")
    assert mark_after_crash() == "active/2"
    (server.directory / "dump.rdb.standby-role").write_bytes(b"")
    assert mark_after_crash() == "unreadable"
    server.call(*PROTECTION, "MARK", "none")
    assert mark_after_crash() == "none"


def test_a_replica_has_the_state_of_its_primary(server):
    def replica_state():
        with server.client() as client:
            catch_up(client)
        return replica.info()["gossamer_write_protection"]

    def reconnect():
        count = int(server.info()["sync_partial_ok"])
        replica.call("CLIENT", "KILL", "TYPE", "master")
        server.wait_for_info(sync_partial_ok=count + 1)

    server.call(*PROTECTION, "ON")
    with ServerProcess("gossamer") as replica:
        attach(replica, server)
        assert replica_state() == "on"
        for state, other in (("off", "on"), ("on", "off")):
            server.call(*PROTECTION, state)
            assert replica_state() == state
            replica.call(*PROTECTION, other)  # as if the last marker had been lost in a failover
            reconnect()
            assert replica_state() == state

        replica.crash()
        server.call(*PROTECTION, "OFF")
        replica.start()
        assert refuses(replica)
        attach(replica, server)
        replica.call("REPLICAOF", "NO", "ONE")
        assert not refuses(replica)


def test_a_group_keeps_the_state_through_failovers_and_a_lost_disk():
    with GroupOfProcesses(arguments=["--quorum-timeout", "60"]) as group:
        first, second, primary = *group.followers(), group.primary()
        primary.call(*PROTECTION, "ON")
        first.crash()
        shutil.rmtree(first.directory)
        first.directory.mkdir()
        first.start()
        group.hand_over(first)
        assert all(map(refuses, group.members))
        with second.client() as tool:
            assert not any(
                each.is_error for each in tool.pipeline([[*PROTECTION, "ADMIT"], ["SET", "key", 1]])
            )

        second.crash()
        first.call(*PROTECTION, "OFF")
        second.start()
        group.hand_over(second)
        assert not any(map(refuses, group.members))
