"""What the systems under test have in common: their servers and tools, and the measurement of a job."""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path
from typing import ClassVar, Final

from bench.bounds import judged
from campaigns.size import contents
from campaigns.size.data import TRANSACTION_BYTES, DataSet
from campaigns.size.usage import Usage, children_by_parent, descendants
from campaigns.size.writer import Writer
from support.servers import ServerProcess, program_of, server_environment, wait_until
from support.systems.groups import is_running

MARGIN_S: Final = 2.0  # of writes before and after a job
UNHEALTHY: Final = 3  # an exit status
LEAST_RATE: Final = 0.8  # of the wanted one; below it, the job has not had its load


@dataclass
class Result:
    duration_s: float = 0.0
    longest_wait_s: float = 0.0
    written_mb_per_s: float = 0.0
    full_syncs: int = 0
    peak_memory_gb: float = 0.0
    peak_disk_gb: float = 0.0
    notes: list[str] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)


def kill_with_children(process: subprocess.Popen[bytes]) -> None:
    if process.poll() is None:
        for pid in [process.pid, *descendants(process.pid, children_by_parent())]:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        process.wait()


class Server(ServerProcess):
    """Unlike the servers of other tests, it has the default save points."""

    checks_cycles = False
    start_poll_s = 0.1

    def command_line(self) -> list[str]:
        return [*program_of(self.kind), "--port", str(self.port), "--bind", "127.0.0.1", *self.arguments]

    def start(self) -> None:
        self.earlier_log_bytes = self.log.stat().st_size if self.log.exists() else 0
        super().start()

    def answers(self) -> bool:
        """Whether it has loaded its own files. PING does not tell that load from a full sync's."""
        return b"Ready to accept connections" in self.log.read_bytes()[self.earlier_log_bytes :]

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.port}"

    def offset(self) -> int:
        return int(self.info("replication")["master_repl_offset"])

    def full_syncs(self) -> int:
        return int(self.info("stats")["sync_full"])


class Tool:
    def __init__(self, words: list[str], directory: Path, log: Path) -> None:
        self.log, self.output = log.with_suffix(".log"), log.with_suffix(".out")
        places = dict.fromkeys(["TMPDIR", "XDG_STATE_HOME"], str(directory))
        with self.log.open("wb") as errors, self.output.open("wb") as output:
            self.process = subprocess.Popen(
                [sys.executable, "-m", "gossamer", *words],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=errors,
                cwd=directory,
                env=server_environment() | places,
            )

    def printed(self) -> str:
        return self.output.read_text(errors="replace") + self.log.read_text(errors="replace")

    def ending(self) -> str:
        texts = [each.read_text(errors="replace") for each in (self.output, self.log)]
        last_lines = " | ".join(line for text in texts for line in text.splitlines()[-2:])
        return f"{self.log.stem} exited with {self.process.returncode}: {last_lines}"


