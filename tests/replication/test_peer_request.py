"""The exchange that all of a server's requests to its peers share."""

from gossamer.replication.peer_request import PeerRequest
from gossamer.replication.probe import Probe


def connected_probe():
    probe = Probe([b"hpexpireat", b"vadd"])
    probe.send = [].append
    probe.on_connected()
    return probe


def test_replies_may_be_split_anywhere():
    probe = connected_probe()
    for byte in b"*1\r\n$5\r\nslave\r\n*2\r\n*1\r\n$10\r\nhpexpireat\r\n*-1\r\n":
        assert not probe.is_over
        probe.on_data(bytes([byte]))
    assert (probe.is_over, probe.failure, probe.commands) == (True, "", {b"hpexpireat"})


def test_no_reply_is_handled_once_the_exchange_is_over():
    probe = connected_probe()
    probe.on_lost("timeout")
    probe.on_data(b"*1\r\n$5\r\nslave\r\n")
    assert (probe.steps, probe.failure) == (1, "timeout")


def test_a_reply_above_the_limit_ends_the_exchange():
    request = PeerRequest(16)
    request.send = [].append
    request.ask([[b"PING"]])
    request.on_data(b"$17\r\n")
    assert request.is_over
