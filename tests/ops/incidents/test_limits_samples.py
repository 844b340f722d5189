"""The rules for limits, counts and changed settings, on made-up samples."""

import json

import pytest

from gossamer.ops.diagnosis.rules.costly_counts import COSTS
from gossamer.ops.doctor.collection import Collection
from gossamer.ops.doctor.examination import examine
from gossamer.ops.sampling.key_survey import Group, Key, prefixes_in
from support.tools.made_fields import (
    FULL,
    MB,
    alerts,
    calls,
    denied,
    examined,
    failing,
    reading_of,
    settings,
    surveyed,
)
from support.tools.made_samples import START


@pytest.mark.parametrize("cost", COSTS, ids=lambda cost: cost.name)
def test_a_count_is_blamed_only_if_it_is_high_and_its_command_slow(cost):
    def found(count, usec):
        values = {cost.needs: "KEA"} | ({cost.name: count} if "-" in cost.name else {})
        fields = settings(values) | ({} if "-" in cost.name else {cost.name: count})
        return alerts(fields, fields | calls(cost.commands.split()[0], 10, usec)).get("command-cost")

    assert cost.name in found(cost.least, 5000).text
    assert not found(cost.least, 50) and not found(cost.least - 1, 5000)


def test_a_lowered_limit_is_restored_and_a_raised_one_is_not():
    lowered = alerts(FULL | {"maxmemory": 300 * MB}, *[FULL] * 20)["memory"]
    assert "changed from 300mb" in lowered.document()["why"] and "changed from" not in lowered.why
    assert lowered.steps[0].command.arguments[-2:] == ("maxmemory", str(300 * MB))
    assert "Restore" not in alerts(FULL | {"maxmemory": MB}, FULL)["memory"].remedy()


def test_a_former_limit_that_is_too_low_as_well_is_not_restored():
    assert "Restore" not in alerts(FULL | {"maxmemory": 15 * MB}, FULL)["memory"].remedy()


def test_a_changed_policy_is_named_but_no_step_evicts():
    alert = alerts(FULL | {"maxmemory_policy": "allkeys-lru", "db0": "keys=1"}, FULL)["memory"]
    assert "changed from allkeys-lru" in alert.explanation() and "allkeys" not in alert.remedy()


def test_a_step_that_weakens_durability_says_so():
    before, after = (settings({"appendfsync": value}) for value in ("everysec", "always"))
    step, _ = alerts(before | {"aof_delayed_fsync": 0}, after | {"aof_delayed_fsync": 3})["slow-disk"].steps
    assert "appendfsync everysec" in step.command.line() and step.loses


def test_the_proposed_limit_is_the_same_in_each_sample():
    assert (
        len({alerts(FULL | {"used_memory": 10 * MB + n * 300_000})["memory"].remedy() for n in range(5)}) == 1
    )


@pytest.mark.parametrize(
    ("fields", "peer", "named"),
    [
        (FULL, {"maxmemory": 300 * MB}, "maxmemory 300mb"),
        (
            failing("select") | settings({"databases": 4}),
            settings({"databases": 32}),
            "4 here, but 32 on b:1",
        ),
        (failing("select") | {"cluster_enabled": 1}, None, "only database 0"),
        (failing("evalsha", "NOSCRIPT"), {"number_of_cached_scripts": 3}, "b:1 has 3"),
        (failing("evalsha", "NOSCRIPT") | {"evicted_scripts": 7}, None, "evicted 7 scripts"),
        (failing("zrange") | {"redis_version": "6.0.1"}, {"redis_version": "8.8.0"}, "b:1 runs Redis 8.8.0"),
        (failing("fcall") | {"number_of_functions": 0}, None, "FUNCTION LOAD"),
        (failing("xinfo|stream", "WRONGTYPE"), None, "XINFO STREAM"),
        (failing("function|load"), None, "FUNCTION LOAD"),
        (FULL | {"mem_replication_backlog": 15 * MB}, None, "repl-backlog-size"),
        ({"maxclients": 992, "connected_clients": 990}, None, "only 1024 files"),
        ({"rdb_last_bgsave_status": "err", "total_forks": 0}, None, "could not fork"),
        ({"rdb_last_bgsave_status": "err"} | settings({"dir": ""}), None, "has been deleted"),
        ({"rdb_last_bgsave_status": "err"} | settings({"dir": "/var/spool/cron"}), None, "attackers"),
    ],
)
def test_the_cause_is_named(fields, peer, named):
    assert any(
        named in f"{each.why} {each.who} {each.remedy()}" for each in alerts({}, fields, peer=peer).values()
    )


@pytest.mark.parametrize(
    ("fields", "advice"),
    [
        (failing("select") | settings({"databases": 16}), "below 16"),
        (failing("setex"), "round its TTLs"),
        (failing("config|set"), "server's file"),
        (failing("module|load") | settings({"enable-module-command": "no"}), "Stop the client"),
        (failing("cluster|slots"), "cluster mode off"),
        (failing("xgroup|create"), "MKSTREAM"),
        (failing("lpush", "WRONGTYPE"), "its own name"),
        (failing("evalsha", "NOSCRIPT"), "loads its scripts"),
        (failing("eval", "QUOTA"), "Correct the client"),
    ],
)
def test_an_error_gets_its_own_advice(fields, advice):
    assert advice in alerts({}, fields)["errors"].remedy()


