"""The jobs, as an operator types them. Each returns after success, or raises Refusal or Violation."""

from __future__ import annotations

import json
import random
import signal
import time
from datetime import UTC, datetime

from campaigns.toolbox.data import FUNCTIONS, TTL_STEP_MS, content, fill
from campaigns.toolbox.rounds import Refusal, Round, Run, Violation, steady
from campaigns.toolbox.systems import HOT_TAGS, PASSWORD, USER, WAIT_S, call
from support.servers import ServerProcess

FORMATS = {"gossamer": "redis-7.2", "valkey-server": "valkey-8"}
RESTORE = ("restore", "store", "TARGET", "--ttl", "keep")


def now_ms() -> int:
    return int(time.time() * 1000)


def backup(round_: Round) -> None:
    """Whatever happens to the second backup, retention must leave a good one."""
    round_.tool("backup", "SOURCE", "store")
    round_.restrict()
    method = ["--scan"] if round_.plan.job == "scan" else []
    refusal = None
    try:
        round_.tool("backup", "SOURCE", "store", "--keep", "last=1", *method, side="source")
    except Refusal as error:
        refusal = error
    if not round_.start_tool("backup", "verify", "store").succeeds():
        raise Violation("no backup is left that passes verify")
    round_.tool(*RESTORE, side="target")
    round_.expect_copy()
    if refusal is not None:
        raise refusal


def offered_periods(round_: Round) -> list[list[int]]:
    run = round_.start_tool("backup", "list", "store", "--json")
    round_.require(run)
    round_.runs.remove(run)
    listed = json.loads(run.output().replace("\\n", "\n"))  # 730dcf1 escapes its line ends
    return [period for each in listed for period in each["windows_ms"]]


def next_offered_ms(round_: Round, follower: Run) -> int:
    """The first moment on offer, a second from now or later: that is the promised precision."""
    from_ms = now_ms() + 1000
    while now_ms() < from_ms + WAIT_S * 1000:
        time.sleep(2.2)
        if moments := [max(first, from_ms) for first, last in offered_periods(round_) if last >= from_ms]:
            return min(moments)
        if not follower.is_running():
            round_.require(follower)
    raise Violation("the archive does not advance")


def start_archiver(round_: Round) -> Run:
    run = round_.start_tool("backup", "follow", "SOURCE", "store", "--keep", "daily=7")
    if not run.wait_for_output("is archived"):
        round_.require(run)
    return run


def restore_to(round_: Round, at_ms: int) -> None:
    round_.empty_target()
    round_.tool(
        *RESTORE, "--to", datetime.fromtimestamp((at_ms + 0.5) / 1000, UTC).isoformat(), side="target"
    )


def archive(round_: Round) -> None:
    """Restores the end, and one of the moments on offer around the event."""
    round_.restrict()
    run = start_archiver(round_)
    round_.write_more("second")
    before, first_ms = round_.wanted, next_offered_ms(round_, run)
    begun_ms = now_ms()
    if round_.event_is_at("source"):
        round_.was_disturbed = True
        with round_.writing():
            if round_.plan.event == "restart":
                run.kill()
                run = start_archiver(round_)
            else:
                round_.happen()
    ended_ms = now_ms()
    round_.write_more("third")
    last_ms = next_offered_ms(round_, run)
    run.process.terminate()
    round_.require(run)
    if round_.chance.random() < 0.5:
        restore_to(round_, last_ms)
    else:
        round_.tool(*RESTORE, "--to", "latest", side="target")
    round_.expect_copy()
    periods = offered_periods(round_)
    if not any(first <= first_ms <= last for first, last in periods):
        raise Violation("a moment that was on offer is gone")
    during = [at for first, last in periods for at in range(max(first, begun_ms), min(last, ended_ms))]
    restore_to(round_, round_.chance.choice(during[-400:] or [first_ms]))
    round_.expect(before, steady(round_.read(round_.target)), "an earlier moment differs")


def copy(round_: Round) -> None:
    round_.restrict()
    round_.tool("restore", "SOURCE", "TARGET", "--ttl", "keep", side="both")
    round_.expect_copy()


def start_copy(round_: Round, *options: str) -> Run:
    run = round_.start_tool("restore", "SOURCE", "TARGET", "--follow", *options)
    if not run.wait_for_output(" follows "):
        round_.require(run)
    return run


def live_copy(round_: Round) -> None:
    round_.restrict()
    with round_.writing():
        run = start_copy(round_)
        round_.was_disturbed = round_.is_event_due
        if round_.plan.event == "restart":
            run.kill()
            run = start_copy(round_, "--replace")
        elif round_.is_event_due:
            round_.happen()
    round_.write_more("second")
    run.process.send_signal(signal.SIGUSR1)
    round_.require(run)
    round_.expect_copy()


