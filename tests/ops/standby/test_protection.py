"""Write protection on real servers, observed by writing to them."""

import contextlib

import pytest

from gossamer.ops.common.client import Connection, Refused
from gossamer.ops.common.targets import Access, Address
from gossamer.ops.data.router import Router
from gossamer.ops.standby.protection import NodeProtection, WriteProtection, admit, login_differences
from support.released_sources import released_sources, run_from
from support.servers import ServerProcess, packaged_program, program_of, wait_until
from support.systems.clusters import ClusterOfProcesses
from support.systems.groups import GroupOfProcesses
from support.systems.replicas import attach
from support.tools.manager import run, run_real
from support.tools.standby_pairs import FileServer

pytestmark = [pytest.mark.processes, pytest.mark.peers]

# redis-server is 7.0, which serves a blocked client whatever its rights are by then.
PEERS = [
    "redis-server-6.2",
    pytest.param("redis-server", id="blocked-7.0"),
    "redis-server-8.8",
    "valkey-server-9",
]

REPLICATION_USER = "on >pw ~* +psync +replconf +ping +select +cluster|syncslots +@write"


def address_of(server):
    return Address("127.0.0.1", server.port)


def connect(server, user="", password=""):
    return Connection(address_of(server), Access(user, password), 60.0)


@contextlib.contextmanager
def tool(user="", password=""):
    protection = WriteProtection(
        Access(user, password), lambda address, access: Connection(address, access, 60.0)
    )
    with contextlib.closing(protection):
        yield protection


def once(step, *servers, user="", password=""):
    """One call by a new process, which knows nothing. Returns the results in the servers' order."""
    with tool(user, password) as protection:
        results = list(getattr(protection, step)([address_of(each) for each in servers]).values())
    return results if len(servers) > 1 else results[0]


def is_refused(connection, *words):
    try:
        connection.call(*(words or ("SET", "key", "1")))
    except Refused as error:
        assert any(each in error.text for each in ("ermission", "can't run", "ACL", "standby")), error.text
        return True
    return False


def refuses(server, user="", password=""):
    with connect(server, user, password) as connection:
        return is_refused(connection)


def users_of(server):
    """The words of each line of ACL LIST; older servers change their order."""
    return [sorted(line.split()) for line in server.value("ACL", "LIST")]


@pytest.fixture(scope="module", params=PEERS)
def shared_peer(request):
    with ServerProcess(request.param) as server:
        yield server


@pytest.fixture
def peer(shared_peer):
    with connect(shared_peer) as admin:
        yield shared_peer
        admin.call("ACL", "SETUSER", "default", "reset", "on", "nopass", "~*", "&*", "+@all")
        admin.call("ACL", "DELUSER", "none", *set(admin.call("ACL", "USERS")) - {b"default"})
        admin.call("FLUSHALL")


def test_only_admitted_connections_write_and_the_rights_come_back(peer):
    peer.call("ACL", "SETUSER", "app", "on", ">a", "~k*", "+@read", "+set", "+eval", "+@transaction")
    peer.call("ACL", "SETUSER", b"reader\xff", "on", ">r", "~*", "+@read")
    before = users_of(peer)
    with connect(peer) as default, connect(peer, "app", "a") as app, connect(peer) as early:
        admit(early)
        assert once("prepare", peer).problem == "" and not is_refused(app)
        app.call_each([["MULTI"], ["SET", "key", "queued"]])

        protected = once("protect", peer)
        assert protected.is_protected and protected.was_changed and not protected.problem
        assert "no configuration file" in protected.restart_warning
        assert (
            once("inspect", peer)
            == once("protect", peer)
            == NodeProtection(True, "", protected.restart_warning)
        )
        app.call_each([["EXEC"]])
        assert app.call("GET", "key") == b"1" and default.call("PUBLISH", "news", "x") == 0
        assert is_refused(app) and is_refused(default) and is_refused(default, "FLUSHALL")
        assert is_refused(app, "EVAL", "return redis.call('set', KEYS[1], 2)", 1, "key")
        assert app.call("EVAL", "return redis.call('get', KEYS[1])", 1, "key") == b"1"
        if peer.kind == "redis-server-8.8":
            assert is_refused(default, "VADD", "vectors", "VALUES", 1, 1, "a")  # it is not in @write
        with connect(peer) as late:
            admit(late)
            assert not is_refused(early) and not is_refused(late)

        assert once("unprotect", peer) == NodeProtection(False, was_changed=True)
        assert once("unprotect", peer) == once("inspect", peer) == NodeProtection(False)
        assert not is_refused(app) and not is_refused(default) and users_of(peer) == before


