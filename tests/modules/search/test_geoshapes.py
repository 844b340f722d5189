"""GEOSHAPE fields."""

import random

import pytest

from support.in_process.engines import new_client
from support.stack import StackProcess


def box(west, south, east, north):
    return f"POLYGON(({west} {south},{west} {north},{east} {north},{east} {south},{west} {south}))"


def indexed(client, system, shapes):
    client.call("FT.CREATE", "i", "SCHEMA", "g", "GEOSHAPE", system)
    for key, shape in enumerate(shapes):
        client.call("HSET", key, "g", shape)
    return client


def matching(client, operator, shape):
    options = ["PARAMS", 2, "s", shape, "NOCONTENT", "LIMIT", 0, 999, "DIALECT", 2]
    reply = client.call("FT.SEARCH", "i", f"@g:[{operator} $s]", *options)
    return reply.value if reply.is_error else sorted(map(int, reply.plain()[1:]))


def test_relations_in_the_plane():
    client = indexed(
        new_client(), "FLAT", [box(0, 0, 9, 9), box(2, 2, 3, 3), "POINT(1 1)", "POINT(500 1)", "bad"]
    )
    found = [
        matching(client, each, box(1, 1, 5, 5)) for each in ("WITHIN", "CONTAINS", "INTERSECTS", "DISJOINT")
    ]
    assert found == [[1], [0], [0, 1, 2], [3]]
    client.call("DEL", 1)
    assert matching(client, "WITHIN", box(1, 1, 5, 5)) == []


def test_spherical_edges_follow_great_circles_also_across_the_antimeridian():
    client = indexed(
        new_client(), "SPHERICAL", ["POINT(0 51)", "POINT(0 11)", "POINT(179 11)", "POINT(-179 11)"]
    )
    assert matching(client, "WITHIN", box(-40, 10, 40, 50)) == [0]
    assert matching(client, "WITHIN", box(170, 0, -170, 20)) == [2, 3]


@pytest.mark.parametrize(
    ("shape", "message"),
    [
        ("LINESTRING(1 1,2 2)", b"`LINESTRING` is not supported"),
        ("POLYGON((1 1,1 5,5 1,5 5,1 1))", b"Self-intersection"),
        ("POLYGON((0 80,120 80,-120 80,0 80))", b"pole"),
        ("POINT(1 91)", b"out of range"),
        ("POINT(1", b"Invalid geoshape"),
    ],
)
def test_bad_shapes_are_named(shape, message):
    assert message in matching(indexed(new_client(), "SPHERICAL", []), "WITHIN", shape)


@pytest.mark.processes
@pytest.mark.parametrize("system", ["FLAT", "SPHERICAL"])
def test_random_shapes_give_the_results_of_redis(system):
    draw = random.Random(4)
    corners = [(draw.uniform(-30, 30), draw.uniform(0, 40), draw.uniform(1, 25)) for _ in range(90)]
    boxes = [box(x, y, x + size, y + size) for x, y, size in corners]
    shapes = boxes[:40] + [f"POINT({x} {y})" for x, y, _ in corners[40:70]]
    with StackProcess() as server, server.client() as theirs:
        ours = indexed(new_client(), system, shapes)
        indexed(theirs, system, shapes)
        for shape in boxes[70:]:
            for operator in ("WITHIN", "CONTAINS", "INTERSECTS"):
                assert matching(ours, operator, shape) == matching(theirs, operator, shape)