def import_(round_: Round) -> None:
    round_.restrict()
    is_moved = round_.chance.random() < 0.5
    words = ["cluster", "import", round_.target.address(), "--from", round_.source.address(), *round_.login()]
    words += ["--from-user", USER, "--from-pass", PASSWORD, "--replace", *([] if is_moved else ["--copy"])]
    try:
        round_.tool(*words, side="both")
        round_.expect_copy()
    finally:
        if is_moved:
            left = round_.read(round_.source)
            both = {**round_.read(round_.target), **left}
            round_.expect(round_.wanted, {key: both.get(key) for key in round_.wanted}, "keys are in neither")
            round_.wanted = left


def convert(round_: Round) -> None:
    round_.restrict()
    kind = round_.plan.target[0]
    name = FORMATS.get(kind, kind.replace("-server", ""))
    round_.tool("rdb", "convert", "SOURCE", "dump.rdb", "--to", name, "--force", "--strict", side="source")
    with ServerProcess(kind, directory=round_.folder) as server:
        round_.expect(round_.wanted, content([server]), "exit status 0, but the file differs")


def reshard(round_: Round) -> None:
    system = round_.source
    giver = system.owner(0)
    taker = system.add_shard() if round_.chance.random() < 0.3 else system.other_than(giver)
    round_.restrict()
    ids = [call(node, "CLUSTER", "MYID").decode() for node in (giver, taker)]
    words = [
        "cluster",
        "reshard",
        system.address(),
        "--from",
        ids[0],
        "--to",
        ids[1],
        "--slots",
        "5",
        "--yes",
    ]
    words += [*round_.login(), *round_.chance.choice(([], ["--no-atomic"], ["--pipeline", "3"]))]
    if round_.plan.event == "failover":  # which makes the IDs those of replicas
        repair_if_interrupted(round_, words)
    else:
        round_.tool(*words, side="source")
        if system.owner(2, taker) is not taker:
            raise Violation("exit status 0, but the slots did not move")
    expect_closed_slots(round_)


def fix(round_: Round) -> None:
    for slot in range(3):
        round_.source.move_slot(slot, is_completed=False)
    round_.restrict()
    if round_.plan.event == "failover":
        repair_if_interrupted(round_, fix_words(round_))
    else:
        round_.tool(*fix_words(round_), side="source")
    expect_closed_slots(round_)


def fix_words(round_: Round) -> list[str]:
    return ["cluster", "fix", round_.source.address(), "--yes", *round_.login()]


def repair_if_interrupted(round_: Round, words: list[str]) -> None:
    """A failover during a move hides keys from clients until `fix` has run, so a restriction is lifted for it."""
    if not round_.disturbed(words).succeeds():
        try:
            repair(round_)
        except Refusal:
            round_.source.configure("ACL", "SETUSER", USER, "+@all")
            round_.source.configure("CONFIG", "SET", "maxmemory", 0)
            repair(round_)


def repair(round_: Round) -> None:
    """`fix` fails once to report hidden keys, and asks for another run."""
    run = round_.start_tool(*fix_words(round_))
    has_only_reported = not run.succeeds() and "moves no further slot" in run.output()
    round_.require(round_.start_tool(*fix_words(round_)) if has_only_reported else run)


def expect_closed_slots(round_: Round) -> None:
    if any(b"[" in call(node, "CLUSTER", "NODES") for node in round_.source.primaries()):
        raise Violation("exit status 0, but a slot is open")
    round_.expect_copy()


def compare(round_: Round) -> None:
    fill(round_.target, random.Random(round_.plan.seed), round_.plan.features, "first")
    round_.expect_copy()
    round_.restrict()
    if round_.is_event_due:
        if run := round_.disturbed(round_.resolved(("compare", "SOURCE", "TARGET"))):
            run.succeeds()
        system = getattr(round_, round_.plan.side)
        for (database, key), value in round_.wanted.items():  # a slow MIGRATE really shifts expire times
            if (database, key) != FUNCTIONS and value[1] > 0:
                system.write([("PEXPIREAT", key, value[1] * TTL_STEP_MS)], database)
    round_.tool("compare", "SOURCE", "TARGET")
    database, key = round_.chance.choice(sorted(round_.wanted.keys() - {FUNCTIONS}))
    changes = [
        ("DEL", key),
        ("EXPIRE", key, 50_000),
        ("SET", "extra", 1),
        ("LSET", HOT_TAGS[0] + "log", 0, "x"),
    ]
    round_.target.write([change := round_.chance.choice(changes)], database)
    round_.target.settle()
    if round_.start_tool("compare", "SOURCE", "TARGET").succeeds():
        raise Violation(f"compare overlooks {change}")


JOBS = {
    "backup": backup, "scan": backup, "archive": archive, "copy": copy, "live-copy": live_copy,
    "import": import_, "convert": convert, "reshard": reshard, "fix": fix, "compare": compare,
}  # fmt: skip
