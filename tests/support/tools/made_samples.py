"""Samples that tests make by hand."""

from gossamer.ops.sampling.recording import cause_in_old_recording
from gossamer.ops.sampling.samples import PRIMARY, NodeSample, Sample, SystemSample

START = 1_800_000_000.0


def node(address="a:1", role=PRIMARY, shard=1, **fields):
    given = {"run_id": address, "role": "master" if role == PRIMARY else "slave", **fields}
    return NodeSample(address, "s", shard, role, fields={name: str(value) for name, value in given.items()})


def down(address="a:1", role=PRIMARY, shard=1, problem="Connection refused", cause=None):
    return NodeSample(
        address, "s", shard, role, problem=problem, cause=cause or cause_in_old_recording(problem)
    )


def sample(second, *nodes):
    for each in nodes:
        each.at = START + second
    return Sample(START + second, [SystemSample("s", "replication")], list(nodes))