QUEUE = surveyed(keys=[Key(0, "celery", "list", MB, False, 5000)])
CACHE = {"used_memory": MB, "maxmemory": MB, "maxmemory_policy": "allkeys-lru", "db0": "keys=9"}
COUNTERS = ("keyspace_hits", "keyspace_misses", "evicted_keys", "expired_keys", "rdb_changes_since_last_save")


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        (denied("tls-cert"), {}),
        (failing("FT.CREATE", "Index"), {}),
        ({"used_memory": 520 * MB, "used_memory_rss": 9 * MB, "mem_replication_backlog": 512 * MB}, {}),
        (failing("pfcount", "WRONGTYPE") | calls("strlen", 5), {}),
        (failing("pfcount", "WRONGTYPE"), {"errors": "warning"}),
        (QUEUE | calls("lpush", 50) | calls("brpop", 50), {}),
        (QUEUE | calls("lpush", 50) | calls("brpop", 10), {"queue": "notice"}),
        (QUEUE | calls("lpush", 50) | calls("brpop", 2) | {"blocked_clients": 1}, {"queue": "warning"}),
        (
            surveyed(keys=[Key(0, "jobs:log", "list", MB, False, 5000)]) | calls("rpush", 50),
            {"queue": "notice"},
        ),
        (QUEUE | calls("lpush", 50) | calls("ltrim", 50), {}),
        (surveyed(keys=[Key(0, "rows", "list", MB, False, 5000)]), {}),
        (surveyed(keys=[Key(0, "rows", "list", MB, True, 5000)]) | calls("rpush", 50), {}),
        (
            surveyed(keys=[Key(0, "rows", "list", MB, False, 5000)])
            | calls("rpush", 50)
            | calls("lrange", 1),
            {},
        ),
        (surveyed(keys=[Key(0, "rows", "list", MB, False, 5000)]) | calls("rpush", 50), {"queue": "notice"}),
        (
            surveyed(groups=[Group(0, "s", "g", 5, 200, "c", 1, 1)])
            | calls("xreadgroup", 9)
            | calls("xack", 9),
            {},
        ),
        (surveyed(groups=[Group(0, "s", "g", 5000, 0)]) | calls("xadd", 9), {"consumer-group": "warning"}),
        (
            surveyed(groups=[Group(0, "s", "g", 5000, 1, "c", 3, 1)]) | calls("xadd", 9),
            {"consumer-group": "notice"},
        ),
        (
            surveyed(groups=[Group(0, "s", "g", 5000, 1, "c", 90, 1)]) | calls("xadd", 9),
            {"consumer-group": "warning"},
        ),
        (CACHE | {"keyspace_hits": 900, "keyspace_misses": 900, "evicted_keys": 900}, {"memory": "notice"}),
        (CACHE | {"keyspace_hits": 90, "keyspace_misses": 900, "evicted_keys": 900}, {"memory": "warning"}),
        ({"keyspace_hits": 9, "keyspace_misses": 900, "expired_keys": 900}, {}),
        (settings({"timeout": 300}), {}),
    ],
)
def test_an_incident_is_told_from_what_resembles_it(fields, expected):
    assert {
        kind: each.severity for kind, each in alerts(dict.fromkeys(COUNTERS, 0), fields).items()
    } == expected


@pytest.mark.parametrize(
    ("fields", "kind"),
    [
        (settings({"tcp-backlog": 8}), "accept-queue"),
        (settings({"auto-aof-rewrite-percentage": 0}) | {"aof_current_size": MB}, "no-aof-rewrite"),
        (settings({"tracking-table-max-keys": 100}) | {"tracking_total_keys": 100}, "tracking-table"),
        (calls("expireat", 1) | {"server_time_usec": int(START + 600) * 10**6}, "clock-skew"),
        ({"rejected_connections": 3}, "rejected"),
    ],
)
def test_a_limit_is_a_risk(fields, kind):
    reading = reading_of(fields)
    assert [each.kind for each in examine(Collection([reading.sample])).risks].count(kind) == 1


def test_a_denied_user_is_compared_with_that_of_another_server():
    users = {"a:1": ["user web off #1"], "b:1": ["user web on #1"]}
    why = examined(denied("auth"), peer={"hz": 10}, users=users).incidents[0].why
    assert why.startswith("The user is off") and "b:1 defines this user differently" in why


def test_the_clients_password_is_a_variable_in_the_command():
    assert 'web on ">${CLIENT_PASSWORD:?}"' in alerts(denied("auth"))["denied-logins"].remedy()


def denied_command(command):
    return {
        "probe_acl_log": json.dumps([["command", command, "web", True, command, "c:9", 4, START - 5, START]])
    }


@pytest.mark.parametrize(
    ("role", "fields", "kinds"),
    [
        ("standby", denied_command("set") | failing("set", "NOPERM"), ["standby-writes"]),
        ("former", failing("set", "STANDBY"), ["standby-writes"]),
        ("standby", denied_command("set") | failing("incr", "STANDBY"), ["standby-writes"]),
        ("standby", denied_command("get"), ["denied-commands"]),
        ("standby", failing("get", "WRONGTYPE"), ["errors"]),
        ("active", denied_command("set"), ["denied-commands"]),
    ],
)
def test_only_a_refused_write_is_intended_on_a_standby_site(role, fields, kinds):
    site = {"probe_standby": json.dumps({"role": role, "active": "paris:1", "problems": []})}
    found = examined(site, site | fields).incidents
    assert [each.kind for each in found] == kinds
    assert ("paris:1" in found[0].remedy()) == (kinds == ["standby-writes"])


def test_one_large_key_is_not_extrapolated():
    keys = [Key(0, f"user:{n}", "hash", 100 if n else MB, False) for n in range(10)]
    assert [(each.name, each.size) for each in prefixes_in(keys, 1000)] == [("user:*", 100_000)]
