"""When I/O threads pause, and what the log says where there are none."""

import pytest

import gossamer
from gossamer.base.clock import ManualClock
from gossamer.server.assembly import assemble_engine
from gossamer.server.network.io_threads import PAUSE_MAX_US, IoThreads
from support.servers import ServerProcess

BATCH_US = 300


class Batches:
    """A server whose batches follow each other. It stands in for socket_calls, too."""

    def __init__(self):
        self.engine = assemble_engine(ManualClock())
        self.threads = IoThreads(self.engine, True, print)
        self.threads.calls = self
        self.threads.threads = 2
        self.saved_us = 0

    def last_saved_ns(self):
        return self.saved_us * 1000

    def run(self, seconds, savings_us):
        """Returns the share of the time that the threads have saved."""
        total_us, shared = 0, 0
        for _ in range(seconds * 1_000_000 // BATCH_US):
            self.saved_us = 0
            if self.threads.is_active():
                self.saved_us = savings_us[shared % len(savings_us)]
                shared += 1
                self.threads.record_batch()
            total_us += self.saved_us
            self.engine.loop_state.now_us += BATCH_US - self.saved_us
        return total_us / (seconds * 1e6)


@pytest.mark.parametrize("savings_us", [[-5], [-200], [-3000], [100] * 9 + [-3000], [-40_000]])
def test_threads_that_do_not_help_cost_about_one_percent(savings_us):
    assert Batches().run(20, savings_us) > -0.015


def test_threads_that_help_go_on_after_an_occasional_stall():
    assert Batches().run(10, [100] * 200 + [-3000]) == pytest.approx(
        (20_000 - 3000) / 201 / BATCH_US, rel=0.02
    )


def test_a_long_good_time_does_not_delay_the_pause():
    batches = Batches()
    batches.run(20, [100])
    assert batches.run(3, [-200]) > -0.02


def test_threads_return_soon_after_the_process_was_stopped_within_a_batch():
    batches = Batches()
    batches.saved_us = -3_600_000_000
    batches.threads.record_batch()
    assert not batches.threads.is_active()
    batches.engine.loop_state.now_us += PAUSE_MAX_US
    assert batches.threads.is_active()


def test_a_server_of_the_test_kit_says_once_that_it_has_no_threads():
    with gossamer.Server(compat="valkey:9.1", io_threads=4) as server:
        server.execute("CONFIG", "SET", "io-threads", 2)
        assert (
            "\n".join(server.log).count(
                "io-threads has no effect, because the server runs inside another program"
            )
            == 1
        )
        assert b"io_threads_active:0" in server.execute("INFO", "server")


@pytest.mark.processes
@pytest.mark.interpreted
def test_an_interpreted_server_says_once_that_it_has_no_threads():
    with ServerProcess("gossamer", ["--compat", "valkey:9.1", "--io-threads", "4"]) as server:
        assert server.value("CONFIG", "SET", "io-threads", 2) == b"OK"
        server.terminate()
        assert server.log_tail().count("io-threads has no effect, because the server runs interpreted") == 1
