"""The agent learns the zones of the nodes from the Service's EndpointSlices."""

from gossamer.ops.common.targets import Address
from gossamer.ops.kubernetes.agent_pod import ServiceLookup


def test_zones_are_read_where_endpoints_have_them(monkeypatch):
    endpoints = [
        {"addresses": ["127.0.0.1"], "nodeName": "a", "zone": "east"},
        {"addresses": ["127.0.0.2"], "nodeName": "b"},
        {"addresses": ["127.0.0.3"]},
    ]
    slices = {"items": [{"endpoints": endpoints}, {"endpoints": None}]}
    monkeypatch.setattr("gossamer.ops.kubernetes.api.Api.request", lambda *_: slices)
    lookup = ServiceLookup("localhost:6379")
    assert lookup.addresses() == {Address(f"127.0.0.{n}", 6379) for n in (1, 2, 3)}
    assert lookup.zones == {"a": "east"}