class System:
    """A job is the method of its name. It raises an exception if it cannot go on, and otherwise notes its problems."""

    JOBS: ClassVar[dict[str, str]]  # in their order, each with the job that it needs, or ""
    writer: Writer
    usage: Usage

    def __init__(self, directory: Path, data: DataSet, bytes_per_s: float, arguments: list[str]) -> None:
        self.logs, self.files = directory, directory / "files"
        self.files.mkdir(parents=True)
        self.data, self.bytes_per_s, self.arguments = data, bytes_per_s, arguments
        self.patience_s = 120 + 200 * data.gigabytes
        self.servers: list[Server] = []
        self.tools: list[Tool] = []
        self.transactions = 0
        self.full_syncs_of_stopped = 0
        self.result = Result()

    def set_up(self) -> None:
        """Start the servers and fill them."""
        raise NotImplementedError

    def locate(self) -> int:
        """The port at which an application would write now."""
        raise NotImplementedError

    def recover(self) -> bool:
        """Clean up after a job that could not go on; returns whether other jobs can still run."""
        return False

    def close(self) -> None:
        for each in [*self.tools, *self.servers]:
            if each.process is not None:
                kill_with_children(each.process)
        shutil.rmtree(self.files)

    def log(self, text: str) -> None:
        with (self.logs / "timeline.log").open("a") as file:
            print(datetime.now().time().isoformat("milliseconds"), text, file=file)

    def expect(self, condition: bool, problem: str) -> None:
        if not condition:
            self.result.problems.append(problem)

    def expect_full_syncs(self, wanted: int) -> None:
        self.expect(
            self.result.full_syncs == wanted, f"{self.result.full_syncs} full syncs instead of {wanted}"
        )

    def wait(self, condition: Callable[[], object], what: str, pause_s: float = 0.1) -> None:
        wait_until(condition, self.patience_s, what, pause_s)
        self.log(f"seen: {what}")

    def start_server(
        self, name: str, *arguments: str, kind: str = "gossamer", port: int | None = None
    ) -> Server:
        server = Server(kind, [*arguments, *self.arguments], port, self.files / name, start=False)
        server.log, server.start_timeout_s = self.logs / f"{name}.log", self.patience_s
        server.directory.mkdir()
        self.servers.append(server)
        self.log(f"starting {name} at {server.address}")
        server.start()
        return server

    def stop_server(self, server: Server, is_crash: bool = False) -> None:
        self.full_syncs_of_stopped += server.full_syncs()
        self.log(f"{'killing' if is_crash else 'stopping'} {server.directory.name}")
        if is_crash:
            kill_with_children(server.process)
        else:
            status = server.terminate(self.patience_s)
            assert status == 0, f"{server.directory.name} exited with {status}"

    def discard(self, server: Server) -> None:
        if is_running(server):
            self.stop_server(server, is_crash=True)
        self.servers.remove(server)
        shutil.rmtree(server.directory)

    def full_syncs(self) -> int:
        return self.full_syncs_of_stopped + sum(
            each.full_syncs() for each in filter(is_running, self.servers)
        )

    def wait_for_replica(self, replica: Server, primary: Server) -> None:
        """Until the replica is less than a second of writes behind."""
        before = primary.full_syncs()

        def has_caught_up() -> bool:
            assert primary.full_syncs() - before < 3, f"{replica.directory.name} repeats its full sync"
            is_linked = replica.info("replication").get("master_link_status") == "up"
            return is_linked and primary.offset() - replica.offset() < self.bytes_per_s

        self.wait(has_caught_up, f"{replica.directory.name} to catch up", 0.25)

    def wait_for_last_write(self, primary: Server, *replicas: Server) -> None:
        offset = primary.offset()
        self.wait(lambda: all(each.offset() >= offset for each in replicas), "the last write on the replicas")

    def start_tool(self, *words: str) -> Tool:
        name = f"tool-{len(self.tools) + 1}-{words[0]}"
        self.log(f"{name}: gossamer {' '.join(words)}")
        self.tools.append(Tool(list(words), self.files, self.logs / name))
        return self.tools[-1]

    def wait_for_text(self, tool: Tool, text: str) -> None:
        def has_printed() -> bool:
            assert tool.process.poll() is None, tool.ending()
            return text in tool.printed()

        self.wait(has_printed, f"{tool.log.stem} to print '{text}'")

    def wait_for_success(self, tool: Tool) -> str:
        self.wait(lambda: tool.process.poll() is not None, f"the end of {tool.log.stem}")
        assert tool.process.returncode == 0, tool.ending()
        return tool.output.read_text()

    def run_tool(self, *words: str) -> str:
        return self.wait_for_success(self.start_tool(*words))

    def healthy_status(self, command: str, server: Server) -> str | None:
        tool = self.start_tool(command, "status", server.address, "--json")
        return None if tool.process.wait(self.patience_s) == UNHEALTHY else self.wait_for_success(tool)

    def end_tool(self, tool: Tool) -> None:
        tool.process.terminate()
        self.wait_for_success(tool)

    def compare(self, copies: contents.Copies, transactions: int | None = None) -> None:
        """By default, with all acknowledged writes."""
        self.log(f"comparing {', '.join(each.directory.name for each in copies)}")
        contents.compare(copies, self.data, self.transactions if transactions is None else transactions)
        self.log("the data is equal")

    @contextlib.contextmanager
    def measured(self, has_outage: bool = False) -> Iterator[None]:
        """Runs the writer during the block, and puts the figures into `result`, also if the block fails."""
        result, full_syncs = self.result, self.full_syncs()
        self.writer = writer = Writer(self.data, self.transactions, self.bytes_per_s, self.locate, self.log)
        self.usage = usage = Usage(self.files)
        if has_outage:
            writer.patience_s = self.patience_s
        writer.start()
        usage.start()
        time.sleep(MARGIN_S)
        began_s = time.monotonic()
        try:
            yield
        except BaseException:
            writer.patience_s = MARGIN_S  # there may be no server left to retry at
            raise
        finally:
            result.duration_s = time.monotonic() - began_s
            time.sleep(MARGIN_S)
            writer.finish()
            usage.finish()
            rate = (
                (writer.acknowledged - writer.first) * TRANSACTION_BYTES / (result.duration_s + 2 * MARGIN_S)
            )
            self.transactions = writer.acknowledged
            result.longest_wait_s, result.written_mb_per_s = writer.longest_wait_s, rate / 1e6
            result.peak_memory_gb, result.peak_disk_gb = usage.peak_memory / 1e9, usage.peak_disk / 1e9
            result.full_syncs = self.full_syncs() - full_syncs
            if peak := max((usage.peak_resident.get(each.process.pid, 0) for each in self.tools), default=0):
                result.notes.append(f"tool's memory {peak / 1e6:.0f} MB")
        writer.check()
        if not has_outage and rate < LEAST_RATE * self.bytes_per_s:
            result.problems += judged(["the writer could not keep its rate"])
