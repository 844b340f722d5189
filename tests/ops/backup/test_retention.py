"""Retention never removes the last good copy, and `backup list` notices when there is none."""

import json
import re
import shutil
import time
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from gossamer.base.copies import Copy
from gossamer.cli.main import main
from gossamer.ops.backup.census import Census
from gossamer.ops.backup.retention import (
    apply_retention,
    kept_by_rules,
    leftovers,
    may_be_growing,
    parse_keep,
    reasons_to_keep,
)
from gossamer.ops.backup.states import states_of
from gossamer.ops.stores.backup_records import (
    NAME_FORM,
    Manifest,
    ShardRecord,
    backups_in,
    read_catalog,
    write_manifest,
)
from gossamer.ops.stores.stores import Store, StoreError, open_location
from ops.backup.released import STORES
from support.servers import ServerProcess, wait_until
from support.systems.clusters import ClusterOfProcesses
from support.tools.archiving import AT_ONCE

NOW = datetime(2026, 12, 17, 3, tzinfo=UTC)
MONTH_DAYS = (31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31)


@pytest.fixture
def store(tmp_path):
    return open_location(str(tmp_path))


@pytest.fixture
def server():
    with ServerProcess("redis-server", AT_ONCE) as server:
        server.value("MSET", *range(20))
        yield server


def back_up(server, store, *options):
    return main(["backup", f"127.0.0.1:{server.port}", store.location, *options])


def counts(store):
    return [backup.key_count() for backup in read_catalog(store).backups]


def backup_at(store, at, is_complete=True, hours=0, source="s"):
    """`hours`: the length of its archive."""
    name, at_ms = at.strftime(NAME_FORM), int(at.timestamp() * 1000)
    manifest = Manifest(name, source, "single", "replication", at_ms, follows=bool(hours))
    manifest.shards.append(ShardRecord("shard-0.rdb.zst", "n", "primary", [], at_ms, stored_bytes=1))
    store.put(f"{name}/shard-0.rdb.zst", b"x")
    if hours:
        store.put(f"{name}/stream/0/{0:016x}-{1:016x}-{at_ms}-{at_ms + int(hours * 3_600_000)}.zst", b"x")
    if is_complete:
        write_manifest(store, manifest, None)
    return name


def leaving(store, rules):
    catalog = read_catalog(store)
    reasons = reasons_to_keep(store, catalog, catalog.backups[-1], Census(0, {}), parse_keep(rules), NOW)
    return [name for name in reasons if not reasons[name]], leftovers(store, catalog, NOW)


def test_the_newest_of_each_period_is_kept_and_leftovers_are_deleted(store):
    names = [backup_at(store, NOW - timedelta(hours=12 * number)) for number in range(60)]
    old_leftover = backup_at(store, NOW - timedelta(days=2, hours=1), False)
    backup_at(store, NOW - timedelta(hours=1), False)
    store.put("20200101-000000/postgres.dump", b"not ours")
    expired, unfinished = leaving(store, "daily=3,weekly=2,monthly=2")
    assert set(names) - set(expired) == {names[0], names[1], names[3], "20261213-150000", "20261130-150000"}
    assert unfinished == [old_leftover]
    assert set(leaving(store, "daily=0")[0]) == set(names[1:])


