"""Raw connections to the members of a `gossamer.Group`, and its handovers."""

from support.systems.group_beside_server import Connection


def connect(node, *requests):
    """A connection that has sent these requests, each a line of words, and has read one reply to each."""
    connection = Connection(node.connect())
    for request in requests:
        reply = connection.call(*request.split())
        assert not reply.is_error, reply
    return connection


def received(connection):
    """What has arrived, without moving the clock; the last element is None if the connection is closed."""
    found = []
    while connection.replies or connection.socket.has_arrivals():
        reply = connection.read()
        if reply is None:
            return [*found, None]
        found.append(reply.plain())
    return found


def hand_over(group, successor):
    group.primary.execute("FAILOVER", "TO", "127.0.0.1", successor.port)
    group.wait_for(
        lambda: b"quorum_state:serving" in successor.execute("INFO", "replication"), "the handover"
    )
