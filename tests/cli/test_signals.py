"""A signal's handler may run between any two statements of the main thread, also inside `threading`."""

import sys
import threading
from contextlib import contextmanager
from itertools import count

import pytest

from gossamer.cli import runner
from gossamer.cli.subcommand import Subcommand, Writes
from gossamer.ops.common import runtime
from gossamer.ops.common.parallel import GrowingPool


@contextmanager
def traced(function):
    before = sys.gettrace()
    sys.settrace(function)
    try:
        yield
    finally:
        sys.settrace(before)


@pytest.mark.parametrize(("interrupt", "status"), [(KeyboardInterrupt(), 130), (SystemExit(7), 7)])
def test_a_signal_that_arrives_as_a_thread_starts_ends_the_tool(interrupt, status, monkeypatch):
    def interrupt_after_release(frame, event, _):
        if event == "return" and frame.f_code.co_name == "_release_save":
            raise interrupt
        return interrupt_after_release

    def start(_):
        with traced(interrupt_after_release):
            threading.Event().wait(0.01)  # as `Thread.start` waits for the new thread

    def tool(_):
        pool, end = GrowingPool(), threading.Event()
        pool.submit(end.wait)
        try:
            with monkeypatch.context() as patch:
                patch.setattr(threading.Thread, "start", start)
                pool.submit(int)
        finally:
            end.set()

    with pytest.raises(SystemExit) as ended:
        sys.exit(runner.run(Subcommand("tool", "wait", tool, [], Writes.NOTHING, []), []))
    assert ended.value.code == status


@pytest.mark.skipif(sys.platform != "linux", reason="other systems refuse such a stack size")
def test_a_pool_continues_with_the_threads_that_the_system_allows():
    pool, end = GrowingPool(), threading.Event()
    pool.submit(end.wait)
    before = threading.stack_size(1 << 60)
    try:
        future = pool.submit(int, "7")
    finally:
        threading.stack_size(before)
    assert pool.threads == 1
    end.set()
    assert future.result(60) == 7


def test_a_handler_can_set_an_event_at_every_statement_of_a_wait():
    def wait(event, statement):
        statements = count()

        def handle(*_):
            if next(statements) == statement:
                event.set()
            return handle

        with traced(handle):
            event.wait(0.01)

    for statement in count():
        event = runtime.new_signal_event()
        thread = threading.Thread(target=wait, args=(event, statement), daemon=True)
        thread.start()
        thread.join(60)
        assert not thread.is_alive()
        if not event.is_set():
            break
    assert statement > 5
