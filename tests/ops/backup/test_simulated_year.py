"""A sample of the simulated year. `make campaign NAME=sim-backups` runs all of it."""

import random
from contextlib import contextmanager

import pytest

from sim.backups.events import Events
from sim.backups.mutants import MUTANTS
from sim.backups.sites import DAY_S, SETUPS, TOPOLOGIES
from sim.backups.sweep import TASKS, single_faults
from sim.backups.world import BackupWorld
from sim.backups.year import Calendar, Script, Year, play

pytestmark = pytest.mark.slow


def check(case):
    result = play(case)
    assert not result.violations, "\n".join([*result.transcript, f"replay with: {case}"])
    return result


@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", range(len(TOPOLOGIES) * len(SETUPS)))
def test_an_eventful_week_breaks_no_rule(seed, all_cases):
    days = 14 if all_cases else 6
    assert check(Year(seed, days, events=days)).counts["restores"] >= days - 3


def test_a_year_replays_exactly():
    first, second = (check(Year(3, days=2, events=2)) for _ in range(2))
    assert first.digest == second.digest


@pytest.mark.sample(2)
@pytest.mark.parametrize("event", Events.WEIGHTS)
def test_an_event_breaks_no_rule(event):
    assert (
        check(Script("cluster" if event in ("reshard", "resize") else "single", "both", event)).counts[
            "events"
        ]
        == 1
    )


@pytest.mark.sample(1)
@pytest.mark.parametrize("task", TASKS)
def test_a_fault_of_the_store_breaks_no_rule(task, all_cases):
    for case in random.sample(single_faults(task), 5 if all_cases else 1):
        check(case)


@pytest.mark.parametrize("name", MUTANTS)
def test_a_mutant_is_detected(name):
    assert MUTANTS[name].is_detected()


# -- single incidents ---------------------------------------------------------------------------------------


@contextmanager
def calendar_of(setup):
    with BackupWorld() as world:
        calendar = Calendar(world, "single", setup)
        yield calendar.site, calendar.rules, calendar.events


def restores_latest(site, rules, at_s):
    rules.restore("window", site.store, site.kept_keys[-1], [(at_s, at_s)], "--to", "latest")


def test_the_archiver_and_the_nightly_job_count_as_one_system():
    with calendar_of("both") as (site, _, _):
        site.stop_service()
        site.skip(2 * DAY_S)
        site.run_job(site.backup_job)
        assert site.run(f"backup list {site.store} --max-age 26h").status == 0


def test_an_upload_that_arrives_damaged_is_no_backup():
    with calendar_of("nightly") as (site, rules, events):
        events.corrupt_upload()
        site.run_job(site.backup_job)
        assert "cannot be read back" in site.inbox[0].text and not site.bucket.backups()
        events.operator.read_mail()
        rules.check_quiet_day()


def test_the_advice_for_a_damaged_backup_ends_the_alarm():
    with calendar_of("archiver") as (site, rules, events):
        events.lose_segment()
        site.run_job(site.list_job)
        assert "lacks the segment" in site.inbox[0].text
        events.operator.read_mail()
        rules.check_quiet_day()


def test_the_time_for_which_the_archiver_was_paused_is_not_offered():
    with calendar_of("archiver") as (site, rules, events):
        site.busy(1)
        at_ms = site.world.unix_time() * 1000 + 4000
        events.pause_archiver()
        assert not any(first_ms <= at_ms <= last_ms for _, first_ms, last_ms in rules.list_windows())
        assert max(last_ms for *_, last_ms in rules.list_windows()) > at_ms


@pytest.mark.parametrize("file", ["late-", "checkpoint-", "0000"], ids=["late", "checkpoint", "segment"])
def test_a_refused_write_after_a_pause_of_the_archiver_is_repeated(file):
    with calendar_of("archiver") as (site, rules, events):
        site.busy(1)
        faults = ["refuse"]

        def choose(run, operation):
            is_chosen = operation.startswith("PUT") and f"/stream/0/{file}" in operation
            return faults.pop() if is_chosen and faults else None

        site.bucket.choose_fault = choose
        at_ms = site.world.unix_time() * 1000 + 4000
        events.pause_archiver()
        site.skip(11)
        windows = rules.list_windows()
        assert not faults and not any(first_ms <= at_ms <= last_ms for _, first_ms, last_ms in windows)
        record, _, last_ms = windows[-1]
        assert last_ms > at_ms
        rules.check_time(record, last_ms)


def test_a_clock_that_jumps_forward_expires_no_key():
    with calendar_of("archiver") as (site, rules, _):
        site.set_clock(40 * DAY_S)
        site.busy(3)
        site.stop_service()
        restores_latest(site, rules, site.world.unix_time())


def test_the_advice_undoes_a_flush_that_the_archive_got_after_the_next_backup():
    with calendar_of("both") as (site, _, events):
        site.skip(60)
        site.skip(60)
        site.archiver.is_frozen = True
        flushed_s = site.world.unix_time()
        events.flush()
        site.run_job(site.backup_job)
        site.archiver.is_frozen = False
        site.skip(60)
        assert "--to latest" not in site.run(site.list_job.command).text
        events.operator.undo_flush(flushed_s, flushed_s)
        assert len(site.application.data) > 40


def test_the_list_fails_while_a_restore_refuses_the_newest_snapshot():
    with calendar_of("archiver") as (site, _, events):
        events.flush()
        site.restart_service()
        site.application.fill()
        site.skip(60)
        site.run_job(site.list_job)
        assert "FAILED: the key count of the source fell" in site.inbox[0].text
        events.operator.back_up()
        assert site.run(site.list_job.command).status == 0


def test_sighup_stores_the_buffered_writes():
    with calendar_of("archiver") as (site, rules, _):
        site.application.write()
        site.stop_service("SIGHUP")
        restores_latest(site, rules, site.world.unix_time())


def test_an_archive_advances_in_a_store_that_refuses_deletions():
    with calendar_of("archiver") as (site, rules, _):
        site.bucket.denied.add("delete")
        for _ in range(5):
            at_s = site.world.unix_time() + 0.01
            site.skip(31)
        assert "cannot be deleted" in site.archiver.text
        rules.restore("window", site.store, site.kept_keys[-1], [(at_s, at_s + 31)], "--to", "latest")


def test_a_backup_without_a_name_at_a_new_address_says_so_and_breaks_no_job():
    with calendar_of("nightly") as (site, _, _):
        site.run_job(site.backup_job)
        run = site.run(f"backup {site.new_system()} {site.store} --key-file ~/backup.key")
        assert "begins a new system" in run.text and "--system: orders" in run.text
        site.skip(2 * DAY_S)
        for job in site.jobs:
            site.run_job(job)
        assert not site.inbox