def test_changes_of_users_are_followed_and_kept(peer):
    for name in ("changed", "deleted", "granted"):
        peer.call("ACL", "SETUSER", name, "on", ">old", "~*", "+@all", "-del")
    with tool("changed", "old") as protection, connect(peer) as admin:
        nodes = [address_of(peer)]
        protection.protect(nodes)
        admin.call("ACL", "SETUSER", "changed", "resetpass", ">new", "resetkeys", "~k*", "-keys")
        admin.call("ACL", "SETUSER", "added", "on", ">a", "~*", "+set")
        admin.call("ACL", "SETUSER", "granted", "+del")
        admin.call("ACL", "DELUSER", "deleted")
        assert not protection.inspect(nodes)[nodes[0]].is_protected
        assert protection.protect(nodes)[nodes[0]].was_changed
        assert not protection.protect(nodes)[nodes[0]].was_changed
        admin.call("ACL", "SETUSER", "deleted", "on", ">d", "~*", "+get")
    assert refuses(peer, "added", "a")
    with pytest.raises(Refused, match="WRONGPASS"):
        connect(peer, "gossamer-standby:changed", "old")

    once("unprotect", peer)
    with connect(peer, "changed", "new") as changed, connect(peer, "granted", "old") as granted:
        assert not is_refused(changed) and is_refused(changed, "SET", "other", 1)
        assert is_refused(changed, "KEYS", "*") and is_refused(changed, "DEL", "key")
        assert not is_refused(granted) and not is_refused(granted, "DEL", "key")
    assert not refuses(peer, "added", "a") and refuses(peer, "deleted", "d")


@pytest.mark.parametrize("shared_peer", PEERS[1:], indirect=True)  # Redis 6.2 has no selectors
def test_selectors_lose_and_regain_their_writes(peer):
    peer.call(
        "ACL", "SETUSER", "app", "on", ">a", "~*", "+get", "(~key +set +strlen)", "(~other +xgroup|create)"
    )
    before = users_of(peer)
    once("protect", peer)
    with connect(peer, "app", "a") as app:
        assert is_refused(app) and is_refused(app, "XGROUP", "CREATE", "other", "g", "$", "MKSTREAM")
        assert app.call("STRLEN", "key") == 0
        once("unprotect", peer)
        assert not is_refused(app) and users_of(peer) == before


def test_a_waiting_pop_is_ended_and_a_waiting_read_is_not(peer):
    with peer.client() as popping, peer.client() as reading, connect(peer) as writer:
        popping.send("BLPOP", "list", 0)
        reading.send("XREAD", "BLOCK", 0, "STREAMS", "stream", "$")
        peer.wait_for_info(blocked_clients=2)
        once("protect", peer)
        admit(writer)
        writer.call_each([["RPUSH", "list", "a"], ["XADD", "stream", "*", "a", "b"]])
        assert popping.read().is_error and not reading.read().is_error
        assert writer.call("LLEN", "list") == 1


def test_a_full_server_is_protected_and_opened(peer):
    peer.call("CONFIG", "SET", "maxmemory", 1)
    results = once("protect", peer), once("unprotect", peer)
    peer.call("CONFIG", "SET", "maxmemory", 0)
    assert [(each.is_protected, each.problem) for each in results] == [(True, ""), (False, "")]