def period_number(period, at_s):
    """Counts the UTC calendar periods since 1970, without the standard library's calendar."""
    day, month = at_s // 86400, 0
    if period in ("hourly", "daily", "weekly"):
        return {"hourly": at_s // 3600, "daily": day, "weekly": (day + 3) // 7}[period]  # day 0 is a Thursday
    while day >= (length := 29 if month % 48 == 25 else MONTH_DAYS[month % 12]):  # 1972 is a leap year
        day, month = day - length, month + 1
    return month if period == "monthly" else month // 12


@pytest.fixture
def daylight_saving_time(monkeypatch):
    """The local time zone is that of Berlin, if the platform can change it."""
    apply = getattr(time, "tzset", lambda: None)
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        apply()
        yield
    apply()


@pytest.mark.usefixtures("daylight_saving_time")
@pytest.mark.parametrize("period", ["hourly", "daily", "weekly", "monthly", "yearly"])
@pytest.mark.parametrize(
    ("first_day", "gap_minutes"),
    [
        pytest.param("2026-12-20", 23 * 60, id="January begins in week 53"),
        pytest.param("2024-12-15", 23 * 60, id="December ends in week 1"),
        pytest.param("2026-12-31", 50, id="the hours around New Year"),
        pytest.param("2028-02-10", 23 * 60, id="a leap day"),
        pytest.param("2027-03-27", 50, id="daylight saving time begins"),
        pytest.param("2027-10-30", 50, id="daylight saving time ends"),
        pytest.param("2026-01-01", 29 * 24 * 60 + 60, id="most periods have no backup"),
        pytest.param("2026-01-01", 365 * 24 * 60, id="the same date in each year"),
    ],
)
def test_pruning_after_each_backup_keeps_the_newest_of_the_last_periods(period, first_day, gap_minutes):
    first = datetime.fromisoformat(first_day).replace(tzinfo=UTC)
    stored, newest_by_number = [], {}
    for number in range(70):
        at = first + timedelta(minutes=number * gap_minutes)
        name, at_s = at.strftime(NAME_FORM), int(at.timestamp())
        stored.append(Manifest(name, "s", "single", "replication", at_s * 1000))
        kept = dict(kept_by_rules(stored, {period: 4}))
        stored = [each for each in stored if each.name in kept]
        newest_by_number[period_number(period, at_s)] = name
        assert [each.name for each in stored] == list(newest_by_number.values())[-4:]


@pytest.mark.usefixtures("daylight_saving_time")
@pytest.mark.parametrize("period", ["daily", "weekly", "monthly", "yearly"])
@pytest.mark.parametrize("hours", [23.5, 24.5])
def test_an_archive_is_kept_only_if_it_reaches_into_a_kept_period(store, period, hours):
    """A day, a week, a month and a year begin 24 hours after this archive."""
    archived = backup_at(store, datetime(2023, 12, 31, tzinfo=UTC), hours=hours)
    backup_at(store, datetime(2024, 1, 1, 12, tzinfo=UTC))
    backup_at(store, NOW)
    assert leaving(store, f"{period}=2")[0] == ([] if hours > 24 else [archived])


@pytest.mark.parametrize("text", ["daily", "daily=x", "sometimes=3", "", "daily=7,daily=1"])
def test_bad_rules_are_refused(text):
    with pytest.raises(ValueError):
        parse_keep(text)


def test_every_second_of_the_kept_days_stays(store):
    ages = [(72, 24), (48, 24), (24, 10), (14, 12), (2, 1), (1, 1)]
    names = [backup_at(store, NOW - timedelta(hours=age), hours=hours) for age, hours in ages]
    backup_at(store, NOW)
    assert leaving(store, "daily=2,monthly=12")[0] == names[:1]
    assert leaving(store, "last=1")[0] == names[:-1]  # the last one may still be written to


def test_a_damaged_backup_displaces_no_intact_one(store):
    names = [backup_at(store, NOW - timedelta(hours=age)) for age in (3, 2, 1, 0)]
    store.delete([f"{names[2]}/shard-0.rdb.zst"])
    assert leaving(store, "last=2")[0] == names[:1]


@pytest.mark.peers
@pytest.mark.parametrize("accepted_by", ["backup", "prune"])
@pytest.mark.usefixtures("mainly_simulated")
def test_the_backup_before_a_flush_is_pinned_until_the_flush_is_accepted(server, store, capfd, accepted_by):
    assert back_up(server, store) == 0
    server.value("FLUSHALL")
    assert [back_up(server, store, "--keep", "last=1") for _ in range(3)] == [3, 0, 0]
    assert counts(store) == [10, 0] and "fell from 10 to 0" in capfd.readouterr().err
    first = f"127.0.0.1:{server.port}" if accepted_by == "backup" else "prune"
    assert main(["backup", first, store.location, "--keep", "last=9", "--allow-shrink"]) == 0
    assert back_up(server, store, "--keep", "last=1") == 0 and counts(store) == [0]


@pytest.mark.peers
def test_nothing_is_removed_if_the_store_damaged_the_new_backup(server, store, tmp_path, monkeypatch):
    back_up(server, store)
    (good,), put = store.folders(), Store.put

    def put_and_damage(self, name, data):
        put(self, name, data)
        snapshot = (tmp_path / name).with_name("shard-0.rdb.zst")
        snapshot.write_bytes(snapshot.read_bytes()[:-4] + b"oops")

    monkeypatch.setattr(Store, "put", put_and_damage)
    assert back_up(server, store, "--keep", "last=1") == 1
    assert [each.name for each in read_catalog(store).backups] == [good]
    assert back_up(server, store) == 0
    assert main(["backup", "prune", store.location, "--keep", "last=1"]) == 1
    assert good in store.folders()


@pytest.mark.peers
def test_a_dry_run_names_what_would_be_removed(server, store, capfd):
    assert back_up(server, store) == back_up(server, store) == 0
    files, names, address = store.files(), store.folders(), f"127.0.0.1:{server.port}"
    for words, wanted in ((["prune"], names[:1]), ([address], names), (["follow", address], names)):
        assert main(["backup", *words, store.location, "--keep", "last=1", "--dry-run"]) == 0
        assert [
            line[-15:] for line in capfd.readouterr().out.splitlines() if "would remove" in line
        ] == wanted
    assert store.files() == files


@pytest.mark.peers
@pytest.mark.parametrize(
    ("relation", "systems"), [("stranger", 2), ("clone", 2), ("replica", 1), ("successor", 1), ("named", 1)]
)
@pytest.mark.usefixtures("mainly_simulated")
def test_backups_are_grouped_by_system(server, store, relation, systems):
    options = ["--keep", "last=1"] + ["--system", "orders"] * (relation == "named")
    with ServerProcess("redis-server", AT_ONCE) as other:
        other.value("MSET", *range(20))
        back_up(server, store, *options)
        if relation in ("clone", "replica", "successor"):
            other.value("REPLICAOF", "127.0.0.1", server.port)
            wait_until(lambda: b"link_status:up" in other.value("INFO"), 60)
        if relation != "replica":
            other.value("REPLICAOF", "NO", "ONE")
        if relation == "successor":
            server.crash()
        assert back_up(other, store, *options) == 0
        if relation == "named":  # it started empty and has other keys, so the first backup is pinned
            assert len(counts(store)) == 2
            assert back_up(other, store, *options, "--allow-shrink") == 0
    assert len(read_catalog(store).systems()) == len(counts(store)) == systems


@pytest.mark.peers
def test_a_restarted_server_and_a_cluster_by_any_node_stay_one_system_each(server, store):
    server.value("SAVE")
    back_up(server, store)
    server.crash()
    server.start()
    with ClusterOfProcesses(["redis-server"], 2, 0, AT_ONCE) as cluster:
        assert [back_up(each, store, "--keep", "last=1") for each in (server, *cluster.nodes)] == [0, 0, 0]
    assert counts(store) == [10, 0]


def test_one_of_several_systems_must_be_named_and_each_must_be_fresh(store):
    old = backup_at(store, datetime.now(UTC) - timedelta(days=3), source="a:1")
    backup_at(store, datetime.now(UTC), source="@b")
    for name in ("", "c"):
        with pytest.raises(StoreError, match="@b, a:1"):
            backups_in(store, None, name)
    assert [backup.name for backup in backups_in(store, None, "a:1")] == [old]
    words = ["backup", "list", store.location, "--max-age", "26h"]
    assert [main([*words, *more]) for more in ([], ["--system", "b"], ["--system", "c"])] == [3, 0, 3]


def test_a_backup_from_the_future_does_not_hide_that_none_was_made_lately(store, capfd):
    backup_at(store, datetime.now(UTC) + timedelta(days=900))
    assert main(["backup", "list", "--max-age", "26h", store.location]) == 3
    assert "begun in the future" in capfd.readouterr().err
    backup_at(store, datetime.now(UTC) - timedelta(hours=1))
    assert main(["backup", "list", "--max-age", "26h", store.location]) == 0


@pytest.mark.parametrize(
    ("pattern", "is_deleted"),
    [("shard-1*", True), ("shard-1*", False), ("manifest*", False), ("*2a-*ab-*", True)],
)
def test_list_reports_damage(tmp_path, capfd, pattern, is_deleted):
    shutil.copytree(STORES / "cluster-archive", tmp_path, dirs_exist_ok=True)
    (path,) = tmp_path.rglob(pattern)
    path.unlink() if is_deleted else path.write_bytes(path.read_bytes()[:50])
    assert main(["backup", "list", str(tmp_path)]) == 3
    assert main(["backup", "list", str(tmp_path), "--metrics"]) == 0
    assert f'gossamer_backup_damaged{{store="{tmp_path}"}} 1.0' in capfd.readouterr().out


@pytest.mark.parametrize(
    "change", [{"shards": []}, {"begun_ms": "1"}, {"begun_ms": 10**18}, {"identifiers": 3}]
)
def test_a_manifest_that_describes_no_backup_is_damage(tmp_path, capfd, change):
    shutil.copytree(STORES / "cluster", tmp_path, dirs_exist_ok=True)
    path = max(tmp_path.rglob("manifest.json"))
    path.write_text(json.dumps(json.loads(path.read_text()) | change))
    assert main(["backup", "list", str(tmp_path)]) == 3
    assert main(["backup", "prune", str(tmp_path), "--keep", "last=1"]) == 1
    assert capfd.readouterr().err.count("damaged manifest") == 2


@pytest.mark.peers
@pytest.mark.usefixtures("mainly_simulated")
def test_a_backup_set_aside_by_name_outlives_the_nightly_retention(server, store):
    for options in ([], ["--system", "before-upgrade"], ["--keep", "last=1"]):
        assert back_up(server, store, *options) == 0
    assert [each.system for each in read_catalog(store).backups] == [
        "before-upgrade",
        f"127.0.0.1:{server.port}",
    ]


@pytest.mark.peers
def test_the_startup_restore_does_not_mistake_a_store_error_for_an_empty_store(server, tmp_path):
    server.value("FLUSHALL")
    for name in ("cut", "lost", "several"):
        shutil.copytree(STORES / "cluster", tmp_path / name)
    next(tmp_path.glob("cut/*/manifest.json")).write_text("{")
    next(tmp_path.glob("lost/*/shard-0*")).unlink()
    shutil.copytree(STORES / "plain", tmp_path / "several", dirs_exist_ok=True)
    (tmp_path / "link").symlink_to(tmp_path / "unmounted")
    (tmp_path / "empty").mkdir()
    wanted = {"cut": 1, "lost": 1, "several": 1, "link": 1, "link/below": 1, "empty": 0, "new": 0}
    words = [f"127.0.0.1:{server.port}", "--if-empty", "--if-backup-exists"]
    assert {name: main(["restore", str(tmp_path / name), *words]) for name in wanted} == wanted
    assert server.value("DBSIZE") == 0


def test_the_manuals_example_policies_keep_what_it_says():
    page = (Path(__file__).parents[3] / "docs/reference/backups.md").read_text(encoding="utf-8")
    rows = re.findall(r"^\| (hourly|nightly|weekly) \| `(\S+)` \| (\d+) \| (\S+) \|", page, re.MULTILINE)
    assert len(rows) >= 10
    for schedule, policy, count, oldest in rows:
        step = timedelta(hours={"hourly": 1, "nightly": 24, "weekly": 168}[schedule])
        times = [NOW - step * age for age in reversed(range(2000))]
        backups = [Manifest(at.strftime(NAME_FORM), "", "", "", int(at.timestamp() * 1000)) for at in times]
        kept = dict(kept_by_rules(backups, parse_keep(policy)))
        assert (len(kept), min(kept)[:8]) == (int(count), oldest.replace("-", "")), (schedule, policy)


def reasons_later(store, days):
    """Why each backup is kept when another one is made so many days after the newest."""
    catalog = read_catalog(store)
    last = catalog.backups[-1]
    now = last.start_time() + timedelta(days=days)
    at_ms = int(now.timestamp() * 1000)
    shards = [replace(shard, offset=shard.offset + 1000) for shard in last.shards]
    newest = replace(last, name=now.strftime(NAME_FORM), begun_ms=at_ms, follows=False, shards=shards)
    return reasons_to_keep(store, catalog, newest, Census(at_ms, {}), parse_keep("last=1"), now)


@pytest.mark.parametrize(("days", "is_pinned"), [(6, True), (8, False)])
def test_the_archive_before_a_restart_is_pinned_for_a_week(days, is_pinned):
    reasons = reasons_later(open_location(str(STORES / "restarted")), days)["20261227-075207"]
    assert ["ends at a restart" in reason for reason in reasons] == [True] * is_pinned


@pytest.mark.parametrize(
    ("history", "hours", "may_grow"), [("same", 48, True), ("other", 23, True), ("other", 25, False)]
)
def test_an_open_archive_is_kept_while_it_is_recent_or_follows_the_current_history(history, hours, may_grow):
    store = open_location(str(STORES / "restarted"))
    *_, snapshot, end = states_of(store, read_catalog(store).backups)
    now = datetime.fromtimestamp(end.at_ms / 1000, UTC) + timedelta(hours=hours)
    if history == "other":
        snapshot = replace(snapshot, shards=[Copy(1, "f" * 40, 0)])
    assert not may_be_growing(end, [snapshot], now), "a closed archive"
    end.window.is_closed = False
    assert may_be_growing(end, [snapshot], now) == may_grow


def test_nothing_is_removed_for_a_backup_whose_moved_slots_cannot_be_replayed(store):
    names = [backup_at(store, NOW - timedelta(hours=age)) for age in (2, 1)]
    newest = replace(read_catalog(store).backups[-1], method="replay")
    before = store.files()
    with pytest.raises(StoreError, match=f"nothing was removed: backup {names[1]} is damaged: slots moved"):
        apply_retention(store, newest, Census(0, {}), parse_keep("last=1"), None, print)
    assert store.files() == before
