"""An operator with the manual's crontab and an archiver rotates the key of a cluster's backups."""

import json
import re
import shlex
import time
from datetime import UTC, datetime
from pathlib import Path

import pytest

from gossamer.ops.common import runtime
from support.servers import ServerProcess
from support.systems.clusters import ClusterOfProcesses
from support.tools.archiving import AT_ONCE, archived_until, following, settle
from support.tools.data_path import at, data, do, fails, succeeds
from support.web.browse import Browse

pytest.importorskip("cryptography", reason="cryptography is not installed")
pytestmark = pytest.mark.processes
DOCS = Path(__file__).resolve().parents[3] / "docs"
OLD, NEW = bytes([1] * 32), bytes([2] * 32)
KEY, OLD_KEY = ("--key-file", "backup.key"), ("--key-file", "old.key")
STORE = Path("store")
MONTH_S = 31 * 86400


@pytest.fixture(autouse=True)
def old_key(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("backup.key").write_text(OLD.hex())


def run_crontab(page, server):
    """Cron mails nothing if each job succeeds."""
    jobs = re.findall(r"out=\$\(gossamer (.*) 2>&1\)", (DOCS / page).read_text(encoding="utf-8"))
    known = {"${SERVER:?}": at(server), "${STORE:?}": STORE, "~/backup.key": "backup.key"}
    assert jobs
    for job in jobs:
        succeeds(*(known.get(word, word) for word in shlex.split(job)))


def rotate(server):
    Path("backup.key").rename("old.key")
    Path("backup.key").write_text(NEW.hex())
    succeeds("backup", server, STORE, "--system", "orders", "--new-key", *KEY)


def listed():
    return json.loads(succeeds("backup", "list", STORE, "--json", *KEY))


def test_every_command_works_after_a_rotation(all_cases):
    with (
        ClusterOfProcesses(["gossamer"], 2, arguments=AT_ONCE) as cluster,
        ServerProcess("gossamer") as target,
    ):
        first, second = cluster.nodes

        def change(value):
            """Returns the data, and a time to which it can be restored."""
            do(first, f"SET {{b}}:{value} 1", "INCR {b}")
            do(second, f"SET {{a}}:{value} 1", "DEL {a}:before")
            return data(first, second), archived_until(STORE, settle()) / 1000

        def restored(*words):
            do(target, "FLUSHALL")
            succeeds("restore", STORE, target, *words)
            return data(target)

        with following(first.port, STORE, OLD, system="orders"):
            before, before_s = change("before")
            rotate(first)
            meanwhile, meanwhile_s = change("meanwhile")
        with following(first.port, STORE, NEW, system="orders"):
            assert restored(*KEY) == meanwhile
            after, _ = change("after")
            assert not all_cases or restored("--to", "latest", *KEY) == after  # `verify` replays it too
            run_crontab("guides/backups.md", first)
            run_crontab("reference/stores.md", first)

        for at_s, expected in [(before_s, before)] * all_cases + [(meanwhile_s, meanwhile)]:
            moment = datetime.fromtimestamp(at_s, UTC).isoformat()
            assert "wrong key" in fails("restore", STORE, "out.rdb", "--to", moment, *KEY)
            assert restored("--to", moment, *OLD_KEY) == expected
        assert "--new-key" in fails("backup", "follow", first, STORE, *OLD_KEY)
        succeeds("backup", "check", first, STORE, "--system", "orders", *KEY)
        succeeds("compare", STORE, first, *KEY)
        names = sorted(key.decode() for _, key in after)
        succeeds("rdb", "-c", "justkeys", "-f", "keys", STORE, *KEY)
        assert sorted(Path("keys").read_text().split()) == names
        with Browse(STORE, *KEY) as page:
            assert sorted(page.names()) == names
        for words in ((), KEY):
            text = succeeds("backup", "list", STORE, "--metrics", *words)
            metrics = dict(re.findall(r"(?m)^gossamer_backup_(\w+)\{.*\} (\S+)", text))
            assert (
                float(metrics["damaged"]) == 0
                and float(metrics["archive_end_timestamp_seconds"]) > meanwhile_s
            )


def test_the_old_key_s_backups_expire_by_the_policy(monkeypatch, all_cases):
    with ServerProcess("gossamer", AT_ONCE) as server:
        do(server, "SET greeting hello")
        for month in range(14):
            monkeypatch.setattr(runtime, "unix_time", lambda month=month: time.time() + month * MONTH_S)
            if month == 2:
                rotate(server)
            if all_cases or month == 13:
                run_crontab("guides/backups.md", server)
            else:
                succeeds("backup", server, STORE, "--system", "orders", *KEY)
            if month == 2:
                run_crontab("reference/stores.md", server)
                assert sum(each["has_other_key"] for each in listed()) == 2
        assert any(each["has_other_key"] for each in listed())
        run_crontab("reference/stores.md", server)
        assert [each["has_other_key"] for each in listed()] == [False] * 12


def test_the_advice_for_a_flush_does_not_name_the_wrong_key():
    with ServerProcess("gossamer", AT_ONCE) as server:
        do(server, *(f"SET key:{number} 1" for number in range(200)))
        expected = data(server)
        with following(server.port, STORE, OLD, system="orders"):
            settle()
            do(server, "FLUSHALL")
            archived_until(STORE, settle())
        rotate(server)
        (command,) = re.findall(r"gossamer (restore .*)", fails("backup", "list", STORE, *KEY, status=3))
        succeeds(*shlex.split(command.replace("KEY_FILE", "old.key")))
        assert data(server) == expected