@pytest.mark.parametrize("denied", ["acl", "client"])
def test_a_denied_command_is_a_problem_before_anything_changes(peer, denied):
    peer.call("ACL", "SETUSER", "tool", "on", ">t", "~*", "+@all", f"-{denied}")
    result = once("prepare", peer, user="tool", password="t")
    assert result.is_protected is False and denied in result.problem
    with connect(peer, "tool", "t") as writer:
        admit(writer)
        assert not is_refused(writer) and not refuses(peer)


def test_logins_that_the_target_lacks_are_named(peer):
    with ServerProcess("redis-server") as source:
        for name, *rules in (
            ("same", "on", ">a"),
            ("other", "on", ">a"),
            ("absent", "on", ">a"),
            ("off", ">a"),
        ):
            source.call("ACL", "SETUSER", name, *rules)
        peer.call("ACL", "SETUSER", "same", "on", ">a", ">b")
        peer.call("ACL", "SETUSER", "other", "on", ">b")
        once("protect", source)
        with Router(address_of(source), Access()) as first, Router(address_of(peer), Access()) as second:
            assert login_differences(first, second) == ["absent", "other"]


@pytest.mark.parametrize("has_acl_file", [False, True])
@pytest.mark.parametrize("kind", ["redis-server-6.2", "redis-server-8.8", "valkey-server-9"])
def test_both_states_survive_a_restart(kind, has_acl_file, tmp_path):
    users = "user app on >a ~* +@all\n"
    (tmp_path / "users.acl").write_text(users)
    with (
        FileServer(kind, tmp_path, "aclfile users.acl\n" if has_acl_file else users) as server,
        tool() as protection,
    ):
        nodes = [address_of(server)]
        assert protection.protect(nodes) == {nodes[0]: NodeProtection(True, was_changed=True)}
        server.crash()
        server.start()
        assert refuses(server, "app", "a") and protection.protect(nodes) == {nodes[0]: NodeProtection(True)}
        if has_acl_file:
            (tmp_path / "users.acl").write_text(users)
            server.call("ACL", "LOAD")
            assert protection.protect(nodes)[nodes[0]].was_changed and refuses(server, "app", "a")
        once("unprotect", server)
        server.crash()
        assert protection.inspect(nodes)[nodes[0]].is_protected is None
        server.start()
        assert not refuses(server, "app", "a") and server.value("ACL", "USERS") == [b"app", b"default"]


def test_every_process_learns_that_the_users_could_not_be_saved(tmp_path):
    (tmp_path / "acl").mkdir()
    (tmp_path / "acl" / "users").touch()
    with FileServer("valkey-server-9", tmp_path, "aclfile acl/users\n") as server:
        (tmp_path / "acl").rename(tmp_path / "moved")
        assert "could not save" in once("protect", server).restart_warning and refuses(server)
        assert "could not save" in once("inspect", server).restart_warning
        (tmp_path / "moved").rename(tmp_path / "acl")
        assert once("protect", server) == once("inspect", server) == NodeProtection(True)


@pytest.mark.usefixtures("mainly_simulated")
def test_gossamer_refuses_writes_itself_and_keeps_its_users():
    with ServerProcess("gossamer") as server, connect(server) as early:
        server.call("ACL", "SETUSER", "limited", "on", ">l", "~*", "+@all", "-replconf")
        before = users_of(server)
        assert "replconf" in once("prepare", server, user="limited", password="l").problem
        admit(early)
        assert once("prepare", server) == NodeProtection(False) and not refuses(server)
        assert once("protect", server) == NodeProtection(True, was_changed=True)
        assert once("protect", server) == once("inspect", server) == NodeProtection(True)
        assert refuses(server) and not is_refused(early) and users_of(server) == before
        assert once("unprotect", server) == NodeProtection(False, was_changed=True) and not refuses(server)

        (server.directory / "dump.rdb.standby").mkdir()  # so that it cannot be created
        assert "could not store" in once("protect", server).restart_warning and refuses(server)
        (server.directory / "dump.rdb.standby").rmdir()
        assert once("protect", server) == NodeProtection(True)


