"""Which changes in the number of keys are incidents, on made-up samples."""

import json

import pytest

from gossamer.ops.diagnosis.rules import evicted_queues, lost_data
from gossamer.ops.sampling.samples import REPLICA
from gossamer.ops.screens.readings import Readings
from support.tools.made_samples import START, down, node, sample

MB, MONTH_S = 1 << 20, 30 * 86400
CACHE = {"maxmemory": 100 * MB, "maxmemory_policy": "allkeys-lru"}
SHRUNK = {"used_memory": 2 * MB, "used_memory_peak": 500 * MB}


def server(keys, *place, calls=None, slots=(), **fields):
    counts = {f"cmdstat_{name}": f"calls={count}" for name, count in {"set": 5000, **(calls or {})}.items()}
    keyspace = {"db0": f"keys={keys},expires=0"} if keys else {}
    made = node(*place, **{"uptime_in_seconds": MONTH_S, **keyspace, **counts, **fields})
    made.slots = list(slots)
    return made


def alerts(*states, step_s=2):
    """The warnings of lost data after the last state, which is a server or a list of them."""
    readings = Readings()
    for number, state in enumerate(states):
        reading = readings.add_sample(
            sample(number * step_s, *(state if isinstance(state, list) else [state]))
        )
    kinds = (
        lost_data.FLUSHED,
        lost_data.EMPTIED,
        lost_data.FALLEN,
        lost_data.SAVES_OFF,
        evicted_queues.EVICTED_QUEUES,
    )
    return {each.kind: each for each in reading.alerts if each.kind in kinds and each.severity != "notice"}


def flushed(keys, times=1, **fields):
    return server(keys, calls={"flushdb": times}, **fields)


def restarted(keys, **fields):
    return server(keys, calls={"set": 0}, run_id="new", uptime_in_seconds=5, **fields)


def replica(writes, keys=0):
    return server(keys, "b:1", REPLICA, calls={"set": writes}, master_link_status="up")


def cluster(first):
    return [first, *(server(900, f"b:{n}", "primary", n, slots=[(n * 10, n * 10 + 9)]) for n in (2, 3))]


