"""Members and clones that run an earlier release, from this repository's history."""

from contextlib import ExitStack

import pytest

from sim.quorum.clone_run import copy_disk
from support.fork_server import ForkServer
from support.released_sources import RELEASED_COMMITS, released_sources
from support.servers import ServerProcess, free_port, server_environment, wait_until
from support.systems.groups import GroupOfProcesses
from support.systems.quorum import Writer

pytestmark = pytest.mark.processes


class FormerRelease(ForkServer):
    """Imports the sources once for all of its servers."""

    def __init__(self, sources):
        super().__init__({**server_environment(), "PYTHONPATH": str(sources)})
        self.template_count = 1

    def can_start(self, args, environment):
        return True


def start_clone(released, original, disk, arguments, port=None):
    clone = ServerProcess("gossamer", arguments, port, start=False)
    with original.standing_still():
        copy_disk(original.directory, clone.directory, disk)
    clone.fork_server = released
    clone.start()
    return clone


@pytest.mark.sample(1)
@pytest.mark.parametrize("version", RELEASED_COMMITS)
def test_a_group_upgrades_under_writes_and_then_refuses_clones_of_the_former_release(version, tmp_path):
    def is_former(server):
        return server.info("server")["gossamer_version"] == version

    released = FormerRelease(released_sources(tmp_path, version))
    with GroupOfProcesses(arguments=["--quorum-timeout", "60"], start=False) as group, ExitStack() as stack:
        for member in group.members:
            member.fork_server = released
        group.start()
        assert all(map(is_former, group.members))
        assert group.primary().value("ACL", "SETUSER", "app", "on", ">pw") == b"OK"

        def upgrade(member):
            assert member.terminate() == 0
            del member.fork_server
            member.start()
            group.wait_until_whole()
            assert not is_former(member)
            writer.await_more()

        first, second, last = *group.followers(), group.primary()
        with Writer(group.members) as writer:
            upgrade(first)
            group.hand_over(first)  # the older members follow, vote for and forward to a newer one
            assert [each.value("INCR", "forwarded") for each in (second, last)] == [1, 2]
            assert second.value("ACL", "SETUSER", "app", "+ping") == b"OK"
            with first.client() as direct, last.client() as forwarded:
                for subscriber in (direct, forwarded):
                    subscriber.call("SUBSCRIBE", "news")
                group.hand_over(second)
                if version in ("0.5.0", "0.6.0", "0.7.0"):  # which would drop the subscriptions in silence
                    assert direct.read_to_end() == forwarded.read_to_end() == []
                else:
                    second.value("PUBLISH", "news", "kept")
                    assert direct.read().plain() == forwarded.read().plain() == [b"message", b"news", b"kept"]
            group.hand_over(first)
            upgrade(second)
            upgrade(last)
        assert not writer.lost_on(first)

        ports = [free_port() for _ in range(3)]
        staging = [
            "--group-members",
            ",".join(f"127.0.0.1:{port}" for port in ports),
            "--group-name",
            "staging",
        ]
        staging += ["--maxmemory", "10mb", "--user", "tester", "on", ">pw", "--quorum-timeout", "1"]
        clones = [
            stack.enter_context(start_clone(released, last, "image", staging, ports[0])),
            stack.enter_context(
                start_clone(released, last, "copy", [*last.arguments, "--quorum-timeout", "1"])
            ),
        ]
        assert first.value("SET", "later", 1) == b"OK"
        wait_until(lambda: "group_refused_hosts" in first.info() or first.value("EXISTS", "later") == 0)
        for clone in clones:
            with clone.client() as client:
                if version != "0.5.0" and clone is clones[0]:  # it knows that its log names other members
                    assert client.call("FLUSHALL").is_error
                else:
                    client.send("FLUSHALL")
                    assert client.read_to_end() == []
            assert clone.info("keyspace")["db0"].startswith("keys=2,")
        assert first.value("MGET", "later", "forwarded") == [b"1", b"2"]
        for member in group.members:
            assert member.value("ACL", "USERS") == [b"app", b"default"]
            assert member.value("CONFIG", "GET", "maxmemory") == [b"maxmemory", b"0"]
        assert "Refusing a server on 127.0.0.1" in first.log.read_text()
