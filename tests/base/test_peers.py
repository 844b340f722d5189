"""The list of allowed addresses."""

import pytest

from gossamer.base.peers import AllowedPeers

PEERS = "10.0.0.7, 10.0.1.0/24:6379 fd00::/64 [fd01::7]:6379 DB.example.com *.svc.local:6379"


@pytest.mark.parametrize(
    "host", "10.0.0.7 10.0.1.9 ::ffff:10.0.0.7 [fd00::1] fd01:0::7 db.Example.com. a.b.svc.local".split()
)
def test_listed_hosts_are_allowed(host):
    assert AllowedPeers(PEERS).allows(host, 6379)


@pytest.mark.parametrize(
    "host", ["10.0.0.70", "10.0.0.7.other.com", "xsvc.local", "other.com\0.svc.local", "fd01::8", ""]
)
def test_similar_hosts_are_not(host):
    assert not AllowedPeers(PEERS).allows(host, 6379)


def test_a_port_restricts_only_its_entry():
    assert [AllowedPeers(PEERS).allows(host, 1) for host in ("10.0.0.7", "10.0.1.9")] == [True, False]


@pytest.mark.parametrize("entry", "* 10.0.0.* 10.0.0 10.0.0.1/8 db:0 db:x :6379 a;b redis://db".split())
def test_an_invalid_entry_is_named(entry):
    with pytest.raises(ValueError, match="is not an IP address"):
        AllowedPeers(entry)
