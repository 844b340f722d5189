"""Single connections to the test kit's nodes, and waiting by a topology's clock."""

from redis.backoff import NoBackoff
from redis.retry import Retry


def connection_to(node, *login):
    """A connection that never retries. `login` is a user and a password; without it, it does not log in."""
    connection = node.client(protocol=2, retry=Retry(NoBackoff(), 0)).connection_pool.make_connection()
    connection.username, connection.password = login or (None, None)
    connection.connect()
    return connection


def call(connection, *argv):
    connection.send_command(*argv)
    return connection.read_response()


def wait_s(topology, seconds):
    until = topology.clock.time() + seconds
    topology.wait_for(lambda: topology.clock.time() >= until)
