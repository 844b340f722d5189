"""In every topology, a weighted policy keeps the keys that are in use, before and after a failover."""

import pytest

import gossamer

VALUE = b"x" * 4000
POPULAR = [f"{{a}}popular:{number}" for number in range(10)]


def use(system, primary, phase):
    """Write several times what the cache holds."""
    with primary.client() as client:
        for key in POPULAR * 3:  # a replica does not see reads, so a new primary has to learn what is popular
            if client.get(key) is None:
                client.set(key, VALUE, ex=3600)
            system.clock.shift(0.1)
        for second in range(10):
            assert client.mget(POPULAR) == [VALUE] * len(POPULAR)
            writes = client.pipeline(transaction=False)
            for number in range(25):
                writes.set(f"{{a}}{phase}:{second}:{number}", VALUE, ex=3600)
            writes.execute()
            system.clock.shift(1)
        assert None in client.mget(f"{{a}}{phase}:3:{number}" for number in range(25))
        assert client.info("stats")["keyspace_misses_evicted"] > 0


@pytest.mark.sample(3)
@pytest.mark.parametrize("policy", ["allkeys-weighted", "volatile-weighted"])
@pytest.mark.parametrize("topology", [gossamer.SentinelGroup, gossamer.Cluster, gossamer.Group])
def test_a_new_primary_has_the_same_keys_and_goes_on_evicting(topology, policy):
    def primary():
        return system.get_node_from_key("a") if topology is gossamer.Cluster else system.primary

    def keys_of(node):
        return set(node.execute("KEYS", "*"))

    with topology(maxmemory="600kb", maxmemory_policy=policy, repl_backlog_size="16kb", seed=1) as system:
        system.clock.stop()
        old = primary()
        use(system, old, "before")
        system.wait_for(lambda: any(keys_of(replica) == keys_of(old) for replica in system.replicas))
        old.kill()
        system.wait_for_failover()
        assert primary() is not old
        use(system, primary(), "after")
