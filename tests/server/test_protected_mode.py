"""Without a password, a server refuses the clients of other hosts. The addresses are only text here."""

import pytest

import gossamer

REMOTE = [b"192.0.2.1:5000", b"[2001:db8::1]:5000", b"[::ffff:192.0.2.1]:5000", b"[::12]:5000", b"?:0"]
LOCAL = [b"127.0.0.1:5000", b"127.8.8.8:5000", b"[::1]:5000", b"[::ffff:127.0.0.1]:5000"]


def admitted(server, addresses, is_unix=False):
    acceptor = server.running().server.acceptor
    refusals = {each: acceptor.refusal(acceptor.engine.acl, each, is_unix, False) for each in addresses}
    assert all(line.startswith(b"-DENIED") for line in refusals.values() if line)
    return [each for each, line in refusals.items() if not line]


@pytest.mark.parametrize("compat", ["redis:7.2", "valkey:8.0"])
def test_only_this_host_is_admitted_by_default(compat):
    with gossamer.Server(compat=compat) as server:
        assert admitted(server, REMOTE + LOCAL) == LOCAL
        assert admitted(server, [b"/run/socket:0"], is_unix=True)


@pytest.mark.parametrize(
    ("opening", "closing"),
    [
        ("CONFIG SET protected-mode no", "CONFIG SET protected-mode yes"),
        ("CONFIG SET requirepass pw", "CONFIG SET requirepass "),
        ("ACL SETUSER default >pw", "ACL SETUSER default nopass"),
    ],
)
def test_other_hosts_are_admitted_only_while_there_is_a_password_or_no_protection(opening, closing):
    with gossamer.Server() as server:
        server.execute(*opening.split(" "))
        assert admitted(server, REMOTE) == REMOTE
        server.execute(*closing.split(" "))
        assert admitted(server, REMOTE) == []


def test_a_member_of_a_group_refuses_hosts_without_a_member():
    with gossamer.Group(real_time=False, seed=1) as group:
        assert admitted(group.primary, REMOTE + LOCAL) == LOCAL
