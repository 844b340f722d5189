"""On a member's host, the names in `group-members` may lead elsewhere than they do for the group, or nowhere."""

from contextlib import AbstractContextManager

import pytest

from gossamer.ops.admin import quorum
from gossamer.ops.admin.failover.plan import FailoverRequest
from gossamer.ops.admin.failover.runner import run_failover
from gossamer.ops.common import membership, runtime
from gossamer.ops.common.client import Unreachable
from gossamer.ops.common.discovery import discover
from gossamer.ops.common.session import Session, SessionOptions, Stop
from gossamer.ops.common.targets import Address, parse_target

HERE = "127.0.0.1"


@pytest.fixture(autouse=True)
def without_dns_or_waits(monkeypatch):
    monkeypatch.setattr(runtime, "resolve", lambda host: ["127.0.1.1" if host == "b" else host])
    for module in (membership, quorum):
        monkeypatch.setattr(module, "attempts", lambda *_: range(3))


def member(name, primary="a", link="up", absent=""):
    leads = name == primary and link == "up"
    fields = {"run_id": name, "redis_mode": "standalone", "executable": "/gossamer", "quorum_id": name}
    fields |= {"quorum_group": "g", "quorum_term": 1, "quorum_log_term": 1, "quorum_log_offset": 1}
    fields["group_address"] = f"{name}:1"
    if leads:
        fields |= {"role": "master", "quorum_state": "serving", "group_state": "leading"}
    else:
        fields |= {"role": "slave", "quorum_state": "follower", "group_state": "following"}
        fields |= {"master_host": primary, "master_port": 1, "master_link_status": link}
    for index, each in enumerate("abc"):
        state = "unreachable" if each == absent else "leading" if each == primary else "following"
        fields[f"group_node{index}"] = f"address={each}:1,state={state},listed=1"
        state = "self" if each == name else "online" if leads and each != absent else "unknown"
        fields[f"quorum_member{index}"] = f"id={each},address={each}:1,state={state}"
        if state == "online":
            fields[f"slave{index}"] = f"ip={each},port=1,state=online,lag=0"
    return "".join(f"{key}:{value}\r\n" for key, value in sorted(fields.items())).encode()


def network(own, **others):
    """Each host gives its replies to INFO in turn, and repeats the last one."""
    hosts = {HERE: own, **others}

    class Server(AbstractContextManager):
        is_password_unused = False

        def __init__(self, address, access):
            if address.host not in hosts:
                raise Unreachable(address, "Name or service not known")
            self.address, self.access, self.replies = address, access, hosts[address.host]

        def call(self, command, *_):
            assert command == "INFO"
            return self.replies.pop(0) if self.replies[1:] else self.replies[0]

        def open(self):
            return self

        def close(self, *_):
            pass

        __exit__ = close

    return parse_target(f"{HERE}:1"), Server


@pytest.mark.parametrize(
    ("primary", "absent", "evidence"),
    [("a", "", "another server online"), ("b", "", "follows another server"), ("a", "b", "does not find it")],
)
def test_a_clone_that_finds_itself_under_the_original_s_name_is_refused(primary, absent, evidence):
    clone = [member("b", primary, "down")]
    with pytest.raises(membership.NotAMember, match=evidence):
        discover(*network(clone, b=clone, a=[member("a", primary, absent=absent)]))


def test_a_member_that_has_just_restarted_is_accepted():
    own = [*[member("b", link="down")] * 5, member("b")]
    system = discover(*network(own, b=own, a=[member("a")]))
    assert system.shards[0].primary.address == Address("a", 1)


def test_a_primary_that_only_this_host_cannot_resolve_is_not_given_up(capsys, tmp_path):
    target, connect = network([member("b")])
    session = Session(SessionOptions(target.seeds, dry_run=True, journal=str(tmp_path)), connect)
    assert quorum.run_status(session, target) == quorum.UNHEALTHY
    output = "".join(capsys.readouterr())
    assert "a:1: Name or service not known" in output and "force" not in output
    with pytest.raises(Stop, match="follows the primary a:1"):
        quorum.run_force(session, target)


def test_failover_knows_the_seed_by_its_listed_name(tmp_path):
    target, connect = network([member("a")], b=[member("b")], c=[member("c")])
    session = Session(SessionOptions(target.seeds, journal=str(tmp_path)), connect)
    assert run_failover(session, target, FailoverRequest(to=Address("a", 1))) == 0
    assert session.document["primary"] == f"{HERE}:1"