@pytest.mark.parametrize("kind", ["gossamer", "valkey-server-9"])
@pytest.mark.usefixtures("mainly_simulated")
def test_a_check_takes_one_round_trip_and_a_switch_two(kind):
    class Counting(Connection):
        def send_bytes(self, data):
            sent.append(data)
            super().send_bytes(data)

    sent, counts = [], []
    with ServerProcess(kind) as server:
        protection = WriteProtection(Access(), lambda address, access: Counting(address, access, 60.0))
        protection.prepare([address_of(server)])
        for step in [protection.protect] * 3 + [protection.unprotect] * 2:
            sent.clear()
            step([address_of(server)])
            counts.append(len(sent))
        protection.close()
    del counts[1]  # the first check tries the changed users
    assert counts == [2, 1, 2, 1]


@pytest.mark.parametrize(
    "kinds", [("gossamer", "valkey-server-9"), ("redis-server-7.2", "gossamer")], ids="+".join
)
def test_a_replica_of_another_make_follows_and_is_protected_after_a_promotion(kinds):
    with ServerProcess(kinds[0]) as primary, ServerProcess(kinds[1]) as replica, connect(primary) as writer:
        attach(replica, primary)
        admit(writer)
        assert [each.is_protected for each in once("protect", primary, replica)] == [True, True]
        writer.call("SET", "key", "copied")
        wait_until(lambda: replica.value("GET", "key") == b"copied")
        assert replica.info()["unexpected_error_replies"] == "0"
        replica.call("REPLICAOF", "NO", "ONE")
        assert refuses(replica)


@pytest.mark.parametrize("kind", ["gossamer", "redis-server-8.8", "valkey-server-9"])
def test_a_protected_cluster_can_be_resharded(kind):
    program_of("redis-server-7.2")  # skips the test if that release, and so its redis-cli, is absent
    with ClusterOfProcesses([kind], shards=2) as cluster:
        source, target = cluster.nodes
        keys = ["06S", "Qi", "5L5"]  # of the slots 0, 1 and 2
        assert [source.value("SET", key, 1) for key in keys] == [b"OK"] * 3
        if kind == "valkey-server-9":
            for node in cluster.nodes:
                node.call("ACL", "SETUSER", "copy", *REPLICATION_USER.split())
                node.call("CONFIG", "SET", "primaryuser", "copy", "primaryauth", "pw")
        once("protect", source, target)
        ends = f"--cluster-from {cluster.node_id(0)} --cluster-to {cluster.node_id(1)}"
        words = f"reshard 127.0.0.1:{source.port} {ends} --cluster-slots 1 --cluster-yes".split()
        for move in (
            lambda: run([*words, "--no-atomic"]),
            lambda: run([*words, "--atomic"] if kind == "valkey-server-9" else words),
            lambda: run_real(packaged_program("redis-server-7.2", "cli"), words),
        ):
            status, output, errors = move()
            assert status == 0, output + errors
        assert [target.value("GET", key) for key in keys] == [b"1"] * 3
        with connect(target) as application:
            assert is_refused(application, "SET", keys[0], 2)


