"""Rounds in which a worse copy of the data appears.

The tools must keep the better one, and never present the worse as good.
"""

from __future__ import annotations

import re
import shlex
import signal
from collections.abc import Callable
from contextlib import suppress

from campaigns.toolbox.data import Content
from campaigns.toolbox.jobs import JOBS, RESTORE, next_offered_ms, start_archiver, start_copy
from campaigns.toolbox.rounds import ACCIDENTS, Plan, Round, Run, Violation
from campaigns.toolbox.systems import System, call, eventually, info

MARKER = b"gossamer:restore:unfinished"
SHARD_KEYS = 400  # enough for a shard that loses them to count as emptied


def add_keys(round_: Round) -> Content:
    round_.source.write([("SET", f"bulk:{number}", number) for number in range(SHARD_KEYS)])
    round_.source.settle()
    round_.wanted = round_.read(round_.source)
    return round_.wanted


def restart_shard(system: System, keeps_snapshot: bool) -> None:
    """Restart one primary before a failover can happen. Its replicas then load what it has.

    In a Gossamer cluster, a replica with more data would take over instead, so the replicas restart too.
    """
    restarting = [system.primaries()[-1]]
    if system.is_cluster and system.kind == "gossamer":
        history = info(restarting[0], "replication")["master_replid"]
        restarting = [each for each in system.nodes if info(each, "replication")["master_replid"] == history]
    for node in restarting:
        node.crash()
    for node in restarting:
        if not keeps_snapshot:
            (node.directory / "dump.rdb").unlink(missing_ok=True)
        node.start()
        for words in system.settings:
            call(node, *words)

    def is_recovered() -> bool:
        histories = {info(each, "replication")["master_replid"] for each in system.primaries()}
        return all(info(each, "replication")["master_replid"] in histories for each in system.nodes) and (
            not system.is_cluster or all(b"state:ok" in call(each, "CLUSTER", "INFO") for each in restarting)
        )

    eventually(is_recovered, "the restarted shard")
    system.settle()


def lose_data(round_: Round) -> None:
    if round_.plan.event == "flush":
        call(round_.source.primaries()[-1], "FLUSHALL")
        round_.source.settle()
    else:
        restart_shard(round_.source, round_.plan.event == "stale-restart")
    round_.was_disturbed = True
    round_.wanted = round_.read(round_.source)


def expect_recovery(round_: Round, full: Content, *options: str) -> None:
    """The unattended restore refuses, and the backup that it names has everything."""
    run = round_.start_tool(*RESTORE, "--if-empty", "--if-backup-exists", *options)
    if run.succeeds():
        raise Violation("exit status 0 with the backup of an emptied shard")
    if not (named := re.search(r"last full one is (.*)\. Name that", run.output())):
        raise Violation("the last full backup is not named")
    source, *to = shlex.split(named[1])
    round_.tool("restore", source, *RESTORE[2:], *to)
    round_.expect(full, round_.read(round_.target), "the last full backup differs")


def backup(round_: Round) -> None:
    full = add_keys(round_)
    round_.tool("backup", "SOURCE", "store")
    lose_data(round_)
    if round_.start_tool("backup", "SOURCE", "store", "--keep", "last=1").succeeds():
        raise Violation("the emptied shard is not reported")
    round_.tool("backup", "SOURCE", "store", "--keep", "last=1")
    if len(list(round_.folder.glob("store/*/manifest.json"))) != 2:
        raise Violation("retention keeps other backups than the pinned and the last one")
    expect_recovery(round_, full)


def await_new_backup(run: Run) -> None:
    eventually(lambda: run.output().count("is archived") > 1 or not run.is_running(), "a new backup")


def archive(round_: Round) -> None:
    run = start_archiver(round_)
    event = round_.plan.event
    round_.was_disturbed = True
    if event == "second-archiver":
        second = round_.start_tool("backup", "follow", "SOURCE", "store", "--keep", "last=1")
        second.wait_for_output("is archived")
        second.process.terminate()
        round_.require(second)
        round_.tool("backup", "prune", "store", "--keep", "last=1")
    elif event == "deleted-backup":
        next(round_.folder.glob("store/*/manifest.json")).unlink()
        await_new_backup(run)
    full = add_keys(round_)
    next_offered_ms(round_, run)
    if event == "empty-restart":
        lose_data(round_)
        await_new_backup(run)
    run.process.terminate()
    round_.require(run)
    if event == "empty-restart":
        expect_recovery(round_, full, "--to", "latest")
    else:
        round_.tool(*RESTORE, "--to", "latest")
        round_.expect_copy()


def live_copy(round_: Round) -> None:
    run = start_copy(round_)
    round_.write_more("second")
    for node in round_.source.primaries() if round_.plan.event == "stale-restart" else ():
        call(node, "SAVE")
    round_.write_more("third")
    full = round_.wanted

    def copied() -> Content:
        return {name: value for name, value in round_.read(round_.target).items() if name[1] != MARKER}

    def has_arrived() -> bool:
        with suppress(AssertionError):  # a key changed while it was read
            return copied() == full
        return False

    eventually(has_arrived, "the copy")
    lose_data(round_)
    run.process.send_signal(signal.SIGUSR1)
    if run.succeeds() or round_.start_tool("restore", "SOURCE", "TARGET", "--follow", "--replace").succeeds():
        raise Violation("the copy accepts a source that has lost data")
    round_.expect(full, copied(), "the target lost data with the source")


def job_of(plan: Plan) -> Callable[[Round], None]:
    if plan.event in ACCIDENTS.get(plan.job, ()):
        return {"backup": backup, "archive": archive, "live-copy": live_copy}[plan.job]
    return JOBS[plan.job]
