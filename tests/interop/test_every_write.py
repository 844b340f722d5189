"""Every write command and option of each current release replicates to equal data, in both directions."""

import contextlib

import pytest

from interop.writes import ON_EVERYTHING, ON_KEYS, cases, library, run_case
from support.servers import CURRENT_PEERS, ServerProcess, start_gossamer, start_peer
from support.systems.replicas import attach, catch_up, data_of, pairs

pytestmark = pytest.mark.peers

VECTOR_SETS = {"VADD", "VREM", "VSETATTR"}  # in tests/modules/vectorsets
CLUSTER_ONLY = {"CLUSTER FLUSHSLOT", "TRIMSLOTS"}  # in test_failovers.py


def tokens(arguments):
    for argument in map(pairs, arguments):
        if argument.get(b"token"):
            yield argument[b"token"].decode().upper()
        yield from tokens(argument.get(b"arguments", []))


def uncovered(client, accepted):
    """The write commands and options in the server's own COMMAND output that no accepted case uses."""
    for name in client.call("COMMAND", "LIST").plain():
        shown = name.decode().upper().replace("|", " ")
        if (
            b"write" in client.call("COMMAND", "INFO", name).plain()[0][2]
            and shown not in VECTOR_SETS | CLUSTER_ONLY
        ):
            used = {word for case in accepted if case.startswith(shown + " ") for word in case.split()}
            arguments = pairs(client.call("COMMAND", "DOCS", name).plain()[1]).get(b"arguments", [])
            yield from [(shown, word) for word in (*shown.split(), *tokens(arguments)) if word not in used]


def assert_equal(client, primary, replicas):
    catch_up(client, len(replicas))
    wanted = data_of(primary)
    if primary.kind == "redis-server-7.2":
        # It does not replicate the entries-read of XREADGROUP, so its own replica is the reference there.
        wanted |= {key: value for key, value in data_of(replicas[-1]).items() if "XREADGROUP" in str(key)}
    for replica in replicas:
        found = data_of(replica)
        different = [key for key in wanted | found if found.get(key) != wanted.get(key)]
        assert not different, (
            f"{replica.kind}: {found.get(different[0])} is not {wanted.get(different[0])}: {different}"
        )
        assert [
            line for line in replica.log.read_text(errors="replace").splitlines() if "CRITICAL" in line
        ] == []


def replicate(primary, replicas, chosen, target):
    """Run the cases on the primary and compare the data; returns those that it accepted."""
    for replica in replicas:
        attach(replica, primary)
    with primary.client() as client:
        for case in cases(ON_EVERYTHING):
            client.pipeline(
                [("FUNCTION", "FLUSH"), ("FUNCTION", "LOAD", library("first")), ("SET", "k", case)]
            )
            assert run_case(client, case), case
            assert_equal(client, primary, replicas)
        accepted = [case for case in chosen if run_case(client, case, target.port)]
        assert_equal(client, primary, replicas)
        assert b"sync_full:%d\r" % len(replicas) in client.call("INFO", "stats").raw
    return accepted + cases(ON_EVERYTHING)


@pytest.mark.parametrize("compat", CURRENT_PEERS)
def test_every_write_replicates_in_both_directions(compat):
    with contextlib.ExitStack() as stack:
        start = stack.enter_context
        peer, target = start(start_peer(compat)), start(start_peer(compat, "--requirepass", "secret"))
        replicas = [
            start(start_gossamer(compat)),
            start(ServerProcess("gossamer")),
            start(start_peer(compat)),
        ]
        accepted = replicate(peer, replicas, cases(ON_KEYS), target)
        assert list(uncovered(start(peer.client()), accepted)) == []

        # Gossamer also takes commands of other releases, and must translate or refuse them.
        ours = replicate(start(start_gossamer(compat)), [start(start_peer(compat))], cases(ON_KEYS), target)
        assert set(accepted) - set(ours) == set()
