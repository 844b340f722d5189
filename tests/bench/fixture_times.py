"""The CPU time of a whole test with the `redis_client` fixture, beside one with a fixture that makes a FakeRedis.

kit_times.py runs this file with pytest. Batches alternate, the time of a test without fixtures is subtracted, and the
median of the ratios counts.
"""

import statistics
import time
from collections import Counter

import fakeredis
import pytest

MOST_BATCHES = 15
TESTS = 20
NAMES = ("test_empty", "test_ours", "test_theirs")


def set_and_get(client):
    client.set("key", "value")
    assert client.get("key") == b"value"


def take_lock(client):
    with client.lock("lock"):
        pass


def run_script(client):
    assert client.eval("return redis.call('incr', KEYS[1])", 1, "n") == 1


BODIES = {"SET and GET": set_and_get, "a lock": take_lock, "a script": run_script}


@pytest.fixture
def fake_client():
    with fakeredis.FakeRedis() as client:
        yield client


pytestmark = [
    pytest.mark.parametrize("repeat", range(TESTS)),
    pytest.mark.parametrize("body", BODIES),
]


def test_empty(body, batch, repeat):
    pass


def test_ours(body, batch, repeat, redis_client):
    BODIES[body](redis_client)


def test_theirs(body, batch, repeat, fake_client):
    BODIES[body](fake_client)


class Timer:
    """A plugin that adds up each batch's time, with setup and teardown."""

    def __init__(self, batches):
        self.batches = range(batches)
        self.times = Counter()

    def pytest_generate_tests(self, metafunc):
        metafunc.parametrize("batch", self.batches)

    def pytest_collection_modifyitems(self, items):
        items.sort(key=lambda item: (item.callspec.params["body"], item.callspec.params["batch"]))

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_runtest_protocol(self, item):
        began = time.process_time()
        yield
        given = item.callspec.params
        self.times[given["body"], given["batch"], item.originalname] += time.process_time() - began

    def ratio(self, body):
        batches = ([self.times[body, batch, name] for name in NAMES] for batch in self.batches)
        return statistics.median((ours - empty) / (theirs - empty) for empty, ours, theirs in batches)


def measure(batches):
    """The ratio for each body."""
    timer = Timer(min(batches, MOST_BATCHES))
    arguments = [__file__, "--noconftest", "-c", "/dev/null", "-p", "no:cacheprovider", "-p", "no:terminal"]
    arguments += [
        "-o",
        "asyncio_default_fixture_loop_scope=function",
        "-W",
        "ignore::pytest.PytestConfigWarning",
    ]
    if status := pytest.main(arguments, [timer]):
        raise SystemExit(f"pytest has ended with {status!r}")
    return {body: timer.ratio(body) for body in BODIES}
