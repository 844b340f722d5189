"""Single connections to the test kit's nodes, waiting by a topology's clock, and a frozen clock."""

import pytest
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


def frozen_in_2012():
    """freezegun reads every attribute of every module. Other tests leave some that then import more, and fail."""
    lazy_modules = ["langchain", "langgraph", "langsmith", "redisvl"]
    return pytest.importorskip("freezegun").freeze_time("2012-01-14", ignore=lazy_modules)


def wait_s(topology, seconds):
    until = topology.clock.time() + seconds
    topology.wait_for(lambda: topology.clock.time() >= until)
