"""A reconnect storm after a failover does not cause the next one, although saves, messages and handshakes take time."""

import pytest

from gossamer.server.network.handshakes import Handshakes
from sim.quorum import storms
from sim.quorum.scenarios import Scenario


def violations(topology, seed):
    if topology == "group":
        group = storms.SlowGroup(seed).play(lambda group: storms.clients_storm_a_group(group.found()))
        return group.history.violations
    scenario = Scenario(seed)
    storms.clients_storm_a_quorum(scenario)
    return scenario.history.violations


class WithoutBudget:
    def __init__(self):
        self.shipped = Handshakes()

    def __getattr__(self, name):
        return getattr(self.shipped, name)

    def next_steps(self, budget, now_us):
        return self.shipped.next_steps(1_000_000, now_us)


class WithoutPriority(WithoutBudget):
    def add(self, step, host, is_link, has_begun):
        self.shipped.add(step, host, False, has_begun)

    def next_steps(self, budget, now_us):
        return self.shipped.next_steps(budget, 0)  # no time passes, so the newest does not go first either


@pytest.mark.parametrize("topology", ["group", "quorum"])
def test_the_new_primary_keeps_serving_and_every_client_gets_its_turn(topology):
    assert violations(topology, 1) == []


@pytest.mark.parametrize("topology", ["group", "quorum"])
@pytest.mark.parametrize("queues", [WithoutBudget, WithoutPriority])
def test_the_storm_exposes_handshakes_without_a_budget_or_without_priority_for_links(
    monkeypatch, topology, queues
):
    monkeypatch.setattr(storms, "Handshakes", queues)
    assert violations(topology, 1)
