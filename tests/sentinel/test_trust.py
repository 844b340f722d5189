"""An application's hello message neither earns a password nor moves the primary, whatever the servers are."""

import pytest

from gossamer.resp.writer import ReplyWriter
from gossamer.sentinel import commands
from support.network.password_trap import APPLICATION, SENTINEL, client_as, password_trap
from support.servers import wait_until
from support.systems.sentinel_bench import Bench
from support.systems.sentinels import NAME, SentinelGroup

HELLO = b"__sentinel__:hello"


def message(sender=b"10.6.6.6", primary=b"10.0.0.1", epoch=5, run_id=b"2" * 40):
    return b"%s,26379,%s,%d,main,%s,6379,%d" % (sender, run_id, epoch, primary, epoch)


def send_directly(bench, text):
    commands.publish(bench.machine, [b"PUBLISH", HELLO, text], ReplyWriter())


def logins(bench):
    return {request.instance.address.ip for _, argv, request in bench.backend.sent if argv[0] == b"AUTH"}


@pytest.fixture
def bench():
    bench = Bench()
    bench.primary.auth_password, bench.state.sentinel_password = b"for servers", b"for sentinels"
    bench.pass_ms(1200)
    bench.add_replicas(2)
    send_directly(bench, message(b"10.0.1.2", epoch=0))
    return bench


@pytest.mark.parametrize(
    "text",
    [
        message(primary=b"10.6.6.6", run_id=b"6" * 40),
        message(),
        message() + b"," + b"0" * 64,
        message(b"10.0.1.2", b"10.6.6.6"),
        message(b"10.0.1.2", b"10.0.0.2"),
        message(b"10.0.1.2", epoch=1 << 62),
        message(b"10.0.1.2", run_id=b"6" * 40),
    ],
)
def test_a_forged_message_changes_nothing(bench, text):
    bench.hello(text)
    bench.pass_ms(12_000)
    assert logins(bench) == {b"10.0.0.1", b"10.0.0.2", b"10.0.1.2"}
    assert (bench.primary.address.ip, bench.state.current_epoch) == (b"10.0.0.1", 0)
    assert list(bench.primary.sentinels) == [b"2" * 40]


def test_a_promotion_that_the_replica_confirms_is_adopted_and_cannot_be_reversed(bench):
    bench.report_info(bench.primary.replicas[b"10.0.0.2:6379"], b"role:master\r\n")
    bench.hello(message(b"10.0.1.2", b"10.0.0.2"))
    bench.pass_ms(1200)
    bench.report_info(bench.primary.replicas[b"10.0.0.1:6379"], b"role:master\r\n")
    bench.hello(message(b"10.0.1.2", b"10.0.0.1", epoch=6))
    assert (bench.primary.address.ip, bench.primary.config_epoch) == (b"10.0.0.2", 5)


def test_another_sentinel_names_an_unknown_primary_only_once_the_known_one_is_lost(bench):
    send_directly(bench, message(b"10.0.1.2", b"10.0.0.9"))
    assert bench.primary.address.ip == b"10.0.0.1"
    bench.report_info(bench.primary, bench.replica_info(b"10.0.0.9"))
    send_directly(bench, message(b"10.0.1.2", b"10.0.0.9"))
    assert bench.primary.address.ip == b"10.0.0.9"


@pytest.mark.parametrize(
    ("version", "role", "known"),
    [(b"0.4.0", b"master", 2), (b"0.4.0", b"slave", 1), (b"0.3.0", b"master", 1)],
)
def test_a_primary_that_restricts_the_channel_is_believed(bench, version, role, known):
    bench.report_info(bench.primary, b"# Server\r\ngossamer_version:%s\r\nrole:%s\r\n" % (version, role))
    bench.hello(message(b"10.0.1.3", run_id=b"3" * 40))
    assert len(bench.primary.sentinels) == known


def test_no_address_outside_allowed_peers_gets_a_password(bench):
    bench.state.allowed_peers = b"10.0.0.0/16"
    send_directly(bench, message())
    bench.report_info(bench.primary, b"role:master\r\nslave0:ip=10.6.6.7,port=6379,state=online\r\n")
    bench.pass_ms(2000)
    assert logins(bench) == {b"10.0.0.1", b"10.0.0.2", b"10.0.1.2"}
    assert list(bench.primary.replicas) == [b"10.0.0.2:6379"]


@pytest.mark.processes
@pytest.mark.parametrize("directives", [[], ["requirepass"], ["requirepass", "sentinel sentinel-pass"]])
def test_sentinels_of_redis_find_each_other_and_ignore_an_application(directives):
    password = "secret-of-sentinels" if directives else ""
    with (
        password_trap() as trap,
        SentinelGroup(
            ["gossamer"] * 2,
            ["redis-server"],
            down_after_ms=60_000,
            server_arguments=["--user", "sentinel", "on", ">secret", *SENTINEL.split()],
            lines=[f"auth-user {NAME} sentinel", f"auth-pass {NAME} secret"],
            sentinel_lines=[f"{each} {password}" for each in directives],
        ) as group,
    ):
        for sentinel in group.sentinels:
            sentinel.credentials = ("default", password)
        group.wait_ready()
        with client_as(group.servers[0], APPLICATION) as client:
            client.call(
                "PUBLISH", HELLO, f"127.0.0.1,{trap.port},{'6' * 40},9,{NAME},127.0.0.1,{trap.port},9"
            )
        wait_until(
            lambda: trap.received.count(b"PUBLISH") > 3 or b"secret" in trap.received, 60, "a reaction"
        )
        assert b"secret" not in trap.received
        assert {each.primary_port() for each in group.sentinels} == {group.servers[0].port}
        group.wait_ready()