def test_a_group_of_the_former_release_stays_protected_through_its_upgrade(tmp_path, monkeypatch):
    def states(step):
        return {(each.is_protected, each.problem) for each in once(step, *group.members)}

    for module in ("protection", "acl_protection"):
        monkeypatch.setattr(f"gossamer.ops.standby.{module}.SHARING_WAIT_S", 20.0)
    sources = released_sources(tmp_path, "0.5.0")
    with GroupOfProcesses(arguments=["--quorum-timeout", "60"], start=False) as group:
        for member in group.members:
            run_from(sources, member)
        group.start()
        first, second, last = *group.followers(), group.primary()
        assert states("prepare") == {(False, "")}
        wait_until(lambda: states("protect") == {(True, "")})
        assert first.terminate() == 0
        del first.command_line
        first.start()
        for primary in (last, first):
            group.hand_over(primary)
            assert states("protect") == {(True, "")} and refuses(second)
            with connect(primary) as writer:
                admit(writer)
                assert not is_refused(writer)
        wait_until(lambda: states("unprotect") == {(False, "")})
        assert not refuses(second) and first.value("ACL", "USERS") == [b"default"]

        assert states("protect") == {(True, "")} and refuses(second)
        assert "older release" in once("inspect", first, second)[1].restart_warning
        assert first.value("ACL", "USERS") == [b"default"]


def restart(server):
    """A server that requires a login answers NOAUTH while it is still loading."""
    server.terminate()
    server.start()
    with server.client() as client:
        client.call("AUTH", "app", "pw")
        wait_until(lambda: client.info()["loading"] == "0")


@pytest.mark.parametrize(("is_default_on", "has_acl_file"), [(True, False), (True, True), (False, False)])
@pytest.mark.parametrize("kind", PEERS)
def test_a_protected_server_loads_the_transactions_of_its_aof(kind, is_default_on, has_acl_file, tmp_path):
    user = "user app on >pw ~* +@all\n"
    (tmp_path / "users.acl").write_text(user)
    text = "appendonly yes\n" + (f"aclfile {tmp_path}/users.acl" if has_acl_file else user)
    with FileServer(kind, tmp_path, text) as server, tool("app", "pw") as protection:
        with connect(server) as client:
            client.call_each([["MULTI"], ["SET", "a", 1], ["SET", "b", 1], ["EXEC"]])
            client.call("ACL", "SETUSER", "default", "on" if is_default_on else "off")
        (result,) = protection.protect([address_of(server)]).values()
        assert result.is_protected and not result.restart_warning
        with connect(server, "app", "pw") as client:
            client.call("CONFIG", "REWRITE")  # as a Sentinel does
        if is_default_on:
            with connect(server) as client:
                assert is_refused(client)
        assert not protection.protect([address_of(server)])[address_of(server)].was_changed
        restart(server)
        with connect(server, "app", "pw") as client:
            assert client.call("DBSIZE") == 2 and is_refused(client)
        if is_default_on:
            with connect(server) as client:
                with pytest.raises(Refused, match=r"NOPERM|NOREPLICAS"):
                    client.call("SET", "key", 1)
                assert not once("unlock", server, user="app", password="pw").was_changed
                assert is_refused(client)
        with connect(server, "app", "pw") as client:
            admit(client)
            assert not is_refused(client)
        restart(server)
        once("unprotect", server, user="app", password="pw")
        restart(server)
        with connect(server, "app", "pw") as client:
            assert not is_refused(client)


@pytest.mark.parametrize("shared_peer", PEERS[1:], indirect=True)  # Redis 6.2 has no ACL DRYRUN
def test_a_write_that_the_listed_rules_do_not_show_is_found_by_trying_it(peer, monkeypatch):
    def without_the_rule(connection, requests):
        return [
            [line.replace(b" +set", b"") for line in reply] if list(request) == ["ACL", "LIST"] else reply
            for request, reply in zip(requests, call_each(connection, requests), strict=True)
        ]

    call_each = Connection.call_each
    monkeypatch.setattr(Connection, "call_each", without_the_rule)
    peer.call("ACL", "SETUSER", "app", "on", ">a", "~key", "+set")
    for result in (once("protect", peer), once("inspect", peer)):
        assert result.is_protected is False and "app may still run SET" in result.problem
    peer.call("ACL", "SETUSER", "default", "-acl|dryrun")
    assert "only the users' rules show" in str(once("inspect", peer).warnings)
