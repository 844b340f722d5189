"""A handover moves a share of the clients in each iteration, and loses none."""

import gossamer
from support.in_process.stepped import allow_only_steps

CLIENTS = 550


def test_blocked_clients_follow_a_handover_over_several_iterations():
    with gossamer.Group(seed=1, real_time=False) as group:
        former = group.primary
        pool = group.replicas[0].client().connection_pool
        connections = [pool.connection_class(**pool.connection_kwargs) for _ in range(CLIENTS)]
        for connection in connections:
            connection.send_command("BLPOP", "jobs", 0)
        moved = []
        for instance in group.runtime.instances:
            allow_only_steps(instance.server.loop, 128)
            instance.iterate = counting(instance, moved)
        former.execute("FAILOVER", "TO", "127.0.0.1", group.replicas[1].port)
        group.clock.shift(2)
        group.wait_until_ok()
        assert group.primary is not former
        assert sum(moved) >= CLIENTS and max(moved) <= 512
        group.primary.client().rpush("jobs", *range(len(connections)))
        assert sorted(int(each.read_response()[1]) for each in connections) == list(range(len(connections)))
        for connection in connections:
            connection.disconnect()


def counting(instance, moved):
    """An iterate() that records how many clients each iteration forwards."""
    iterate, forwarder = instance.iterate, instance.server.group.node.forwarder

    def iterate_and_count():
        before = forwarder.outgoing_clients()
        iterate()
        moved.append(max(0, forwarder.outgoing_clients() - before))

    return iterate_and_count
