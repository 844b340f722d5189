"""A stalled queue among more keys than `gossamer doctor` can search, and the uses of lists that resemble it."""

import json

import pytest

from gossamer.ops.diagnosis.registry import KINDS, RETIRED_KINDS
from gossamer.ops.sampling import key_survey
from support.tools.incidents import check_incident, in_step
from support.tools.made_fields import alerts, calls, examined, surveyed
from support.tools.manager import run_tool
from support.tools.scenes import PRODUCTS, REDIS, VALKEY, Catalogue, Scene

ORDINARY_DAYS = Catalogue()  # each returns the application's work
UNSEARCHED = "some lists, which may be stalled queues"


@pytest.fixture(autouse=True)
def with_few_scans(monkeypatch):
    """The usual searches end after one SCAN, and time limits nothing."""
    monkeypatch.setattr(key_survey, "SCANS", 1)
    monkeypatch.setattr(key_survey, "QUEUE_SEARCH_S", 60)
    monkeypatch.setattr("gossamer.ops.doctor.key_evidence.SURVEY_S", 60)


def hide_list(scene, monkeypatch):
    """Fill the database, and return the name for a list that no search reaches."""
    monkeypatch.setattr(key_survey, "QUEUE_SCANS", 1)
    return late_name(scene)


def late_name(scene):
    """Fill the database, and free a name that SCAN returns last."""
    scene.do("DEBUG", "POPULATE", 10_000, "jobs")
    cursor, names = b"", []
    while cursor != b"0":
        cursor, batch = scene.do("SCAN", cursor or 0, "COUNT", 2000)
        names += batch
    scene.do("DEL", names[-1])
    return names[-1]


def push(scene, name, count):
    scene.app.pipeline([["LPUSH", name, "job"]] * count)


def report(scene, work):
    with in_step(work):
        document = json.loads(run_tool(["doctor", "--json", *scene.arguments])[1])
    queues = [each for each in document["findings"] if each["kind"] == "queue"]
    return queues, [each["what"] for each in document["unchecked"]]


@pytest.mark.peers
@pytest.mark.parametrize("product", PRODUCTS)
def test_a_suspected_queue_gets_a_longer_search(product):
    with Scene(product) as scene:
        name = late_name(scene)
        scene.do("RPUSH", name, *range(2000))
        [finding], unchecked = report(scene, lambda: push(scene, name, 1))
        assert finding["severity"] == "warning" and name.decode() in finding["why"]
        assert UNSEARCHED not in unchecked


@pytest.mark.peers
@pytest.mark.parametrize("product", [REDIS, VALKEY])
def test_the_counters_are_reported_if_the_search_does_not_reach_the_queue(product, monkeypatch):
    with Scene(product) as scene:
        name, consumers = hide_list(scene, monkeypatch), []
        push(scene, name, 2000)

        def is_hurt():
            push(scene, name, 1)
            return not (consumers and scene.do("RPOP", name, 10_000))

        assert UNSEARCHED in report(scene, is_hurt)[1]
        by_hand = ("run-consumers", lambda: consumers.append("worker"))
        incident = scene.incident(is_hurt, "queue", "0 pops", "LPUSH", "shop", by_hand=by_hand, keys=9999)
        check_incident(incident, in_step)


@ORDINARY_DAYS.on(REDIS, VALKEY)
def a_list_is_capped(scene, name):
    return lambda: (push(scene, name, 5), scene.app.call("LTRIM", name, 0, 1999))


@ORDINARY_DAYS.on(REDIS, VALKEY)
def a_list_has_a_ttl(scene, name):
    return lambda: (push(scene, name, 1), scene.app.call("EXPIRE", name, 600))


@ORDINARY_DAYS.on(REDIS, VALKEY)
def a_list_is_read(scene, name):
    return lambda: (push(scene, name, 5), scene.app.call("LRANGE", name, 0, 9))


@ORDINARY_DAYS.on(REDIS, VALKEY)
def a_consumer_drains_a_burst(scene, name):
    return lambda: (push(scene, name, 5), scene.app.call("RPOP", name, 10))


@ORDINARY_DAYS.on(REDIS, VALKEY)
def a_burst_has_been_drained(scene, name):
    scene.app.pipeline([["BRPOP", name, 1]] * 2000)
    return lambda: push(scene, name, 1)


@ORDINARY_DAYS.on(REDIS, VALKEY)
def consumers_are_blocked(scene, name):
    scene.client("worker").send("BRPOP", "mail", 0)
    return lambda: push(scene, name, 1)


@pytest.mark.peers
@ORDINARY_DAYS.each
def test_an_ordinary_use_of_a_list_is_not_reported(case, product, monkeypatch):
    with Scene(product) as scene:
        name = hide_list(scene, monkeypatch)
        push(scene, name, 2000)
        assert report(scene, ORDINARY_DAYS.cases[case](scene, name))[0] == []


UNFINISHED = surveyed(unfinished=["list"])


@pytest.mark.parametrize(
    ("fields", "severities"),
    [
        (UNFINISHED, ["warning"]),
        ({"probe_refused_key_survey": "NOPERM"}, ["warning"]),
        (UNFINISHED | calls("brpop", 900), ["warning"]),
        (UNFINISHED | calls("rpop", 900), ["notice"]),  # each may have taken many items
        (UNFINISHED | calls("rpop", 900) | {"db0_distrib_lists_items": "2=1,4K=1"}, ["warning"]),
        (UNFINISHED | calls("ltrim", 60) | {"db0_distrib_lists_items": "4K=1"}, []),
        (UNFINISHED | calls("ltrim", 2) | {"db0_distrib_lists_items": "4K=1"}, ["notice"]),
        (UNFINISHED | {"db0_distrib_lists_items": "2=900,512=1"}, []),
        (surveyed(unfinished=["list"], keys=[key_survey.Key(0, "cart:1", "list", 99, False, 3)]), []),
        (surveyed(), []),  # a complete search has disproved the counters
        ({}, []),
    ],
)
def test_the_counters_are_weighed_against_other_evidence(fields, severities):
    found = examined(fields | calls("lpush", 5000), fields | calls("lpush", 5050)).incidents
    assert [each.severity for each in found] == severities


def test_a_recorded_survey_with_locks_is_read():
    queue, lock = [0, "celery", "list", 1 << 20, False, 5000, 0], [0, "lock", "string", 9, False, 0, 0]
    recorded = {"probe_key_survey": json.dumps([[queue], [], [], [lock]])}
    assert list(alerts({}, recorded | calls("lpush", 50) | calls("setnx", 50))) == ["queue"]


@pytest.mark.peers
def test_the_names_of_retired_kinds_may_be_ignored():
    assert not set(RETIRED_KINDS) & set(KINDS)
    with Scene(REDIS) as scene, in_step(lambda: None):
        errors = run_tool(["doctor", *scene.arguments, "--ignore", ",".join([*RETIRED_KINDS, "typo"])])[2]
    assert errors.count("has no effect") == 1 and "--ignore typo" in errors


@pytest.mark.peers
def test_a_list_that_was_never_popped_is_noticed_whatever_its_name():
    with Scene(REDIS) as scene:
        push(scene, "emails", 2000)
        [finding], _ = report(scene, lambda: push(scene, "emails", 5))
        assert finding["severity"] == "notice" and "list emails" in finding["why"]