INCIDENTS = {
    "a flush": ("flushed", server(5000), *(flushed(n) for n in range(20))),
    "a flush soon after the start": ("flushed", flushed(0, uptime_in_seconds=900)),
    "a flush and some new keys": ("flushed", flushed(9, uptime_in_seconds=900, rdb_changes_since_last_save=9990)),
    "a flush while clients add keys": ("flushed", flushed(1200, uptime_in_seconds=60)),
    "a flush that was just saved": ("flushed", flushed(0, rdb_last_save_time=START - 60)),
    "a flush that clients notice": (
        "flushed", *(flushed(9, **SHRUNK, keyspace_hits=9000, keyspace_misses=n) for n in (0, 50))
    ),
    "an empty restart": ("came-back-empty", server(5000), down(), restarted(0)),
    "an old snapshot": ("came-back-empty", server(5000), restarted(3000)),
    "an empty successor": ("came-back-empty", server(5000), [down(), server(0, "b:1")]),
    "an emptied replica": ("came-back-empty", [restarted(0, sync_full=1), replica(5000)]),
    "an empty shard": ("came-back-empty", cluster(restarted(0, slots=[(0, 9)]))),
    "a deletion": ("keys-fell", *(server(5000 - n, calls={"del": n}) for n in range(0, 2000, 100))),
    "mass eviction": ("keys-fell", server(5000), server(90, evicted_keys=4910)),
    "jobs without a worker": (
        "evicted-queues", server(9, calls={"rpush": 300}, **CACHE, evicted_keys=7, used_memory=99 * MB)
    ),
    "a stream": ("evicted-queues", *(server(9, calls={"xreadgroup": 3}, **CACHE, evicted_keys=n) for n in (0, 5))),
}  # fmt: skip
ORDINARY = {
    "a new system": ([restarted(0, sync_full=1), replica(0)],),
    "after a restore": ([server(5000, uptime_in_seconds=600, sync_full=2), replica(90_000, 5000)],),
    "reset statistics": ([server(90, uptime_in_seconds=600), replica(90_000)],),
    "a flush long ago": (flushed(9, **SHRUNK, rdb_last_save_time=START - 60),),
    "empty for long": (flushed(0, **SHRUNK, rdb_last_save_time=START - 86400),),
    "a flush, and then the data": (flushed(5000, uptime_in_seconds=60, rdb_changes_since_last_save=5001),),
    "a drained queue": (server(0, calls={"flushdb": 1, "del": 5000}, **SHRUNK, rdb_last_save_time=START),),
    "a routine flush": (flushed(5000, 40, **CACHE), flushed(0, 41, **CACHE)),
    "after a routine flush": (flushed(5000, 40), *(flushed(0, 41) for _ in range(7))),
    "the keys are back": (server(5000), flushed(0), *(flushed(5000) for _ in range(7))),
    "a complete restart": (server(5000), down(), restarted(7, loading=1), restarted(5000)),
    "expiry during a restart": (server(0, db0="keys=500,expires=500,avg_ttl=1000"), restarted(0)),
    "the old primary returns empty": (server(5000), [down(), server(5000, "b:1")], [restarted(0), server(5000, "b:1")]),
    "a full sync": ([server(5000), server(5000, "b:1", REPLICA)], [server(5000), replica(0)]),
    "expiry": (server(5000), server(9, expired_keys=4991)),
    "a reshard": (server(5000), server(900, calls={"migrate": 41})),
    "an atomic reshard": (server(5000, slots=[(0, 9)]), server(5000, slots=[(0, 1)]), server(900, slots=[(0, 1)])),
    "finished jobs": (server(5000), server(9, calls={"rpoplpush": 4991, "del": 4991})),
    "swapped databases": (server(5000), server(0, db1="keys=5000,expires=0")),
    "unknown counts": (server(5000), server(0, keyspace_unreported=1)),
    "cached lists": (server(9, calls={"rpush": 300, "lrange": 900}, **CACHE, evicted_keys=7, used_memory=99 * MB),),
    "a queue with room": (server(9, calls={"brpop": 300}, **CACHE),),
}  # fmt: skip


@pytest.mark.parametrize("name", INCIDENTS)
def test_lost_data_is_an_incident(name):
    kind, *states = INCIDENTS[name]
    assert list(alerts(*states)) == [kind]


@pytest.mark.parametrize("name", ORDINARY)
def test_an_ordinary_day_has_no_warning(name):
    assert not alerts(*ORDINARY[name])


def test_even_the_notice_of_a_flush_has_the_whole_command():
    state = flushed(5000, uptime_in_seconds=60, aof_enabled=1, probe_all_settings='{"dir": "/data"}')
    [alert] = Readings().add_sample(sample(0, state)).alerts
    assert (alert.severity, str(alert.steps[-1].command)) == (
        "notice",
        "`gossamer restore /data/ a:1 --undo-flush`",
    )


def test_the_warning_ends_after_an_hour():
    assert alerts(server(5000), flushed(0), flushed(0), step_s=3000)
    assert not alerts(server(5000), flushed(0), flushed(0), flushed(0), step_s=3000)


def test_the_steps_stay_the_same_while_the_operator_follows_them():
    def state(times, percentage, keys=0):
        settings = json.dumps({"auto-aof-rewrite-percentage": percentage, "dir": "/data"})
        return flushed(keys if times else 50, times, aof_enabled=1, probe_all_settings=settings)

    first = alerts(state(0, "70"), state(1, "70"))["flushed"]
    assert [first.steps[index].command.arguments[-2:] for index in (0, -2)] == [
        ("auto-aof-rewrite-percentage", "0"),
        ("auto-aof-rewrite-percentage", "70"),
    ]
    assert first.steps[-1].action.directives == ("user",)  # the denial of flushes must outlast a restart
    assert alerts(state(0, "70"), state(1, "70"), state(1, "0"))["flushed"].steps == first.steps
    restored = [state(0, "70"), state(1, "70"), state(1, "0", keys=50)]
    assert alerts(*restored, step_s=20)["saves-off"].steps == first.steps[-2:-1]
    assert not alerts(*restored, state(1, "70", keys=50), step_s=20)
