"""Made-up fields of one server, and the alerts that they cause."""

import json

from gossamer.ops.diagnosis.evidence import Evidence
from gossamer.ops.doctor.collection import Collection
from gossamer.ops.doctor.examination import examine
from gossamer.ops.sampling.key_survey import Survey
from gossamer.ops.screens.readings import Readings
from support.tools.made_samples import START, node, sample

MB = 1 << 20
LINKED = {"master_host": "a", "master_port": 1, "master_link_status": "up", "master_replid": "r"}
FULL = {"used_memory": 20 * MB, "maxmemory": 10 * MB, "maxmemory_policy": "noeviction"}


def reading_of(*states, peer=None):
    readings = Readings()
    for number, fields in enumerate(states):
        peers = [node("b:1", shard=2, **peer)] if peer else []
        reading = readings.add_sample(sample(2 * number, node(**fields), *peers))
    return reading


def examined(*states, peer=None, **evidence):
    """What the doctor makes of these states of the server a:1, with further evidence."""
    samples = [
        sample(2 * number, node(**fields), *([node("b:1", shard=2, **peer)] if peer else []))
        for number, fields in enumerate(states)
    ]
    return examine(Collection(samples, Evidence(**evidence)))


def alerts(*states, peer=None):
    return {alert.kind: alert for alert in reading_of(*states, peer=peer).alerts}


def findings(nodes_at, seconds=range(3), kind="replication"):
    readings = Readings()
    for second in seconds:
        made = sample(second, *nodes_at(second))
        made.systems[0].kind, made.systems[0].primary_name = kind, "orders"
        found = readings.add_sample(made).alerts
    return {each.kind: each for each in found}


def settings(values):
    return {"probe_all_settings": json.dumps({name: str(value) for name, value in values.items()})}


def calls(command, count, usec=0, failed=0):
    return {f"cmdstat_{command}": f"calls={count},usec={usec},rejected_calls=0,failed_calls={failed}"}


def failing(command, code="ERR"):
    return calls(command, 5, failed=5) | {f"errorstat_{code}": "count=5"}


def surveyed(**parts):
    return {"probe_key_survey": json.dumps(Survey(**parts))}


def denied(reason):
    entry = [reason, "x", "web", True, "auth", "c:9", 4, START - 5, START]
    return {"probe_acl_log": json.dumps([entry])}
