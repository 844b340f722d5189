"""The jobs of the tools, as docs/guides/ describes them. The source is one server, and each target a new Gossamer."""

from __future__ import annotations

import json
import re
import secrets
import shlex
import shutil
import signal
import time
from typing import ClassVar, Final

from campaigns.size.contents import fill, transactions_in, whole
from campaigns.size.system import Server, System, Tool, kill_with_children
from gossamer.ops.data.key_sizes import LARGE_BYTES
from support.systems.groups import is_running

KEY: Final = ("--key-file", "backup.key")
ADVICE: Final = re.compile("`gossamer (config set [^`]+)`")


class Tools(System):
    JOBS: ClassVar = {
        "backup": "",
        "restore": "backup",
        "archive": "",
        "restore-archive": "archive",
        "live-copy": "",
        "standby": "",
        "switchover": "standby",
    }
    source_kind = "gossamer"
    target_arguments: tuple[str, ...] = ()

    def set_up(self) -> None:
        self.source = self.start_server("source", kind=self.source_kind)
        fill(self.source, self.data)
        key = self.files / KEY[1]
        key.touch(0o600)
        key.write_text(secrets.token_hex(32))

    def locate(self) -> int:
        return self.source.port

    def recover(self) -> bool:
        for tool in self.tools:
            kill_with_children(tool.process)
        if is_running(self.source):
            self.return_to_source()
        return is_running(self.source)

    def return_to_source(self) -> None:
        for target in self.servers[1:]:
            self.discard(target)
        self.source.call("CLIENT", "UNPAUSE")
        self.transactions = transactions_in(self.source, self.data)

    def start_target(self, name: str) -> Server:
        return self.start_server(name, *self.target_arguments)

    def needs_setting(self, tool: Tool, text: str) -> bool:
        """Wait until the tool prints the text, or names a setting that has ended its full sync; then change that."""

        def has_answered() -> bool:
            has_ended, printed = tool.process.poll() is not None, tool.printed()
            is_found = text in printed or bool(ADVICE.search(printed))
            assert is_found or not has_ended, tool.ending()
            return is_found

        self.wait(has_answered, f"{tool.log.stem} to print '{text}' or a setting")
        if text in tool.printed() or not (advice := ADVICE.search(tool.printed())):
            return False
        self.result.notes.append(f"needed {advice[0]}")
        self.expect(self.source_kind != "gossamer", "the default settings were not enough")
        self.run_tool(*shlex.split(advice[1]), "--yes", "--allow-unsaved")
        return True

    def wait_for_writes(self, standby: Server) -> None:
        """Until the standby is healthy, and claims to have every write that is acknowledged now."""
        now_ms = time.time() * 1000

        def is_complete() -> bool:
            assert self.copier.process.poll() is None, self.copier.ending()
            status = self.healthy_status("standby", standby)
            return status is not None and (json.loads(status)["complete_until_ms"] or 0) > now_ms

        self.wait(is_complete, "the standby to catch up", 3)

    def restore_from(self, store: str, *options: str) -> None:
        """The result must be the source's data at one moment, which `stored` bounds."""
        target = self.start_target(f"restored-{store}")
        with self.measured():
            self.run_tool("restore", store, target.address, *KEY, "--ttl", "keep", *options)
        restored = transactions_in(target, self.data)
        assert restored in self.stored, (
            f"{restored} transactions were restored, which is not in {self.stored}"
        )
        self.compare(whole(target), restored)
        self.discard(target)
        shutil.rmtree(self.files / store)

    def backup(self) -> None:
        """The job `restore` compares its data."""
        with self.measured():
            first = self.writer.acknowledged
            self.run_tool("backup", self.source.address, "backup", *KEY)
            self.stored = range(first, self.writer.sent + 1)
        self.expect_full_syncs(1)

    def restore(self) -> None:
        self.restore_from("backup")

    def archive(self) -> None:
        """Lasts until the archive has caught up. The job `restore-archive` compares its data."""

        def restorable_until_s() -> float:
            assert archiver.process.poll() is None, archiver.ending()
            backups = json.loads(self.run_tool("backup", "list", "archive", *KEY, "--json"))
            return max((last for each in backups for _, last in each["windows_ms"]), default=0) / 1000

        words = "backup", "follow", self.source.address, "archive", *KEY
        with self.measured():
            archiver = self.start_tool(*words)
            if failed_syncs := self.needs_setting(archiver, "is complete"):
                archiver.process.wait(self.patience_s)
                archiver = self.start_tool(*words)
            self.wait_for_text(archiver, "is complete")
            complete_s = time.time()
            self.wait(lambda: restorable_until_s() > complete_s, "the archive to catch up", 3)
        self.end_tool(archiver)
        self.stored = range(self.transactions, self.transactions + 1)
        self.expect_full_syncs(1 + failed_syncs)

    def restore_archive(self) -> None:
        self.restore_from("archive", "--to", "latest")

    def comparison_snapshots(self) -> int:
        """Before a switch, large keys that keep changing are read from one snapshot: see "Large keys" in the manual."""
        return int(self.data.large_bytes >= LARGE_BYTES)

    def live_copy(self) -> None:
        def start_copy() -> Tool:
            return self.start_tool("restore", self.source.address, target.address, "--follow", "--hold")

        target = self.start_target("copy")
        with self.measured():
            began_s, copy = time.monotonic(), start_copy()
            if failed_syncs := self.needs_setting(copy, " follows "):
                kill_with_children(copy.process)
                self.discard(target)
                target = self.start_target("second-copy")
                copy = start_copy()
            self.wait_for_text(copy, " follows ")
            self.result.notes.append(f"followed after {time.monotonic() - began_s:.0f} s")
            copy.process.send_signal(signal.SIGUSR1)
            self.wait_for_text(copy, "it is safe to switch")
            self.writer.switch_to(target.port)
            self.end_tool(copy)
        self.expect_full_syncs(1 + failed_syncs + self.comparison_snapshots())
        self.expect(copy.printed().count(" keys copied") == 1, "the keys were copied again")
        self.compare(whole(target))
        self.return_to_source()

    def standby(self) -> None:
        self.site = self.start_target("standby")
        with self.measured():
            self.copier = self.start_tool("standby", "run", self.source.address, self.site.address)
            failed_syncs = self.needs_setting(self.copier, " follows ")
            self.wait_for_text(self.copier, " follows ")
            self.wait_for_writes(self.site)
        self.expect_full_syncs(1 + failed_syncs)
        self.wait_for_writes(self.site)
        self.compare(whole(self.source, self.site))

    def switchover(self) -> None:
        sites, before = (self.source.address, self.site.address), self.source.full_syncs()
        with self.measured():
            switch = self.start_tool("standby", "switchover", *sites, "--to", sites[1], "--json")
            report = json.loads(self.wait_for_success(switch))
            self.writer.switch_to(self.site.port)
            self.result.notes.append(f"reported a write pause of {report['write_pause_s']:.2f} s")
        self.wait_for_writes(self.source)
        self.expect(" keys copied" not in switch.printed(), "the switchover began with a full sync")
        self.expect("is read whole" not in switch.printed(), "a large key blocked a server")
        # A large key whose write was on its way when the switchover took over from `run` is compared once more.
        snapshots, most = self.source.full_syncs() - before, 2 * self.comparison_snapshots()
        self.expect(snapshots <= most, f"{snapshots} snapshots instead of at most {most}")
        # The new site counts one for the request that creates its backlog.
        self.expect(self.site.full_syncs() <= 1, "the opposite direction needed a full sync")
        self.expect("cmdstat_restore" not in self.source.info("commandstats"), "keys were copied back")
        self.compare(whole(self.source, self.site))
        self.end_tool(self.copier)


class ToolsFromRedis(Tools):
    source_kind = "redis-server-8.8"
    target_arguments = ("--compat", "redis:8.8")
