"""A pytest plugin that collects the tests once, and then runs them in forked processes: `--workers N`.

It replaces pytest-xdist on Linux, because each worker of xdist collects all tests again. A worker takes one file at a
time, or a few of its slow cases, and runs it in a new process, so that no result depends on the threads, garbage or
patches of an earlier file. That process sends its reports to the main process, which alone prints.

Invariant: the run fails if a process ends before it has reported all tests that it took.
"""

from __future__ import annotations

import atexit
import multiprocessing
import os
import warnings
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import pairwise
from multiprocessing.connection import Connection, wait

import pytest

from support.tiers import NOT_QUICK, markers_of

FILE_DONE = 75  # an exit status that neither pytest nor Python gives
CASES_AT_ONCE = 3


class Hooks:
    @pytest.hookspec
    def pytest_worker_started(self) -> None:
        """Prepare what the processes of a worker's files inherit."""


class FileQueue:
    """The tests, by file. Each file is taken by one of the processes that share the queue.

    The slow cases beyond a function's sample are taken a few at a time, or one worker would run them for half an hour.
    """

    def __init__(self, items: list[pytest.Item]) -> None:
        by_file, cases = defaultdict(list), Counter()
        for item in items:
            function, part = item.nodeid.partition("[")[0], None
            if (sample := item.get_closest_marker("sample")) and markers_of(item) & NOT_QUICK:
                if (surplus := cases[function] - sample.args[0]) >= 0:
                    part = function, surplus // CASES_AT_ONCE
                cases[function] += 1
            by_file[item.path, part].append(item)
        self.files = list(by_file.values())
        self.taken = multiprocessing.get_context("fork").Value("i", 0)

    def __iter__(self) -> Iterator[list[pytest.Item]]:
        while True:
            with self.taken.get_lock():
                position = self.taken.value
                self.taken.value += 1
            if position >= len(self.files):
                return
            yield self.files[position]

    def close(self) -> None:
        self.taken.value = len(self.files)


@dataclass(eq=False)
class Sender:
    """The plugin that is registered in a worker."""

    config: pytest.Config
    connection: Connection

    def pytest_runtest_logstart(self, nodeid: str, location: tuple[str, int | None, str]) -> None:
        self.connection.send(("start", (nodeid, location)))

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        data = self.config.hook.pytest_report_to_serializable(config=self.config, report=report)
        self.connection.send(("report", data))

    def pytest_warning_recorded(
        self, warning_message: warnings.WarningMessage, when: str, nodeid: str
    ) -> None:
        if when == "runtest":
            text = f"{warning_message.category.__name__}: {warning_message.message}"
            self.connection.send(
                ("warning", (text, warning_message.filename, warning_message.lineno, nodeid))
            )


@dataclass
class Worker:
    """What the main process knows of a worker."""

    pid: int
    connection: Connection
    test: str = ""  # the last one that it started
    is_done: bool = False
    status: int | None = None

    def receive(self, config: pytest.Config) -> None:
        kind, data = self.connection.recv()
        if kind == "start":
            self.test, location = data
            config.hook.pytest_runtest_logstart(nodeid=self.test, location=location)
        elif kind == "report":
            report = config.hook.pytest_report_from_serializable(config=config, data=data)
            config.hook.pytest_runtest_logreport(report=report)
        elif kind == "warning":
            text, file, line, nodeid = data
            warning = warnings.WarningMessage(text, Warning, file, line)
            arguments = {"warning_message": warning, "when": "runtest", "nodeid": nodeid, "location": None}
            config.hook.pytest_warning_recorded.call_historic(kwargs=arguments)
        elif kind == "crash":
            self.report_crash(config, data)
        else:
            self.is_done = True

    def has_ended(self, waits: bool = False) -> bool:
        if self.status is None:
            pid, status = os.waitpid(self.pid, 0 if waits else os.WNOHANG)
            self.status = os.waitstatus_to_exitcode(status) if pid else None
        return self.status is not None

    def report_crash(self, config: pytest.Config, status: int | None) -> None:
        text = f"The process ended with status {status} during this test; the rest of the file has not run."
        location = (self.test.partition("::")[0], None, self.test)
        report = pytest.TestReport(self.test, location, {}, "failed", text, "call")
        config.hook.pytest_runtest_logreport(report=report)


def run_file(config: pytest.Config, items: list[pytest.Item]) -> int:
    """Run the tests in a new process, and return its exit status."""
    if (pid := os.fork()) == 0:
        for item, following in pairwise([*items, None]):
            config.hook.pytest_runtest_protocol(item=item, nextitem=following)
        atexit._run_exitfuncs()  # a regular exit would also free every module, which takes longer than most files
        os._exit(FILE_DONE)
    try:
        return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    except KeyboardInterrupt:
        os.waitpid(pid, 0)  # it has received Ctrl-C too, and stops its servers
        raise


def work(config: pytest.Config, number: int, queue: FileQueue, connection: Connection) -> None:
    os.environ["GOSSAMER_TEST_WORKER"] = str(number)  # gives it ports of its own
    os.environ["GOSSAMER_TEST_WORKERS"] = str(config.getoption("workers"))
    directories = config._tmp_path_factory
    directories._basetemp = directories.mktemp(f"worker-{number}", numbered=False)
    # The files that capture the output are shared with the main process until they are opened again.
    capture = config.pluginmanager.getplugin("capturemanager")
    capture.stop_global_capturing()
    with open(os.devnull, "w") as nowhere:
        os.dup2(nowhere.fileno(), 1)
    capture.start_global_capturing()
    capture.suspend_global_capture()
    config.pluginmanager.register(Sender(config, connection))
    config.hook.pytest_worker_started()
    for items in queue:
        if (status := run_file(config, items)) != FILE_DONE:
            connection.send(("crash", status))
    connection.send(("done", None))


def supervise(session: pytest.Session, queue: FileQueue, workers: list[Worker]) -> None:
    """Pass the workers' reports on until all have ended. The processes that a worker forked may keep its pipe open."""
    running = list(workers)
    while running:
        ready = wait([worker.connection for worker in running], 1)
        for worker in list(running):
            try:
                if worker.connection in ready:
                    worker.receive(session.config)
                elif worker.has_ended() and not worker.connection.poll():
                    raise EOFError
            except EOFError, OSError:
                running.remove(worker)
                if worker.has_ended(waits=True) and not worker.is_done:
                    worker.report_crash(session.config, worker.status)
        if session.shouldfail or session.shouldstop:
            queue.close()


def pytest_addhooks(pluginmanager: pytest.PytestPluginManager) -> None:
    pluginmanager.add_hookspecs(Hooks)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--workers", type=int, default=0, metavar="N", help="see tests/support/workers.py")


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop(session: pytest.Session) -> bool | None:
    config = session.config
    if config.getoption("workers") < 2 or config.getoption("collectonly") or session.testsfailed:
        return None
    queue, workers = FileQueue(session.items), []
    config._tmp_path_factory.getbasetemp()
    for number in range(min(config.getoption("workers"), len(queue.files))):
        config.get_terminal_writer().flush()
        receiving, sending = multiprocessing.Pipe(duplex=False)
        if (pid := os.fork()) == 0:
            for connection in (receiving, *(worker.connection for worker in workers)):
                connection.close()
            work(config, number, queue, sending)
            return True  # it ends as any run of pytest does, and so runs its exit handlers
        sending.close()
        workers.append(Worker(pid, receiving))
    try:
        supervise(session, queue, workers)
    finally:  # after Ctrl-C, which the workers have received too
        queue.close()
        for worker in workers:
            worker.connection.close()
            worker.has_ended(waits=True)
    return True
